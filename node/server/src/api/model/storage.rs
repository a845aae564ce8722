//! The answers about stored data: the comparison of replicas, their recovery, and the limit of a namespace.

use std::collections::BTreeSet;

use clinch_types::{NodeId, ShardId};
use serde::{Deserialize, Serialize};

/// The answer of `GET /cluster/shards/{shard}/verification`.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Verification {
    /// The number of the shard, or `control`.
    pub shard: String,
    pub result: Verdict,
    /// Continues the verification while it is running.
    pub cursor: Option<String>,
    /// The log index at which the replicas were compared.
    pub index: Option<u64>,
    pub replicas: Vec<VerifiedReplica>,
}

/// The result of a [`Verification`].
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Verdict {
    Running,
    Equal,
    /// A replica is damaged, or differs from another one.
    Different,
    /// A replica could not be checked.
    #[default]
    #[serde(other)]
    Incomplete,
}

/// One replica of a [`Verification`].
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct VerifiedReplica {
    pub node: NodeId,
    pub read_bytes: u64,
    pub bytes: u64,
    pub records: Option<u64>,
    pub digest: Option<String>,
    pub error: Option<String>,
}

/// The answer of the routes at `/cluster/recovery`.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Recovery {
    pub groups: Vec<RecoveredGroup>,
    /// The voters of these groups that do not answer.
    pub lost: BTreeSet<NodeId>,
    /// After a recovery: the regions that it has gone on without, which the operator must still remove.
    #[serde(rename = "lostRegions", skip_serializing_if = "Vec::is_empty")]
    pub lost_regions: Vec<String>,
}

/// A group without a majority.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct RecoveredGroup {
    /// `None` for the control group.
    pub shard: Option<ShardId>,
    /// The node that becomes its only member.
    pub node: NodeId,
    /// The last entry of that node. `None` if the shard begins empty.
    pub entry: Option<u64>,
    /// Whether that replica had no vote, so that it may lack much.
    pub may_be_old: bool,
}

impl Recovery {
    /// Names the shards that would begin empty, if there are any.
    pub fn without_replica(&self) -> Option<String> {
        let empty = self.groups.iter().filter(|group| group.entry.is_none());
        let shards = Vec::from_iter(empty.filter_map(|group| Some(group.shard?.to_string()))).join(", ");
        (!shards.is_empty()).then(|| {
            format!("no running node has a complete replica of these shards: {shards}. Start one that has, restore a backup, or give up their \
                 actors with --lose-shards (`loseShards`)")
        })
    }
}

/// The answer of the routes at `/cluster/limits/{namespace}`.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct NamespaceLimit {
    pub namespace: String,
    pub limit_bytes: Option<u64>,
    /// In the region of the node that answers. Only a namespace with a limit is counted.
    pub used_bytes: Option<u64>,
}
