//! A node whose disk is lost keeps its id: it comes back with an empty data directory, after an operator has agreed.
//!
//! Invariant: a node gets in with another data directory only if its record says `Joining`. That means: this node knows that its
//! replicas have forgotten their votes and their entries, and must not take part as if they remembered.
//! Not here: what such replicas may do (`clinch-raft`, `doubt/lost.rs`).

use clinch_types::NodeId;

use crate::command::Rejected;
use crate::node::{NodeRecord, NodeState};
use crate::shrink::Refused;
use crate::state::{ClusterState, ShardPlacement};

/// The storage id in the record of a node whose data directory is given up. No directory has it, because ids are drawn from all
/// 128-bit numbers.
fn given_up(node: NodeId) -> u128 {
    u128::MAX - u128::from(node.0)
}

/// Whether a known node may come back with another data directory.
pub(crate) fn may_replace(known: &NodeRecord, record: &NodeRecord) -> bool {
    known.storage_id == given_up(known.id) && record.state == NodeState::Joining
}

impl NodeRecord {
    /// Whether an operator has given up the data directory of this node, and the node has not come back with another one yet.
    pub fn is_disk_given_up(&self) -> bool {
        self.storage_id == given_up(self.id)
    }
}

impl ClusterState {
    /// What an operator has to decide before this node is admitted with an empty data directory. `None` if nothing.
    pub fn disk_question(&self, record: &NodeRecord) -> Option<String> {
        let known = self.nodes.get(&record.id)?;
        let is_other = known.storage_id != record.storage_id && known.storage_id != given_up(known.id);
        (is_other && record.state == NodeState::Joining && !known.state.is_gone()).then(|| {
            let node = record.id;
            // A node of release 0.1.3 looks for this spelling of the command.
            format!(
                "node {node} is a member of this cluster with another data directory. If that disk is not mounted, stop this node and mount it. If \
                 it is lost, run `clinch replace-disk {node}`"
            )
        })
    }

    /// Refuses the data directory of another node.
    pub(crate) fn check_storage(&self, record: &NodeRecord) -> Result<(), Rejected> {
        let mut others = self.nodes.values().filter(|node| node.id != record.id);
        match others.find(|node| node.storage_id == record.storage_id) {
            Some(owner) => Err(Rejected::StorageTaken {
                node: record.id,
                owner: owner.id,
            }),
            None => Ok(()),
        }
    }

    /// Gives up the data directory of a node.
    pub(crate) fn replace_disk(&mut self, node: NodeId) -> Result<(), Rejected> {
        self.check_disk(node).map_err(Rejected::CannotReplaceDisk)?;
        if let Some(record) = self.nodes.get_mut(&node) {
            record.storage_id = given_up(node);
        }
        Ok(())
    }

    /// Whether the data directory of a node may be given up: the node is down, and the others have its data.
    pub(crate) fn check_disk(&self, node: NodeId) -> Result<(), Refused> {
        let refuse = |reason: String| Err(Refused::new(reason));
        match self.nodes.get(&node).map(|record| record.state) {
            None => refuse(format!("there is no node {node}")),
            Some(NodeState::Left | NodeState::Replaced) => refuse(format!(
                "node {node} was removed: its id is never used again, start the node under a new one"
            )),
            Some(NodeState::Up | NodeState::Joining | NodeState::Draining) => refuse(format!(
                "node {node} answers with the disk that it has, or did so a few seconds ago. If that disk is lost, stop the node, \
                 and try again when `clinch status` shows it as down"
            )),
            Some(NodeState::Down) => {
                let stuck = self.stuck_without(node, |state| {
                    // A node that is joining may not have all data yet.
                    state == NodeState::Up || state == NodeState::Draining
                });
                if stuck.is_empty() {
                    return Ok(());
                }
                let remedy = if self.has_regions() {
                    "`clinch regions promote` for the copies of the region, and then `clinch regions remove`; or `clinch shards recover-quorum`"
                } else {
                    "`clinch shards recover-quorum`"
                };
                refuse(format!(
                    "the disk of node {node} cannot be given up: without it, these shards have no majority of replicas that are up \
                     and have all data: {}. Start the other nodes first, and wait until `clinch status` shows them as up. If the data \
                     of most replicas are lost for good, run {remedy}",
                    stuck.join(", ")
                ))
            }
        }
    }

    /// The shards on a node that have no majority among their other replicas. `counts` says for which states a replica counts.
    pub(crate) fn stuck_without(&self, node: NodeId, counts: impl Fn(NodeState) -> bool) -> Vec<String> {
        let counts = |other: &&NodeId| {
            let record = self.nodes.get(other).filter(|_| **other != node);
            record.is_some_and(|record| counts(record.state))
        };
        let is_stuck = |at: &ShardPlacement| {
            at.actual.contains(&node) && at.actual.iter().filter(counts).count() * 2 <= at.actual.len()
        };
        let stuck = self.shards.iter().filter(|(_, at)| is_stuck(at));
        stuck.map(|(shard, _)| shard.to_string()).collect()
    }
}
