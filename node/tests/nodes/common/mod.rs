//! A cluster of nodes in one process, for tests: real sockets, real disks, real Raft.
#![allow(unreachable_pub, reason = "used by the other modules of this test binary")]

pub(crate) mod items;
pub mod load;

use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

pub use clinch_engine_tests::{
    Count, PATIENCE, Probe, eventually, gate, probe_target, ran, request_for, runs,
};
pub use clinch_test_support::HttpRequest;

use bytes::Bytes;

use clinch::prelude::*;
use clinch::{ClusterConfig, Node, Platform, RaftConfig, SystemClock, TokenConfig, Tuning};
use clinch_transport::{
    CertBundle, Class, ClusterCa, DelayedSockets, PeerId, RefuseAll, Transport, TransportConfig,
    TransportError, UdpSockets,
};
use clinch_types::{
    ActorId, CallError, CallReply, CallRequest, Clock, ListRequest, NodeId, Target, codec, kind,
};
use serde::{Deserialize, Serialize};
use tempfile::TempDir;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

#[derive(Default, Serialize, Deserialize)]
pub struct Counter {
    count: i64,
}

#[clinch::actor(name = "counter", events(Count))]
impl Counter {
    #[action]
    async fn increment(&mut self, c: &Ctx<Self>, by: i64) -> i64 {
        self.count += by;
        c.broadcast(Count(self.count));
        self.count
    }

    #[action]
    fn go_to(&mut self, c: &Ctx<Self>, region: String) -> Result<()> {
        self.count += 1;
        c.move_to(region)
    }

    #[action]
    fn get_count(&self) -> i64 {
        self.count
    }

    #[action]
    fn add_then_fail(&mut self, c: &Ctx<Self>, by: i64) -> Result<i64> {
        self.count += by;
        c.kv().put("left", &by)?;
        Err(Error::user("no_deal", "changed my mind").with("count", self.count))
    }

    #[action]
    fn add_then_panic(&mut self, by: i64) {
        self.count += by;
        panic!("a bug in the application");
    }
}

/// A client of the transport: it sends raw requests to the node that the test chooses.
pub struct RawClient {
    transport: Transport,
    stop: CancellationToken,
}

impl Drop for RawClient {
    fn drop(&mut self) {
        self.stop.cancel();
    }
}

impl RawClient {
    pub fn new(cluster: &TestCluster) -> Self {
        let identity =
            CertBundle::load(&cluster.certs(), &PeerId::Client("test".into())).expect("a certificate");
        Self::with(identity)
    }

    pub fn with(identity: CertBundle) -> Self {
        let stop = CancellationToken::new();
        let transport = Transport::start(
            TransportConfig::default(),
            identity,
            Arc::new(UdpSockets::default()),
            None,
            Arc::new(RefuseAll),
            TaskTracker::new(),
            stop.clone(),
        );
        Self {
            transport: transport.expect("a socket"),
            stop,
        }
    }

    pub fn transport(&self) -> Transport {
        self.transport.clone()
    }

    pub async fn ask(
        &self,
        to: SocketAddr,
        kind: u8,
        body: impl Into<Bytes>,
    ) -> Result<Bytes, TransportError> {
        self.ask_for(to, kind, body, PATIENCE).await
    }

    /// Like [`RawClient::ask`], with a timeout.
    pub async fn ask_for(
        &self,
        to: SocketAddr,
        kind: u8,
        body: impl Into<Bytes>,
        patience: Duration,
    ) -> Result<Bytes, TransportError> {
        let answer = self
            .transport
            .call_addr(&to.to_string(), Class::Action, kind, body.into(), patience)
            .await;
        answer.map(|(_, body)| body)
    }

    pub async fn call(&self, to: SocketAddr, request: &CallRequest) -> Result<CallReply, CallError> {
        let body = codec::encode(request).expect("a sound request");
        let answer = self.ask(to, kind::CALL, body).await.expect("an answer");
        codec::decode::<Result<CallReply, CallError>>(&answer).expect("a readable answer")
    }
}

/// Sends a request. Returns the status and the body of the response.
pub async fn fetch(to: SocketAddr, request: HttpRequest) -> (u16, String) {
    let answer = tokio::time::timeout(PATIENCE, request.send_to(to)).await;
    let answer = answer.expect("an end").expect("an answer");
    (answer.status.as_u16(), answer.text())
}

/// As [`fetch`], for tests of malformed input and of framing, which choose each byte.
pub async fn http(to: SocketAddr, request: &[u8]) -> (u16, String) {
    let exchange = async {
        let mut socket = tokio::net::TcpStream::connect(to).await?;
        socket.write_all(request).await?;
        let mut answer = Vec::new();
        socket.read_to_end(&mut answer).await?;
        std::io::Result::Ok(answer)
    };
    let answer = tokio::time::timeout(PATIENCE, exchange)
        .await
        .expect("an end")
        .expect("an answer");
    let answer = String::from_utf8_lossy(&answer);
    let status = answer
        .get(9..12)
        .and_then(|s| s.parse().ok())
        .unwrap_or_else(|| panic!("no status in {answer:?}"));
    (
        status,
        answer
            .split_once("\r\n\r\n")
            .map_or_else(String::new, |(_, body)| body.to_owned()),
    )
}

/// The configuration of a token.
pub fn token(kind: &str, text: &str) -> TokenConfig {
    let digest = ring::digest::digest(&ring::digest::SHA256, text.as_bytes());
    let sha256: String = digest.as_ref().iter().map(|byte| format!("{byte:02x}")).collect();
    serde_json::from_value(serde_json::json!({ "kind": kind, "sha256": sha256 })).expect("a sound token")
}

/// The nodes of a cluster and their folder.
pub struct TestCluster {
    pub dir: TempDir,
    pub configs: Vec<NodeConfig>,
    pub nodes: Vec<Option<Node>>,
    pub tuning: Tuning,
    /// Round trip between nodes of different regions.
    pub round_trip: Duration,
    registry: Registry,
}

/// An address that stays free while its node is stopped. The system gives out no port of this range by itself, and a TCP listener on
/// the same number keeps other tests away until the process ends.
pub fn free_udp() -> SocketAddr {
    static HELD: std::sync::Mutex<Vec<std::net::TcpListener>> = std::sync::Mutex::new(Vec::new());
    let first = 31_100 + (std::process::id() % 50) as u16 * 20;
    let reserve = |port| {
        let address = SocketAddr::from((Ipv4Addr::LOCALHOST, port));
        let listener = std::net::TcpListener::bind(address).ok()?;
        UdpSocket::bind(address).ok()?;
        HELD.lock().expect("the list").push(listener);
        Some(address)
    };
    (first..32_700).find_map(reserve).expect("a free port")
}

impl TestCluster {
    /// `count` nodes with these actors, started and ready.
    pub async fn start(count: u64, registry: Registry) -> Self {
        let mut cluster = Self::prepare(count, registry);
        for index in 0..cluster.configs.len() {
            cluster.start_node(index).await;
        }
        cluster.ready().await;
        cluster
    }

    pub fn prepare(count: u64, registry: Registry) -> Self {
        // The log appears when a test fails; RUST_LOG sets its filter. Another test of this process may have installed
        // it before.
        let filter = tracing_subscriber::EnvFilter::try_from_default_env().unwrap_or_else(|_| "warn".into());
        drop(
            tracing_subscriber::fmt()
                .with_env_filter(filter)
                .with_test_writer()
                .try_init(),
        );
        let dir = tempfile::tempdir().expect("a folder");
        let certs = dir.path().join("certs");
        let ca = ClusterCa::generate("test", SystemClock.wall()).expect("a CA");
        ca.save(&certs).expect("saved");
        ca.issue_client("test")
            .and_then(|c| c.save(&certs))
            .expect("a client certificate");
        let addresses: Vec<SocketAddr> = (0..count).map(|_| free_udp()).collect();
        let configs = (0..count)
            .map(|index| {
                let node = NodeId(index + 1);
                ca.issue_node(node, &[])
                    .and_then(|c| c.save(&certs))
                    .expect("a node certificate");
                let join = match index {
                    0 => Vec::new(),
                    _ => addresses
                        .iter()
                        .filter(|a| **a != addresses[index as usize])
                        .map(ToString::to_string)
                        .collect(),
                };
                let data = dir.path().join(format!("node-{node}"));
                NodeConfig {
                    gateway: vec![(Ipv4Addr::LOCALHOST, 0).into()],
                    cluster: ClusterConfig {
                        bootstrap: index == 0,
                        expect_nodes: count as u32,
                        shards: 4,
                        // A single node with more replicas first listens for the nodes of an earlier cluster.
                        replicas: if count == 1 { 1 } else { 3 },
                        join,
                        ..ClusterConfig::default()
                    },
                    // Long timings, because heartbeats may be late on a machine that also runs other tests.
                    raft: RaftConfig {
                        heartbeat_ms: 150,
                        election_min_ms: 500,
                        election_max_ms: 1000,
                    },
                    ..NodeConfig::new(node, data, &certs, addresses[index as usize])
                }
            })
            .collect();
        let nodes = (0..count).map(|_| None).collect();
        Self {
            dir,
            configs,
            nodes,
            tuning: Tuning::default(),
            round_trip: Duration::ZERO,
            registry,
        }
    }

    /// Sends a request to change a node, as `clinch nodes drain` does. Returns the status, and the message of an error.
    pub async fn change(&self, through: usize, node: u64, what: &str) -> (u16, String) {
        let request = HttpRequest::post(&format!("/cluster/nodes/{node}/{what}"), "");
        let (status, body) = fetch(self.node(through).gateways()[0], request).await;
        let body: serde_json::Value = serde_json::from_str(&body).unwrap_or_default();
        let message = body["message"].as_str().unwrap_or_default().to_owned();
        (status, message)
    }

    /// A node of the cluster, as node `asked` sees it.
    pub fn seen(&self, asked: usize, node: u64) -> serde_json::Value {
        let status = self.node(asked).status();
        let nodes = status["nodes"].as_array().cloned().unwrap_or_default();
        nodes
            .into_iter()
            .find(|seen| seen["id"] == node)
            .unwrap_or_default()
    }

    pub async fn start_node(&mut self, index: usize) {
        let node = self.starting(index).await;
        self.nodes[index] = Some(node.unwrap_or_else(|e| panic!("node {} does not start: {e}", index + 1)));
    }

    /// Starts a node that may have to wait for its admission.
    pub fn starting(&self, index: usize) -> impl Future<Output = Result<Node, String>> + Send + 'static {
        let (config, tuning) = (self.configs[index].clone(), self.tuning.clone());
        let registry = self.registry.clone();
        let far = self.configs.iter().filter(|other| other.region != config.region);
        let (far, round_trip) = (far.map(|other| other.listen).collect(), self.round_trip);
        // QUIC keeps the socket of a stopped node open for a moment, to inform its peers.
        async move {
            eventually("the address is free", || async {
                UdpSocket::bind(config.listen).is_ok()
            })
            .await;
            let mut platform = Platform::default();
            if !round_trip.is_zero() {
                platform.sockets = Arc::new(DelayedSockets::new(platform.sockets, far, round_trip, 1));
            }
            let node = registry.node(config).tuning(tuning).platform(platform);
            let started = node.start().await;
            started.map_err(|error| format!("{error:#}"))
        }
    }

    pub async fn ready(&self) {
        for node in self.nodes.iter().flatten() {
            node.ready(PATIENCE)
                .await
                .unwrap_or_else(|e| panic!("node {}: {e:#}", node.id()));
        }
    }

    pub async fn stop_node(&mut self, index: usize) {
        if let Some(node) = self.nodes[index].take() {
            node.stop().await;
        }
    }

    /// Stops every node at once.
    pub async fn stop_all(&mut self) {
        let running: Vec<Node> = self.nodes.iter_mut().filter_map(Option::take).collect();
        futures_util::future::join_all(running.into_iter().map(Node::stop)).await;
    }

    /// Starts every stopped node, with these actor types.
    pub async fn start_all(&mut self, registry: Registry) {
        self.registry = registry;
        for index in 0..self.configs.len() {
            if self.nodes[index].is_none() {
                self.start_node(index).await;
            }
        }
        self.ready().await;
    }

    /// The shard of an actor and the index of its owner, according to node `asked`.
    pub fn owner(&self, asked: usize, target: &Target) -> Option<(u64, usize)> {
        let routes = self.node(asked).cluster().router().routes();
        let shard = routes.shard_of(target.slot())?;
        let owner = routes.shards.get(&shard)?.owner?;
        Some((u64::from(shard.0), owner.0 as usize - 1))
    }

    /// Waits until a node, according to node `asked`, owns the shard of an actor.
    pub async fn owned(&self, asked: usize, target: &Target, by: impl Fn(usize) -> bool) {
        eventually("the right node owns the shard", || async {
            self.owner(asked, target).is_some_and(|(_, owner)| by(owner))
        })
        .await;
    }

    /// Waits until every shard has its preferred owner. From then on shards move only after faults.
    pub async fn settled(&self) {
        let node = self.nodes.iter().flatten().next().expect("a node runs");
        eventually("every shard has its preferred owner", || async {
            let (status, routes) = (node.status(), node.cluster().router().routes());
            let shards = status["shards"].as_array().cloned().unwrap_or_default();
            // The routes follow the owners a moment later.
            let is_routed = routes.shards.values().all(|route| route.owner.is_some());
            let is_owned = shards.iter().all(|s| s["owner"] == s["preferred"]);
            !shards.is_empty() && is_routed && is_owned
        })
        .await;
    }

    /// Whether the actor is in memory at its owner. Unlike a call, this does not keep the actor awake.
    pub async fn awake(&self, asked: usize, id: ActorId) -> bool {
        let router = self.node(asked).cluster().router();
        let shard = router.routes().shard_of(id.slot()).expect("a formed cluster");
        let ids = vec![id];
        let request = ListRequest {
            shard,
            namespace: "default".into(),
            name: None,
            ids,
            after: None,
            limit: 1,
        };
        let listed = router.list(request, PATIENCE).await.expect("a listing");
        listed.actors.first().expect("the actor exists").info.awake
    }

    /// Sends the request to the owner of the actor, and retries until there is one.
    pub async fn call_owner(
        &self,
        client: &RawClient,
        request: &CallRequest,
    ) -> Result<CallReply, CallError> {
        let deadline = tokio::time::Instant::now() + PATIENCE;
        loop {
            for node in self.nodes.iter().flatten() {
                match client.call(node.address(), request).await {
                    Err(CallError::Moved { .. } | CallError::Unavailable { .. })
                        if tokio::time::Instant::now() < deadline => {}
                    other => return other,
                }
            }
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }

    pub fn node(&self, index: usize) -> &Node {
        self.nodes[index].as_ref().expect("the node runs")
    }

    pub fn certs(&self) -> PathBuf {
        self.dir.path().join("certs")
    }
}
