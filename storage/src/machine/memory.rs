//! One group without a log, for tests of what is built on the state of a group.

use std::io;
use std::sync::Arc;

use parking_lot::Mutex;

use super::GroupReader;
use super::cell::Cell;
use super::waiting::Waiting;
use crate::error::Poison;
use crate::raft::{Entry, EntryPayload, log_id};
use crate::{Batch, Driver, GroupId, MemStore};

pub(crate) type Hook = Box<dyn FnMut(&[u8]) + Send>;

/// The state of one group in memory. Whoever owns it decides when a batch is committed.
#[derive(Debug)]
pub struct MemoryGroup {
    cell: Arc<Cell>,
    /// Number of applied batches.
    applied: Mutex<u64>,
}

impl MemoryGroup {
    /// An empty group.
    pub fn new(group: GroupId) -> Self {
        let waiting = Arc::new(Waiting::new(u64::MAX));
        let store = Arc::new(MemStore::default());
        let cell = Cell::new(
            group,
            Driver::Task,
            store,
            Poison::new(),
            waiting,
            Default::default(),
            false,
        );
        Self {
            cell: Arc::new(cell),
            applied: Mutex::new(0),
        }
    }

    /// Reads the state.
    pub fn reader(&self) -> GroupReader {
        GroupReader::new(Arc::clone(&self.cell))
    }

    /// Calls the hook before each [`Moment::get`](super::Moment::get), with its key. So a test can apply batches between two reads.
    pub fn before_get(&self, hook: impl FnMut(&[u8]) + Send + 'static) {
        *self.cell.before_get.lock() = Some(Box::new(hook));
    }

    /// Commits a batch and applies it.
    ///
    /// # Errors
    /// When the batch cannot be decoded.
    pub fn apply(&self, batch: Batch) -> io::Result<()> {
        let mut applied = self.applied.lock();
        *applied += 1;
        self.cell.apply_entry(&Entry {
            log_id: log_id(1, *applied),
            payload: EntryPayload::Normal(batch),
        })
    }
}
