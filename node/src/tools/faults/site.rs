//! The cluster of a run: three nodes whose packets pass a relay, a runner beside each, and the user's commands.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::ffi::OsString;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use clinch::cli::extension::{FAULTS_CONFIG, PortReservation, Process, free_port, settings, tail};
use clinch::cli::local::{CLIENT, LocalCluster, LocalOptions};
use clinch_client::HttpClient;
use clinch_harness::faults::Relay;
use clinch_types::NodeId;
use http::Method;
use serde_json::Value;
use tokio::net::TcpStream;
use tokio::process::Command;
use tokio::time::Instant;

use super::Args;
use super::balancer::Balancer;
use super::launch::Launch;

pub(super) const NODES: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];
const RECOVER_MAX: Duration = Duration::from_secs(90);
const ANSWER_MAX: Duration = Duration::from_secs(15);
/// How long a runner or a load may take to end.
pub(super) const STOP_MAX: Duration = Duration::from_secs(30);
const PAUSE: Duration = Duration::from_millis(100);
/// The file with `clock.cjs`.
const CLOCK: &str = "clinch-clock.cjs";

/// One version of the user's code.
#[derive(Clone)]
pub(super) struct Code {
    pub(super) program: PathBuf,
    /// Empty without TypeScript actors.
    pub(super) runner: Vec<OsString>,
}

pub(super) struct Site {
    pub(super) cluster: LocalCluster,
    pub(super) relay: Relay,
    pub(super) balancer: Arc<Balancer>,
    /// The URL at which the balancer leads to the program's own servers, or else to the gateways.
    pub(super) endpoint: String,
    /// The one at which it always leads to the gateways.
    gateway: String,
    launch: Launch,
    /// Where the program of each node may have a server of its own.
    servers: BTreeMap<NodeId, (SocketAddr, Option<PortReservation>)>,
    /// What is started from now on.
    pub(super) code: RefCell<Code>,
    dir: PathBuf,
    /// The library for faults of disks and clocks.
    library: Option<PathBuf>,
    /// Whether runners get [`CLOCK`].
    shifts_dates: bool,
    /// The addresses of the nodes at the relay.
    relayed: BTreeMap<NodeId, String>,
    runners: RefCell<BTreeMap<NodeId, Rc<Process>>>,
}

/// Repeats an attempt until it succeeds.
pub(super) async fn until(mut attempt: impl AsyncFnMut() -> anyhow::Result<()>) -> anyhow::Result<()> {
    let deadline = Instant::now() + RECOVER_MAX;
    while let Err(error) = attempt().await {
        ensure!(Instant::now() < deadline, "after {RECOVER_MAX:?}, {error:#}");
        tokio::time::sleep(PAUSE).await;
    }
    Ok(())
}

pub(super) fn items(list: &Value) -> &[Value] {
    list.as_array().map_or(&[], Vec::as_slice)
}

impl Site {
    /// Starts no process yet.
    pub(super) async fn prepare(
        args: &Args,
        dir: &Path,
        code: Code,
        library: Option<PathBuf>,
    ) -> anyhow::Result<Self> {
        let options = LocalOptions {
            settings: settings(&args.settings),
            ..LocalOptions::new(dir.join("cluster"), &code.program)
        };
        let (cluster, relay, mut relayed) = (
            LocalCluster::start_first(options, 0).await?,
            Relay::default(),
            BTreeMap::new(),
        );
        for (node, address) in cluster.addresses() {
            relayed.insert(node, relay.add(node, address.parse()?)?.to_string());
        }
        let shifts_dates = args.only.contains(&super::Fault::WrongClock);
        if shifts_dates {
            std::fs::write(dir.join(CLOCK), include_str!("clock.cjs"))?;
        }
        let mut servers = BTreeMap::new();
        for node in NODES {
            let address = SocketAddr::from((Ipv4Addr::LOCALHOST, free_port()?));
            servers.insert(node, (address, PortReservation::new(address.port())));
        }
        let balancer = Balancer::new();
        let gateway = balancer
            .listen(cluster.gateways().into_values().collect())
            .await?;
        let endpoint = if args.launch.has_server() {
            let addresses = servers.values().map(|(address, _)| address.to_string());
            balancer.listen(addresses.collect()).await?
        } else {
            gateway.clone()
        };
        Ok(Self {
            balancer,
            endpoint,
            gateway,
            launch: args.launch.clone(),
            servers,
            cluster,
            relay,
            code: code.into(),
            dir: dir.to_owned(),
            library,
            shifts_dates,
            relayed,
            runners: RefCell::default(),
        })
    }

    pub(super) fn has_runners(&self) -> bool {
        !self.code.borrow().runner.is_empty()
    }

    /// The folder whose files turn on the faults of the library.
    pub(super) fn folder(&self, node: NodeId) -> PathBuf {
        self.cluster.dir().join(format!("node-{node}"))
    }

    fn seeds(&self, without: Option<NodeId>) -> String {
        Vec::from_iter(
            self.relayed
                .iter()
                .filter(|(node, _)| Some(**node) != without)
                .map(|(_, address)| &**address),
        )
        .join(",")
    }

    pub(super) fn start_node(&self, node: NodeId) -> anyhow::Result<()> {
        let config = self.cluster.config(node).display().to_string();
        let mut command = Command::new(&self.code.borrow().program);
        command.args(self.launch.words(&config, self.servers[&node].0));
        let mut variables = vec![
            (FAULTS_CONFIG, config),
            ("CLINCH_ADVERTISE", self.relayed[&node].clone()),
            ("FAULTY_NODE", self.folder(node).display().to_string()),
        ];
        variables.extend(
            self.library
                .iter()
                .map(|library| ("LD_PRELOAD", library.display().to_string())),
        );
        variables.extend(
            self.has_runners()
                .then(|| ("CLINCH_EXAMPLE_ACTORS", "false".to_owned())),
        );
        // Only the first start of the first node creates the cluster.
        if self.cluster.log(NODES[0]).exists() {
            variables.extend([
                ("CLINCH_CLUSTER_BOOTSTRAP", "false".to_owned()),
                ("CLINCH_CLUSTER_JOIN", self.seeds(Some(node))),
            ]);
        }
        self.cluster.restart_with(
            node,
            command,
            variables
                .into_iter()
                .map(|(name, value)| (name.to_owned(), value))
                .collect(),
        )
    }

    pub(super) fn log(&self, name: &str) -> PathBuf {
        self.dir.join(format!("{name}.log"))
    }

    /// Starts a process that knows only this cluster. Its output goes to the log with this name.
    fn spawn(&self, name: &str, mut command: Command) -> anyhow::Result<Process> {
        for variable in [
            "CLINCH_CLUSTER",
            "CLINCH_TOKEN",
            "CLINCH_CA_CERT",
            "CLINCH_CLIENT_NAMESPACE",
            "RIVET_TOKEN",
            "RIVET_NAMESPACE",
            "RIVET_PUBLIC_ENDPOINT",
        ] {
            command.env_remove(variable);
        }
        let log = std::fs::File::options()
            .create(true)
            .append(true)
            .open(self.log(name))?;
        command
            .env("CLINCH_ENDPOINT", &self.endpoint)
            .env("RIVET_ENDPOINT", &self.gateway)
            .env("CLINCH_FAULTS_DIR", &self.dir)
            .env("CLINCH_CLIENT_SEEDS", self.seeds(None))
            .env("CLINCH_CLIENT_CERT_DIR", self.cluster.cert_dir())
            .env("CLINCH_CLIENT_NAME", CLIENT)
            .stdout(log.try_clone()?)
            .stderr(log);
        Process::spawn(command).with_context(|| format!("starting the {name}"))
    }

    /// Starts the load or the check.
    pub(super) fn shell(&self, name: &str, line: &str) -> anyhow::Result<Process> {
        let mut command = Command::new("sh");
        command.args(["-c", line]);
        self.spawn(name, command)
    }

    pub(super) fn runner(&self, node: NodeId) -> Option<Rc<Process>> {
        self.runners.borrow().get(&node).cloned()
    }

    /// Starts the runner of a node, unless it runs. Returns whether it has done so.
    fn start_runner(&self, node: NodeId) -> anyhow::Result<bool> {
        if self.runner(node).is_some_and(|runner| runner.exited().is_none()) {
            return Ok(false);
        }
        let mut command = Command::new(std::env::current_exe()?);
        command
            .args(["runner", "--endpoint", &self.cluster.gateways()[&node], "--"])
            .args(&self.code.borrow().runner);
        if self.shifts_dates {
            command.env("FAULTY_NODE", self.folder(node));
            for (name, flag) in [("NODE_OPTIONS", " --require "), ("BUN_OPTIONS", " --preload=")] {
                let parts = [
                    std::env::var_os(name).unwrap_or_default(),
                    flag.into(),
                    self.dir.join(CLOCK).into(),
                ];
                command.env(name, OsString::from_iter(parts));
            }
        }
        let runner = self.spawn(&format!("runner-{node}"), command)?;
        self.runners.borrow_mut().insert(node, runner.into());
        Ok(true)
    }

    pub(super) async fn ask(&self, node: NodeId, method: Method, path: &str) -> anyhow::Result<Value> {
        Ok(HttpClient::new(&self.cluster.gateways()[&node], None, ANSWER_MAX)
            .request(method, path, None)
            .await?)
    }

    /// Waits until the program of a node takes connections at its own server.
    async fn wait_for_server(&self, node: NodeId) -> anyhow::Result<()> {
        let (address, deadline) = (self.servers[&node].0, Instant::now() + RECOVER_MAX);
        while TcpStream::connect(address).await.is_err() {
            let log = self.cluster.log(node);
            ensure!(
                Instant::now() < deadline && self.cluster.pids().contains_key(&node),
                "the program of node {node} does not listen at {address}, which it got through --args. The end of {}:\n{}",
                log.display(),
                tail(&log)
            );
            tokio::time::sleep(PAUSE).await;
        }
        Ok(())
    }

    /// Waits until all nodes are ready, and each has its server and its runner.
    pub(super) async fn recover(&self) -> anyhow::Result<()> {
        self.cluster.wait_ready(RECOVER_MAX).await?;
        if self.launch.has_server() {
            for node in NODES {
                self.wait_for_server(node).await?;
            }
        }
        let (deadline, mut starts) = (Instant::now() + RECOVER_MAX, BTreeMap::<NodeId, u32>::new());
        let mut missing = Vec::from_iter(NODES.into_iter().filter(|_| self.has_runners()));
        while let Some(&first) = missing.first() {
            for &node in &missing {
                let (count, log) = (
                    starts.entry(node).or_default(),
                    self.log(&format!("runner-{node}")),
                );
                *count += u32::from(self.start_runner(node)?);
                let problem = if *count > 3 {
                    "keeps ending"
                } else if Instant::now() >= deadline {
                    "does not connect: it must call `registry.start()`"
                } else {
                    continue;
                };
                bail!(
                    "the runner of node {node} {problem}. The end of {}:\n{}",
                    log.display(),
                    tail(&log)
                );
            }
            tokio::time::sleep(PAUSE).await;
            let listed = self.ask(first, Method::GET, "/runners").await.unwrap_or_default();
            missing.retain(|node| {
                !items(&listed["runners"])
                    .iter()
                    .any(|runner| runner["node"] == node.0 && runner["status"] == "ready")
            });
        }
        Ok(())
    }

    /// Replaces the code on one machine after the other.
    pub(super) async fn deploy(&self, code: Code) -> anyhow::Result<()> {
        self.code.replace(code);
        for node in NODES {
            match self.runner(node) {
                Some(runner) => runner.stop_group(tokio::time::sleep(STOP_MAX)).await,
                None => {
                    self.cluster.stop(node).await?;
                    self.start_node(node)?;
                }
            }
            self.recover().await?;
            // Both versions serve meanwhile.
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
        Ok(())
    }

    /// Ends all processes. The data stay.
    pub(super) async fn end(&self) {
        self.runners
            .take()
            .values()
            .filter(|runner| runner.exited().is_none())
            .for_each(|runner| runner.kill_group());
        let _have_ended = self.cluster.kill_all().await;
    }
}
