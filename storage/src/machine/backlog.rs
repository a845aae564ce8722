//! The amount of applied state that waits for a checkpoint, and when a checkpoint is worth its cost.
//!
//! A checkpoint reads and writes each page of the store that has a changed key. So a small key costs the less, the more of them wait.

use super::generation::KEY_COST;

/// Bytes of large values at which a checkpoint is due. They gain nothing by waiting.
const LARGE_BYTES_MAX: u64 = 32 << 20;
/// Bytes at which a checkpoint is due in any case. The rest of the limit for waiting writes is for those that come while it runs.
const BYTES_MAX: u64 = 64 << 20;
/// Bytes of writes at which a checkpoint is due, because a restart replays them.
const WRITTEN_MAX: u64 = 192 << 20;
/// A checkpoint of fewer keys costs next to nothing.
const KEYS_MANY: u64 = 4096;
/// Keys are small up to this mean size, with their values.
const SMALL_MAX: u64 = 512;

/// What waits for a checkpoint.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Backlog {
    /// The number of keys.
    pub keys: u64,
    /// Bytes of these keys and their latest values.
    pub bytes: u64,
    /// Bytes of all writes since the last checkpoint, also of those that later ones have replaced.
    pub written: u64,
}

impl Backlog {
    /// Whether a checkpoint is due at once: about 450,000 small keys or 32 MiB of large values wait, or 192 MiB were written.
    pub fn presses(&self) -> bool {
        let of_keys = self.keys * KEY_COST;
        self.bytes >= LARGE_BYTES_MAX + of_keys
            || self.bytes.max(of_keys) >= BYTES_MAX
            || self.written >= WRITTEN_MAX
    }

    /// Whether a later checkpoint would cost much less for each write.
    pub fn gains_by_waiting(&self) -> bool {
        self.keys >= KEYS_MANY && self.bytes <= self.keys * SMALL_MAX
    }
}
