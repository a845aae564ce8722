//! The answers about copies of namespaces, and about lost regions.

use clinch_types::{NodeId, ShardId, WallMs};
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// The answer of `GET /namespaces/{namespace}/copy`.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct CopyStatus {
    pub(crate) namespace: String,
    #[serde(flatten)]
    pub(crate) wanted: CopyPlace,
    /// An earlier release names only the wanted one.
    pub(crate) copies: Option<Vec<RegionCopy>>,
    pub(crate) parts: Vec<CopyPart>,
}

impl CopyStatus {
    /// If the actors of the namespace may live in both regions, each region has a copy of what is in the other one.
    pub(crate) fn all(&self) -> Vec<RegionCopy> {
        let only = || RegionCopy {
            place: self.wanted.clone(),
            ..RegionCopy::default()
        };
        self.copies.clone().unwrap_or_else(|| vec![only()])
    }
}

/// Where a copy is, and the time until which it has everything.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct CopyPlace {
    pub(crate) region: String,
    pub(crate) complete: Option<WallMs>,
}

/// The copy that one region keeps of another one.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct RegionCopy {
    #[serde(flatten)]
    pub(crate) place: CopyPlace,
    pub(crate) source: String,
    pub(crate) source_has_majority: bool,
    /// Why its age is not known.
    pub(crate) problem: Option<String>,
}

/// The copy that one shard keeps of another one.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct CopyPart {
    pub(crate) shard: ShardId,
    pub(crate) source: ShardId,
    pub(crate) entry: u64,
    pub(crate) complete: Option<WallMs>,
}

/// The answer to a promotion, or to its checks.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct PromotionReport {
    pub(crate) namespace: String,
    #[serde(flatten)]
    pub(crate) place: CopyPlace,
    /// Whether the copy had taken over before. `None` from a release that makes no checks.
    pub(crate) repeated: Option<bool>,
}

/// What is lost with a region, as `clinch_membership::Losses` describes it.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct RegionLosses {
    pub(crate) region: String,
    pub(crate) nodes: Vec<NodeId>,
    pub(crate) emptied: Vec<String>,
    pub(crate) set_back: Vec<SetBack>,
    pub(crate) spread: Vec<String>,
    pub(crate) uncopied: Vec<String>,
}

/// A namespace that goes back to the old data of a region.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct SetBack {
    pub(crate) namespace: String,
    pub(crate) region: String,
}

/// A part of a long answer.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Paged<T> {
    #[serde(flatten)]
    pub(crate) page: T,
    /// Where the next request goes on. `None` at the end.
    pub(crate) cursor: Option<String>,
}

/// A step in deleting the old data of a lost region.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Discarded {
    pub(crate) namespace: String,
    pub(crate) region: String,
    /// Only in the last step.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) given_up: Option<bool>,
}

/// An actor of which a lost region has something that the copy did not have.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct ChangedActor {
    pub(crate) id: String,
    pub(crate) name: String,
    pub(crate) key: String,
    /// `None` if it was destroyed after the copy.
    pub(crate) version: Option<u64>,
    /// `None` if it was created after the copy.
    pub(crate) copied_version: Option<u64>,
    pub(crate) state: Value,
    pub(crate) kv: Value,
    pub(crate) queue: Value,
    pub(crate) schedules: Value,
    #[serde(rename = "isCut")]
    pub(crate) is_cut: bool,
}
