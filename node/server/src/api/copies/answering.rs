//! Which nodes answer right now. Commands that lose data ask before they believe that a region is lost, or that another one has the data.

use std::collections::BTreeSet;

use clinch_membership::ClusterState;
use clinch_types::{NodeId, RegionId};

use crate::control::{Control, nodes_that};

/// Which nodes have just answered.
pub(super) struct Answering<'a> {
    state: &'a ClusterState,
    silent: BTreeSet<NodeId>,
    /// Why the cluster can record no change, and the remedy.
    pub(super) no_majority: Option<String>,
}

impl<'a> Answering<'a> {
    /// Asks all nodes.
    pub(super) async fn ask(control: &Control, state: &'a ClusterState) -> Self {
        let (silent, no_majority) = control.silent_nodes(state).await;
        Self {
            state,
            silent,
            no_majority,
        }
    }

    /// Names the nodes of a region that answer, if there are any.
    pub(super) fn running_in(&self, region: RegionId) -> Option<String> {
        let nodes = self.state.nodes_in(region).map(|node| node.id);
        let nodes: Vec<NodeId> = nodes.filter(|node| !self.silent.contains(node)).collect();
        (!nodes.is_empty()).then(|| format!("its {}", nodes_that(nodes, "answers", "answer")))
    }

    /// Why a region cannot serve: a shard of it has no majority of replicas that answer.
    pub(super) fn problem_of(&self, region: RegionId) -> Option<String> {
        let (state, name) = (self.state, self.state.name_of(region));
        if self.running_in(region).is_none() {
            return Some(format!("no node of region {name} answers"));
        }
        let mut shards = state
            .shards
            .iter()
            .filter(|(shard, _)| state.region_of(**shard) == region && state.has_slots(**shard));
        let (shard, _) = shards.find(|(_, at)| {
            let voters = if at.actual.is_empty() {
                &at.desired
            } else {
                &at.actual
            };
            voters.iter().filter(|node| !self.silent.contains(node)).count() * 2 <= voters.len()
        })?;
        Some(format!(
            "most replicas of shard {shard} in region {name} do not answer"
        ))
    }
}
