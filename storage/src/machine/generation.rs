//! The latest writes of keys between two checkpoints.
//!
//! Most keys are only looked up, and among 100,000 of them a search in a tree waits for memory several times. So the keys are in hash
//! maps, one for each first byte. Such a part gets an ordered index when a range first includes it.
//! Invariant: an index has exactly the keys of its part.

use std::collections::hash_map::Entry;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::hash::{BuildHasher as _, RandomState};
use std::ops::Bound;
use std::sync::OnceLock;

use bytes::Bytes;
use foldhash::fast::FixedState;

use super::inline_key::InlineKey;
use crate::store::is_empty_range;

/// Approximate memory per key in addition to key and value: its place in the map.
pub(crate) const KEY_COST: u64 = 128;

/// The latest write of a key.
#[derive(Debug, Clone)]
pub(crate) struct Held {
    /// The value; `None` if the key was deleted.
    pub(crate) value: Option<Bytes>,
    /// Neither the store nor the older generation has a value, so a delete needs no entry.
    fresh: bool,
}

pub(crate) type Pair<'a> = (&'a InlineKey, &'a Held);

/// See the module.
#[derive(Debug, Default)]
pub(crate) struct Generation {
    /// By the first byte of the keys. The empty key is with those that begin with 0.
    parts: BTreeMap<u8, Part>,
    keys: usize,
    bytes: u64,
}

#[derive(Debug)]
struct Part {
    held: HashMap<InlineKey, Held, FixedState>,
    index: OnceLock<BTreeSet<InlineKey>>,
}

impl Default for Part {
    fn default() -> Self {
        // Users choose keys, so the seed is secret. foldhash would draw it from addresses, which a simulation cannot repeat.
        let hasher = FixedState::with_seed(RandomState::new().hash_one(()));
        Self {
            held: HashMap::with_hasher(hasher),
            index: OnceLock::new(),
        }
    }
}

fn part_of(key: &[u8]) -> u8 {
    key.first().copied().unwrap_or_default()
}

impl Generation {
    /// Records a write. `is_fresh` is asked about a key that is new here.
    pub(crate) fn write(&mut self, key: &[u8], value: Option<Bytes>, is_fresh: impl FnOnce() -> bool) {
        let size = |value: &Option<Bytes>| (key.len() + value.as_ref().map_or(0, Bytes::len)) as u64;
        let Part { held, index } = self.parts.entry(part_of(key)).or_default();
        match held.entry(InlineKey::new(key)) {
            Entry::Occupied(entry) if value.is_none() && entry.get().fresh => {
                let (key, old) = entry.remove_entry();
                if let Some(index) = index.get_mut() {
                    index.remove(&key);
                }
                self.bytes -= size(&old.value);
                self.keys -= 1;
            }
            Entry::Occupied(mut entry) => {
                self.bytes = self.bytes - size(&entry.get().value) + size(&value);
                entry.get_mut().value = value;
            }
            Entry::Vacant(entry) => {
                if let Some(index) = index.get_mut() {
                    index.insert(entry.key().clone());
                }
                self.bytes += size(&value);
                self.keys += 1;
                let fresh = is_fresh();
                entry.insert(Held { value, fresh });
            }
        }
    }

    pub(crate) fn get(&self, key: &[u8]) -> Option<&Held> {
        self.parts.get(&part_of(key))?.held.get(&InlineKey::new(key))
    }

    /// The keys of a range, in ascending order.
    pub(crate) fn range<'a>(
        &'a self,
        start: Bound<&'a [u8]>,
        end: Bound<&'a [u8]>,
    ) -> impl DoubleEndedIterator<Item = Pair<'a>> {
        // The end of all keys with one first byte is the next byte alone. That part needs no index for it.
        let last = match end {
            Bound::Excluded(&[next @ 1..=u8::MAX]) => Bound::Included(next - 1),
            Bound::Included(key) | Bound::Excluded(key) => Bound::Included(part_of(key)),
            Bound::Unbounded => Bound::Unbounded,
        };
        let first = match start {
            Bound::Included(key) | Bound::Excluded(key) => part_of(key),
            Bound::Unbounded => 0,
        };
        let is_empty = is_empty_range(start, end) || matches!(last, Bound::Included(last) if last < first);
        let parts = (!is_empty).then(|| self.parts.range((Bound::Included(first), last)));
        parts.into_iter().flatten().flat_map(move |(_, part)| {
            let index = part.index.get_or_init(|| part.held.keys().cloned().collect());
            let keys = index.range((start.map(InlineKey::new), end.map(InlineKey::new)));
            keys.map(|key| (key, &part.held[key]))
        })
    }

    /// All keys in ascending order. Makes no index.
    pub(crate) fn sorted(&self) -> impl Iterator<Item = (InlineKey, &Held)> {
        self.parts.values().flat_map(|part| {
            let mut pairs: Vec<_> = part.held.iter().map(|(key, held)| (key.clone(), held)).collect();
            pairs.sort_unstable_by(|a, b| a.0.cmp(&b.0));
            pairs
        })
    }

    pub(crate) fn keys(&self) -> usize {
        self.keys
    }

    /// Bytes of keys and values.
    pub(crate) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// What counts for the limit of waiting writes. The memory is at most twice as much.
    pub(crate) fn cost(&self) -> u64 {
        self.bytes.max(self.keys as u64 * KEY_COST)
    }
}

#[cfg(test)]
mod tests {
    use std::ops::RangeBounds;

    use proptest::prelude::*;

    use super::*;

    fn key() -> impl Strategy<Value = Vec<u8>> {
        prop::collection::vec(prop::sample::select(vec![0, 1, 2, 255]), 0..3)
    }

    proptest! {
        #[test]
        fn ranges_between_writes_are_those_of_an_ordered_map(
            steps in prop::collection::vec((key(), any::<bool>(), prop::option::of(any::<(Bound<()>, Bound<()>)>()), key(), key()), 0..40)
        ) {
            let (mut generation, mut model) = (Generation::default(), BTreeSet::new());
            for (key, puts, bounds, low, high) in steps {
                if puts || model.contains(&key) {
                    generation.write(&key, puts.then(Bytes::new), || true);
                    if puts { model.insert(key) } else { model.remove(&key) };
                }
                let all: Vec<_> = generation.sorted().map(|(key, _)| key.to_bytes()).collect();
                prop_assert_eq!(all, Vec::from_iter(model.clone()));
                prop_assert_eq!(generation.keys(), model.len());
                let Some((start, end)) = bounds else { continue };
                let range = (start.map(|()| &low[..]), end.map(|()| &high[..]));
                let found: Vec<_> = generation.range(range.0, range.1).map(|(key, _)| key.to_bytes()).collect();
                let expected: Vec<_> = model.iter().filter(|key| RangeBounds::<&[u8]>::contains(&range, &&key[..])).cloned().collect();
                prop_assert_eq!(found, expected);
            }
        }
    }
}
