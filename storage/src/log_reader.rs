//! Reads the applied entries of one group, for feeds.
//!
//! Invariant: a reader keeps entries only for seconds, and not in a log that is filling up. It does not keep the storage open.

use std::io;
use std::sync::{Arc, Weak};

use xxhash_rust::xxh3::xxh3_64;

use crate::raft::{Entry, EntryPayload, LogId, term_of};
use crate::storage::Core;
use crate::{Batch, GroupId, Storage};

/// Bytes after which a read ends. A page of a feed may need only a few entries.
const BYTES_MAX: u64 = 64 << 10;

/// Reads the log of one group. Its reads block, and fail when the log does. The default has no log.
#[derive(Debug, Clone, Default)]
pub struct LogReader(Option<(Weak<Core>, GroupId)>);

fn writes_of(entry: Entry) -> (LogId, Batch) {
    match entry.payload {
        EntryPayload::Normal(batch) => (entry.log_id, batch),
        EntryPayload::Blank | EntryPayload::Membership(_) => (entry.log_id, Batch::empty()),
    }
}

impl LogReader {
    /// A reader of this group.
    pub fn new(storage: &Storage, group: GroupId) -> Self {
        Self(Some((Arc::downgrade(&storage.core), group)))
    }

    fn open(&self) -> io::Result<(Arc<Core>, GroupId)> {
        let held = self.0.as_ref();
        let open = held.and_then(|(core, group)| Some((core.upgrade()?, *group)));
        open.ok_or_else(|| io::Error::other("the log is closed"))
    }

    /// The writes of the first entries after `after` that the log still has, up to `upto`.
    pub fn writes(&self, after: u64, upto: u64) -> io::Result<Vec<(LogId, Batch)>> {
        let (core, group) = self.open()?;
        let entries = core.log.read(group, after + 1, upto + 1, BYTES_MAX)?;
        Ok(entries.into_iter().map(writes_of).collect())
    }

    /// The term of an entry, and a hash of its writes. Of the purged entries, only the term of the last one is known.
    pub fn identify(&self, index: u64) -> io::Result<Option<(u64, Option<u32>)>> {
        let (core, group) = self.open()?;
        if let Some(entry) = core.log.read(group, index, index + 1, 0)?.pop() {
            let (id, batch) = writes_of(entry);
            return Ok(Some((term_of(&id), Some(xxh3_64(batch.as_bytes()) as u32))));
        }
        let purged = core.log.purged(group).filter(|purged| purged.index == index);
        Ok(purged.map(|purged| (term_of(&purged), None)))
    }

    /// Keeps the entries after this one for the next seconds.
    pub fn keep(&self, after: u64) {
        if let Ok((core, group)) = self.open() {
            core.keep_for_reader(group, after);
        }
    }
}
