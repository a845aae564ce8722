//! Reading the state of a group.

use std::io;
use std::ops::Bound;
use std::sync::Arc;

use bytes::Bytes;

use super::cell::{Cell, Scan};
use super::cold;
use super::walk::Walk;
use crate::GroupId;
use crate::raft::LogId;

/// Reads the state of one group as of the last applied entry. Cheap to clone.
///
/// Every read fails while the group is not [`ready`](Self::ready), and after the storage is poisoned.
#[derive(Debug, Clone)]
pub struct GroupReader {
    pub(super) cell: Arc<Cell>,
}

/// The part of a group's state that waits for a checkpoint.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct GroupStats {
    /// Index of the last applied entry.
    pub applied: Option<u64>,
    /// Index up to which the state store is durable.
    pub flushed: Option<u64>,
    /// Keys not yet in the state store.
    pub dirty_keys: usize,
    /// Bytes of these keys and their values.
    pub dirty_bytes: u64,
}

impl GroupReader {
    pub(crate) fn new(cell: Arc<Cell>) -> Self {
        Self { cell }
    }

    /// The group.
    pub fn group(&self) -> GroupId {
        self.cell.group
    }

    /// The value of a key.
    ///
    /// # Errors
    /// When the group is not ready or the storage is poisoned.
    pub fn get(&self, key: &[u8]) -> io::Result<Option<Bytes>> {
        loop {
            let state = self.cell.state.read();
            self.cell.check_ready(&state)?;
            if let Some(held) = state.overlay.get(key) {
                return Ok(held.value.clone());
            }
            let (version, replaced) = (state.store_version(), state.replaced);
            // Entries are applied while the disk is read. A checkpoint stores only values that the key has had since now.
            drop(state);
            let stored = cold::get(&self.cell, key, version)?;
            if self.cell.state.read().replaced == replaced {
                return Ok(stored);
            }
        }
    }

    /// The first `limit` pairs of a range in ascending order of keys, or the last ones in descending order. All pairs
    /// show the state at the same moment.
    ///
    /// # Errors
    /// When the group is not ready or the storage is poisoned.
    pub fn scan(
        &self,
        start: Bound<&[u8]>,
        end: Bound<&[u8]>,
        limit: usize,
        reverse: bool,
    ) -> io::Result<Vec<(Bytes, Bytes)>> {
        self.read(Scan {
            start,
            end,
            limit,
            bytes_max: usize::MAX,
            reverse,
        })
    }

    /// The next pairs after a key, at most `limit`. Ends early after about `bytes`, because entries are applied only after the read.
    /// Empty after the last pair.
    ///
    /// # Errors
    /// When the group is not ready or the storage is poisoned.
    pub fn page(&self, after: &[u8], limit: usize, bytes: usize) -> io::Result<Vec<(Bytes, Bytes)>> {
        self.read(Scan {
            start: Bound::Excluded(after),
            end: Bound::Unbounded,
            limit,
            bytes_max: bytes,
            reverse: false,
        })
    }

    fn read(&self, scan: Scan<'_>) -> io::Result<Vec<(Bytes, Bytes)>> {
        let locked = |only_warm| {
            let state = self.cell.state.read();
            self.cell.check_ready(&state)?;
            self.cell.scan(&state, scan, only_warm)
        };
        match locked(true) {
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {
                self.blocking(|| cold::prepare_scan(&self.cell, scan).and_then(|()| locked(false)))
            }
            found => found,
        }
    }

    /// Whether recent reads have waited for the disk, so that [`GroupReader::preload`] is worth its cost.
    pub fn is_cold(&self) -> bool {
        self.cell.reads.times.is_cold()
    }

    /// Runs reads on another thread. Afterwards the same keys are probably in memory.
    pub fn preload<F: FnOnce() + Send + 'static>(
        &self,
        reads: F,
    ) -> impl Future<Output = ()> + Send + use<F> {
        cold::preload(self.cell.driver, reads)
    }

    /// Runs the reads of a search on another thread, when one of the few for searches is free. `None` if they panic.
    pub fn search<T: Send + 'static, F: FnOnce() -> T + Send + 'static>(
        &self,
        reads: F,
    ) -> impl Future<Output = Option<T>> + Send + use<T, F> {
        cold::on_thread(self.cell.driver, &cold::SEARCH_THREADS, reads)
    }

    /// As [`GroupReader::search`], on one of the threads for feeds.
    pub fn follow<T: Send + 'static, F: FnOnce() -> T + Send + 'static>(
        &self,
        reads: F,
    ) -> impl Future<Output = Option<T>> + Send + use<T, F> {
        cold::on_thread(self.cell.driver, &cold::FEED_THREADS, reads)
    }

    /// Runs reads on this thread, while another thread of the runtime takes over its other tasks.
    pub fn blocking<T>(&self, reads: impl FnOnce() -> T) -> T {
        crate::blocking::blocking(self.cell.driver, reads)
    }

    /// Reads all pairs, without delaying others. The pairs show different moments.
    pub fn walk(&self) -> Walk {
        let state = self.cell.state.read();
        Walk::new(Arc::clone(&self.cell), &state)
    }

    /// Bytes of the keys and values in the state store. 0 unless it is verified.
    pub fn stored_bytes(&self) -> u64 {
        self.cell.digest.bytes()
    }

    /// Bytes of the entries applied since the start of the node.
    pub fn written(&self) -> u64 {
        self.cell.state.read().written
    }

    /// The last applied entry.
    pub fn applied(&self) -> Option<LogId> {
        self.cell.state.read().applied.log_id
    }

    /// Whether the state may be served: it exists, is verified, is not being replaced, and shows one moment. After a snapshot this
    /// holds only once the entries written during the snapshot are applied.
    pub fn ready(&self) -> bool {
        self.cell.check_ready(&self.cell.state.read()).is_ok()
    }

    /// Whether the state store has passed the verification of this start.
    pub fn is_verified(&self) -> bool {
        self.cell.verification.has_passed()
    }

    /// Statistics of what waits for a checkpoint.
    pub fn stats(&self) -> GroupStats {
        let state = self.cell.state.read();
        GroupStats {
            applied: state.applied.index(),
            flushed: state.flushed.index(),
            dirty_keys: state.overlay.keys(),
            dirty_bytes: state.overlay.bytes(),
        }
    }
}
