//! The routes below `/views`.
//!
//! Not here: the views themselves (`replicas::views`).

use clinch_actor::Error;
use clinch_actor::views::Views;
use clinch_client::Cluster;
use clinch_gateway::RouteRequest;
use clinch_shard::shown_row;
use clinch_types::view::{Definition, Select};
use clinch_types::{ActorError, CallError};
use serde_json::{Value, json};

use super::model::{ViewList, ViewRows};
use super::stored::PAGE_TIMEOUT;
use super::{NodeBackend, find};

async fn views_of(node: &NodeBackend, request: &RouteRequest) -> Result<Views, ActorError> {
    let namespace = request.namespace()?;
    let formed = node.until_formed(PAGE_TIMEOUT).await;
    formed.map_err(CallError::into_actor_error)?;
    Ok(Cluster::new(node.router.clone(), &namespace).views())
}

fn shown(error: Error) -> ActorError {
    error.to_actor_error()
}

pub(super) async fn list(node: &NodeBackend, request: &RouteRequest) -> Result<ViewList, ActorError> {
    let views = views_of(node, request).await?.list().await.map_err(shown)?;
    Ok(ViewList { views })
}

pub(super) async fn create(node: &NodeBackend, request: &RouteRequest) -> Result<Value, ActorError> {
    let (name, namespace) = (request.placeholder(0, "view")?, request.namespace()?);
    let mut definition: Definition = request.json()?;
    let views = views_of(node, request).await?;
    let mut query = definition.plan(&name)?.query;
    let named = find::name_type(node, &namespace, &mut query).await;
    named.map_err(CallError::into_actor_error)?;
    definition.name = query.name.unwrap_or_default();
    let created = views.define(&name, &definition).await.map_err(shown)?;
    Ok(json!({ "created": created }))
}

pub(super) async fn remove(node: &NodeBackend, request: &RouteRequest) -> Result<Value, ActorError> {
    let name = request.placeholder(0, "view")?;
    let views = views_of(node, request).await?;
    views.remove(&name).await.map_err(shown)?;
    Ok(json!({}))
}

pub(super) async fn query(node: &NodeBackend, request: &RouteRequest) -> Result<ViewRows, ActorError> {
    let select: Select = request.json()?;
    let views = views_of(node, request).await?;
    let found = views.select(&select).await.map_err(shown)?;
    let named = |row| json!(shown_row(&found.columns, row));
    Ok(ViewRows {
        rows: found.rows.into_iter().map(named).collect(),
        columns: found.columns,
        unreadable: found.unreadable,
    })
}
