//! State shared by all parts of one transport.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use clinch_types::NodeId;
use parking_lot::{Mutex, RwLock};
use rand::rngs::StdRng;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::config::TransportConfig;
use crate::inbound::Handler;
use crate::link::Link;
use crate::meters::Meters;
use crate::names::Names;
use crate::peer::Peer;
use crate::sources::Sources;
use crate::tls::QuicConfigs;
use crate::{PeerId, Sockets};

/// The settings for new connections that the endpoint does not hold. They change with the certificate.
pub(crate) struct Settings {
    pub(crate) near_client: quinn::ClientConfig,
    pub(crate) far_client: quinn::ClientConfig,
    pub(crate) far_server: Arc<quinn::ServerConfig>,
}

impl Settings {
    pub(crate) fn of(quic: &QuicConfigs) -> Self {
        Self {
            near_client: quic.near.client.clone(),
            far_client: quic.far.client.clone(),
            far_server: Arc::new(quic.far.server.clone()),
        }
    }
}

/// The parts of a transport that its handle and its tasks use.
pub(crate) struct Shared {
    pub(crate) config: TransportConfig,
    pub(crate) endpoint: quinn::Endpoint,
    pub(crate) settings: RwLock<Settings>,
    /// Whether the endpoint accepts peers. It then has the settings for near ones.
    pub(crate) is_listening: bool,
    /// The names of the clients that are refused.
    pub(crate) revoked_clients: watch::Sender<BTreeSet<String>>,
    pub(crate) cluster: String,
    pub(crate) identity: PeerId,
    pub(crate) sockets: Arc<dyn Sockets>,
    pub(crate) handler: Arc<dyn Handler>,
    pub(crate) tracker: TaskTracker,
    pub(crate) stop: CancellationToken,
    pub(crate) rng: Mutex<StdRng>,
    pub(crate) meters: Meters,
    pub(crate) names: Names,
    pub(crate) sources: Sources,
    pub(crate) nodes: RwLock<BTreeMap<NodeId, Arc<Peer>>>,
    /// The open links by node, so that a call needs only one look-up.
    pub(crate) links: RwLock<BTreeMap<NodeId, Arc<Link>>>,
    /// The nodes that are never dialled again.
    pub(crate) banned: RwLock<BTreeSet<NodeId>>,
    /// The nodes of other regions.
    pub(crate) far_nodes: RwLock<BTreeSet<NodeId>>,
    /// Peers of which only the address is known.
    pub(crate) seeds: Mutex<BTreeMap<String, Arc<Peer>>>,
}
