//! The answer of `GET /cluster`.
//!
//! Not here: filling it in (`status::report`), what it means for an operator (`status::notes`).

use std::fmt;

use clinch_membership::NodeState;
use clinch_types::{Epoch, Incarnation, NodeId, RegionId, ShardId, WallMs};
use serde::{Deserialize, Serialize};

/// The cluster as one node sees it.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct ClusterStatus {
    /// The node that answers.
    pub(crate) node: NodeId,
    pub(crate) engine: Option<String>,
    /// Whether the shards are placed.
    pub(crate) formed: bool,
    /// The id of the cluster. `None` while the node has no cluster state.
    pub(crate) cluster: Option<String>,
    pub(crate) name: String,
    pub(crate) version: u64,
    /// The configured number of replicas of each shard.
    pub(crate) replicas: Option<usize>,
    pub(crate) layout: Option<u8>,
    pub(crate) nodes: Vec<NodeStatus>,
    pub(crate) shards: Vec<ShardStatus>,
    pub(crate) regions: Vec<RegionStatus>,
    pub(crate) control: ControlStatus,
    pub(crate) split: Option<SplitStatus>,
    pub(crate) backup: Option<BackupStatus>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) automatic_backup: Option<AutomaticBackup>,
    pub(crate) restore: Option<RestoreStatus>,
    pub(crate) certificates: Vec<CertificateStatus>,
    pub(crate) revoked_clients: Vec<String>,
    /// The namespaces that are being removed.
    pub(crate) removing: Vec<String>,
    /// Those that are closed for an import.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) importing: Vec<String>,
    pub(crate) cannot_wake: clinch_shard::overview::CannotWake,
    /// Why replicas of this node do not take part yet.
    pub(crate) problem: Option<String>,
}

impl ClusterStatus {
    pub(crate) fn node(&self, id: NodeId) -> Option<&NodeStatus> {
        self.nodes.iter().find(|node| node.id == id)
    }

    pub(crate) fn is_removed(&self, id: NodeId) -> bool {
        self.node(id).is_some_and(NodeStatus::is_removed)
    }

    /// The regions with shards of which no node answers. What happens there is not known here.
    pub(crate) fn silent_regions(&self) -> impl Iterator<Item = &RegionStatus> {
        let answers = |id: &NodeId| {
            self.node(*id)
                .is_some_and(|node| !matches!(node.state, SeenState::Down | SeenState::Unreachable))
        };
        self.regions
            .iter()
            .filter(move |region| !region.shards.is_empty() && !region.nodes.iter().any(answers))
    }

    /// The shards outside of the silent regions.
    pub(crate) fn known_shards(&self) -> impl Iterator<Item = &ShardStatus> {
        let silent: Vec<_> = self.silent_regions().collect();
        self.shards
            .iter()
            .filter(move |shard| !silent.iter().any(|region| region.shards.contains(&shard.id)))
    }
}

/// One node, also one that was removed.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct NodeStatus {
    pub(crate) id: NodeId,
    pub(crate) state: SeenState,
    pub(crate) incarnation: Incarnation,
    pub(crate) address: String,
    pub(crate) gateway: Option<String>,
    pub(crate) zone: String,
    pub(crate) region: RegionId,
    pub(crate) code_version: u32,
    pub(crate) capacity: Option<u32>,
    pub(crate) release: Option<String>,
    pub(crate) commit: Option<String>,
    pub(crate) replicas: usize,
    pub(crate) owned: usize,
    /// Only for a node that joins or is drained, because these states do not say it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) answers: Option<bool>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) disk_given_up: bool,
    /// What is wrong with its disk, its clock or its links.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) problems: Vec<crate::health::Problem>,
}

impl NodeStatus {
    /// Whether the node answers.
    pub(crate) fn is_there(&self) -> bool {
        matches!(
            self.state,
            SeenState::Up | SeenState::Joining | SeenState::Draining
        ) && self.answers != Some(false)
    }

    pub(crate) fn is_removed(&self) -> bool {
        matches!(self.state, SeenState::Left | SeenState::Replaced)
    }

    /// Whether its settings let it have replicas.
    pub(crate) fn has_capacity(&self) -> bool {
        self.capacity != Some(0)
    }
}

/// The state of a node, as another one sees it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum SeenState {
    Joining,
    Up,
    Draining,
    Left,
    Down,
    Replaced,
    /// It is recorded as up, and does not answer.
    #[default]
    Unreachable,
    /// A state of a later release.
    #[serde(untagged)]
    Other(String),
}

impl From<NodeState> for SeenState {
    fn from(state: NodeState) -> Self {
        match state {
            NodeState::Joining => Self::Joining,
            NodeState::Up => Self::Up,
            NodeState::Draining => Self::Draining,
            NodeState::Left => Self::Left,
            NodeState::Down => Self::Down,
            NodeState::Replaced => Self::Replaced,
        }
    }
}

impl fmt::Display for SeenState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.serialize(f)
    }
}

/// One shard.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct ShardStatus {
    pub(crate) id: ShardId,
    /// The nodes that should have a replica.
    pub(crate) replicas: Vec<NodeId>,
    /// The nodes that have one.
    pub(crate) voters: Vec<NodeId>,
    pub(crate) preferred: Option<NodeId>,
    pub(crate) owner: Option<NodeId>,
    pub(crate) epoch: Option<Epoch>,
    /// Whether the node that answers has a replica.
    pub(crate) here: Option<bool>,
    pub(crate) available: Option<bool>,
}

impl ShardStatus {
    /// Whether it has no owner. A node does not know the owner of a shard without a local replica until it sends a call there.
    pub(crate) fn is_orphan(&self) -> bool {
        self.available == Some(false) || self.here != Some(false) && self.owner.is_none()
    }
}

/// One region. Without shards, its nodes are only gateways.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct RegionStatus {
    pub(crate) id: RegionId,
    pub(crate) name: String,
    pub(crate) nodes: Vec<NodeId>,
    pub(crate) shards: Vec<ShardId>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) given_up: bool,
}

/// The control group.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct ControlStatus {
    pub(crate) voters: Vec<NodeId>,
    /// The regions without which it has no majority.
    pub(crate) cannot_lose: Vec<String>,
}

/// The split that is under way.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct SplitStatus {
    pub(crate) from: ShardId,
    pub(crate) to: ShardId,
}

/// The backups that the cluster takes itself.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct AutomaticBackup {
    pub(crate) target: String,
    pub(crate) every_s: Option<u64>,
    pub(crate) keep_s: u64,
    /// The node that takes them.
    pub(crate) node: Option<NodeId>,
    /// That of any backup.
    pub(crate) last_cut: Option<WallMs>,
    pub(crate) failure: Option<String>,
}

/// The latest backup.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct BackupStatus {
    pub(crate) at: WallMs,
}

/// The restore that fills the cluster, or has filled it.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct RestoreStatus {
    pub(crate) stage: SeenStage,
    /// The time of its cut.
    pub(crate) at: Option<WallMs>,
    /// A sentence, as long as the cluster has no actors.
    pub(crate) progress: Option<String>,
}

/// How far a restore is.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum SeenStage {
    #[default]
    Waiting,
    Restoring,
    Quiet,
    Resumed,
    /// A stage of a later release.
    #[serde(untagged)]
    Other(String),
}

/// A certificate of a node that answers.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct CertificateStatus {
    pub(crate) node: NodeId,
    /// `node` or `gateway`.
    pub(crate) certificate: String,
    pub(crate) expires: WallMs,
    pub(crate) days_left: i64,
}
