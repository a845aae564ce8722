//! Pages of the sends that have not arrived, shard after shard.
//!
//! Not here: the page of one shard (`clinch-shard`), the rows of its routes (`routes`).

use clinch_gateway::{Backend as _, RouteRequest};
use clinch_shard::stored::to_cbor;
use clinch_types::sends::{SendStatus, SendsChange, SendsPage, SendsQuery};
use clinch_types::{ActorError, CallError, CallOp, ShardId, code, group};

use super::stored::{PAGE_TIMEOUT, shards_of};
use super::{NodeBackend, invalid};

/// The parameters of all three routes.
pub(super) const PARAMETERS: &[&str] = &["id", "from", "all", "status", "cursor"];

pub(super) async fn list(node: &NodeBackend, request: &RouteRequest) -> Result<SendsPage, ActorError> {
    answer(node, request, None).await
}

pub(super) async fn retry(node: &NodeBackend, request: &RouteRequest) -> Result<SendsPage, ActorError> {
    answer(node, request, Some(SendsChange::Retry)).await
}

pub(super) async fn delete(node: &NodeBackend, request: &RouteRequest) -> Result<SendsPage, ActorError> {
    answer(node, request, Some(SendsChange::Drop)).await
}

async fn answer(
    node: &NodeBackend,
    request: &RouteRequest,
    change: Option<SendsChange>,
) -> Result<SendsPage, ActorError> {
    let query = SendsQuery {
        id: request.parameter("id")?,
        source: request.parameter("from")?,
        // A send that may still arrive is dropped only if the request says so.
        status: request
            .parameter("status")?
            .or(change.map(|_| SendStatus::Failed)),
        change,
        cursor: request.parameter("cursor")?,
    };
    let selections = [query.id.is_some(), query.source.is_some(), request.flag("all")?];
    let selections = selections.into_iter().filter(|is_given| *is_given).count();
    if selections > 1 || selections == 0 && change.is_some() {
        return Err(invalid(
            "nothing was changed: give one of the parameters id, from and all=true".into(),
        ));
    }
    let sender = query
        .source
        .filter(|_| change.is_some() && query.cursor.is_none());
    let page = page(node, query).await?;
    // Only now, because a destroyed actor may have left sends.
    if let Some(id) = sender.filter(|_| page.sends.is_empty() && page.cursor.is_none())
        && node
            .router
            .look(id, None, PAGE_TIMEOUT)
            .await
            .map_err(CallError::into_actor_error)?
            .is_none()
    {
        let text = format!(
            "there is no actor {id}, and it has left no such sends: `clinch sends ls` lists the sends"
        );
        return Err(ActorError::new(group::ACTOR, code::NOT_FOUND, text));
    }
    request.audit(format!("{} sends={}", request.query(), page.sends.len()));
    Ok(page)
}

/// The page of the next shard that has something to show. The cursor is the number of a shard, a dot, and the cursor of that shard.
async fn page(node: &NodeBackend, mut query: SendsQuery) -> Result<SendsPage, ActorError> {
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
