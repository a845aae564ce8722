//! Which nodes get replicas that a shard lacks: because the cluster was smaller, or because a node is gone or being drained. When
//! nothing is lacking, replicas move to nodes that have fewer than their share.
//!
//! Invariant: no replica on a node that may return soon moves. A lost replica stays a member until another node can take its place.
//! The number of voters stays odd while there are fewer nodes than wanted (`placement::odd`).
//! Not here: the first placement (`placement`), the steps on the way (`moves`).

use std::collections::{BTreeMap, BTreeSet};

use clinch_types::{NodeId, ShardId};

use crate::command::Desired;
use crate::node::NodeState;
use crate::placement::{fill, lead, odd};
use crate::state::{ClusterState, ShardPlacement};

impl ClusterState {
    /// The shards whose desired replicas should change: the content of [`Command::SetDesired`](crate::Command::SetDesired).
    /// `given_up` are nodes that have been down for so long that others get their replicas. A shard whose group has not formed, or
    /// cannot change, stays as it is. It delays no repair of another shard.
    pub fn repairs(&self, given_up: &BTreeSet<NodeId>) -> BTreeMap<ShardId, Desired> {
        self.plan_by_region(|region| region.possible(region.repairs_alone(given_up)))
    }

    fn repairs_alone(&self, given_up: &BTreeSet<NodeId>) -> BTreeMap<ShardId, Desired> {
        let formed = || self.shards.values().filter(|at| !at.actual.is_empty());
        let mut input = self.placement_input();
        input.nodes.retain(|node| !given_up.contains(&node.id));
        let up: BTreeSet<NodeId> = input
            .nodes
            .iter()
            .filter(|node| node.accepts && node.weight > 0)
            .map(|node| node.id)
            .collect();
        let wanted = match usize::from(self.settings.replicas) {
            replicas if up.len() >= replicas => replicas,
            _ => odd(up.len()),
        };
        let state_of = |node: &NodeId| {
            self.nodes
                .get(node)
                .map_or(NodeState::Replaced, |record| record.state)
        };
        let is_lost = |at: &ShardPlacement, node: &NodeId| match state_of(node) {
            NodeState::Left | NodeState::Replaced => true,
            // An earlier decision to replace a node stands until the node is back.
            NodeState::Down => given_up.contains(node) || !at.desired.contains(node),
            NodeState::Joining | NodeState::Up | NodeState::Draining => false,
        };
        let kept = |at: &ShardPlacement| -> Vec<NodeId> {
            let stays = |node: &&NodeId| !is_lost(at, node) && state_of(node) != NodeState::Draining;
            at.actual.iter().filter(stays).copied().collect()
        };
        let is_fit = |at: &ShardPlacement, node: &NodeId| match state_of(node) {
            NodeState::Joining | NodeState::Up => true,
            NodeState::Down => at.actual.contains(node) && !given_up.contains(node),
            NodeState::Draining | NodeState::Left | NodeState::Replaced => false,
        };
        let is_whole = |at: &ShardPlacement| {
            at.desired.len() >= wanted && at.desired.iter().all(|node| is_fit(at, node))
        };
        // With a single replica, more nodes would only mean that more losses hit some shard.
        let may_move = wanted == usize::from(self.settings.replicas) || wanted > 1;
        if may_move && formed().all(is_whole) {
            // A node that is down may return, or its replicas are made elsewhere. Both come before a better balance.
            let is_down = |node: &NodeId| state_of(node) == NodeState::Down;
            let waits = |at: &ShardPlacement| {
                at.actual.is_empty() || at.actual.iter().chain(&at.desired).any(is_down)
            };
            return if self.shards.values().any(waits) {
                BTreeMap::new()
            } else {
                self.rebalanced_to(u8::try_from(wanted).unwrap_or(self.settings.replicas))
            };
        }
        // Voters that are gone need others to make a majority. Without them, the group survives one more loss.
        let has_burden = |at: &ShardPlacement| {
            let kept = kept(at).len();
            kept == wanted && at.actual.iter().filter(|node| is_lost(at, node)).count() > 1
        };
        let is_settled =
            |at: &ShardPlacement| at.actual == at.desired && kept(at).len() >= wanted && !has_burden(at);
        if formed().all(is_settled) {
            return BTreeMap::new();
        }
        input.current = self
            .shards
            .iter()
            .map(|(&shard, at)| {
                let mut replicas = kept(at);
                let coming = at
                    .desired
                    .iter()
                    .filter(|node| up.contains(node) && !at.actual.contains(node));
                let room = wanted.saturating_sub(replicas.len());
                replicas.extend(coming.take(room));
                (shard, replicas)
            })
            .collect();
        let filled = fill(&input, wanted);
        // Without a majority of its voters, a group cannot change its members.
        let can_change = |at: &ShardPlacement| {
            at.actual.iter().filter(|node| !is_lost(at, node)).count() * 2 > at.actual.len()
        };
        let next = self.shards.iter().map(|(shard, at)| match filled.get(shard) {
            Some(replicas) if can_change(at) && (replicas.len() > kept(at).len() || has_burden(at)) => {
                (*shard, replicas.clone())
            }
            // Its founders must agree on the voters.
            _ if at.actual.is_empty() => (*shard, at.desired.clone()),
            _ => (*shard, at.actual.clone()),
        });
        let next: BTreeMap<ShardId, Vec<NodeId>> = next.collect();
        input.current = next.clone();
        self.with_leaders(next, &lead(&input))
    }

    /// The shards whose desired replicas are not these, with their leaders.
    fn with_leaders(
        &self,
        next: BTreeMap<ShardId, Vec<NodeId>>,
        leaders: &BTreeMap<ShardId, NodeId>,
    ) -> BTreeMap<ShardId, Desired> {
        let changed = next
            .into_iter()
            .filter(|(shard, replicas)| self.shards[shard].desired != *replicas);
        let changed = changed.filter_map(|(shard, replicas)| {
            let leader = *leaders.get(&shard)?;
            Some((shard, Desired { replicas, leader }))
        });
        changed.collect()
    }

    /// Leaves out the changes that the cluster state would refuse, because it would refuse all others with them. The new shard of a split
    /// follows the old one: the owner of the old shard must be able to lead it.
    fn possible(&self, mut changes: BTreeMap<ShardId, Desired>) -> BTreeMap<ShardId, Desired> {
        let is_possible = |shard: &ShardId, next: &Desired| {
            let at = &self.shards[shard];
            let gains = |node: &NodeId| {
                self.nodes
                    .get(node)
                    .is_some_and(|node| node.state.gains_replicas())
            };
            let mut added = next.replicas.iter().filter(|node| !at.desired.contains(node));
            !at.actual.is_empty() && added.all(gains)
        };
        changes.retain(|shard, next| is_possible(shard, next));
        if let Some(split) = self.split {
            let old = &self.shards[&split.from];
            let next = changes.get(&split.from).cloned().unwrap_or_else(|| Desired {
                replicas: old.desired.clone(),
                leader: old.leader,
            });
            changes.remove(&split.to);
            if next.replicas != self.shards[&split.to].desired && is_possible(&split.to, &next) {
                changes.insert(split.to, next);
            }
        }
        changes
    }
}
