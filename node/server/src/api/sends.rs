//! Pages of the sends that have not arrived, shard after shard.
//!
//! Not here: the page of one shard (`clinch-shard`), the rows of its routes (`routes`).

use clinch_gateway::{Backend as _, RouteRequest};
use clinch_membership::NodeState;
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
        keep: None,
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
/// Regions that are down are skipped, and the last page is an error then. Until then, the cursor begins with a skipped shard and `~`.
async fn page(node: &NodeBackend, mut query: SendsQuery) -> Result<SendsPage, ActorError> {
    let cursor = query.cursor.take();
    let cursor = cursor.as_deref().unwrap_or("0.");
    let marked = cursor
        .split_once('~')
        .and_then(|(shard, rest)| Some((Some(ShardId(shard.parse().ok()?)), rest)));
    let (mut skipped, cursor) = marked.unwrap_or((None, cursor));
    let parts = cursor.split_once('.');
    let parts = parts.and_then(|(shard, after)| Some((ShardId(shard.parse().ok()?), after)));
    let (first, after) = parts.ok_or_else(|| invalid("the cursor is not one of this route".into()))?;
    node.until_formed(PAGE_TIMEOUT)
        .await
        .map_err(CallError::into_actor_error)?;
    let (map, homes) = node.router.maps();
    // The sender may have moved, and may be destroyed. So the shard of its slot is asked in each region.
    let sender = query.id.map(|id| id.source).or(query.source);
    let slot = sender.map(|id| id.slot());
    let state = node.control.state().filter(|state| state.has_regions());
    let is_down = |shard| {
        state.as_ref().is_some_and(|state| {
            state
                .nodes_in(state.region_of(shard))
                .all(|node| node.state == NodeState::Down)
        })
    };
    let may_have = |shard: &&ShardId| {
        slot.is_none_or(|slot| homes.shard_in(&map, homes.region_of_shard(**shard), slot) == Some(**shard))
    };
    for &shard in shards_of(&map, &homes, &node.namespaces())
        .range(first..)
        .filter(may_have)
    {
        if is_down(shard) {
            skipped = Some(shard);
            continue;
        }
        query.cursor = (shard == first && !after.is_empty()).then(|| after.to_owned());
        let request = to_cbor(&query);
        let SendsPage { sends, cursor } = node.page_of(shard, CallOp::Sends { request }).await?;
        if !sends.is_empty() || cursor.is_some() {
            let is_found = query.id.is_some() && cursor.is_none();
            let next = cursor.map_or(format!("{}.", shard.0 + 1), |after| {
                format!("{}.{after}", shard.0)
            });
            let cursor = match skipped {
                None => Some(next),
                Some(_) if is_found => None,
                Some(skipped) => Some(format!("{}~{next}", skipped.0)),
            };
            return Ok(SendsPage { sends, cursor });
        }
    }
    let Some(shard) = skipped else {
        return Ok(SendsPage::default());
    };
    let region = homes.region_of_shard(shard);
    // A sender that lives has its sends in its own region.
    if let Some(id) = sender
        && let Ok(reply) = node.router.ask_owner(id, CallOp::Look, None, PAGE_TIMEOUT).await
        && homes.region_of_shard(reply.meta.shard) != region
    {
        return Ok(SendsPage::default());
    }
    let reason = format!(
        "region {} is down, so its sends are left out. Those of the running regions are complete",
        homes.name_of(region)
    );
    Err(CallError::Unavailable { shard, reason }.into_actor_error())
}
