//! Pages of the sends that have not arrived, shard after shard.
//!
//! Not here: the page of one shard (`clinch-shard`), the routes (`clinch-gateway`).

use clinch_gateway::Backend as _;
use clinch_shard::stored::to_cbor;
use clinch_types::sends::{SendsPage, SendsQuery};
use clinch_types::{ActorError, CallError, CallOp, ShardId};

use super::stored::{PAGE_TIMEOUT, shards_of};
use super::{NodeBackend, invalid};

/// The page of the next shard that has something to show. The cursor is the number of a shard, a dot, and the cursor of that shard.
pub(super) async fn page(node: &NodeBackend, mut query: SendsQuery) -> Result<SendsPage, ActorError> {
    let cursor = query.cursor.take();
    let parts = cursor.as_deref().unwrap_or("0.").split_once('.');
    let parts = parts.and_then(|(shard, after)| Some((ShardId(shard.parse().ok()?), after)));
    let (first, after) = parts.ok_or_else(|| invalid("the cursor is not one of this route".into()))?;
    node.until_formed(PAGE_TIMEOUT)
        .await
        .map_err(CallError::into_actor_error)?;
    let (map, homes) = node.router.maps();
    // The sender may have moved, and may be destroyed. So the shard of its slot is asked in each region.
    let slot = query.id.map(|id| id.source).or(query.source).map(|id| id.slot());
    let may_have = |shard: &&ShardId| {
        slot.is_none_or(|slot| homes.shard_in(&map, homes.region_of_shard(**shard), slot) == Some(**shard))
    };
    for &shard in shards_of(&map, &homes, &node.namespaces())
        .range(first..)
        .filter(may_have)
    {
        query.cursor = (shard == first && !after.is_empty()).then(|| after.to_owned());
        let request = to_cbor(&query);
        let SendsPage { sends, cursor } = node.page_of(shard, CallOp::Sends { request }).await?;
        if !sends.is_empty() || cursor.is_some() {
            let next = cursor.map_or(format!("{}.", shard.0 + 1), |after| {
                format!("{}.{after}", shard.0)
            });
            return Ok(SendsPage {
                sends,
                cursor: Some(next),
            });
        }
    }
    Ok(SendsPage::default())
}
