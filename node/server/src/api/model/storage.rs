//! The answers about stored data: the comparison of replicas, and the limit of a namespace.

use clinch_types::NodeId;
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

/// The answer of the routes at `/cluster/limits/{namespace}`.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct NamespaceLimit {
    pub namespace: String,
    pub limit_bytes: Option<u64>,
    /// In the region of the node that answers. Only a namespace with a limit is counted.
    pub used_bytes: Option<u64>,
}
