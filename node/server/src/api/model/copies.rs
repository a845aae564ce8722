//! The answers about copies of namespaces, and about lost regions.

use clinch_types::{NodeId, ShardId, WallMs};
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// The answer of `GET /namespaces/{namespace}/copy`.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct CopyStatus {
    pub namespace: String,
    #[serde(flatten)]
    pub wanted: CopyPlace,
    /// If the actors of the namespace may live in both regions, each region has a copy of what is in the other one.
    pub copies: Vec<RegionCopy>,
    pub parts: Vec<CopyPart>,
}

/// Where a copy is, and the time until which it has everything.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct CopyPlace {
    pub region: String,
    pub complete: Option<WallMs>,
}

/// The copy that one region keeps of another one.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct RegionCopy {
    #[serde(flatten)]
    pub place: CopyPlace,
    pub source: String,
    pub source_has_majority: bool,
    /// Why its age is not known.
    pub problem: Option<String>,
}

/// The copy that one shard keeps of another one.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct CopyPart {
    pub shard: ShardId,
    pub source: ShardId,
    pub entry: u64,
    pub complete: Option<WallMs>,
}

/// The answer to a promotion, or to its checks.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct PromotionReport {
    pub namespace: String,
    #[serde(flatten)]
    pub place: CopyPlace,
    /// Whether the copy had taken over before.
    pub repeated: bool,
}

/// What is lost with a region, as `clinch_membership::Losses` describes it.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct RegionLosses {
    pub region: String,
    pub nodes: Vec<NodeId>,
    pub emptied: Vec<String>,
    pub set_back: Vec<SetBack>,
    pub spread: Vec<String>,
    pub uncopied: Vec<String>,
}

/// A namespace that goes back to the old data of a region.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct SetBack {
    pub namespace: String,
    pub region: String,
}

/// A part of a long answer.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Paged<T> {
    #[serde(flatten)]
    pub page: T,
    /// Where the next request goes on. `None` at the end.
    pub cursor: Option<String>,
}

/// A step in deleting the old data of a lost region.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Discarded {
    pub namespace: String,
    pub region: String,
    /// Only in the last step.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub given_up: Option<bool>,
}

/// An actor of which a lost region has something that the copy did not have.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ChangedActor {
    pub id: String,
    pub name: String,
    pub key: String,
    /// `None` if it was destroyed after the copy.
    pub version: Option<u64>,
    /// `None` if it was created after the copy.
    pub copied_version: Option<u64>,
    pub state: Value,
    pub kv: Value,
    pub queue: Value,
    pub schedules: Value,
    #[serde(rename = "isCut")]
    pub is_cut: bool,
}

/// The answer of the routes at `/cluster/switches/{namespace}`.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct SwitchStatus {
    pub namespace: String,
    /// The region to which it is pinned.
    pub region: Option<String>,
    /// The region of its copy.
    pub copy: Option<String>,
    /// The stage of its last switch, and a number that grows with each stage.
    pub stage: Option<String>,
    pub step: u64,
    pub under_way: bool,
}
