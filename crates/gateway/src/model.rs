//! The administrative answers that the gateway writes and the commands read: runners, pools and namespaces.
//!
//! Invariant: each type reads the answers of all releases. A missing member gets its default, and an unknown one is ignored.

#![expect(missing_docs, reason = "`/openapi.json` describes the members")]

use clinch_types::{NodeId, WallMs};
use serde::{Deserialize, Serialize};

/// A connected runner.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct RunnerView {
    pub key: String,
    pub envoy_key: String,
    pub runner_id: String,
    pub pool_name: String,
    pub name: String,
    pub namespace_id: String,
    pub datacenter: String,
    pub version: u32,
    pub create_ts: WallMs,
    pub node: NodeId,
    pub status: RunnerState,
    pub durable: bool,
    pub serverless: bool,
    pub rivetkit: Option<String>,
    pub actors: u32,
    pub actor_names: Vec<String>,
    pub hidden_names: Vec<String>,
}

/// The states of a runner that commands tell apart.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum RunnerState {
    #[default]
    Ready,
    Draining,
    #[serde(untagged)]
    Other(String),
}

/// A pool of runners.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct PoolView {
    pub name: String,
    pub drain_on_version_upgrade: bool,
    pub allow_plain: bool,
    /// Whether an upgrade has set `allow_plain`, and not an operator.
    pub allowed_at_upgrade: bool,
    pub serverless: Option<ServerlessView>,
    pub runners: usize,
    pub actors: u64,
}

/// The web server of a serverless pool, without the headers for it.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ServerlessView {
    pub url: String,
    pub request_lifespan: u32,
}

/// The answer of `/pools/{pool}`.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct PoolDetails {
    pub pool: PoolView,
    /// The TypeScript actors of the namespace.
    pub names: Vec<String>,
    pub endpoint_config_changed: bool,
}

/// A namespace. The answer to a `PUT` has only its name and its region.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Namespace {
    pub name: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub region: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub namespace_id: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub display_name: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub create_ts: Option<WallMs>,
}

/// The answer of `GET /namespaces`.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct NamespaceList {
    pub namespaces: Vec<Namespace>,
}

/// The answer of `PUT /namespaces`.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct NamespaceCreated {
    pub namespace: Namespace,
    pub created: bool,
}

/// The answer of `POST /cluster/resume`.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Resumed {
    /// Whether the cluster was quiet.
    pub resumed: bool,
}
