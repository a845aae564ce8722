//! Splits a shard: copies the actors of half of its slots to a new shard while the old one serves them, and then gives the slots to
//! the new shard in a moment.
//!
//! The owner of the old shard does all steps, and also leads the new one. If it ends, the next owner finds one of these:
//! 1. The slots have not left the old shard. It empties the new one and begins to copy anew.
//! 2. The old shard has a committed record that they have left. Only the cluster state lacks the change.
//!
//! Invariant: the new shard serves nothing before the cluster state gives it the slots, and the old one nothing of them after its
//! record. The copy is written in one term of the new shard, so a copy that has been left behind cannot continue.
//! Not here: the moment in which calls wait (`driver::task::split`), the choice of the shard (`control`).

use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use bytes::Bytes;
use clinch_membership::{Command, Split};
use clinch_raft::{Pace, Raft};
use clinch_shard::{Changes, SlotSet, first_record, given_slots, goes_along};
use clinch_storage::raft::CommittedLeaderId;
use clinch_storage::{Batch, BatchBuilder, GroupReader, Storage};
use clinch_types::{fp, limit};
use openraft::ReadPolicy;
use openraft::impls::ProgressResponder;
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::LocalReplicas;
use crate::driver::{GiveAway, ShardHandle, ShardMsg};
use crate::health::ShardRoom;

/// Pause before a split is continued that could not go on.
const AGAIN: Duration = Duration::from_millis(500);
/// The same if it lacks disk space.
const ROOM_AGAIN: Duration = Duration::from_secs(3);
/// Bytes after which an entry of the new shard is full.
const ENTRY_BYTES: usize = 256 << 10;
/// Records that are read at a time, and about how many bytes.
const PAGE: usize = 256;
const PAGE_BYTES: usize = 128 << 10;
/// Calls wait while the last changes are copied, so these must be few.
const CHANGES_LEFT: usize = 1000;
/// How long an entry waits for a checkpoint. Other writers may keep the memory for waiting writes half full for ever.
const CHECKPOINT_WAIT: Duration = Duration::from_secs(1);
const CHECKPOINT_LOOK: Duration = Duration::from_millis(20);
/// Timeout of the last step.
const FINISH_MAX: Duration = Duration::from_secs(5);

impl LocalReplicas {
    /// Does the work of each split whose old shard this node owns.
    pub(crate) async fn split(&self) {
        let mut states = self.control.watch();
        loop {
            let found = states.borrow_and_update().as_ref().and_then(|state| {
                let split = state.split?;
                Some((split, state.leaving_slots(split.from).into_iter().collect()))
            });
            let Some((split, slots)) = found else {
                if states.changed().await.is_err() {
                    return;
                }
                continue;
            };
            if let Err(error) = self.continue_split(split, slots).await {
                crate::debug!(shard = %split.from, %error, "a split cannot go on yet");
                tokio::time::sleep(AGAIN).await;
                continue;
            }
            // A node in another region gets the state with the end of the split some time after the answer.
            if states.changed().await.is_err() {
                return;
            }
        }
    }

    async fn continue_split(&self, split: Split, slots: SlotSet) -> anyhow::Result<()> {
        let old = self.dispatcher.shard(split.from).context("no replica here")?;
        let (from, to) = {
            let groups = self.groups.lock();
            let group = |id| groups.get(id).cloned().context("no replica here");
            (group(&split.from)?, group(&split.to)?)
        };
        anyhow::ensure!(from.raft.is_leader(), "this node does not own it");
        // The order matters: another owner that has given the slots away since this look has led the new shard in a later term.
        // Then the copy below can write nothing.
        let leader = to
            .raft
            .as_leader()
            .map(|leading| leading.to_committed_leader_id());
        from.raft.ensure_linearizable(ReadPolicy::ReadIndex).await?;
        if !given_slots(&from.reader)?.includes(&slots) {
            let mut copy = Copy {
                room: ShardRoom::new(split.to, &self.dispatcher.health, self.control.watch()),
                from: &from.reader,
                to: &to.raft,
                leader: leader?,
                slots: &slots,
                pace: self.parts.dispatcher.pace(),
                storage: &self.parts.storage,
                changes: None,
                entry: BatchBuilder::default(),
            };
            copy.empty(&to.reader).await?;
            // Half of the data, in the log and in the store.
            if let Err(error) = copy.room.check_disks(from.reader.stored_bytes()) {
                crate::warn!(shard = %split.from, %error, "a split waits: delete data, or enlarge the disk");
                tokio::time::sleep(ROOM_AGAIN).await;
                return Err(error);
            }
            crate::info!(shard = %split.from, new = %split.to, "a shard is being split");
            copy.all(&old).await?;
            copy.rest(&old).await?;
        }
        fp!("split.before_finish");
        let finish = Command::FinishSplit { shard: split.to };
        self.control.propose(finish, FINISH_MAX).await?;
        crate::info!(shard = %split.from, new = %split.to, "a shard is split");
        Ok(())
    }
}

/// A copy of some slots to the new shard, in one term of that shard.
struct Copy<'a> {
    room: Arc<ShardRoom>,
    from: &'a GroupReader,
    to: &'a Raft,
    leader: CommittedLeaderId,
    slots: &'a SlotSet,
    pace: &'a Pace,
    storage: &'a Storage,
    changes: Option<Arc<Changes>>,
    entry: BatchBuilder,
}

impl Copy<'_> {
    /// Deletes what an earlier copy has left.
    async fn empty(&mut self, to: &GroupReader) -> anyhow::Result<()> {
        // When it is applied, everything that earlier leaders have written is applied here, too.
        self.write(Batch::empty()).await?;
        let mut after = Bytes::new();
        loop {
            let rows = to.page(&after, limit!("split.page", PAGE), PAGE_BYTES)?;
            let Some((last, _)) = rows.last() else { break };
            after = last.clone();
            for (key, _) in &rows {
                self.entry.delete(key);
            }
            self.flush_behind_calls().await?;
        }
        self.flush(0).await
    }

    /// Copies the records as they are, and then what changes meanwhile, until little is left.
    async fn all(&mut self, old: &ShardHandle) -> anyhow::Result<()> {
        let (begun, changes) = oneshot::channel();
        old.send(ShardMsg::Copy { begun }).await?;
        self.changes = Some(changes.await.context("the owner has changed")?);
        let mut after = Bytes::new();
        loop {
            self.room.check_disks(0)?;
            let rows = self.from.page(&after, limit!("split.page", PAGE), PAGE_BYTES)?;
            let Some((last, _)) = rows.last() else { break };
            after = last.clone();
            for (key, value) in &rows {
                self.put(key, Some(value));
            }
            self.flush_behind_calls().await?;
            // Most pages may have nothing to copy, and other tasks must run.
            tokio::task::yield_now().await;
        }
        while self.changed().await? > CHANGES_LEFT {}
        Ok(())
    }

    /// Stops the old owner for a moment, copies the last changes, and lets it record that the slots have left. Tries again while
    /// turns take too long.
    async fn rest(&mut self, old: &ShardHandle) -> anyhow::Result<()> {
        loop {
            let (quiet, is_quiet) = oneshot::channel();
            let (copied, is_copied) = oneshot::channel();
            let (given, is_given) = oneshot::channel();
            let request = GiveAway {
                slots: self.slots.clone(),
                quiet,
                copied: is_copied,
                given,
            };
            old.send(ShardMsg::GiveAway(Box::new(request))).await?;
            if let Ok(epoch) = is_quiet.await {
                fp!("split.quiet");
                let (key, value) = first_record(epoch)?;
                self.entry.put(&key, &value);
                self.changed().await?;
                // An error means that the owner has gone on without this copy.
                let _late = copied.send(true);
                if is_given.await.is_ok() {
                    return Ok(());
                }
            }
            tokio::time::sleep(AGAIN).await;
            while self.changed().await? > CHANGES_LEFT {}
        }
    }

    /// Copies what has changed since the last time. Returns the number of changes.
    async fn changed(&mut self) -> anyhow::Result<usize> {
        let changes = self.changes.as_ref().context("the copy has not begun")?;
        anyhow::ensure!(Arc::weak_count(changes) > 0, "the owner has changed");
        let keys = changes
            .take()
            .context("the shard changes faster than it can be copied")?;
        let count = keys.len();
        for key in keys {
            let value = self.from.get(&key)?;
            self.put(&key, value.as_ref());
            self.flush(limit!("split.entry_bytes", ENTRY_BYTES)).await?;
        }
        self.flush(0).await?;
        Ok(count)
    }

    /// Adds a record to the entry being filled, if it goes along. Without a value, it is deleted.
    fn put(&mut self, key: &[u8], value: Option<&Bytes>) {
        match value {
            Some(value) if goes_along(self.slots, key, value) => self.entry.put(key, value),
            Some(_) => {}
            None => self.entry.delete(key),
        }
    }

    /// Writes the entry if it is full. Leaves half of the memory for waiting writes to the calls.
    async fn flush_behind_calls(&mut self) -> anyhow::Result<()> {
        let (full, began) = (limit!("split.entry_bytes", ENTRY_BYTES), Instant::now());
        // The time is that of a whole entry.
        let patience = CHECKPOINT_WAIT.mul_f64(full as f64 / ENTRY_BYTES as f64);
        while self.entry.len_bytes() >= full && self.storage.is_backlog_large() && began.elapsed() < patience
        {
            tokio::time::sleep(CHECKPOINT_LOOK).await;
        }
        self.flush(full).await
    }

    /// Writes the entry if it has at least these bytes.
    async fn flush(&mut self, bytes: usize) -> anyhow::Result<()> {
        if self.entry.is_empty() || self.entry.len_bytes() < bytes {
            return Ok(());
        }
        let entry = std::mem::take(&mut self.entry).finish();
        self.pace.sent(entry.as_bytes().len()).await;
        self.write(entry).await
    }

    /// Returns when the entry is applied here.
    async fn write(&self, entry: Batch) -> anyhow::Result<()> {
        let (responder, receipt) = ProgressResponder::complete_only();
        let proposal = self.to.write(entry).responder(responder);
        proposal.with_leader(self.leader).await?;
        receipt.await??;
        Ok(())
    }
}
