//! The condition of a node's disk: its free space, and whether it still completes writes.
//!
//! Not here: what a node does about either (`clinch`, `health`).

mod space;
mod watch;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

pub use self::space::Space;
pub use self::watch::Volume;
use crate::Storage;

/// What [`Storage::watch_disk`] has found. Reading it never waits for the disk.
#[derive(Debug, Default)]
pub struct DiskCondition {
    space: AtomicU8,
    free: AtomicU64,
    size: AtomicU64,
    reserve: AtomicU64,
    /// Bytes of the records of all groups. 0 on a simulated disk.
    records: AtomicU64,
    /// The beginning of the check under way.
    checking: Mutex<Option<Instant>>,
    /// The beginning of the write and sync of the log that is under way.
    pub(crate) syncing: Mutex<Option<Instant>>,
    pub(crate) shares_syncs: AtomicBool,
}

impl DiskCondition {
    fn set(&self, space: Space, volume: Volume, reserve: u64) {
        self.space.store(space as u8, Ordering::Relaxed);
        self.free.store(volume.free, Ordering::Relaxed);
        self.size.store(volume.size, Ordering::Relaxed);
        self.reserve.store(reserve, Ordering::Relaxed);
    }

    /// How much room is left.
    pub fn space(&self) -> Space {
        Space::ALL[usize::from(self.space.load(Ordering::Relaxed))]
    }

    /// The file system. All figures are 0 if it is not watched.
    pub fn volume(&self) -> Volume {
        Volume {
            free: self.free.load(Ordering::Relaxed),
            size: self.size.load(Ordering::Relaxed),
        }
    }

    /// The free bytes below which no data may be added.
    pub fn reserve(&self) -> u64 {
        self.reserve.load(Ordering::Relaxed)
    }

    /// The free bytes that this node needs before it writes its records once more.
    pub fn free_for_rewrite(&self) -> u64 {
        space::free_for_rewrite(self.records.load(Ordering::Relaxed), self.reserve())
    }

    /// Whether several groups compete for a slow disk, so that each sync waits briefly for their next batches.
    pub fn shares_syncs(&self) -> bool {
        self.shares_syncs.load(Ordering::Relaxed)
    }

    /// How long the present check, or the log, has waited for the disk.
    pub fn stalled(&self) -> Duration {
        let (checking, syncing) = (*self.checking.lock(), *self.syncing.lock());
        checking
            .into_iter()
            .chain(syncing)
            .min()
            .map_or(Duration::ZERO, |since| since.elapsed())
    }
}

impl Storage {
    /// The number of syncs of the log since it was opened, and their time.
    pub fn log_syncs(&self) -> (u64, Duration) {
        self.core.log.syncs()
    }

    /// The condition of the disk. It does not keep the storage open.
    pub fn condition(&self) -> &Arc<DiskCondition> {
        &self.core.condition
    }
}
