//! Who votes in the control group of a cluster with several regions, or with several zones in its only region.
//!
//! Invariant: no region has a majority of the votes if three regions have nodes. So the group survives the loss of any of them.
//! Not here: how the votes move (`node`), clusters with fewer than three zones in one region.

use std::collections::{BTreeMap, BTreeSet};

use clinch_types::{NodeId, RegionId};

use crate::state::ClusterState;

/// Maximum number of voters.
const VOTERS_MAX: usize = 5;

/// What may be lost as a whole: a region, or a zone of the only region.
type Place<'a> = (RegionId, &'a str);

/// The nodes that should vote. `able` are the nodes that could: they answer, or did so lately, and have the log. `now` are the
/// present voters. As many of them as possible stay.
pub fn voters(state: &ClusterState, now: &BTreeSet<NodeId>, able: &BTreeSet<NodeId>) -> BTreeSet<NodeId> {
    let mut regions: BTreeMap<Place<'_>, Vec<NodeId>> = BTreeMap::new();
    for node in able.iter().filter_map(|node| state.nodes.get(node)) {
        let zone = if state.has_regions() { "" } else { &node.zone };
        regions.entry((node.region, zone)).or_default().push(node.id);
    }
    for nodes in regions.values_mut() {
        // A node without shards votes only for a region that has no other one.
        let holds = |node: &NodeId| state.nodes[node].capacity > 0;
        if nodes.iter().any(holds) {
            nodes.retain(holds);
        }
        nodes.sort_by_key(|node| (!now.contains(node), *node));
    }
    let seats = seats(&regions, now);
    let chosen = regions.iter().flat_map(|(region, nodes)| {
        let count = seats.get(region).copied().unwrap_or(0);
        nodes.iter().copied().take(count)
    });
    chosen.collect()
}

/// The number of voters in each region.
fn seats<'a>(
    regions: &BTreeMap<Place<'a>, Vec<NodeId>>,
    now: &BTreeSet<NodeId>,
) -> BTreeMap<Place<'a>, usize> {
    let most = |all: usize| match regions.len() {
        0..=2 => all,
        _ => (all - 1) / 2,
    };
    let fits = |all: &usize| {
        let room = regions.values().map(|nodes| nodes.len().min(most(*all)));
        room.sum::<usize>() >= *all
    };
    let Some(all) = [VOTERS_MAX, 3, 1].into_iter().find(fits) else {
        return BTreeMap::new();
    };
    let mut seats: BTreeMap<Place<'a>, usize> = BTreeMap::new();
    for _ in 0..all {
        let taken = |region: &Place<'a>| seats.get(region).copied().unwrap_or(0);
        let free = regions
            .iter()
            .filter(|(region, nodes)| taken(region) < nodes.len().min(most(all)));
        let next = free.min_by_key(|(region, nodes)| {
            let stay = nodes.iter().filter(|node| now.contains(node)).count();
            (taken(region), stay <= taken(region), **region)
        });
        if let Some((&region, _)) = next {
            *seats.entry(region).or_default() += 1;
        }
    }
    seats
}

/// The regions that the control group cannot lose: without one of them, it has no majority.
pub fn cannot_lose(state: &ClusterState, voters: &BTreeSet<NodeId>) -> BTreeSet<RegionId> {
    let region = |node: &NodeId| state.nodes.get(node).map(|node| node.region);
    let regions: BTreeSet<RegionId> = voters.iter().filter_map(region).collect();
    let others = |lost: &RegionId| voters.iter().filter(|node| region(node) != Some(*lost)).count();
    regions
        .into_iter()
        .filter(|lost| others(lost) * 2 <= voters.len())
        .collect()
}
