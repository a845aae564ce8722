//! Whether a node of this region may be stopped now: the answer of `GET /ready?replicas=all`.

use clinch_membership::{ClusterState, NodeRecord};

use crate::api::NodeBackend;

impl NodeBackend {
    /// The nodes of this region that vote in some group.
    fn voters_nearby<'a>(&self, state: &'a ClusterState) -> impl Iterator<Item = &'a NodeRecord> {
        let region = state.nodes.get(&self.node).map(|me| me.region);
        let control = self.control.voters();
        state.real_nodes().filter(move |node| {
            let votes = state.shards.values().any(|at| at.votes_on(node.id))
                || control.iter().any(|set| set.contains(&node.id));
            votes && Some(node.region) == region
        })
    }

    /// Fails if another one of them runs, but has confirmed no writes for some seconds.
    pub(crate) fn check_running_peers(&self) -> Result<(), String> {
        let state = self.check_running()?;
        let mut peers = self.voters_nearby(&state).filter(|node| node.id != self.node);
        let problem = peers.find_map(|node| self.health.lasting_problem(node.id));
        problem.map_or(Ok(()), |problem| Err(problem.to_string()))
    }

    /// Why no further node of this region should be stopped now.
    pub(super) fn degraded(&self, state: &ClusterState) -> Option<String> {
        let near = self
            .voters_nearby(state)
            .find_map(|node| match self.leaving.has(node) {
                true => Some(format!("node {} is stopping or has stopped", node.id)),
                false => self.health.check_confirms(node.id, state, &self.raft).err(),
            });
        let mut voters = self
            .control
            .voters()
            .into_iter()
            .flatten()
            .filter_map(|id| state.nodes.get(&id));
        let far = voters.find(|node| self.transport.is_far(node.id) && !self.lives(node));
        near.or(far.map(|node| format!("node {} of another region has a vote, and is down", node.id)))
            .or_else(|| self.too_small(state))
    }

    /// Two replicas look redundant, but each is needed. Who runs one node, or keeps one replica, expects a pause at each stop.
    fn too_small(&self, state: &ClusterState) -> Option<String> {
        let region = state.nodes.get(&self.node)?.region;
        let nodes = state
            .nodes_in(region)
            .filter(|node| state.is_for_shards(node) && !node.state.is_gone());
        let mut shards = state
            .shards
            .iter()
            .filter(|(shard, _)| state.region_of(**shard) == region);
        ((nodes.count() == 2 && state.settings.replicas > 1) || shards.any(|(_, at)| at.actual.len() == 2)).then(|| {
            "no node can be stopped without stopping shards: that takes three nodes and three replicas. To restart one anyway, wait for \
             /ready?shards=all"
                .to_owned()
        })
    }
}
