//! What the commands read of the routes that RivetKit defines. The gateway writes more members, for each generation of clients.

use std::collections::BTreeMap;

use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::Value;

/// A page of `GET /actors`.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub(crate) struct ActorList<A = ListedActor, W = IgnoredAny> {
    pub(crate) actors: Vec<A>,
    pub(crate) warnings: Vec<W>,
    pub(crate) pagination: Pagination,
}

/// Where the next page begins.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Pagination {
    pub(crate) cursor: Option<String>,
}

/// An actor in a list. Times are ms since 1970.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub(crate) struct ListedActor {
    pub(crate) actor_id: String,
    pub(crate) name: String,
    pub(crate) key: String,
    pub(crate) datacenter: String,
    pub(crate) create_ts: Option<u64>,
    pub(crate) status: Option<String>,
    pub(crate) crash: Option<ListedCrash>,
}

/// Why an actor cannot wake.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub(crate) struct ListedCrash {
    pub(crate) group: String,
    pub(crate) code: String,
    pub(crate) failures: Option<u64>,
    pub(crate) since_ts: Option<u64>,
    pub(crate) next_try_ts: Option<u64>,
}

/// A warning about the use of an actor type.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub(crate) struct ListedWarning {
    pub(crate) code: String,
    pub(crate) message: String,
}

/// The actor types in `GET /actors/names` and `GET /metadata`.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub(crate) struct ActorNames {
    #[serde(alias = "actorNames")]
    pub(crate) names: BTreeMap<String, IgnoredAny>,
}

/// The state of an actor in its inspector.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub(crate) struct InspectedState {
    pub(crate) state: Value,
    #[serde(rename = "notWoken")]
    pub(crate) not_woken: Option<String>,
}

/// The summary of an actor. A TypeScript actor has its runs in `workflow_runs`, and a Rust actor in `workflow_history`.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct InspectedActor {
    pub(crate) state: Value,
    pub(crate) not_woken: Option<String>,
    pub(crate) not_read: Option<String>,
    pub(crate) is_database_enabled: Option<bool>,
    pub(crate) schedules: Option<InspectedSchedules>,
    pub(crate) queue_size: Option<u64>,
    pub(crate) workflow_runs: Value,
    pub(crate) workflow_history: Value,
}

/// The number of schedules, and those that are due next.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct InspectedSchedules {
    pub(crate) size: u64,
    pub(crate) next: Vec<InspectedSchedule>,
}

/// One of them.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct InspectedSchedule {
    pub(crate) due_ms: Option<u64>,
    pub(crate) action: String,
    pub(crate) args: Value,
    pub(crate) repeats: Value,
}

/// The latest run of a workflow.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct InspectedRun {
    pub(crate) name: String,
    pub(crate) status: String,
    pub(crate) error: Option<String>,
    pub(crate) omitted: u64,
    pub(crate) entries: Vec<InspectedOperation>,
}

/// An operation of a run.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct InspectedOperation {
    pub(crate) name: String,
    pub(crate) kind: String,
    pub(crate) status: String,
    pub(crate) began_ms: Option<u64>,
    pub(crate) until_ms: Option<u64>,
    pub(crate) value: Value,
    pub(crate) error: Option<String>,
}

/// The result of an SQL statement. A TypeScript actor answers with its rows alone.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub(crate) struct SqlRows {
    pub(crate) columns: Vec<String>,
    pub(crate) rows: Value,
    pub(crate) changes: Option<u64>,
}

/// The answer of `GET /runners`.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub(crate) struct RunnerList<R = super::RunnerView> {
    pub(crate) runners: Vec<R>,
}

/// The answer of `GET /pools`.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub(crate) struct PoolList<P = super::PoolView> {
    pub(crate) pools: Vec<P>,
}

/// The answers of `GET /health` and `GET /ready`.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Probe {
    pub(crate) runtime: String,
    pub(crate) version: String,
    /// Why the node is not ready.
    pub(crate) reason: Option<String>,
}

/// The answer of `POST /actors/find`.
#[derive(Debug, serde::Serialize, Deserialize)]
pub(crate) struct FoundPage {
    #[serde(flatten)]
    pub(crate) page: clinch_types::find::Page<Value>,
    /// `None` at the end of the search.
    pub(crate) cursor: Option<String>,
}
