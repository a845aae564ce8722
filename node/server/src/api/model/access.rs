//! The answers about tokens, revoked clients, reloads, and the removal of a namespace.

use std::collections::{BTreeMap, BTreeSet};

use clinch_types::{NodeId, ShardId};
use serde::{Deserialize, Serialize};

/// A change of access, with the nodes that have not confirmed it.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Enforced<T> {
    #[serde(flatten)]
    pub change: T,
    #[serde(default)]
    pub unreached: Vec<NodeId>,
}

/// A token without its secret. Times are ms since 1970.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct TokenView {
    pub id: String,
    pub kind: String,
    pub namespace: Option<String>,
    pub note: String,
    pub created: u64,
    pub expires: Option<u64>,
    pub expired: bool,
}

/// The answer of `GET /cluster/tokens`.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct TokenList {
    pub tokens: Vec<TokenView>,
    /// Whether the cluster has ever had a token.
    pub closed: bool,
}

/// A new token. It has no `Debug`, because it has the secret.
#[derive(Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct TokenCreated {
    #[serde(flatten)]
    pub view: TokenView,
    pub token: String,
    pub first: bool,
    /// Whether no token can administer the cluster now.
    pub lacks_admin: bool,
}

/// A revoked token.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct TokenRevoked {
    /// Its id, `inspectors` or `issued`.
    pub revoked: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_admin: Option<bool>,
}

/// A client whose certificates are revoked, or accepted again.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ClientRevoked {
    pub client: String,
    pub revoked: bool,
}

/// The answer of `POST /cluster/reload`.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ReloadReport {
    pub node: NodeId,
    pub applied: Vec<String>,
    pub need_restart: Vec<String>,
}

/// The answer of `/namespaces/{namespace}`.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct NamespaceStatus {
    #[serde(default)]
    pub name: String,
    #[serde(flatten)]
    pub state: NamespaceState,
}

/// What a namespace has, or how far its removal is.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(tag = "state", rename_all = "lowercase")]
pub enum NamespaceState {
    Active(NamespaceContents),
    Removing {
        /// The shards without an owner.
        #[serde(default, rename = "waitsFor")]
        waits_for: BTreeSet<ShardId>,
    },
    Removed,
    /// A state of a later release.
    #[serde(untagged)]
    Other {
        state: String,
    },
}

/// What a removal would delete.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct NamespaceContents {
    pub region: Option<String>,
    /// The number of actors of each type.
    pub actors: BTreeMap<String, u64>,
    pub counted_all: bool,
    pub tokens: usize,
    pub cannot_remove: Option<String>,
}
