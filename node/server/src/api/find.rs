//! `POST /actors/find`: joins steps of a search into one page.
//!
//! Not here: the steps (`clinch-client`).

use std::time::Duration;

use clinch_gateway::RouteRequest;
use clinch_types::find::{Page, Query};
use clinch_types::{ActorError, CallError, hosted};
use tokio::time::Instant;

use super::NodeBackend;
use super::model::FoundPage;
use super::stored::PAGE_TIMEOUT;

/// Actors in a page, unless the query has a limit.
const LIMIT_DEFAULT: u32 = 100;
/// The time and the bytes after which no further step begins.
const TIME_MAX: Duration = Duration::from_secs(2);
const BYTES_MAX: usize = 512 << 10;

pub(super) async fn page(node: &NodeBackend, request: &RouteRequest) -> Result<FoundPage, ActorError> {
    gather(node, request).await.map_err(CallError::into_actor_error)
}

/// A TypeScript type hides an example with its name.
pub(super) async fn name_type(
    node: &NodeBackend,
    namespace: &str,
    query: &mut Query,
) -> Result<(), CallError> {
    if let Some(name) = &mut query.name
        && node.registry.get(name).is_some()
        && node.runners.may_host(Some(name.as_str()))
        && node.runners.hosted_names(namespace).await?.contains(name)
    {
        *name = hosted::stored_name(name);
    }
    Ok(())
}

async fn gather(node: &NodeBackend, request: &RouteRequest) -> Result<FoundPage, CallError> {
    let (namespace, mut cursor) = (request.namespace()?, request.parameter("cursor")?);
    let mut query: Query = request.json()?;
    query.parse()?;
    node.until_formed(PAGE_TIMEOUT).await?;
    name_type(node, &namespace, &mut query).await?;
    let (limit, until) = (query.limit.unwrap_or(LIMIT_DEFAULT), Instant::now() + TIME_MAX);
    let (mut page, mut bytes) = (Page::default(), 0);
    loop {
        query.limit = Some(limit - page.listed());
        let step = node.router.find_step(&namespace, &query, cursor).await?;
        page.actors.extend(step.page.actors);
        page.unreadable.extend(step.page.unreadable);
        clinch_types::find::merge_fits(&mut page.fits, &step.page.fits);
        page.count += step.page.count;
        page.searched += step.page.searched;
        (cursor, bytes) = (step.next, bytes + step.bytes);
        let is_full = page.listed() >= limit || bytes >= BYTES_MAX;
        if cursor.is_none() || query.probe || is_full || Instant::now() >= until {
            let cursor = cursor.map(|cursor| cursor.to_string());
            return Ok(FoundPage { page, cursor });
        }
    }
}
