//! The answers about stored data: the comparison of replicas, and the limit of a namespace.

use clinch_types::NodeId;
use serde::{Deserialize, Serialize};

/// The answer of `GET /cluster/shards/{shard}/verification`.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Verification {
    /// The number of the shard, or `control`.
    pub(crate) shard: String,
    pub(crate) result: Verdict,
    /// Continues the verification while it is running.
    pub(crate) cursor: Option<String>,
    /// The log index at which the replicas were compared.
    pub(crate) index: Option<u64>,
    pub(crate) replicas: Vec<VerifiedReplica>,
}

/// The result of a [`Verification`].
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Verdict {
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
pub(crate) struct VerifiedReplica {
    pub(crate) node: NodeId,
    pub(crate) read_bytes: u64,
    pub(crate) bytes: u64,
    pub(crate) records: Option<u64>,
    pub(crate) digest: Option<String>,
    pub(crate) error: Option<String>,
}

/// The answer of the routes at `/cluster/limits/{namespace}`.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct NamespaceLimit {
    pub(crate) namespace: String,
    pub(crate) limit_bytes: Option<u64>,
    /// In the region of the node that answers. Only a namespace with a limit is counted.
    pub(crate) used_bytes: Option<u64>,
}
