//! The values that a cold group has just read from its store. A shard finds here what other threads have preloaded for it.
//!
//! Invariant: all values are of one version of the store. A key that was written since is in the overlay, which readers ask first.

use std::collections::BTreeMap;

use bytes::Bytes;

/// Bytes of one generation, and of the largest value.
const BYTES_MAX: usize = 512 << 10;
const VALUE_MAX: usize = 16 << 10;
/// The memory of a pair, besides its bytes.
const PAIR_COST: usize = 96;

#[derive(Debug, Default)]
pub(super) struct Recent {
    version: u64,
    /// The newer one is first.
    generations: [BTreeMap<Vec<u8>, Option<Bytes>>; 2],
    bytes: usize,
}

impl Recent {
    /// `Some(None)` for a key that is known to have no value.
    pub(super) fn get(&self, key: &[u8], version: u64) -> Option<Option<Bytes>> {
        let found = self.generations.iter().find_map(|values| values.get(key));
        found.filter(|_| version == self.version).cloned()
    }

    pub(super) fn insert(&mut self, key: &[u8], version: u64, value: Option<&Bytes>) {
        let len = value.map_or(0, Bytes::len);
        if version > self.version {
            *self = Self {
                version,
                ..Self::default()
            };
        }
        if version < self.version || len > VALUE_MAX {
            return;
        }
        if self.bytes >= BYTES_MAX {
            (self.generations[1], self.bytes) = (std::mem::take(&mut self.generations[0]), 0);
        }
        self.bytes += key.len() + len + PAIR_COST;
        self.generations[0].insert(key.to_vec(), value.cloned());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_that_was_read_before_a_checkpoint_is_not_returned_after_it() {
        let (mut recent, old) = (Recent::default(), Bytes::from("old"));
        recent.insert(b"a", 1, Some(&old));
        assert_eq!(recent.get(b"a", 1), Some(Some(old.clone())));
        assert_eq!(recent.get(b"a", 2), None);
        recent.insert(b"b", 2, None);
        // A slow read ends.
        recent.insert(b"c", 1, Some(&old));
        assert_eq!(
            [b"a", b"b", b"c"].map(|key| recent.get(key, 2)),
            [None, Some(None), None]
        );
    }
}
