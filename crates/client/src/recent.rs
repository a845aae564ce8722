//! A map of limited size that keeps what is in use.
//!
//! Not here: anything that must not be forgotten.

use std::collections::HashMap;
use std::hash::Hash;

use parking_lot::Mutex;

/// Remembers the entries that were used last: at least `max` of them, and at most twice as many.
#[derive(Debug)]
pub struct Recent<K, V> {
    max: usize,
    entries: Mutex<Entries<K, V>>,
}

#[derive(Debug)]
struct Entries<K, V> {
    young: HashMap<K, V>,
    old: HashMap<K, V>,
}

impl<K: Eq + Hash, V: Clone> Recent<K, V> {
    /// An empty map.
    pub fn new(max: usize) -> Self {
        let entries = Entries {
            young: HashMap::new(),
            old: HashMap::new(),
        };
        Self {
            max,
            entries: Mutex::new(entries),
        }
    }

    /// The value of a key, if it is remembered.
    pub fn get(&self, key: &K) -> Option<V> {
        let mut entries = self.entries.lock();
        if let Some(value) = entries.young.get(key) {
            return Some(value.clone());
        }
        let (key, value) = entries.old.remove_entry(key)?;
        entries.insert(key, value.clone(), self.max);
        Some(value)
    }

    /// Remembers a value.
    pub fn insert(&self, key: K, value: V) {
        self.entries.lock().insert(key, value, self.max);
    }
}

impl<K: Eq + Hash, V> Entries<K, V> {
    fn insert(&mut self, key: K, value: V, max: usize) {
        if self.young.len() >= max {
            self.old = std::mem::take(&mut self.young);
        }
        self.young.insert(key, value);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn recent_map_keeps_used_entries_and_evicts_the_others() {
        let recent = Recent::new(100);
        for key in 0..1000 {
            recent.insert(key, key);
            assert_eq!(recent.get(&0), Some(0), "used after {key}");
        }
        assert_eq!((recent.get(&999), recent.get(&500)), (Some(999), None));
        let entries = recent.entries.lock();
        assert!(entries.young.len() + entries.old.len() <= 200);
    }
}
