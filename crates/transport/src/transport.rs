//! The public handle of the transport: start, routes, calls, streams.
//!
//! Not here: connecting (`peer`) and sending (`lane`).

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use clinch_types::NodeId;
use clinch_types::limits::FRAME_MAX;
use parking_lot::{Mutex, RwLock};
use quinn::TokioRuntime;
use rand::SeedableRng;
use rand::rngs::StdRng;
use tokio::time::{Instant, timeout_at};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::inbound::Trace;
use crate::link::Link;
use crate::meters::Meters;
use crate::names::{self, Names};
use crate::peer::Peer;
use crate::shared::{Settings, Shared};
use crate::sources::Sources;
use crate::{
    CertBundle, Class, Dest, EXCHANGE_HEADER_MAX, Exchange, Handler, InStream, OutStream, PeerId,
    STREAM_HEADER_MAX, Sockets, TransportConfig, TransportError, accept, exchange, tls,
};

/// Maximum peers of which only the address is known. The least recently used one is removed.
const SEEDS_MAX: usize = 64;
/// Longer deadlines are cut to this value, which prevents overflows in time arithmetic.
const DEADLINE_MAX: Duration = Duration::from_secs(10 * 365 * 24 * 3600);

/// One request.
#[derive(Debug, Clone)]
pub struct Outgoing {
    /// The class, which selects the stream.
    pub class: Class,
    /// The service kind, agreed between the caller and the handler.
    pub kind: u8,
    /// At most `limits::FRAME_MAX` bytes.
    pub body: Bytes,
    /// Timeout for the answer, connecting included.
    pub deadline: Duration,
    /// Reaches the handler beside the body: a trace context, or what else the kind defines.
    pub trace: Option<Trace>,
}

/// QUIC connections to and from other processes of the cluster. Cheap to clone; clones share everything.
#[derive(Clone)]
pub struct Transport {
    pub(crate) shared: Arc<Shared>,
}

impl fmt::Debug for Transport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Transport")
            .field("identity", &self.shared.identity)
            .finish_non_exhaustive()
    }
}

impl Transport {
    /// Binds a socket. With `bind` it accepts peers; with `None` it only dials. Must be called inside a tokio runtime.
    /// The transport runs on `tracker` until `stop` fires, then informs all peers and ends. Install the metrics
    /// recorder before.
    ///
    /// # Errors
    /// `InvalidInput` for an invalid configuration or identity; otherwise the error of binding.
    pub fn start(
        config: TransportConfig,
        identity: CertBundle,
        sockets: Arc<dyn Sockets>,
        bind: Option<SocketAddr>,
        handler: Arc<dyn Handler>,
        tracker: TaskTracker,
        stop: CancellationToken,
    ) -> io::Result<Self> {
        let config = config
            .validate()
            .map_err(|e| io::Error::new(io::ErrorKind::InvalidInput, e))?;
        let quic = tls::configs(&config, &identity)?;
        let socket = match bind {
            Some(address) => sockets.bind(address)?,
            None => sockets.bind_ephemeral()?,
        };
        let settings = RwLock::new(Settings::of(&quic));
        let server = bind.map(|_| quic.near.server);
        let endpoint =
            quinn::Endpoint::new_with_abstract_socket(quic.endpoint, server, socket, Arc::new(TokioRuntime))?;
        let rng = config.rng_seed.map_or_else(rand::make_rng, StdRng::from_seed);
        let shared = Arc::new(Shared {
            config,
            endpoint,
            settings,
            is_listening: bind.is_some(),
            revoked_clients: tokio::sync::watch::Sender::default(),
            cluster: identity.cluster().to_owned(),
            identity: identity.peer().clone(),
            sockets,
            handler,
            tracker,
            stop,
            rng: Mutex::new(rng),
            meters: Meters::new(),
            names: Names::default(),
            sources: Sources::default(),
            nodes: RwLock::default(),
            links: RwLock::default(),
            banned: RwLock::default(),
            far_nodes: RwLock::default(),
            seeds: Mutex::default(),
        });
        shared.tracker.spawn(accept::run(shared.clone()));
        Ok(Self { shared })
    }

    /// Uses this certificate and these authorities for all new connections. Open connections stay.
    ///
    /// # Errors
    /// `InvalidInput` when the certificate names another peer or cluster, or cannot be used. Nothing has changed then.
    pub fn replace_identity(&self, identity: &CertBundle) -> io::Result<()> {
        let shared = &self.shared;
        if (identity.peer(), identity.cluster()) != (&shared.identity, &shared.cluster) {
            let text = format!(
                "the certificate is that of {} in cluster {}, but this is {} in cluster {}",
                identity.peer(),
                identity.cluster(),
                shared.identity,
                shared.cluster
            );
            return Err(io::Error::new(io::ErrorKind::InvalidInput, text));
        }
        let quic = tls::configs(&shared.config, identity)?;
        *shared.settings.write() = Settings::of(&quic);
        if shared.is_listening {
            shared.endpoint.set_server_config(Some(quic.near.server));
        }
        Ok(())
    }

    /// Refuses the clients with these names from now on, and no others. Their open connections are closed.
    pub fn revoke_clients(&self, names: BTreeSet<String>) {
        self.shared.revoked_clients.send_replace(names);
    }

    /// Runs a task for a stream of this transport. The task must end when the stream breaks, which also happens when the transport stops.
    pub fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        self.shared.tracker.spawn(task);
    }

    /// The socket's address.
    ///
    /// # Errors
    /// When the socket has failed.
    pub fn local_addr(&self) -> io::Result<SocketAddr> {
        self.shared.endpoint.local_addr()
    }

    /// The identity of this process.
    pub fn identity(&self) -> &PeerId {
        &self.shared.identity
    }

    /// Sets the address of a node (`host:port`, resolved at each attempt to connect). An existing connection stays.
    /// Clients cannot be dialled: a route to a client is ignored.
    pub fn set_route(&self, peer: PeerId, address: String) {
        let PeerId::Node(id) = peer else {
            tracing::debug!(%peer, "route to a client ignored");
            return;
        };
        if self.shared.banned.read().contains(&id) {
            return;
        }
        let known = self.shared.nodes.read().get(&id).cloned();
        match known {
            Some(peer) => peer.set_address(address),
            None => {
                let mut nodes = self.shared.nodes.write();
                // Another caller may have inserted the entry meanwhile.
                nodes
                    .entry(id)
                    .or_insert_with(|| Arc::new(Peer::new(Dest::Node(id), None)))
                    .set_address(address);
            }
        }
    }

    /// Removes a node: closes the connection to it, and stops dialling until a route is set again.
    pub fn forget(&self, node: NodeId) {
        let peer = self.shared.nodes.write().remove(&node);
        if let Some(peer) = peer {
            peer.forget();
            self.shared.links.write().remove(&node);
        }
    }

    /// As [`Transport::forget`], for good: no connection is opened to this node again, at whatever address. It may still connect.
    pub fn ban(&self, node: NodeId) {
        self.shared.banned.write().insert(node);
        self.forget(node);
    }

    /// Whether an address of the node is known.
    pub fn has_route(&self, node: NodeId) -> bool {
        self.node(node).is_some()
    }

    /// Whether this process has an open connection to the node.
    pub fn is_up(&self, node: NodeId) -> bool {
        self.node(node).is_some_and(|peer| peer.up().is_some())
    }

    /// The nodes of which an address is known.
    pub fn routed(&self) -> Vec<NodeId> {
        self.shared.nodes.read().keys().copied().collect()
    }

    /// The nodes to which this process has an open connection, with their addresses.
    pub fn connected(&self) -> BTreeMap<NodeId, String> {
        let nodes = self.shared.nodes.read().clone().into_iter();
        nodes
            .filter_map(|(id, peer)| Some((id, peer.connected_at()?)))
            .collect()
    }

    /// How long ago the connection dialled to this node came up, if one is up.
    pub fn up_for(&self, node: NodeId) -> Option<Duration> {
        Some(self.node(node)?.up()?.age())
    }

    /// The round-trip time of the connection to this node, if there is one.
    pub fn rtt(&self, node: NodeId) -> Option<Duration> {
        Some(self.node(node)?.up()?.connection().rtt())
    }

    /// Sends a request to a node. Connects first if necessary. Cancel-safe: if the future is dropped, the answer is
    /// discarded, and the request is taken back if it was not sent yet.
    ///
    /// # Errors
    /// See [`TransportError`]: each variant says whether the request may have been executed.
    pub fn call(
        &self,
        to: NodeId,
        class: Class,
        kind: u8,
        body: Bytes,
        deadline: Duration,
    ) -> impl Future<Output = Result<Bytes, TransportError>> {
        self.call_with(
            to,
            Outgoing {
                class,
                kind,
                body,
                deadline,
                trace: None,
            },
        )
    }

    /// As [`Transport::call`], with all options.
    ///
    /// # Errors
    /// See [`TransportError`].
    pub async fn call_with(&self, to: NodeId, mut request: Outgoing) -> Result<Bytes, TransportError> {
        let link = self.shared.links.read().get(&to).cloned();
        let result = match link {
            Some(link) => {
                self.ask(&Dest::Node(to), &link, &mut request, Instant::now())
                    .await
            }
            None => match self.node(to) {
                // Boxed: otherwise the future of every call would reserve space for it.
                Some(peer) => Box::pin(self.connect_and_ask(&peer, request))
                    .await
                    .map(|(_, body)| body),
                None => Err(no_route(to)),
            },
        };
        self.shared.meters.call_ended(&result);
        result
    }

    /// The seeds one by one: a name with several addresses is replaced by those. [`Transport::call_addr`] stays with the first
    /// address that answers, but the node there may not be able to help.
    pub async fn each_address(&self, seeds: &[String]) -> Vec<String> {
        names::each_address(&self.shared, seeds).await
    }

    /// Sends a request to the node at an address (a seed whose id is not known yet). Also returns the node's id.
    /// Cancel-safe.
    ///
    /// # Errors
    /// See [`TransportError`].
    pub async fn call_addr(
        &self,
        address: &str,
        class: Class,
        kind: u8,
        body: Bytes,
        deadline: Duration,
    ) -> Result<(PeerId, Bytes), TransportError> {
        let request = Outgoing {
            class,
            kind,
            body,
            deadline,
            trace: None,
        };
        let result = self
            .connect_and_ask(&self.seed(address), request)
            .await
            .map(|(link, body)| (link.peer().clone(), body));
        self.shared.meters.call_ended(&result);
        result
    }

    /// Opens a one-way stream to a node, for bodies larger than a frame. The node's handler gets `kind` and `header`
    /// (at most [`STREAM_HEADER_MAX`] bytes) first. Waits at most `deadline` for a connection, and for a free stream if
    /// the peer has too many open.
    ///
    /// # Errors
    /// `NotSent` or `TooLarge`. An opened stream reports its own errors.
    pub async fn send_stream(
        &self,
        to: NodeId,
        kind: u8,
        header: Bytes,
        deadline: Duration,
    ) -> Result<OutStream, TransportError> {
        check_len(header.len(), STREAM_HEADER_MAX)?;
        let peer = self.node(to).ok_or_else(|| no_route(to))?;
        let until = until(Instant::now(), deadline);
        let link = peer.link(&self.shared, until).await?;
        // A stream whose header did not arrive completely never reaches the handler.
        let not_sent = |reason: String| TransportError::NotSent {
            peer: Dest::Node(to),
            reason,
        };
        let open = async {
            let stream = link
                .connection()
                .open_uni()
                .await
                .map_err(|e| not_sent(e.to_string()))?;
            OutStream::start(stream, link.peer().clone(), kind, &header)
                .await
                .map_err(|e| not_sent(e.reason))
        };
        match timeout_at(until, open).await {
            Ok(result) => result,
            Err(_) => Err(not_sent(format!(
                "no stream within {deadline:?}: too many are open"
            ))),
        }
    }

    /// Starts an exchange with a node. `header` contains the request (at most [`EXCHANGE_HEADER_MAX`] bytes). Waits for
    /// a connection at most until `deadline`, which is also sent to the peer.
    ///
    /// # Errors
    /// `NotSent`, `TooLarge`, or `Overloaded` at the peer's limit of open exchanges. Later, each half reports its own
    /// errors.
    pub async fn exchange(
        &self,
        to: NodeId,
        kind: u8,
        header: Bytes,
        deadline: Duration,
    ) -> Result<Exchange, TransportError> {
        check_len(header.len(), EXCHANGE_HEADER_MAX)?;
        let peer = self.node(to).ok_or_else(|| no_route(to))?;
        let until = until(Instant::now(), deadline);
        let link = peer.link(&self.shared, until).await?;
        let not_sent = |reason: String| TransportError::NotSent {
            peer: Dest::Node(to),
            reason,
        };
        // Fail at once: a caller that waited for a free exchange could not tell it from a lost peer.
        let room = link.exchange(kind).map_err(|limit| TransportError::Overloaded {
            peer: Dest::Node(to),
            what: "room for streamed requests and answers",
            limit,
        })?;
        let opened = timeout_at(until, link.connection().open_bi()).await;
        let (send, receive) = opened
            .map_err(|_| not_sent(format!("no stream within {deadline:?}")))?
            .map_err(|error| not_sent(error.to_string()))?;
        let mut out = OutStream::over(send, link.peer().clone());
        let input = InStream::over(receive, link.peer().clone()).keeping(room);
        let preamble = exchange::preamble(kind, until.saturating_duration_since(Instant::now()), &header);
        // An exchange whose header was not sent completely never reaches the handler.
        match timeout_at(until, out.write(preamble)).await {
            Ok(Ok(())) => {}
            Ok(Err(error)) => return Err(not_sent(error.reason)),
            Err(_) => return Err(not_sent(format!("its header was not sent within {deadline:?}"))),
        }
        Ok(Exchange::new(out, input, link))
    }

    async fn connect_and_ask(
        &self,
        peer: &Arc<Peer>,
        mut request: Outgoing,
    ) -> Result<(Arc<Link>, Bytes), TransportError> {
        let begun = Instant::now();
        check_len(request.body.len(), FRAME_MAX)?;
        let link = peer.link(&self.shared, until(begun, request.deadline)).await?;
        let body = self.ask(peer.dest(), &link, &mut request, begun).await?;
        Ok((link, body))
    }

    async fn ask(
        &self,
        dest: &Dest,
        link: &Arc<Link>,
        request: &mut Outgoing,
        begun: Instant,
    ) -> Result<Bytes, TransportError> {
        check_len(request.body.len(), FRAME_MAX)?;
        let lane = link
            .lane(request.class, &self.shared.config, &self.shared.tracker)
            .map_err(|reason| TransportError::NotSent {
                peer: dest.clone(),
                reason: reason.to_string(),
            })?;
        let until = until(begun, request.deadline);
        lane.call(dest, request, begun, until).await
    }

    fn node(&self, id: NodeId) -> Option<Arc<Peer>> {
        self.shared.nodes.read().get(&id).cloned()
    }

    fn seed(&self, address: &str) -> Arc<Peer> {
        let mut seeds = self.shared.seeds.lock();
        if let Some(peer) = seeds.get(address) {
            peer.touch();
            return peer.clone();
        }
        if seeds.len() >= SEEDS_MAX
            && let Some(oldest) = seeds
                .iter()
                .min_by_key(|(_, peer)| peer.used_at())
                .map(|(key, _)| key.clone())
            && let Some(peer) = seeds.remove(&oldest)
        {
            peer.forget();
        }
        let dest = Dest::Address(address.to_owned());
        let peer = Arc::new(Peer::new(dest, Some(address.to_owned())));
        seeds.insert(address.to_owned(), peer.clone());
        peer
    }
}

fn until(begun: Instant, deadline: Duration) -> Instant {
    begun + deadline.min(DEADLINE_MAX)
}

fn no_route(to: NodeId) -> TransportError {
    TransportError::NotSent {
        peer: Dest::Node(to),
        reason: "no address is known".to_owned(),
    }
}

fn check_len(len: usize, max: usize) -> Result<(), TransportError> {
    if len > max {
        Err(TransportError::TooLarge { len, max })
    } else {
        Ok(())
    }
}
