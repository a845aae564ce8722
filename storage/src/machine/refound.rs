//! Makes one replica of a group the whole group, when the others are lost for good.
//!
//! Invariant: every entry that is here is applied, whether it is known to be committed or not, because the lost replicas may have
//! committed it. Raft must not run for the group in this process.
//! Not here: which replica is chosen (`clinch`, `recovery`).

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use openraft::BasicNode;
use openraft::storage::RaftLogStorage as _;
use openraft::type_config::TypeConfigExt as _;

use crate::raft::{Entry, EntryPayload, IoFlushed, LeaderId, LogId, Membership, Vote, log_id, term_of};
use crate::{Batch, GroupId, Storage, TypeConfig};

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
        let leader_id = LeaderId {
            term,
            voted_for: node,
        };
        log.save_vote(&Vote {
            leader_id,
            committed: false,
        })
        .await?;
        let nodes = BTreeMap::from([(node, BasicNode::default())]);
        let members = Membership::new(vec![BTreeSet::from([node])], nodes).map_err(io::Error::other)?;
        let payloads = change
            .map(EntryPayload::Normal)
            .into_iter()
            .chain([EntryPayload::Membership(members)]);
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
