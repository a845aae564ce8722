//! The answers about tokens, revoked clients, reloads, and the removal of a namespace.

use std::collections::{BTreeMap, BTreeSet};

use clinch_types::{NodeId, ShardId};
use serde::{Deserialize, Serialize};

/// A change of access, with the nodes that have not confirmed it.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Enforced<T> {
    #[serde(flatten)]
    pub(crate) change: T,
    #[serde(default)]
    pub(crate) unreached: Vec<NodeId>,
}

/// A token without its secret. Times are ms since 1970.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct TokenView {
    pub(crate) id: String,
    pub(crate) kind: String,
    pub(crate) namespace: Option<String>,
    pub(crate) note: String,
    pub(crate) created: u64,
    pub(crate) expires: Option<u64>,
    pub(crate) expired: bool,
}

/// The answer of `GET /cluster/tokens`.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct TokenList {
    pub(crate) tokens: Vec<TokenView>,
    /// Whether the cluster has ever had a token.
    pub(crate) closed: bool,
}

/// A new token. It has no `Debug`, because it has the secret.
#[derive(Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct TokenCreated {
    #[serde(flatten)]
    pub(crate) view: TokenView,
    pub(crate) token: String,
    pub(crate) first: bool,
    /// Whether no token can administer the cluster now.
    pub(crate) lacks_admin: bool,
}

/// A revoked token.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct TokenRevoked {
    /// Its id, `inspectors` or `issued`.
    pub(crate) revoked: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) last_admin: Option<bool>,
}

/// A client whose certificates are revoked, or accepted again.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct ClientRevoked {
    pub(crate) client: String,
    pub(crate) revoked: bool,
}

/// The answer of `POST /cluster/reload`.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct ReloadReport {
    pub(crate) node: NodeId,
    pub(crate) applied: Vec<String>,
    pub(crate) need_restart: Vec<String>,
}

/// The answer of `/namespaces/{namespace}`.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct NamespaceStatus {
    #[serde(default)]
    pub(crate) name: String,
    #[serde(flatten)]
    pub(crate) state: NamespaceState,
}

/// What a namespace has, or how far its removal is.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(tag = "state", rename_all = "lowercase")]
pub(crate) enum NamespaceState {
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
pub(crate) struct NamespaceContents {
    pub(crate) region: Option<String>,
    /// The number of actors of each type.
    pub(crate) actors: BTreeMap<String, u64>,
    pub(crate) counted_all: bool,
    pub(crate) tokens: usize,
    pub(crate) cannot_remove: Option<String>,
}
