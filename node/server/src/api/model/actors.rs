//! What the commands read of the routes that RivetKit defines. The gateway writes more members, for each generation of clients.

use std::collections::BTreeMap;

use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::Value;

/// A page of `GET /actors`.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub struct ActorList<A = ListedActor, W = IgnoredAny> {
    pub actors: Vec<A>,
    pub warnings: Vec<W>,
    pub pagination: Pagination,
}

/// Where the next page begins.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub struct Pagination {
    pub cursor: Option<String>,
}

/// An actor in a list. Times are ms since 1970.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub struct ListedActor {
    pub actor_id: String,
    pub name: String,
    pub key: String,
    pub datacenter: String,
    pub create_ts: Option<u64>,
    pub status: String,
    pub crash: Option<ListedCrash>,
}

/// Why an actor cannot wake.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub struct ListedCrash {
    pub group: String,
    pub code: String,
    pub failures: Option<u64>,
    pub since_ts: Option<u64>,
    pub next_try_ts: Option<u64>,
}

/// A warning about the use of an actor type.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub struct ListedWarning {
    pub code: String,
    pub message: String,
}

/// The actor types in `GET /actors/names` and `GET /metadata`.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub struct ActorNames {
    #[serde(alias = "actorNames")]
    pub names: BTreeMap<String, IgnoredAny>,
}

/// The state of an actor in its inspector.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub struct InspectedState {
    pub state: Value,
    #[serde(rename = "notWoken")]
    pub not_woken: Option<String>,
}

/// The summary of an actor. A TypeScript actor has its runs in `workflow_runs`, and a Rust actor in `workflow_history`.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct InspectedActor {
    pub state: Value,
    pub not_woken: Option<String>,
    pub not_read: Option<String>,
    pub is_database_enabled: Option<bool>,
    pub schedules: Option<InspectedSchedules>,
    pub queue_size: Option<u64>,
    pub workflow_runs: Value,
    pub workflow_history: Value,
    pub crash: Option<ListedCrash>,
    pub warnings: Vec<ListedWarning>,
}

/// The number of schedules, and those that are due next.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct InspectedSchedules {
    pub size: u64,
    pub next: Vec<InspectedSchedule>,
}

/// One of them.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct InspectedSchedule {
    pub due_ms: Option<u64>,
    pub action: String,
    pub args: Value,
    pub repeats: Value,
}

/// The latest run of a workflow.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct InspectedRun {
    pub name: String,
    pub status: String,
    pub error: Option<String>,
    pub omitted: u64,
    pub entries: Vec<InspectedOperation>,
}

/// An operation of a run.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct InspectedOperation {
    pub name: String,
    pub kind: String,
    pub status: String,
    pub began_ms: Option<u64>,
    pub until_ms: Option<u64>,
    pub value: Value,
    pub error: Option<String>,
}

/// The result of an SQL statement. A TypeScript actor answers with its rows alone.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub struct SqlRows {
    pub columns: Vec<String>,
    pub rows: Value,
    pub changes: Option<u64>,
}

/// The answer of `GET /runners`.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub struct RunnerList<R = super::RunnerView> {
    pub runners: Vec<R>,
}

/// The answer of `GET /pools`.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub struct PoolList<P = super::PoolView> {
    pub pools: Vec<P>,
}

/// The answers of `GET /health` and `GET /ready`.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub struct Probe {
    pub runtime: String,
    pub version: String,
    /// Why the node is not ready.
    pub reason: Option<String>,
    /// The same for programs.
    pub code: String,
}

/// The answer of `GET /runners/admission`.
#[derive(Debug, Default, serde::Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Admission {
    pub has_file_token: bool,
}

/// The answer of `POST /actors/find`.
#[derive(Debug, serde::Serialize, Deserialize)]
pub struct FoundPage {
    #[serde(flatten)]
    pub page: clinch_types::find::Page<Value>,
    /// `None` at the end of the search.
    pub cursor: Option<String>,
}
