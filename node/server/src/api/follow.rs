//! `POST /actors/follow`: one page of a feed.
//!
//! Not here: the rounds (`clinch-client`).

use clinch_client::Feed;
use clinch_gateway::RouteRequest;
use clinch_types::feed::FeedPage;
use clinch_types::find::{Found, Query};
use clinch_types::{ActorError, CallError, code, group};
use serde_json::{Map, Value};

use super::stored::PAGE_TIMEOUT;
use super::{NodeBackend, find, invalid};

/// Requests that a node follows at once. They wait for long, so they take no permits from calls.
pub(crate) const FEEDS_MAX: usize = 256;

type Page = FeedPage<Found<Value>>;

pub(super) async fn page(node: &NodeBackend, request: &RouteRequest) -> Result<Page, ActorError> {
    next(node, request).await.map_err(CallError::into_actor_error)
}

async fn next(node: &NodeBackend, request: &RouteRequest) -> Result<Page, CallError> {
    let (namespace, waits) = (request.namespace()?, request.parameter::<bool>("wait")?);
    let mut body: Map<String, Value> = request.json()?;
    let cursor: Option<String> = serde_json::from_value(body.remove("cursor").unwrap_or_default())
        .map_err(|_| invalid("`cursor` is no text: give the one of the last page, or none".to_owned()))?;
    let cursor = cursor.filter(|cursor| !cursor.is_empty());
    let mut query: Query = serde_json::from_value(body.into())
        .map_err(|error| invalid(format!("the query is invalid: {error}")))?;
    query.parse()?;
    let _permit = node.feeds.try_acquire().map_err(|_| {
        let text = format!("this node serves {FEEDS_MAX} feeds already: try again, or ask another node");
        ActorError::new(group::GUARD, code::OVERLOADED, text)
    })?;
    node.until_formed(PAGE_TIMEOUT).await?;
    let state = node.control.state();
    let is_served = state.is_some_and(|state| state.serves_namespace(&namespace));
    // A consumer with a cursor must learn that its namespace was removed.
    if is_served {
        find::name_type(node, &namespace, &mut query).await?;
    } else if cursor.is_none() {
        let name = String::from_iter(namespace.chars().take(64));
        let text = format!("there is no namespace {name:?}: `clinch namespaces ls` lists them");
        return Err(ActorError::new(group::NAMESPACE, code::NOT_FOUND, text).into());
    }
    let feed = Feed::new(node.router.clone(), &namespace, query)?;
    if waits == Some(false) {
        Box::pin(feed.round(cursor.as_deref())).await
    } else {
        Box::pin(feed.wait(cursor.as_deref(), || node.leaving.is_me())).await
    }
}
