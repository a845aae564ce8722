//! The applied state of the groups. Entries become writes in an overlay; checkpoints write the overlay to the store.
//!
//! Invariant: applying is unconditional and never depends on the state. So applying an entry again is harmless, and the
//! log can restore whatever the store has lost. Not here: the snapshot format (`snapshot`), the store itself (`store`).

pub(crate) mod applied;
mod backlog;
pub(crate) mod cell;
pub(crate) mod checkpoint;
mod cold;
mod generation;
mod inline_key;
pub(crate) mod keys;
#[cfg(any(test, feature = "test-util"))]
mod memory;
mod moment;
mod overlay;
mod reader;
mod refound;
pub(crate) mod waiting;
mod walk;

use std::io;
use std::sync::Arc;

use clinch_types::{fp, planted};
use futures_util::{Stream, TryStreamExt as _};
use openraft::OptionalSend;
use openraft::storage::{EntryResponder, RaftSnapshotBuilder, RaftStateMachine};

pub use self::backlog::Backlog;
use self::cell::{Cell, Phase, State};
#[cfg(any(test, feature = "test-util"))]
pub use self::memory::MemoryGroup;
pub use self::moment::Moment;
pub use self::reader::{GroupReader, GroupStats};
pub use self::walk::Walk;
use crate::blocking::blocking;
use crate::raft::{Entry, EntryPayload, LogId, Snapshot, SnapshotMeta, StoredMembership, TypeConfig};
use crate::snapshot::{self, SnapshotData, SnapshotSource};
use crate::storage::Core;
use crate::{DiskCondition, GroupId};

/// If at most this many keys wait, building a snapshot first makes a checkpoint. With more keys it uses the last
/// checkpoint.
const INLINE_CHECKPOINT_KEYS: usize = 1024;

/// The state machine of one group, for openraft.
#[derive(Debug)]
pub struct GroupMachine {
    core: Arc<Core>,
    cell: Arc<Cell>,
    /// See [`Cell::instance`].
    pub(crate) instance: Option<tokio::sync::OwnedMutexGuard<bool>>,
}

/// Builds snapshots of one group, for openraft.
#[derive(Debug)]
pub struct GroupSnapshotBuilder {
    cell: Arc<Cell>,
    checkpoint_keys: usize,
    disk: Arc<DiskCondition>,
}

impl GroupMachine {
    pub(crate) fn new(core: Arc<Core>, cell: Arc<Cell>) -> Self {
        Self {
            core,
            cell,
            instance: None,
        }
    }
}

impl Cell {
    /// Applies one entry. An entry that cannot be decoded poisons the storage.
    fn apply_entry(&self, entry: &Entry) -> io::Result<()> {
        let mut state = self.state.write();
        self.check(&state)?;
        match &entry.payload {
            EntryPayload::Blank => {}
            EntryPayload::Normal(batch) => {
                // Up to the fuzzy end the store may already contain keys that are created by later entries.
                let trust_fresh = state.applied.fuzzy_end.is_none_or(|end| entry.log_id.index > end);
                let before = state.overlay.cost();
                for write in batch.writes() {
                    let (key, write) = write.map_err(|error| {
                        self.poison
                            .set(format!("entry {} of group {}: {error}", entry.log_id, self.group))
                    })?;
                    for watch in &state.watches {
                        watch.note(key, &write);
                    }
                    state.overlay.apply(key, write, trust_fresh);
                }
                self.waiting.moved(before, state.overlay.cost());
                state.written += batch.as_bytes().len() as u64;
            }
            EntryPayload::Membership(membership) => {
                state.applied.membership = StoredMembership::new(Some(entry.log_id), membership.clone());
            }
        }
        state.applied.log_id = Some(entry.log_id);
        Ok(())
    }

    /// A snapshot of the state that the last checkpoint left in the store.
    fn snapshot(self: &Arc<Self>, state: &mut State) -> Snapshot {
        let meta = SnapshotMeta {
            last_log_id: state.flushed.log_id,
            last_membership: state.flushed.membership.clone(),
        };
        let source = SnapshotSource::new(Arc::clone(self), state, meta.clone());
        Snapshot {
            meta,
            snapshot: SnapshotData::Walk(source),
        }
    }
}

impl RaftStateMachine<TypeConfig> for GroupMachine {
    type SnapshotData = SnapshotData;
    type SnapshotBuilder = GroupSnapshotBuilder;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, StoredMembership)> {
        let state = self.cell.state.read();
        self.cell.check(&state)?;
        Ok((state.applied.log_id, state.applied.membership.clone()))
    }

    async fn apply<S>(&mut self, mut entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<TypeConfig>>> + Unpin + OptionalSend,
    {
        while let Some((entry, responder)) = entries.try_next().await? {
            // The control group never waits: it is small, and everything else depends on it.
            if self.cell.group != GroupId::CONTROL {
                self.cell.waiting.room(&self.cell.poison).await?;
            }
            fp!("machine.before_apply");
            self.cell.apply_entry(&entry)?;
            fp!("machine.after_apply");
            if let EntryPayload::Membership(members) = &entry.payload
                && members.get_joint_config().len() > 1
            {
                fp!("machine.voters_change");
            }
            if let Some(responder) = responder {
                responder.send(());
            }
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> GroupSnapshotBuilder {
        GroupSnapshotBuilder {
            cell: Arc::clone(&self.cell),
            checkpoint_keys: self.core.options.checkpoint_keys,
            disk: Arc::clone(&self.core.condition),
        }
    }

    /// Also restores a group whose state was lost ([`crate::Storage::needs_rebuild`]). In that case it is called with a
    /// snapshot of another replica, before Raft is started for the group. The vote stays, and so does the log, except for
    /// entries that contradict the snapshot.
    async fn install_snapshot(&mut self, meta: &SnapshotMeta, data: SnapshotData) -> io::Result<()> {
        snapshot::install(&self.core, &self.cell, meta, data).await
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<Snapshot>> {
        let mut state = self.cell.state.write();
        self.cell.check(&state)?;
        Ok(state
            .flushed
            .log_id
            .is_some()
            .then(|| self.cell.snapshot(&mut state)))
    }
}

impl RaftSnapshotBuilder<TypeConfig> for GroupSnapshotBuilder {
    type SnapshotData = SnapshotData;

    async fn build_snapshot(&mut self) -> io::Result<Snapshot> {
        let cell = &self.cell;
        cell.verification.passed().await?;
        if planted!("snapshot-unready") {
            // The task begins late. Otherwise it takes many runs until it begins during an installation.
            for _ in 0..500 {
                if cell.state.read().phase == Phase::Installing {
                    break;
                }
                tokio::time::sleep(std::time::Duration::from_millis(1)).await;
            }
        }
        loop {
            let idle = cell.idle.notified();
            let busy = {
                let mut state = cell.state.write();
                // Also wait for an install: an error here would stop the group's replica until the next start.
                let installing = state.phase == Phase::Installing && !planted!("snapshot-unready");
                if installing {
                    cell.poison.check()?;
                } else {
                    cell.check(&state)?;
                    let current = state.applied == state.flushed;
                    let too_much =
                        state.overlay.keys() > INLINE_CHECKPOINT_KEYS && state.flushed.log_id.is_some();
                    if current || too_much {
                        return Ok(cell.snapshot(&mut state));
                    }
                }
                state.phase != Phase::Idle
            };
            if busy {
                idle.await;
            } else {
                blocking(cell.driver, || self.checkpoint())?;
            }
        }
    }
}

impl GroupSnapshotBuilder {
    fn checkpoint(&self) -> io::Result<()> {
        if let Some(written) = checkpoint::write(&self.cell, self.checkpoint_keys, &self.disk)? {
            self.cell.guard(self.cell.store.flush())?;
            written.finish();
        }
        Ok(())
    }
}
