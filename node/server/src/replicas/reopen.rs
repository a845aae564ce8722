//! Creates the group of a new shard, and decides when an open replica has to be closed and opened again.
//!
//! Invariant: every founder of a group writes the same first entry, because the desired replicas of a shard do not change before the
//! cluster state has recorded its voters.
//! Not here: closing and opening (`super`, `unopened`).

use std::sync::Arc;
use std::time::Duration;

use clinch_membership::ClusterState;
use clinch_raft::{Founding, Group, GroupParts, Span};
use clinch_types::{Incarnation, NodeId, ShardId, planted};

use crate::control::Control;

/// How long the other replicas wait for the preferred leader to create the group. Then they create it themselves.
const FOUND_AFTER: Duration = Duration::from_secs(3);

/// Why a replica is opened again.
pub(crate) enum Reopen {
    /// Its group needs other timings.
    With(Span),
    /// It has voted for a founder that has sent it no entry. Its log needs the first entry, with these voters.
    Found(Vec<NodeId>),
}

/// One open replica.
pub(crate) struct Replica {
    pub(crate) id: ShardId,
    pub(crate) group: Group,
    pub(crate) parts: GroupParts,
    pub(crate) control: Control,
    /// The number of this start of the node.
    pub(crate) incarnation: Incarnation,
}

impl Replica {
    /// Creates the group if it is new in this cluster state. Returns when the replica has to be opened again.
    pub(crate) async fn watch(&self, state: Arc<ClusterState>) -> Reopen {
        // The group may exist, and a replica in doubt may have forgotten it.
        self.parts.dispatcher.doubts().over(self.group.id).await;
        tokio::select! {
            biased;
            Some(voters) = self.found(state) => Reopen::Found(voters),
            span = self.group.next_span() => Reopen::With(span),
        }
    }

    /// The preferred leader creates the group. If that node is gone, the other replicas create it. Creating it twice is harmless.
    /// Returns the voters if it cannot be created while the replica is open.
    async fn found(&self, state: Arc<ClusterState>) -> Option<Vec<NodeId>> {
        let placement = state.shards.get(&self.id)?;
        if !placement.actual.is_empty() && !planted!("founded-twice") {
            return None;
        }
        let mut is_first = placement.leader == self.parts.node;
        loop {
            if !std::mem::take(&mut is_first) {
                tokio::time::sleep(FOUND_AFTER).await;
            }
            match self.group.initialize(&placement.desired).await {
                Ok(Founding::Done) => return None,
                Ok(Founding::HasVoted) if planted!("founder-awaited") => return None,
                Ok(Founding::HasVoted) => {}
                Err(error) => {
                    crate::warn!(shard = %self.id, %error, "the group of a shard could not be made");
                    return None;
                }
            }
            // A node that has left an old group has a vote and no log, too. So the cluster state must be newer than this start.
            let now = self.control.state()?;
            let me = now.nodes.get(&self.parts.node)?;
            if !now.shards.get(&self.id)?.actual.is_empty() {
                return None;
            }
            if me.incarnation == self.incarnation {
                return Some(placement.desired.clone());
            }
        }
    }
}
