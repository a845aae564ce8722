//! Enforces what the cluster state says about access: it closes the sockets of revoked tokens, and refuses revoked clients.
//!
//! A node that starts may read an old cluster state first. So its metadata has the version of the last change that it has enforced.
//! Invariant: no state older than that version, or than the admission of the node, decides about a token.
//! Not here: checking a token (`crate::api::auth`).

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bincode::{Decode, Encode};
use clinch_membership::{Access, ClusterState};
use clinch_storage::Storage;
use clinch_transport::Transport;
use clinch_types::{ClusterId, Incarnation, NodeId, codec, hash_128};

use crate::api::auth::Tokens;
use crate::control::Control;
use crate::rpc::access::AccessReport;

/// The key of [`Enforced`] in the metadata of the node.
const KEY: &str = "access";
/// How long a node waits to hear from its cluster after a restart. Then it uses the tokens that it knows: it may be cut off.
const HEARING_MAX: Duration = Duration::from_secs(3);

/// Waits for a cluster state that records this start of the node. That state has every change of access that the node has missed.
pub(crate) async fn until_heard(control: &Control, node: NodeId, start: Incarnation) {
    let has_start = |state: &ClusterState| state.nodes.get(&node).is_some_and(|me| me.incarnation >= start);
    let mut states = control.watch();
    let heard = states.wait_for(|state| state.as_deref().is_some_and(has_start));
    drop(tokio::time::timeout(HEARING_MAX, heard).await);
}

/// The last change of access that a node has enforced. A node of a cluster that never had one stores nothing.
#[derive(Debug, Clone, Encode, Decode)]
struct Enforced {
    cluster: ClusterId,
    version: u64,
    /// Tells whether a later state has changed access.
    hash: u128,
    is_closed: bool,
    revoked_clients: BTreeSet<String>,
}

/// The parts of a cluster state that decide about access.
fn deciding(state: &ClusterState) -> (&Access, [Option<&[u8; 32]>; 2]) {
    let inspector = state.inspector_secret.as_ref().map(|made| &made.secret);
    (&state.access, [inspector, state.scoped_secret.as_ref()])
}

/// See the module.
pub(crate) struct Follower {
    enforced: Option<Enforced>,
    storage: Storage,
    transport: Transport,
    tokens: Tokens,
    report: Arc<AccessReport>,
}

impl Follower {
    /// Enforces what the metadata says.
    pub(crate) fn new(
        storage: &Storage,
        transport: &Transport,
        tokens: &Tokens,
        report: &Arc<AccessReport>,
    ) -> Self {
        let enforced: Option<Enforced> = storage
            .node_meta_get(KEY)
            .and_then(|bytes| codec::decode(&bytes).ok());
        tokens.remember(enforced.as_ref().is_some_and(|enforced| enforced.is_closed));
        if let Some(enforced) = &enforced {
            transport.revoke_clients(enforced.revoked_clients.clone());
        }
        Self {
            enforced,
            storage: storage.clone(),
            transport: transport.clone(),
            tokens: tokens.clone(),
            report: report.clone(),
        }
    }

    /// Lets the gateway use the cluster state. The future follows the state until the node stops. `disk` is the id of the data directory.
    pub(crate) fn follow(
        mut self,
        control: &Control,
        node: NodeId,
        disk: u128,
    ) -> impl Future<Output = ()> + use<> {
        let floor = self
            .enforced
            .as_ref()
            .map(|enforced| (enforced.cluster, enforced.version));
        self.tokens.follow(control.watch(), move |state| {
            let is_admitted = state.nodes.get(&node).is_some_and(|me| me.storage_id == disk);
            is_admitted
                && floor.is_none_or(|(cluster, version)| state.cluster != cluster || state.version >= version)
        });
        let mut states = control.watch();
        async move {
            let mut last: Option<Arc<ClusterState>> = None;
            loop {
                states.mark_unchanged();
                if let Some(state) = self.tokens.state() {
                    if last.as_ref().is_some_and(|last| last.imports != state.imports) {
                        self.tokens.check_again();
                    }
                    if last.is_none_or(|last| deciding(&last) != deciding(&state)) {
                        self.enforce(&state);
                    }
                    self.report.enforced.send_replace(state.version);
                    last = Some(state);
                }
                if states.changed().await.is_err() {
                    return;
                }
            }
        }
    }

    fn enforce(&mut self, state: &ClusterState) {
        let access = &state.access;
        self.tokens.check_again();
        self.transport.revoke_clients(access.revoked_clients.clone());
        if self.enforced.is_none() && *access == Access::default() && state.scoped_secret.as_ref().is_none() {
            return;
        }
        let bytes = codec::encode(&deciding(state)).expect("they are part of the cluster state");
        let hash = hash_128(&[&bytes]);
        if self
            .enforced
            .as_ref()
            .is_some_and(|known| (known.cluster, known.hash) == (state.cluster, hash))
        {
            return;
        }
        let enforced = self.enforced.insert(Enforced {
            cluster: state.cluster,
            version: state.version,
            hash,
            is_closed: access.is_closed,
            revoked_clients: access.revoked_clients.clone(),
        });
        let bytes = codec::encode(&*enforced).expect("the number of revoked clients is limited");
        if let Err(error) = self.storage.node_meta_put(KEY, &bytes) {
            // The failure also poisons the store, which ends the node.
            crate::error!(%error, "a change of access cannot be kept");
        }
    }
}
