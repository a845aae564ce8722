//! Makes one replica of a group the whole group, when the others are lost for good.
//!
//! Invariant: every entry that is here is applied, whether it is known to be committed or not, because the lost replicas may have
//! committed it. Raft must not run for the group in this process.
//! Not here: which replica is chosen (`clinch`, `recovery`).

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::time::Duration;

use bytes::Bytes;
use openraft::BasicNode;
use openraft::storage::RaftLogStorage as _;
use openraft::type_config::TypeConfigExt as _;

use crate::raft::{Entry, EntryPayload, IoFlushed, LeaderId, LogId, Membership, Vote, log_id, term_of};
use crate::{Batch, GroupId, GroupReader, Storage, TypeConfig, Write};

/// Bytes of changes after which a checkpoint frees their memory.
const UNSAVED_MAX: usize = 16 << 20;

impl Storage {
    /// Applies the whole log of a group to the state in memory.
    ///
    /// # Errors
    /// When the disk fails, or the state of the group is lost.
    pub fn apply_log(&self, group: GroupId) -> io::Result<()> {
        let core = self.core();
        let cell = core.cell(group)?;
        loop {
            let next = cell.state.read().applied.index().map_or(0, |index| index + 1);
            let entries = core.log.next(group, next)?;
            if entries.is_empty() {
                return Ok(());
            }
            for entry in &entries {
                cell.apply_entry(entry)?;
            }
        }
    }

    /// The last entry of a group that is here. After a crash the state may be ahead of the log.
    pub fn last_entry(&self, group: GroupId) -> Option<LogId> {
        self.standing(group).1.max(self.core().applied(group))
    }

    /// The last entry that the state of a group contains.
    pub fn applied_entry(&self, group: GroupId) -> Option<LogId> {
        self.core().applied(group)
    }

    /// The value that a key would have after [`Self::apply_log`].
    ///
    /// # Errors
    /// When the disk fails, or the state of the group is lost.
    pub fn last_value(&self, group: GroupId, key: &[u8]) -> io::Result<Option<Bytes>> {
        let mut next = self.applied_entry(group).map_or(0, |id| id.index + 1);
        let (mut value, last) = (self.group(group)?.2.get(key)?, self.last_entry(group));
        while last.is_some_and(|last| next <= last.index)
            && let entries = self.core().blocking(|| self.core().log.next(group, next))?
            && !entries.is_empty()
        {
            for entry in entries {
                next = entry.log_id.index + 1;
                let EntryPayload::Normal(batch) = entry.payload else {
                    continue;
                };
                for (_, write) in batch.writes().flatten().filter(|(written, _)| *written == key) {
                    value = match write {
                        Write::Put(bytes) | Write::PutFresh(bytes) => Some(bytes),
                        Write::Delete => None,
                    };
                }
            }
        }
        Ok(value)
    }

    /// The last entry of a group, if its state and its log together give the data of one moment. They do not while the entries are
    /// missing that were written during a snapshot or a checkpoint.
    pub fn last_whole_entry(&self, group: GroupId) -> Option<LogId> {
        let last = self.last_entry(group).filter(|_| self.has_state(group))?;
        let fuzzy_end = self.core().cell(group).ok()?.state.read().applied.fuzzy_end;
        (fuzzy_end <= Some(last.index)).then_some(last)
    }

    /// As [`Self::refound`], in a cluster that goes on. The group continues from the entry `id`, which must be above all that any replica
    /// has. Without a whole state, it is empty. The batches of `changes` are applied first, so a
    /// crash before their end leaves a group that still has no majority. Durable on return.
    ///
    /// # Errors
    /// When the disk fails.
    pub async fn refound_at(
        &self,
        group: GroupId,
        node: u64,
        mut id: LogId,
        mut changes: impl FnMut(&GroupReader) -> io::Result<Option<Batch>>,
    ) -> io::Result<()> {
        let _no_other_instance = self.open_group(group).await?;
        match self.last_whole_entry(group) {
            Some(_) => self.core().blocking(|| self.apply_log(group))?,
            None => self.remove_group(group).await?,
        }
        self.vote_for(group, node, term_of(&id)).await?;
        let cell = self.core().cell(group)?;
        let (reader, mut unsaved) = (self.group(group)?.2, 0);
        while let Some(batch) = self.core().blocking(|| changes(&reader))? {
            unsaved += batch.as_bytes().len();
            cell.apply_entry(&Entry {
                log_id: id,
                payload: EntryPayload::Normal(batch),
            })?;
            id.index += 1;
            if unsaved > UNSAVED_MAX {
                self.core().blocking(|| self.checkpoint_blocking())?;
                unsaved = 0;
            }
        }
        cell.apply_entry(&Entry {
            log_id: id,
            payload: only_member(node)?,
        })?;
        while cell.state.read().flushed.log_id < Some(id) {
            // It passes over the group while another checkpoint is under way.
            self.core().blocking(|| self.checkpoint_blocking())?;
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        self.core().log.purge(group, id)?;
        self.sync_log().await
    }

    async fn vote_for(&self, group: GroupId, node: u64, term: u64) -> io::Result<()> {
        let leader_id = LeaderId {
            term,
            voted_for: node,
        };
        self.group(group)?
            .0
            .save_vote(&Vote {
                leader_id,
                committed: false,
            })
            .await
    }

    /// Makes this node the only member of a group, in a term of its own, and applies everything. `change` is committed with it.
    /// Durable after the next [`Storage::checkpoint_blocking`]. Doing it twice is harmless.
    ///
    /// # Errors
    /// When the disk fails, or the state of the group is lost.
    pub async fn refound(&self, group: GroupId, node: u64, change: Option<Batch>) -> io::Result<()> {
        self.apply_log(group)?;
        let (vote, in_log) = self.standing(group);
        let last = self.last_entry(group);
        if let Some(stored) = last.filter(|_| in_log < last) {
            self.core().log.purge(group, stored)?;
        }
        let term = 1 + vote
            .map_or(0, |vote| vote.leader_id.term)
            .max(last.as_ref().map_or(0, term_of));
        let (mut log, _, _) = self.group(group)?;
        self.vote_for(group, node, term).await?;
        let payloads = change
            .map(EntryPayload::Normal)
            .into_iter()
            .chain([only_member(node)?]);
        let next = last.map_or(0, |last| last.index + 1);
        let entries: Vec<Entry> = payloads
            .zip(next..)
            .map(|(payload, index)| Entry {
                log_id: log_id(term, index),
                payload,
            })
            .collect();
        let (written, done) = TypeConfig::oneshot();
        log.append(entries, IoFlushed::signal(written)).await?;
        done.await.map_err(io::Error::other)??;
        self.apply_log(group)
    }
}

fn only_member(node: u64) -> io::Result<EntryPayload> {
    let nodes = BTreeMap::from([(node, BasicNode::default())]);
    let members = Membership::new(vec![BTreeSet::from([node])], nodes).map_err(io::Error::other)?;
    Ok(EntryPayload::Membership(members))
}
