//! A real cluster on this machine: several processes of one program, on loopback, with their own certificates.
//!
//! `clinch up` and `clinch demo` run such a cluster; benchmarks and fault tests use it, too. [`LocalCluster`] starts,
//! kills, pauses and restarts nodes, and knows their addresses. The program only has to support
//! `start --config FILE`.
//!
//! Invariant: no process outlives the [`LocalCluster`] that started it, not even when the parent process is killed.
//! Not here: the load on the cluster (`demo`), the output for users (`commands::up`).

mod files;
pub(super) mod ports;
pub(super) mod process;
pub(super) mod ready;
mod regions;
pub(super) mod reservation;
mod token;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::ExitStatus;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::{Context, ensure};
use clinch_client::{Client, ClientConfig, HttpClient};
use clinch_transport::{CertBundle, PeerId};
use clinch_types::{NodeId, ShardId};
use parking_lot::Mutex;
use serde_json::Value;
use tokio::process::Command;
use tokio::time::Instant;

pub use clinch_server::internal::certificates::CLIENT;
pub(crate) use files::{Kind, claim};
pub use ports::Ports;
pub(crate) use ports::free_port;
use process::{Process, Signal};
pub use regions::Regions;
pub(crate) use regions::round_trip;
use reservation::PortReservation;
pub(crate) use token::{require_token, token_file};

/// Maximum number of nodes in a local cluster: their gateway ports must stay below their QUIC ports.
pub const NODES_MAX: u32 = 100;
/// How long a node may take to stop before it is killed, as in production. It waits for slow actions.
const STOP_MAX: Duration = Duration::from_secs(120);
/// The same if all stop together, and none has a successor.
const STOP_ALL_MAX: Duration = Duration::from_secs(10);
/// Timeout of one request for the state of the cluster.
const ASK_MAX: Duration = Duration::from_secs(5);
/// Timeout of a call through a gateway.
const CALL_MAX: Duration = Duration::from_secs(70);

/// Options of a [`LocalCluster`].
#[derive(Debug, Clone)]
pub struct LocalOptions {
    /// Folder for certificates, configurations, data and logs. A cluster that is started again on its folder continues
    /// with its data.
    pub dir: PathBuf,
    /// Number of nodes, 1 to [`NODES_MAX`]. An existing cluster may be started with more nodes than before, not with
    /// fewer.
    pub nodes: u32,
    /// The ports of the nodes.
    pub ports: Ports,
    /// The program, run as `PROGRAM start --config FILE`.
    pub program: PathBuf,
    /// Additional arguments of `start`.
    pub arguments: Vec<String>,
    /// Number of shards of a new cluster; 0: one for each node, at least 2.
    pub shards: u32,
    /// Replicas of each shard of a new cluster; default: 3, or the number of nodes if it is lower.
    pub replicas: Option<u8>,
    /// Additional settings for the configuration of every node; they override the generated ones.
    pub settings: toml::Table,
    /// Additional environment variables of every node.
    pub environment: BTreeMap<String, String>,
}

impl LocalOptions {
    /// Three nodes of `program` in `dir`, on free ports.
    pub fn new(dir: impl Into<PathBuf>, program: impl Into<PathBuf>) -> Self {
        Self {
            dir: dir.into(),
            nodes: 3,
            ports: Ports::Auto,
            program: program.into(),
            arguments: Vec::new(),
            shards: 0,
            replicas: None,
            settings: toml::Table::new(),
            environment: BTreeMap::new(),
        }
    }
}

/// A running local cluster. Dropping it kills its processes.
pub struct LocalCluster {
    options: LocalOptions,
    nodes: BTreeMap<NodeId, LocalNode>,
    /// The admin token in its folder, if there is one.
    pub(crate) token: Option<String>,
}

struct LocalNode {
    gateway: SocketAddr,
    address: SocketAddr,
    /// The arguments of `start` for this node.
    arguments: Vec<String>,
    /// The latest process of the node, which may have ended.
    process: Mutex<Option<Arc<Process>>>,
    /// The node was killed or stopped on purpose, or not started yet, so [`LocalCluster::wait_ready`] does not wait for it.
    down: AtomicBool,
    _reservations: [Option<PortReservation>; 2],
}

impl LocalCluster {
    /// Creates missing files in the folder and starts all nodes. [`LocalCluster::wait_ready`] waits until they are
    /// ready.
    ///
    /// Call it from a thread that lives as long as the cluster (the main thread or a worker of the runtime): the kernel
    /// ends the processes together with the thread that started them.
    ///
    /// # Errors
    /// When the folder is in use for something else, a port is taken, or a process does not start.
    pub async fn start(options: LocalOptions) -> anyhow::Result<Self> {
        Self::start_with(options, None, u32::MAX).await
    }

    /// Like [`LocalCluster::start`], but starts only the first `count` nodes. [`LocalCluster::restart`] starts one of the
    /// others, which then joins.
    ///
    /// # Errors
    /// As [`LocalCluster::start`].
    pub async fn start_first(options: LocalOptions, count: u32) -> anyhow::Result<Self> {
        Self::start_with(options, None, count).await
    }

    /// Like [`LocalCluster::start`], with the nodes of several regions. The nodes of all but the first one are gateways, until
    /// [`LocalCluster::add_regions`] gives them shards. The program must be one that runs [`crate::main_with`].
    ///
    /// # Errors
    /// As [`LocalCluster::start`].
    pub async fn start_regions(mut options: LocalOptions, regions: &Regions) -> anyhow::Result<Self> {
        options.nodes = regions.node_count();
        Self::start_with(options, Some(regions), u32::MAX).await
    }

    async fn start_with(
        mut options: LocalOptions,
        regions: Option<&Regions>,
        count: u32,
    ) -> anyhow::Result<Self> {
        ensure!(
            (1..=NODES_MAX).contains(&options.nodes),
            "a local cluster has 1 to {NODES_MAX} nodes, not {}",
            options.nodes
        );
        let dir =
            std::path::absolute(&options.dir).with_context(|| format!("folder {}", options.dir.display()))?;
        options.dir = dir;
        let places = files::prepare(&options, regions)?;
        let nodes = places
            .iter()
            .map(|(&id, place)| {
                let delays = regions.map(|regions| regions.arguments(id, &places));
                let node = LocalNode {
                    gateway: place.gateway,
                    address: place.address,
                    arguments: options
                        .arguments
                        .iter()
                        .cloned()
                        .chain(delays.into_iter().flatten())
                        .collect(),
                    process: Mutex::new(None),
                    down: AtomicBool::new(true),
                    _reservations: [place.gateway.port(), place.address.port()].map(PortReservation::new),
                };
                (id, node)
            })
            .collect();
        let token = token::read(&options.dir)?;
        let cluster = Self {
            options,
            nodes,
            token,
        };
        for node in cluster.nodes().into_iter().take(count as usize) {
            cluster.restart(node)?;
        }
        Ok(cluster)
    }

    /// All nodes, running or not.
    pub fn nodes(&self) -> Vec<NodeId> {
        self.nodes.keys().copied().collect()
    }

    /// The process ids of the nodes that run (paused ones included).
    pub fn pids(&self) -> BTreeMap<NodeId, u32> {
        let running = |(id, node): (&NodeId, &LocalNode)| {
            let process = node.process.lock();
            let process = process.as_ref().filter(|p| p.exited().is_none())?;
            Some((*id, process.pid()))
        };
        self.nodes.iter().filter_map(running).collect()
    }

    /// Base URLs of all gateways.
    pub fn gateways(&self) -> BTreeMap<NodeId, String> {
        self.nodes
            .iter()
            .map(|(id, node)| (*id, format!("http://{}", node.gateway)))
            .collect()
    }

    /// QUIC addresses of all nodes.
    pub fn addresses(&self) -> BTreeMap<NodeId, String> {
        self.nodes
            .iter()
            .map(|(id, node)| (*id, node.address.to_string()))
            .collect()
    }

    /// The folder with everything, absolute.
    pub fn dir(&self) -> &Path {
        &self.options.dir
    }

    /// The data directory of a node.
    pub fn data_dir(&self, node: NodeId) -> PathBuf {
        files::data(&self.options.dir, node)
    }

    /// The folder with the authority and all certificates.
    pub fn cert_dir(&self) -> PathBuf {
        files::cert_dir(&self.options.dir)
    }

    /// The configuration file of a node.
    pub fn config(&self, node: NodeId) -> PathBuf {
        files::config(&self.options.dir, node)
    }

    /// The log file of a node.
    pub fn log(&self, node: NodeId) -> PathBuf {
        files::log(&self.options.dir, node)
    }

    /// Waits until every node is ready, except those that were killed or stopped through this value.
    ///
    /// # Errors
    /// After the timeout, with the reason of each node that is not ready; at once when a node has ended by itself.
    pub async fn wait_ready(&self, timeout: Duration) -> anyhow::Result<()> {
        let up = |(id, node): (&NodeId, &LocalNode)| (!node.down.load(Ordering::Relaxed)).then_some(*id);
        let nodes: Vec<NodeId> = self.nodes.iter().filter_map(up).collect();
        ready::wait(self, &nodes, timeout).await
    }

    /// Like [`LocalCluster::wait_ready`], for one node.
    ///
    /// # Errors
    /// As [`LocalCluster::wait_ready`].
    pub async fn wait_node_ready(&self, node: NodeId, timeout: Duration) -> anyhow::Result<()> {
        ready::wait(self, &[node], timeout).await
    }

    /// Kills a node with `kill -9`. Returns the time of the signal, after the process has ended.
    ///
    /// # Errors
    /// When the node does not run.
    pub async fn kill(&self, node: NodeId) -> anyhow::Result<Instant> {
        let process = self.process(node)?;
        self.node(node)?.down.store(true, Ordering::Relaxed);
        let at = Instant::now();
        process
            .signal(Signal::Kill)
            .with_context(|| format!("killing node {node}"))?;
        process.wait_killed().await;
        Ok(at)
    }

    /// Kills all running nodes at once with `kill -9`. Returns the time of the first signal, after all processes have
    /// ended.
    ///
    /// # Errors
    /// When a signal cannot be sent.
    pub async fn kill_all(&self) -> anyhow::Result<Instant> {
        let running = self.running();
        let at = Instant::now();
        for (node, process) in &running {
            self.node(*node)?.down.store(true, Ordering::Relaxed);
            process
                .signal(Signal::Kill)
                .with_context(|| format!("killing node {node}"))?;
        }
        for (_, process) in running {
            process.wait_killed().await;
        }
        Ok(at)
    }

    /// Pauses a node (`SIGSTOP`): it does not answer, but keeps its memory and its sockets.
    ///
    /// # Errors
    /// When the node does not run.
    pub fn pause(&self, node: NodeId) -> anyhow::Result<()> {
        self.process(node)?
            .signal(Signal::Pause)
            .with_context(|| format!("pausing node {node}"))
    }

    /// Continues a paused node.
    ///
    /// # Errors
    /// When the node does not run.
    pub fn resume(&self, node: NodeId) -> anyhow::Result<()> {
        self.process(node)?
            .signal(Signal::Resume)
            .with_context(|| format!("resuming node {node}"))
    }

    /// Starts a node again, after it has ended, with its data. [`LocalCluster::start`] says which thread may call this.
    ///
    /// # Errors
    /// When the node is still running, or its process does not start.
    pub fn restart(&self, node: NodeId) -> anyhow::Result<()> {
        self.restart_as(node, &self.options.program, BTreeMap::new())
    }

    /// As [`LocalCluster::restart`], with another program and further variables.
    ///
    /// # Errors
    /// As [`LocalCluster::restart`].
    pub fn restart_as(
        &self,
        node: NodeId,
        program: &Path,
        variables: BTreeMap<String, String>,
    ) -> anyhow::Result<()> {
        let mut command = Command::new(program);
        command
            .args(["start", "--config"])
            .arg(self.config(node))
            .args(&self.node(node)?.arguments);
        self.restart_with(node, command, variables)
    }

    /// As [`LocalCluster::restart_as`], with any command that runs a node from [`LocalCluster::config`].
    ///
    /// # Errors
    /// As [`LocalCluster::restart`].
    #[doc(hidden)]
    pub fn restart_with(
        &self,
        node: NodeId,
        command: Command,
        variables: BTreeMap<String, String>,
    ) -> anyhow::Result<()> {
        let mut process = self.node(node)?.process.lock();
        if let Some(running) = process.as_ref().filter(|p| p.exited().is_none()) {
            anyhow::bail!("node {node} is already running (pid {})", running.pid());
        }
        let log = self.log(node);
        let mut environment = self.options.environment.clone();
        environment.extend(variables);
        if self
            .options
            .settings
            .get("http")
            .and_then(|http| http.get("stop-delay-ms"))
            .is_none()
        {
            // No load balancer waits here.
            environment
                .entry("CLINCH_HTTP_STOP_DELAY_MS".into())
                .or_insert_with(|| "0".into());
        }
        let started = Process::start(command, &log, &environment);
        *process = Some(Arc::new(
            started.with_context(|| format!("starting node {node}"))?,
        ));
        self.node(node)?.down.store(false, Ordering::Relaxed);
        Ok(())
    }

    /// Stops a node gracefully. A node that has not ended after two minutes is killed.
    ///
    /// # Errors
    /// When the node does not run.
    pub async fn stop(&self, node: NodeId) -> anyhow::Result<()> {
        let process = self.process(node)?;
        self.node(node)?.down.store(true, Ordering::Relaxed);
        process.stop(STOP_MAX).await;
        Ok(())
    }

    /// Stops all running nodes at once, gracefully. One that has not ended after ten seconds is killed.
    pub async fn stop_all(&self) {
        self.nodes
            .values()
            .for_each(|node| node.down.store(true, Ordering::Relaxed));
        futures_util::future::join_all(self.running().values().map(|process| process.stop(STOP_ALL_MAX)))
            .await;
    }

    /// Waits until the process of a node has ended, and returns its exit status.
    ///
    /// # Errors
    /// When the node was never started.
    pub async fn exited(&self, node: NodeId) -> anyhow::Result<ExitStatus> {
        let process = self.node(node)?.process.lock().clone();
        let process = process.with_context(|| format!("node {node} was never started"))?;
        Ok(process.wait().await)
    }

    /// Waits until a node has ended that was removed from the cluster. [`LocalCluster::wait_ready`] does not wait for it any more.
    ///
    /// # Errors
    /// When the node was never started.
    pub async fn wait_removed(&self, node: NodeId) -> anyhow::Result<()> {
        self.node(node)?.down.store(true, Ordering::Relaxed);
        self.exited(node).await.map(drop)
    }

    /// A client of one node's gateway. Its timeout is 70 s, like that of the router behind the gateway.
    ///
    /// # Errors
    /// When there is no such node.
    pub fn http(&self, node: NodeId) -> anyhow::Result<HttpClient> {
        let gateway = format!("http://{}", self.node(node)?.gateway);
        Ok(HttpClient::new(&gateway, self.token.clone(), CALL_MAX))
    }

    /// The configuration of a QUIC client that knows all nodes.
    ///
    /// # Errors
    /// When its certificate cannot be read.
    pub fn client_config(&self) -> anyhow::Result<ClientConfig> {
        let identity = CertBundle::load(&self.cert_dir(), &PeerId::Client(CLIENT.into()))?;
        Ok(ClientConfig::new(
            identity,
            self.addresses().into_values().collect(),
        ))
    }

    /// A client over QUIC.
    ///
    /// # Errors
    /// When no node answers.
    pub async fn client(&self) -> anyhow::Result<Client> {
        Ok(Client::connect(self.client_config()?).await?)
    }

    /// The state of the cluster (`GET /cluster`), from the first running node that answers.
    ///
    /// # Errors
    /// When no node answers: the error of the last one.
    pub async fn status(&self) -> anyhow::Result<Value> {
        let (gateways, mut problem) = (self.gateways(), anyhow::anyhow!("no node runs"));
        for node in self.pids().into_keys() {
            let client = HttpClient::new(&gateways[&node], self.token.clone(), ASK_MAX);
            match client.request(http::Method::GET, "/cluster", None).await {
                Ok(status) => return Ok(status),
                Err(error) => problem = error.into(),
            }
        }
        Err(problem.context("reading the state of the cluster"))
    }

    /// The owner of each shard according to [`LocalCluster::status`]; `None` for a shard without a known owner.
    ///
    /// # Errors
    /// As [`LocalCluster::status`].
    pub async fn owners(&self) -> anyhow::Result<BTreeMap<ShardId, Option<NodeId>>> {
        let status: clinch_server::internal::model::ClusterStatus =
            super::typed::read(&self.status().await?)?;
        Ok(status
            .shards
            .iter()
            .map(|shard| (shard.id, shard.owner))
            .collect())
    }

    fn node(&self, node: NodeId) -> anyhow::Result<&LocalNode> {
        self.nodes
            .get(&node)
            .with_context(|| format!("there is no node {node}: the nodes are 1 to {}", self.nodes.len()))
    }

    /// The process of a node that runs.
    fn process(&self, node: NodeId) -> anyhow::Result<Arc<Process>> {
        let process = self.node(node)?.process.lock().clone();
        process
            .filter(|p| p.exited().is_none())
            .with_context(|| format!("node {node} does not run"))
    }

    fn running(&self) -> BTreeMap<NodeId, Arc<Process>> {
        self.nodes()
            .into_iter()
            .filter_map(|node| Some((node, self.process(node).ok()?)))
            .collect()
    }
}
