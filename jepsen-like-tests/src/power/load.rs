//! What the recorded process writes. The content of an entry follows from its number, so that it can be checked after a cut.
//!
//! The first half of the entries writes any keys. The next tenth deletes seven of eight keys, so that the store gives disk space back.
//! The rest writes the remaining keys meanwhile.

use clinch_storage::BatchBuilder;
use clinch_storage::raft::{Entry, EntryPayload, log_id};
use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};

/// Every key whose number is a multiple of this one is never deleted.
const KEPT: u32 = 8;

/// The writes of each group.
#[derive(Debug, Clone, Copy)]
pub(super) struct Load {
    pub(super) entries: u64,
    pub(super) keys: u32,
    keys_of_entry: usize,
    value_bytes: usize,
    /// Entries of all groups between two checkpoints.
    pub(super) entries_of_checkpoint: u64,
    pub(super) cache_bytes: u64,
}

impl Load {
    pub(super) fn new(entries: u64, is_large: bool) -> Self {
        if is_large {
            // The first checkpoint fits into sled. The values of the later ones go to the file for large values.
            return Self {
                entries,
                keys: 160,
                keys_of_entry: 2,
                value_bytes: 64 << 10,
                entries_of_checkpoint: 25,
                cache_bytes: 1 << 20,
            };
        }
        Self {
            entries,
            keys: 40_000,
            keys_of_entry: 400,
            value_bytes: 120,
            entries_of_checkpoint: 100,
            cache_bytes: 4 << 20,
        }
    }

    /// The keys that an entry changes, each with whether it has a value afterwards.
    pub(super) fn changes(self, group: u32, index: u64) -> Vec<(u32, bool)> {
        let (first, deleting) = (self.entries / 2, self.entries.div_ceil(10));
        if (first..first + deleting).contains(&index) {
            let is_deleted =
                |key: &u32| !key.is_multiple_of(KEPT) && u64::from(*key) % deleting == index - first;
            return (0..self.keys)
                .filter(is_deleted)
                .map(|key| (key, false))
                .collect();
        }
        let step = if index < first { 1 } else { KEPT };
        let mut rng = SmallRng::seed_from_u64(u64::from(group) << 48 | index);
        let keys = (0..self.keys_of_entry).map(|_| rng.random_range(0..self.keys) / step * step);
        keys.map(|key| (key, true)).collect()
    }

    pub(super) fn value(self, key: u32, index: u64) -> Vec<u8> {
        let head = format!("{key}:{index}:");
        let mut value = vec![index as u8; self.value_bytes];
        value[..head.len()].copy_from_slice(head.as_bytes());
        value
    }

    pub(super) fn entry(self, group: u32, index: u64) -> Entry {
        let mut batch = BatchBuilder::new();
        for (key, has_value) in self.changes(group, index) {
            if has_value {
                batch.put(&key.to_be_bytes(), &self.value(key, index));
            } else {
                batch.delete(&key.to_be_bytes());
            }
        }
        Entry {
            log_id: log_id(1, index),
            payload: EntryPayload::Normal(batch.finish()),
        }
    }
}
