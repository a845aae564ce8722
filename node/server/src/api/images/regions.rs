//! Writes the actors of a namespace that spans regions. Each goes to the region that has its key, or else to the one in its id.
//!
//! Invariant: every region has the grant of an actor before its first row is written, and no earlier grant is newer. So a repeated step
//! chooses the same region, and no caller can bring a grant that creates the key elsewhere.

use clinch_membership::ClusterState;
use clinch_shard::images::{Fill, Part, Reply};
use clinch_types::{CallError, Grant, RegionId, Slot, Version};
use futures_util::future::try_join_all;

use super::namespace::ask;
use crate::api::NodeBackend;

pub(super) async fn write(
    node: &NodeBackend,
    state: &ClusterState,
    (slot, version): (Slot, Version),
    parts: &[Part],
) -> Result<Reply, CallError> {
    let regions = Vec::from_iter(state.living_regions().map(|region| region.id));
    let ask_all = |step: Fill| {
        let regions = &regions;
        async move { try_join_all(regions.iter().map(|region| ask(node, (*region, slot), &step))).await }
    };
    let mut newest = vec![None::<Grant>; parts.len()];
    if !parts.iter().all(|part| part.actor.is_destroyed()) {
        let names = parts.iter().map(|part| part.actor.name.clone()).collect();
        for reply in ask_all(Fill::ReadGrants(version, names)).await? {
            let Reply::Grants(grants) = reply else {
                return Ok(Reply::Wait);
            };
            for (newest, known) in newest.iter_mut().zip(grants) {
                *newest = [*newest, known]
                    .into_iter()
                    .flatten()
                    .max_by_key(|grant| grant.generation);
            }
        }
    }
    let (mut homes, mut grants) = (Vec::<RegionId>::new(), Vec::new());
    for (Part { actor, .. }, newest) in parts.iter().zip(newest) {
        let mut wishes = newest
            .map(|grant| grant.region)
            .into_iter()
            .chain([actor.id.region()]);
        let region = wishes.find(|region| regions.contains(region));
        let (region, known) = (
            region.unwrap_or(state.directory()),
            newest.map_or(0, |grant| grant.generation),
        );
        homes.push(region);
        if !actor.is_destroyed() && (known > 0 || region != state.region) {
            let generation = known.max(version.0);
            grants.push((actor.clone(), Grant { region, generation }));
        }
    }
    if !grants.is_empty()
        && ask_all(Fill::WriteGrants(version, grants))
            .await?
            .contains(&Reply::Wait)
    {
        return Ok(Reply::Wait);
    }
    for &region in &regions {
        // A destroyed actor without rows loses its sends, wherever they are.
        let is_here = |(part, home): &(&Part, &RegionId)| {
            **home == region || part.actor.is_destroyed() && part.rows.is_empty()
        };
        let own = Vec::from_iter(
            parts
                .iter()
                .zip(&homes)
                .filter(is_here)
                .map(|(part, _)| part.clone()),
        );
        if !own.is_empty() && ask(node, (region, slot), &Fill::Write(version, own)).await? == Reply::Wait {
            return Ok(Reply::Wait);
        }
    }
    Ok(Reply::Ready)
}
