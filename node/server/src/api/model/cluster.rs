//! The answer of `GET /cluster`.
//!
//! Not here: filling it in (`status::report`), what it means for an operator (`status::notes`).

use std::fmt;

use clinch_membership::NodeState;
use clinch_types::{Epoch, Incarnation, NodeId, RegionId, ShardId, WallMs};
use serde::{Deserialize, Serialize};

/// The answer of `POST /cluster/interrupt`.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Interruption {
    /// The nodes that have not confirmed it.
    pub unreached: Vec<NodeId>,
}

/// The cluster as one node sees it.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ClusterStatus {
    /// The node that answers.
    pub node: NodeId,
    pub engine: Option<String>,
    /// Whether the shards are placed.
    pub formed: bool,
    /// The id of the cluster. `None` while the node has no cluster state.
    pub cluster: Option<String>,
    pub name: String,
    pub version: u64,
    /// The configured number of replicas of each shard.
    pub replicas: Option<usize>,
    pub layout: Option<u8>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub next_layout: Option<NextLayout>,
    pub nodes: Vec<NodeStatus>,
    pub shards: Vec<ShardStatus>,
    pub regions: Vec<RegionStatus>,
    pub control: ControlStatus,
    pub split: Option<SplitStatus>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub switch: Option<SwitchUnderWay>,
    /// The namespaces whose new home still writes its copy as ordinary records.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub taking_over: Vec<String>,
    pub backup: Option<BackupStatus>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub automatic_backup: Option<AutomaticBackup>,
    pub restore: Option<RestoreStatus>,
    pub certificates: Vec<CertificateStatus>,
    pub revoked_clients: Vec<String>,
    /// The namespaces that are being removed.
    pub removing: Vec<String>,
    /// Those that are closed for an import.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub importing: Vec<String>,
    pub cannot_wake: clinch_shard::overview::CannotWake,
    pub paused: clinch_shard::overview::CannotWake,
    /// The actors that have failed lately, and the stuck turns.
    pub troubles: clinch_actor::trouble::Report,
    /// The types of TypeScript actors that have work, and no runner in their pool.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub unserved: Vec<clinch_runner::PoolWork>,
    /// Each view on each node.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub views: Vec<clinch_types::view::ViewStatus>,
    /// Why replicas of this node do not take part yet.
    pub problem: Option<String>,
    /// Names a replica of this region that cannot confirm a write now.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub degraded: Option<String>,
}

impl ClusterStatus {
    pub fn node(&self, id: NodeId) -> Option<&NodeStatus> {
        self.nodes.iter().find(|node| node.id == id)
    }

    pub fn is_removed(&self, id: NodeId) -> bool {
        self.node(id).is_some_and(NodeStatus::is_removed)
    }

    /// The regions with shards of which no node answers. What happens there is not known here.
    pub fn silent_regions(&self) -> impl Iterator<Item = &RegionStatus> {
        let answers = |id: &NodeId| {
            self.node(*id)
                .is_some_and(|node| !matches!(node.state, SeenState::Down | SeenState::Unreachable))
        };
        self.regions
            .iter()
            .filter(move |region| !region.shards.is_empty() && !region.nodes.iter().any(answers))
    }

    /// The shards outside of the silent regions.
    pub fn known_shards(&self) -> impl Iterator<Item = &ShardStatus> {
        let silent: Vec<_> = self.silent_regions().collect();
        self.shards
            .iter()
            .filter(move |shard| !silent.iter().any(|region| region.shards.contains(&shard.id)))
    }
}

/// The layout that a cluster without the newest one gets next.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct NextLayout {
    pub layout: u8,
    /// When it is due. `None` if that depends only on nodes, or while one runs an earlier release.
    pub at: Option<WallMs>,
    /// The members that are down, or run an earlier release.
    pub waits_for: Vec<NodeId>,
    /// What does not work until then.
    pub off: Vec<String>,
}

/// One node, also one that was removed.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct NodeStatus {
    pub id: NodeId,
    pub state: SeenState,
    pub incarnation: Incarnation,
    pub address: String,
    pub gateway: Option<String>,
    pub zone: String,
    pub region: RegionId,
    pub code_version: u32,
    pub capacity: Option<u32>,
    pub release: Option<String>,
    pub commit: Option<String>,
    pub replicas: usize,
    pub owned: usize,
    /// Only for a node that joins or is drained, because these states do not say it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub answers: Option<bool>,
    /// Set for a node that does not count as there, but is known to run.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub runs: bool,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub disk_given_up: bool,
    /// What is wrong with its disk, its clock or its links.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub problems: Vec<crate::health::Problem>,
}

impl NodeStatus {
    /// Whether the node answers.
    pub fn is_there(&self) -> bool {
        matches!(
            self.state,
            SeenState::Up | SeenState::Joining | SeenState::Draining
        ) && self.answers != Some(false)
    }

    pub fn is_removed(&self) -> bool {
        matches!(self.state, SeenState::Left | SeenState::Replaced)
    }

    /// Whether its settings let it have replicas.
    pub fn has_capacity(&self) -> bool {
        self.capacity != Some(0)
    }
}

/// The state of a node, as another one sees it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum SeenState {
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
pub struct ShardStatus {
    pub id: ShardId,
    /// The nodes that should have a replica.
    pub replicas: Vec<NodeId>,
    /// The nodes that have one.
    pub voters: Vec<NodeId>,
    pub preferred: Option<NodeId>,
    pub owner: Option<NodeId>,
    pub epoch: Option<Epoch>,
    /// Whether the node that answers has a replica.
    pub here: Option<bool>,
    pub available: Option<bool>,
}

impl ShardStatus {
    /// Whether it has no owner. A node does not know the owner of a shard without a local replica until it sends a call there.
    pub fn is_orphan(&self) -> bool {
        self.available == Some(false) || self.here != Some(false) && self.owner.is_none()
    }
}

/// One region. Without shards, its nodes are only gateways.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct RegionStatus {
    pub id: RegionId,
    pub name: String,
    pub nodes: Vec<NodeId>,
    pub shards: Vec<ShardId>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub given_up: bool,
}

/// The control group.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ControlStatus {
    pub voters: Vec<NodeId>,
    /// The regions without which it has no majority.
    pub cannot_lose: Vec<String>,
}

/// The split that is under way.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct SplitStatus {
    pub from: ShardId,
    pub to: ShardId,
}

/// A namespace that changes its regions.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct SwitchUnderWay {
    pub namespace: String,
    pub from: String,
    /// `None` if it is being unpinned.
    pub to: Option<String>,
    pub stage: String,
}

/// The backups that the cluster takes itself.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct AutomaticBackup {
    pub target: String,
    pub every_s: Option<u64>,
    pub keep_s: u64,
    /// The node that takes them.
    pub node: Option<NodeId>,
    /// That of any backup.
    pub last_cut: Option<WallMs>,
    pub failure: Option<String>,
}

/// The latest backup.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct BackupStatus {
    pub at: WallMs,
}

/// The restore that fills the cluster, or has filled it.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct RestoreStatus {
    pub stage: SeenStage,
    /// The time of its cut.
    pub at: Option<WallMs>,
    /// A sentence, as long as the cluster has no actors.
    pub progress: Option<String>,
}

/// How far a restore is.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum SeenStage {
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
pub struct CertificateStatus {
    pub node: NodeId,
    /// `node` or `gateway`.
    pub certificate: String,
    pub expires: WallMs,
    pub days_left: i64,
}
