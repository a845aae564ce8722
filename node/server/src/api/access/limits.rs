//! Shows, sets and removes the size limit of a namespace.
//!
//! Not here: counting and enforcing it (`health`).

use std::num::NonZeroU64;

use clinch_gateway::RouteRequest;
use clinch_membership::{AccessCommand, ClusterState, Command};
use clinch_types::ActorError;
use serde::Deserialize;

use super::removal::check_exists;
use crate::api::NodeBackend;
use crate::api::model::NamespaceLimit;

#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
struct NewLimit {
    limit_bytes: NonZeroU64,
}

fn limit_of(state: &ClusterState, namespace: &str) -> Option<u64> {
    state.namespace_limits.get(namespace).copied()
}

pub(crate) async fn show(node: &NodeBackend, request: &RouteRequest) -> Result<NamespaceLimit, ActorError> {
    let (namespace, state) = (request.placeholder(0, "the namespace")?, node.recent_state()?);
    check_exists(&state, &namespace)?;
    let limit_bytes = limit_of(&state, &namespace);
    Ok(NamespaceLimit {
        used_bytes: limit_bytes.map(|_| node.health.usage.of(&namespace)),
        limit_bytes,
        namespace,
    })
}

pub(crate) async fn set(node: &NodeBackend, request: &RouteRequest) -> Result<NamespaceLimit, ActorError> {
    let bytes = request.json::<NewLimit>()?.limit_bytes.get();
    request.audit(format!("bytes={bytes}"));
    change(node, request, Some(bytes)).await
}

pub(crate) async fn remove(node: &NodeBackend, request: &RouteRequest) -> Result<NamespaceLimit, ActorError> {
    change(node, request, None).await
}

async fn change(
    node: &NodeBackend,
    request: &RouteRequest,
    limit_bytes: Option<u64>,
) -> Result<NamespaceLimit, ActorError> {
    let namespace = show(node, request).await?.namespace;
    let command = Command::Access(AccessCommand::LimitNamespace(namespace.clone(), limit_bytes));
    node.enforce(command, |state| limit_of(state, &namespace) == limit_bytes)
        .await?;
    Ok(NamespaceLimit {
        namespace,
        limit_bytes,
        used_bytes: None,
    })
}
