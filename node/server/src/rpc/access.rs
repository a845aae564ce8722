//! Answers other nodes about access: which cluster state this node enforces, and when its certificates expire.
//!
//! Not here: asking, and enforcing the state (`crate::api::access`).

use std::sync::Arc;
use std::time::Duration;

use bincode::{Decode, Encode};
use clinch_raft::respond;
use clinch_transport::{Inbound, Refusal, RefusalCode};
use clinch_types::{WallMs, codec};
use parking_lot::Mutex;
use tokio::sync::watch;

/// How long a node may take to enforce a new cluster state.
pub(crate) const ENFORCE_MAX: Duration = Duration::from_secs(3);

/// A request of the kind `ACCESS`.
#[derive(Debug, Clone, Copy, Encode, Decode)]
pub(crate) enum AccessQuestion {
    /// Answer `true` as soon as you enforce this version of the cluster state, or `false` after [`ENFORCE_MAX`].
    Enforces(u64),
    /// Answer with [`CertificateEnds`].
    Certificates,
}

/// When the certificates expire that a node uses.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Encode, Decode)]
pub(crate) struct CertificateEnds {
    /// The one for other nodes and Rust clients. `None` if it is not from a file.
    pub(crate) node: Option<WallMs>,
    /// That of the gateway.
    pub(crate) gateway: Option<WallMs>,
}

impl CertificateEnds {
    /// Each end, with the name of its certificate.
    pub(crate) fn each(self) -> impl Iterator<Item = (&'static str, WallMs)> {
        let all = [("node", self.node), ("gateway", self.gateway)];
        all.into_iter().filter_map(|(name, end)| Some((name, end?)))
    }
}

/// What this node says about access.
#[derive(Default)]
pub(crate) struct AccessReport {
    /// The version of the cluster state whose tokens and revoked clients are in force here, also after a restart.
    pub(crate) enforced: watch::Sender<u64>,
    pub(crate) ends: Mutex<CertificateEnds>,
}

impl AccessReport {
    /// See [`AccessQuestion::Enforces`].
    pub(crate) async fn enforces(&self, version: u64) -> bool {
        let mut enforced = self.enforced.subscribe();
        let reached = enforced.wait_for(|enforced| *enforced >= version);
        tokio::time::timeout(ENFORCE_MAX, reached).await.is_ok()
    }

    pub(super) async fn answer(self: Arc<Self>, inbound: Inbound) {
        match codec::decode(&inbound.body) {
            Ok(AccessQuestion::Enforces(version)) => respond(inbound, &self.enforces(version).await),
            Ok(AccessQuestion::Certificates) => respond(inbound, &*self.ends.lock()),
            Err(error) => inbound.refuse(Refusal::new(RefusalCode::Invalid, error.to_string())),
        }
    }
}
