//! Moves the votes of the control group to the nodes that should have them.
//!
//! Not here: which nodes those are in a cluster with several regions (`clinch_membership::voters`).

use std::collections::BTreeSet;

use clinch_membership::placement::odd;
use clinch_membership::{ClusterState, NodeRecord, NodeState, voters};
use clinch_types::NodeId;
use openraft::ChangeMembers;

use super::Control;
use super::leader::{VOTERS_MAX, voters_of};
use super::voters::{self, Step};

/// The votes as a round of the leader finds them.
pub(super) struct Votes<'a> {
    /// The present voters.
    pub(super) now: BTreeSet<u64>,
    /// Nodes that are up and have the log.
    pub(super) able: BTreeSet<u64>,
    /// Nodes that have been silent for long.
    pub(super) gone: &'a BTreeSet<NodeId>,
}

/// Whether one of three or more zones has several nodes, and so could get a majority of the votes.
fn has_shared_zones(state: &ClusterState) -> bool {
    let nodes = state
        .nodes
        .values()
        .filter(|node| !node.state.is_gone() && state.is_for_shards(node));
    let zones = Vec::from_iter(nodes.map(|node| node.zone.as_str()));
    !zones.contains(&"") && (3..zones.len()).contains(&BTreeSet::from_iter(&zones).len())
}

impl Control {
    /// Makes the next change of the voters. `false` if none is due.
    pub(super) async fn move_votes(&self, state: &ClusterState, votes: &Votes<'_>) -> anyhow::Result<bool> {
        if state.has_regions() || has_shared_zones(state) {
            self.spread_votes(state, votes).await
        } else {
            self.fill_votes(state, votes).await
        }
    }

    fn is_recorded_down(&self, node: NodeId) -> bool {
        self.state().and_then(|state| Some(state.nodes.get(&node)?.state)) == Some(NodeState::Down)
    }

    /// Gives each region or zone its part of the votes, so that the group survives the loss of any of three.
    async fn spread_votes(&self, state: &ClusterState, votes: &Votes<'_>) -> anyhow::Result<bool> {
        let stays = |id: &u64| {
            let record = state.nodes.get(&NodeId(*id));
            // A silent voter may return, so it keeps its vote for a while.
            record.is_some_and(|node| node.state.keeps_replicas()) && !votes.gone.contains(&NodeId(*id))
        };
        let may_vote = |id: &NodeId| {
            state.has_regions() || state.nodes.get(id).is_some_and(|node| state.is_for_shards(node))
        };
        let able = votes.now.iter().filter(|id| stays(id)).chain(&votes.able);
        let able: BTreeSet<NodeId> = able.copied().map(NodeId).filter(may_vote).collect();
        let now: BTreeSet<NodeId> = votes.now.iter().copied().map(NodeId).collect();
        let wanted: BTreeSet<u64> = voters(state, &now, &able)
            .into_iter()
            .map(|node| node.0)
            .collect();
        if wanted.is_empty() || wanted == votes.now {
            return Ok(false);
        }
        let (raft, me) = (self.group().raft, self.inner.node.0);
        let answers = |id: &&u64| **id != me && self.inner.transport.is_up(NodeId(**id));
        let mut next = wanted.clone();
        if !wanted.contains(&me) {
            // The leader cannot take its own vote away.
            if let Some(successor) = wanted.intersection(&votes.now).find(answers) {
                raft.trigger().transfer_leader(*successor).await?;
                return Ok(true);
            }
            next.insert(me);
            if next == votes.now {
                return Ok(false);
            }
        }
        crate::info!(voters = ?next, "the votes of the control group are spread over the regions");
        raft.change_membership(ChangeMembers::ReplaceAllVoters(next), true)
            .await?;
        Ok(true)
    }

    /// The first five nodes that hold shards vote, all at once: with only two voters, the loss of one would stop the group. Later,
    /// other nodes take the votes of those that are gone, drained or removed. Gateways in other regions do not vote, so the cluster
    /// can be changed while they are cut off.
    async fn fill_votes(&self, state: &ClusterState, votes: &Votes<'_>) -> anyhow::Result<bool> {
        let raft = self.group().raft;
        let Votes { now, able, gone } = votes;
        let holds = |id: &&u64| {
            let record = state.nodes.get(&NodeId(**id));
            record.is_some_and(|node| state.is_for_shards(node))
        };
        let others: Vec<u64> = able
            .iter()
            .filter(holds)
            .filter(|id| !now.contains(*id))
            .copied()
            .collect();
        let spare = others.first().copied();
        let count = odd((now.len() + others.len()).min(VOTERS_MAX.max(now.len())));
        if count > now.len() && count >= voters_of(&state.settings) {
            let new = others.into_iter().take(count - now.len()).collect();
            raft.change_membership(ChangeMembers::AddVoterIds(new), true)
                .await?;
            return Ok(true);
        }
        let is_far = |id: &u64| {
            let record = state.nodes.get(&NodeId(*id));
            record.is_some_and(|node| !state.has_shards_in(node.region))
        };
        let leaves = |voter: &u64| {
            let record = state.nodes.get(&NodeId(*voter));
            // A silent voter without a successor keeps its vote while it has replicas, because it may return.
            let is_replaced = gone.contains(&NodeId(*voter)) && spare.is_some();
            // Earlier releases gave votes to gateways in other regions.
            let has_old_vote = is_far(voter) && !is_far(&self.inner.node.0);
            is_replaced || has_old_vote || record.is_some_and(|node| !node.state.keeps_replicas())
        };
        // A node that waits with an empty disk has connections, but does not answer for its old replicas.
        let answers = |node| self.inner.transport.is_up(NodeId(node)) && !gone.contains(&NodeId(node));
        let Some(leaving) = now.iter().copied().find(leaves) else {
            // One that only takes no writes still reports to a moved node.
            let is_dead = |id| {
                gone.contains(&NodeId(id))
                    && self.is_recorded_down(NodeId(id))
                    && state.shards_on(NodeId(id)).next().is_none()
            };
            let is_able = |id| able.contains(&id) && answers(id);
            let Some(next) = voters::without_dead(self.inner.node.0, now, is_dead, is_able) else {
                return Ok(false);
            };
            crate::info!(voters = ?next, "a node that is down and has no replicas no longer votes in the control group");
            raft.change_membership(ChangeMembers::ReplaceAllVoters(next), true)
                .await?;
            return Ok(true);
        };
        // A node that is down may return.
        let stays = |node: &&NodeRecord| {
            state.is_for_shards(node) && node.state.keeps_replicas() && node.id.0 != leaving
        };
        let wanted = odd(state.nodes.values().filter(stays).count().min(VOTERS_MAX));
        match voters::replace(self.inner.node.0, now, leaving, spare, wanted, answers) {
            Some(Step::Transfer(successor)) => raft.trigger().transfer_leader(successor).await?,
            Some(Step::Voters(next)) => {
                crate::info!(node = leaving, voters = ?next, "a node no longer votes in the control group");
                raft.change_membership(ChangeMembers::ReplaceAllVoters(next), true)
                    .await?;
            }
            None => {}
        }
        Ok(true)
    }
}
