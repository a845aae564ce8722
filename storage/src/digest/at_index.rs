//! The digest of a group at one index of its log, by which replicas are compared: that of the store, changed by the entries since.

use std::collections::BTreeMap;
use std::io;

use super::Digest;
use crate::machine::cell::{Cell, Phase};
use crate::machine::keys;
use crate::raft::EntryPayload;
use crate::storage::Core;
use crate::{GroupId, Storage, Write};

impl Storage {
    /// The digest of a group after the entry with this index. `None` if that entry is not applied yet, a checkpoint is under way, or one
    /// has passed the entry. Blocks.
    ///
    /// # Errors
    /// When the group has no state or no digest, or the disk fails.
    pub fn digest_at(&self, group: GroupId, index: u64) -> io::Result<Option<Digest>> {
        let cell = self.core.cell(group)?;
        let stored = {
            let mut state = cell.state.write();
            cell.check_verified(&state)?;
            let known = state.flushed.index().max(state.flushed.fuzzy_end)..=state.applied.index();
            // The phase keeps checkpoints away, and so the log keeps its entries.
            if !known.contains(&Some(index)) || !cell.enter(&mut state, Phase::Checkpointing) {
                return Ok(None);
            }
            state.flushed.index()
        };
        let digest = self
            .core
            .blocking(|| with_entries(&self.core, &cell, stored.map_or(0, |last| last + 1), index));
        cell.state.write().phase = Phase::Idle;
        cell.idle.notify_waiters();
        digest.map(Some)
    }
}

fn with_entries(core: &Core, cell: &Cell, mut next: u64, last: u64) -> io::Result<Digest> {
    let mut digest = cell
        .digest
        .get()
        .ok_or_else(|| io::Error::other("the node was started with `storage.verify = false`"))?;
    let mut written = BTreeMap::new();
    while next <= last {
        let entries = core.log.next(cell.group, next)?;
        if entries.first().map(|entry| entry.log_id.index) != Some(next) {
            return Err(io::Error::other(format!("entry {next} is no longer in the log")));
        }
        for entry in entries.iter().take_while(|entry| entry.log_id.index <= last) {
            next += 1;
            let EntryPayload::Normal(batch) = &entry.payload else {
                continue;
            };
            for write in batch.writes() {
                let (key, value) = match write.map_err(io::Error::other)? {
                    (key, Write::Put(value) | Write::PutFresh(value)) => (key, Some(value)),
                    (key, Write::Delete) => (key, None),
                };
                written.insert(key.to_vec(), Digest::of(key, value.as_deref()));
            }
        }
    }
    for (key, new) in written {
        let old = cell.guard(cell.store.get(&keys::data(cell.group, &key)))?;
        digest.replace(Digest::of(&key, old.as_deref()), new);
    }
    Ok(digest)
}
