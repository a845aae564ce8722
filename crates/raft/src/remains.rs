//! What a node has of each group, and how one replica becomes a whole group while its cluster goes on.
//!
//! Invariant: the group continues far above every index and term that its lost replicas may have reached. So other replicas, backups
//! and copies read all its data again.
//! Not here: which groups are recovered, and from which node (`clinch-server`, `api::recovery`).

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use clinch_storage::raft::{LogId, log_id, term_of};
use clinch_storage::{Batch, GroupId, GroupReader};
use clinch_types::codec::{Decode, Encode};
use openraft::async_runtime::{Instant as _, WatchReceiver as _};

use crate::GroupParts;

/// The entries and the terms that a recovered group leaves out.
pub(crate) const INDEX_GAP: u64 = 1 << 32;
const TERM_GAP: u64 = 1000;
/// A leader has lost its majority if none has answered for this time.
const ANSWERED_WITHIN: Duration = Duration::from_secs(2);

/// A term and an index.
type At = (u64, u64);

/// What one node has of one group.
#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
pub struct Remains {
    /// The last entry, if the node has all data up to it.
    pub whole: Option<At>,
    /// The last entry of a snapshot that it could send without a leader.
    pub applied: Option<At>,
    /// The entry that a snapshot must reach, if it has lost its state.
    pub needs: Option<At>,
    /// The highest term and the highest index that it knows.
    pub highest: At,
    /// The voters as its open replica knows them, behind the entry that names them.
    pub voters: Option<(At, Vec<BTreeSet<u64>>)>,
    /// Whether it may have forgotten what it has acknowledged.
    pub is_doubted: bool,
    /// Whether it leads, and reaches a majority.
    pub leads: bool,
}

impl Remains {
    /// Above the gaps of all earlier recoveries, in a cluster that has removed so many nodes. No running node may know them.
    pub fn above_earlier_gaps(removed: u64) -> (u64, u64) {
        (2 * removed * TERM_GAP, 2 * removed * INDEX_GAP)
    }

    /// Those of all groups that this node has or should have.
    pub fn of_node(parts: &GroupParts) -> BTreeMap<u32, Self> {
        let open = parts
            .dispatcher
            .replicas()
            .into_iter()
            .map(|(group, _)| GroupId(group));
        open.chain(parts.storage.groups())
            .map(|group| (group.0, Self::of(parts, group)))
            .collect()
    }

    /// Those of one group.
    pub fn of(
        GroupParts {
            storage, dispatcher, ..
        }: &GroupParts,
        group: GroupId,
    ) -> Self {
        let at = |id: LogId| (term_of(&id), id.index);
        let (term, index) = storage.last_entry(group).map_or((0, 0), at);
        let voted = storage.standing(group).0.map_or(0, |vote| vote.leader_id.term);
        let raft = dispatcher.replica(group).map(|replica| replica.raft);
        let members = raft
            .as_ref()
            .map(|raft| raft.server_metrics().borrow_watched().membership_config.clone());
        let answered = raft.and_then(|raft| raft.as_leader().ok()?.last_quorum_acked());
        Self {
            whole: storage.last_whole_entry(group).map(at),
            applied: storage.applied_entry(group).map(at),
            needs: storage.lost_upto(group).map(at),
            highest: (term.max(voted), index),
            voters: members.and_then(|members| {
                Some((
                    at((*members.log_id())?),
                    members.membership().get_joint_config().clone(),
                ))
            }),
            is_doubted: dispatcher.doubts().has(group),
            leads: answered.is_some_and(|at| at.elapsed() < ANSWERED_WITHIN),
        }
    }
}

/// Makes the closed replica of this node the only member of its group, above the highest term and index that any node has reported.
/// The batches of `changes` are applied before that.
///
/// # Errors
/// When the storage fails.
pub async fn refound(
    parts: &GroupParts,
    group: GroupId,
    (term, index): At,
    changes: impl FnMut(&GroupReader) -> std::io::Result<Option<Batch>>,
) -> anyhow::Result<()> {
    let own = Remains::of(parts, group).highest;
    let id = log_id(term.max(own.0) + TERM_GAP, index.max(own.1) + INDEX_GAP);
    parts.storage.refound_at(group, parts.node.0, id, changes).await?;
    tracing::warn!(%group, "this node is now the only member of a group that had lost its majority");
    parts.dispatcher.doubts().end(&parts.dispatcher, group)
}
