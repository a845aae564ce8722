//! What follows when nodes outnumber shards: which shard is split for them, and who owns a shard meanwhile.
//!
//! Invariant: at most one node of a region waits for a split, and it has replicas. All of this only plans commands, so releases with
//! other rules apply them alike.
//! Not here: the size below which a split does not wait (`node`), the load that ends the wait (`load`).

use std::cmp::Reverse;
use std::collections::BTreeSet;

use clinch_types::{NodeId, ShardId};

use crate::limits::CAPACITY_MAX;
use crate::placement::{self, Placement, PlacementInput};
use crate::regions::in_block;
use crate::state::{ClusterState, ShardPlacement};

/// A split that gives a shard to a node that has none.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SplitForNode {
    /// The shard of the region with most slots.
    pub shard: ShardId,
    /// Whether only one node lacks a shard, and takes replicas from the others without the split.
    pub may_wait: bool,
}

/// The nodes of a cluster state that lack a shard or data.
#[derive(Debug, Clone, Copy)]
pub struct Joins<'a>(pub &'a ClusterState);

impl Joins<'_> {
    /// The next split of each region that has more nodes than shards. None if the user has chosen their number, or while replicas move.
    pub fn splits(self) -> Vec<SplitForNode> {
        let state = self.0;
        if crate::Switches(state).under_way().is_some() || state.split.is_some() {
            return Vec::new();
        }
        if !state.has_regions() {
            return split_alone(state).into_iter().collect();
        }
        let regions = state.each_region();
        let regions = regions.filter(|region| region.id != state.region || !state.keeps_shard_count);
        let splits = regions.filter_map(|region| {
            let split = split_alone(&state.part(region.id))?;
            let shard = in_block(region.block, split.shard);
            Some(SplitForNode { shard, ..split })
        });
        splits.collect()
    }

    /// Whether a replica is moving to this node.
    pub fn gets_data(self, node: NodeId) -> bool {
        let mut formed = self.0.shards.values().filter(|at| !at.actual.is_empty());
        formed.any(|at| at.desired.contains(&node) && !at.actual.contains(&node))
    }
}

fn split_alone(state: &ClusterState) -> Option<SplitForNode> {
    let (nodes, shards) = (state.placeable().count(), state.shards.len());
    let is_settled = |at: &ShardPlacement| at.actual == at.desired;
    if state.keeps_shard_count || shards >= nodes || !state.shards.values().all(is_settled) {
        return None;
    }
    let all = state.shards.keys().copied();
    let shard = all.max_by_key(|shard| (state.slots_of(*shard), Reverse(*shard)))?;
    let may_wait = nodes == shards + 1 && (2..nodes).contains(&usize::from(state.settings.replicas));
    Some(SplitForNode { shard, may_wait })
}

/// Lets each node that gets its first replicas lead a shard, even if an earlier node then leads none.
pub(crate) fn prefer_new_nodes(mut input: PlacementInput, placed: &mut Placement) {
    let earlier: BTreeSet<NodeId> = input.current.values().flatten().copied().collect();
    let is_new = |node: &NodeId| !earlier.contains(node);
    let leads = |node: &NodeId| placed.leaders.values().any(|leader| leader == node);
    if placed
        .replicas
        .values()
        .flatten()
        .filter(|node| is_new(node))
        .all(leads)
    {
        return;
    }
    (input.current, input.leaders) = (placed.replicas.clone(), placed.leaders.clone());
    let mut tilted = input.clone();
    // A slightly larger weight decides between nodes that are otherwise equal.
    for node in tilted.nodes.iter_mut().filter(|node| node.weight > 0) {
        node.weight = node.weight * CAPACITY_MAX + u32::from(is_new(&node.id));
    }
    input.leaders = placement::lead(&tilted);
    // The next plan has the true weights, and must find nothing to improve.
    placed.leaders = placement::lead(&input);
}
