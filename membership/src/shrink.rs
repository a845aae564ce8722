//! Whether a node may be drained, and whether it may be removed: asked before the state of the node changes.
//!
//! Invariant: after an accepted request, every shard can have as many replicas as before on the nodes that stay.
//! Not here: where the replicas go (`repair`), the steps on the way (`moves`), lost disks (`disk`).

use clinch_types::NodeId;

use crate::command::Command;
use crate::node::NodeState;
use crate::placement::odd;
use crate::state::ClusterState;

/// A change of a node that an operator requests.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NodeChange {
    /// Move everything away from the node.
    Drain,
    /// Stop draining the node.
    Keep,
    /// Remove a node without replicas for good.
    Remove,
    /// Remove a node for good that does not answer and will not return. Other nodes get its replicas.
    RemoveDead,
    /// Give up the lost disk of a node. The node comes back under its id with an empty one.
    ReplaceDisk,
}

/// Why an operator's request is refused: the sentence says what to do.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct Refused(String);

impl Refused {
    pub(crate) fn new(text: String) -> Self {
        Self(text)
    }
}

impl ClusterState {
    /// The command that carries out an operator's request. `None` if there is nothing to do.
    ///
    /// # Errors
    /// When the request would lose data, or does not fit the state of the node.
    pub fn change_node(&self, node: NodeId, change: NodeChange) -> Result<Option<Command>, Refused> {
        let Some(record) = self.nodes.get(&node) else {
            return Err(Refused(format!("there is no node {node}")));
        };
        let state = match (change, record.state) {
            (NodeChange::ReplaceDisk, _) => {
                self.check_disk(node)?;
                return Ok(Some(Command::ReplaceDisk { node }));
            }
            (_, NodeState::Left | NodeState::Replaced) => {
                let text = format!("node {node} was removed: its id is never used again");
                return if change == NodeChange::Remove || change == NodeChange::RemoveDead {
                    Ok(None)
                } else {
                    Err(Refused(text))
                };
            }
            (NodeChange::Drain, NodeState::Draining)
            | (NodeChange::Keep, NodeState::Up | NodeState::Joining) => {
                return Ok(None);
            }
            (NodeChange::Keep, NodeState::Draining) => NodeState::Up,
            (NodeChange::Keep, NodeState::Down) => {
                return Err(Refused(format!("node {node} is down: start it")));
            }
            (NodeChange::Drain | NodeChange::Remove, NodeState::Down) => {
                return Err(Refused(format!(
                    "node {node} does not answer: start it, or run `clinch nodes remove {node} --dead` if it will never return"
                )));
            }
            (NodeChange::Drain, NodeState::Up | NodeState::Joining) => {
                self.check_room_without(node)?;
                NodeState::Draining
            }
            (NodeChange::Remove, _) => {
                let count = self.shards_on(node).count();
                if count > 0 || record.state != NodeState::Draining {
                    let what = match count {
                        0 => "it may get replicas at any time".to_owned(),
                        1 => "it has a replica".to_owned(),
                        _ => format!("it has {count} replicas"),
                    };
                    return Err(Refused(format!(
                        "node {node} cannot be removed: {what}. Run `clinch nodes drain {node}` first"
                    )));
                }
                NodeState::Left
            }
            (NodeChange::RemoveDead, NodeState::Down) => {
                self.check_majorities_without(node)
                    .or_else(|stuck| self.check_lost_with_region(node).unwrap_or(Err(stuck)))?;
                NodeState::Replaced
            }
            (NodeChange::RemoveDead, _) => {
                return Err(Refused(format!(
                    "node {node} answers: run `clinch nodes drain {node}`, then `clinch nodes remove {node}`"
                )));
            }
        };
        Ok(Some(Command::SetNodeState {
            node,
            incarnation: Some(record.incarnation),
            state,
        }))
    }

    /// Whether the other nodes can hold all replicas of every shard. Another node may be drained at the same time.
    fn check_room_without(&self, node: NodeId) -> Result<(), Refused> {
        if self.has_regions() {
            let region = self.nodes.get(&node).map(|node| node.region);
            return match region.filter(|region| self.has_shards_in(*region)) {
                Some(region) => self.part(region).check_room_without(node),
                None => Ok(()),
            };
        }
        let replicas = usize::from(self.settings.replicas);
        let members = self.nodes.values();
        let members = members.filter(|node| self.is_for_shards(node) && node.state.keeps_replicas());
        let stay = self.placeable().filter(|other| other.id != node).count();
        let present = self.shards.values().map(|at| at.actual.len().max(1)).max();
        // Shards may be getting the replicas that they lack, also when a node that is down comes back.
        let coming = if members.count() >= replicas { replicas } else { 1 };
        let most = present.unwrap_or(1).max(coming);
        if stay >= most {
            return Ok(());
        }
        let nodes = match stay {
            0 => "no other node of its region can take its shards".to_owned(),
            1 => "1 node would stay".to_owned(),
            _ => format!("{stay} nodes would stay"),
        };
        let fewer = match odd(stay) {
            fewer if stay > 0 && fewer < replicas => format!(", or run `clinch set replicas {fewer}`"),
            _ => String::new(),
        };
        let replicas = match most {
            1 => "1 replica".to_owned(),
            _ => format!("{most} replicas"),
        };
        Err(Refused(format!(
            "node {node} cannot be drained: {nodes}, and shards have {replicas}. Start another node first{fewer}"
        )))
    }

    /// Whether each shard of a dead node still has a majority, which it needs to replace the node.
    fn check_majorities_without(&self, node: NodeId) -> Result<(), Refused> {
        let stuck = self.stuck_without(node, NodeState::is_reachable);
        if stuck.is_empty() {
            Ok(())
        } else {
            let remedy = match self
                .nodes
                .get(&node)
                .filter(|_| self.living_regions().count() > 1)
            {
                Some(record) => format!(
                    "run `clinch shards recover-quorum`, or stop the rest of the region, let its copies take over, and run \
                     `clinch regions remove {}`",
                    self.name_of(record.region)
                ),
                None => "run `clinch shards recover-quorum`".to_owned(),
            };
            Err(Refused(format!(
                "node {node} cannot be removed: without it, these shards have no majority of their replicas: {}. Start the other \
             nodes first. If their disks are lost, {remedy}",
                stuck.join(", ")
            )))
        }
    }
}
