//! The cluster state after all nodes but one are lost for good.
//!
//! Not here: the data of the shards (`clinch-storage`, `refound`).

use clinch_types::{ClusterId, NodeId, RegionId, ShardId};

use crate::copies::Copies;
use crate::node::NodeState;
use crate::shrink::Refused;
use crate::state::{ClusterState, ShardPlacement};

impl ClusterState {
    /// The state of a new cluster, with everything that this one has and only one of its nodes. All other nodes are removed for
    /// good. `lost` are the shards without a complete replica on the node: they begin anew, without actors.
    ///
    /// The new cluster id keeps the nodes of the old cluster away, if some of them come back after all.
    ///
    /// # Errors
    /// When the node was never in the cluster, or was removed from it.
    pub fn refounded(
        mut self,
        node: NodeId,
        cluster: ClusterId,
        lost: impl Fn(ShardId) -> bool,
    ) -> Result<Self, Refused> {
        match self.nodes.get(&node).map(|record| record.state) {
            Some(state) if !state.is_gone() => {}
            _ => return Err(Refused::new(format!("node {node} is no member of its cluster"))),
        }
        let region = self.nodes.get(&node).map_or(self.region, |node| node.region);
        if self.has_regions() {
            self.leave_others_out(node, region)?;
        }
        for (id, record) in &mut self.nodes {
            record.state = match record.state {
                _ if *id == node => NodeState::Up,
                NodeState::Left => NodeState::Left,
                _ => NodeState::Replaced,
            };
        }
        let own = self
            .shards
            .keys()
            .copied()
            .filter(|shard| !self.is_shard_given_up(*shard));
        for shard in own.collect::<Vec<_>>() {
            let placement = ShardPlacement {
                desired: vec![node],
                actual: if lost(shard) { Vec::new() } else { vec![node] },
                leader: node,
            };
            self.shards.insert(shard, placement);
        }
        self.release_given_up();
        self.split_offs.clear();
        self.cluster = cluster;
        self.restore
            .iter_mut()
            .for_each(|restore| restore.origin = cluster);
        self.version += 1;
        Ok(self)
    }

    /// Leaves the other regions out. The node has no data of theirs but copies, which wait until an operator lets them take over.
    fn leave_others_out(&mut self, node: NodeId, region: RegionId) -> Result<(), Refused> {
        if !self.has_shards_in(region) {
            return Err(Refused::new(format!(
                "node {node} is in region {region}, which has no shards. Recover a node of one of these regions: {}",
                self.region_names().join(", ")
            )));
        }
        crate::switches::cancel_if(self, |_, _| true);
        let homes = self.homes();
        let sources = self
            .copies
            .to
            .keys()
            .filter_map(|name| Some((name.clone(), homes.copied_from(name, region)?)));
        let sources: Vec<(String, RegionId)> = sources.collect();
        if region != self.region || !sources.is_empty() {
            // The others are given up with their nodes. No key of a copy may get a new actor before the copy has taken over.
            for (name, source) in sources {
                self.regions.homes.insert(name.clone(), source);
                self.copies.to.insert(name, region);
            }
            return Ok(());
        }
        let first = self.part(region);
        self.shards.retain(|shard, _| first.shards.contains_key(shard));
        if first.split.is_none() {
            self.split = None;
        }
        // A promoted namespace must stay pinned: the next promotion could not tell its actors from those that it has written itself.
        let mut homes = std::mem::take(&mut self.regions).homes;
        homes.retain(|_, home| *home == region);
        (self.regions.homes, self.copies) = (homes, Copies::default());
        Ok(())
    }
}
