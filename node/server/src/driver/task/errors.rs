//! What callers and operators are told when the task of a shard cannot serve.

use std::sync::atomic::Ordering;

use clinch_types::{CallError, Epoch, NodeId};
use openraft::async_runtime::WatchReceiver as _;

use super::ShardTask;

impl ShardTask {
    /// The Raft group has ended by itself, which only a bug or a replica with old data can cause. The node must end,
    /// because it would otherwise continue without this replica. Its other groups are intact, and all groups work after
    /// a restart.
    pub(super) fn group_ended(&self) {
        let reason = format!(
            "the Raft group of shard {} has ended; the log says why",
            self.context.shard.id
        );
        crate::error!(reason, "this node cannot go on");
        self.context.fatal.send_replace(Some(reason));
    }

    pub(super) fn unavailable(&self, reason: &str) -> CallError {
        CallError::Unavailable {
            shard: self.context.shard.id,
            reason: reason.into(),
        }
    }

    /// The error for a call that cannot be served here, because another node owns the shard, or none does.
    pub(super) fn moved(&self) -> CallError {
        let metrics = self.server.borrow_watched();
        let epoch = Epoch(metrics.vote.leader_id.term);
        let leader = metrics.current_leader.map(NodeId).or(self.successor);
        if leader.is_none() {
            let voters: Vec<NodeId> = metrics
                .membership_config
                .membership()
                .voter_ids()
                .map(NodeId)
                .collect();
            let down: Vec<String> = voters
                .iter()
                .filter(|n| **n != self.context.shard.node && !self.context.transport.is_up(**n))
                .map(ToString::to_string)
                .collect();
            let reason = match (voters.is_empty(), down.is_empty()) {
                (true, _) => "its group has not formed yet".to_owned(),
                (_, true) => "it has no owner at the moment".to_owned(),
                (_, false) => format!(
                    "it has no owner; of its {} replicas, nodes {} cannot be reached from node {}",
                    voters.len(),
                    down.join(", "),
                    self.context.shard.node
                ),
            };
            return CallError::Unavailable {
                shard: self.context.shard.id,
                reason,
            };
        }
        CallError::Moved {
            shard: self.context.shard.id,
            owner: leader.filter(|l| *l != self.context.shard.node),
            epoch,
            map_version: self.context.map_version.load(Ordering::Relaxed),
        }
    }
}
