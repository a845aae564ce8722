//! The cluster of one round: its members with their configurations, and the commands of its operator.
//!
//! Not here: processes and certificates (`clinch::cli::local`), packets (`net`).

use std::collections::BTreeMap;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use clinch::cli::local::{LocalCluster, LocalOptions};
use clinch_client::HttpClient;
use clinch_types::{ActorError, NodeId};
use http::Method;
use parking_lot::Mutex;
use serde_json::Value;
use tokio::time::Instant;

use super::finding::{EQUAL, FORWARD, Finding, RECOVERS, STAYS};
use super::net::{Network, Place, Wiring};

/// The variable that makes this program a node with the arguments of `clinch`, with actors that `clinch` does not have.
pub const SERVE: &str = "SERVE_TEST_ACTORS";

/// Timeout for everything that must happen in the end. It is long, because the machine may be busy.
pub(super) const PATIENCE: Duration = Duration::from_secs(150);
/// Pause between two looks at a condition.
const LOOK: Duration = Duration::from_millis(250);
/// Timeout of one request to a gateway.
const ASK_MAX: Duration = Duration::from_secs(5);
/// Number of nodes that may join in one round. Each takes more than ten seconds to get its replicas.
const NODES_EVER: u32 = 40;
/// The delay of packets from the second region, in ms, as half of a round trip.
const FAR_MS: &str = "40";

/// The program of the nodes and of the operator.
#[derive(Debug, Clone)]
pub(super) struct Program {
    pub(super) path: PathBuf,
    /// Whether it serves [`crate::actors`]. Any other one serves the example actors.
    pub(super) has_test_actors: bool,
}

impl Program {
    pub(super) fn of(given: Option<&Path>) -> anyhow::Result<Self> {
        let Some(path) = given else {
            let (path, has_test_actors) = (std::env::current_exe()?, true);
            return Ok(Self {
                path,
                has_test_actors,
            });
        };
        let what = || format!("--program {}", path.display());
        let (path, has_test_actors) = (path.canonicalize().with_context(what)?, false);
        let mut trial = std::process::Command::new(&path);
        let help = trial
            .args(["start", "--help"])
            .stdin(Stdio::null())
            .output()
            .with_context(what)?;
        ensure!(
            String::from_utf8_lossy(&help.stdout).contains("--config"),
            "{} has no command `start --config`: give `clinch`, or a program that calls `clinch::cli::main_with`",
            what()
        );
        Ok(Self {
            path,
            has_test_actors,
        })
    }
}

/// A node that has not been removed.
#[derive(Debug, Clone)]
pub(super) struct Member {
    pub(super) is_far: bool,
    pub(super) place: Place,
}

/// The members, which the clients read, too.
pub(super) type Members = Arc<Mutex<BTreeMap<NodeId, Member>>>;

/// How a node finds its cluster.
#[derive(Debug, Clone, Copy)]
pub(super) enum Start {
    /// Through all other members.
    Join,
    /// Through this node.
    JoinAt(NodeId),
    /// It creates one, which serves when it has this number of nodes.
    Bootstrap(u32),
}

/// A running cluster. Dropping it ends its processes.
pub(super) struct Site {
    pub(super) cluster: LocalCluster,
    pub(super) network: Network,
    pub(super) members: Members,
    /// The budget of nodes that start from now on. 0 is the default.
    pub(super) memory_mib: Mutex<u64>,
    program: Program,
    /// The program of the nodes with odd ids, if it is another one. Node 1 creates the cluster, so that has the earlier layout.
    released: Option<Program>,
    library: Option<PathBuf>,
    last: Mutex<u64>,
}

/// A word for the shell.
fn quoted(word: impl AsRef<std::ffi::OsStr>) -> String {
    format!("'{}'", word.as_ref().to_string_lossy().replace('\'', r"'\''"))
}

/// Looks until `look` succeeds. After [`PATIENCE`], its last error says how `law` is broken.
pub(super) async fn until<T>(
    law: &'static str,
    look: impl AsyncFn() -> Result<T, String>,
) -> anyhow::Result<T> {
    let begun = Instant::now();
    loop {
        match look().await {
            Ok(found) => return Ok(found),
            Err(problem) if begun.elapsed() > PATIENCE => {
                return Err(Finding::new(law, format!("after {} s: {problem}", PATIENCE.as_secs())).into());
            }
            Err(_) => tokio::time::sleep(LOOK).await,
        }
    }
}

impl Site {
    /// Starts three nodes, and waits until they are ready.
    pub(super) async fn start(
        dir: &Path,
        (program, released): (&Program, Option<Program>),
        wiring: Wiring,
        library: Option<PathBuf>,
    ) -> anyhow::Result<Self> {
        let launcher = dir.join("launch");
        let options = LocalOptions {
            nodes: NODES_EVER,
            ..LocalOptions::new(dir, &launcher)
        };
        let cluster = LocalCluster::start_first(options, 0).await?;
        // Called as `launch start --config FILE`. The file `run` beside the configuration knows the host of the node.
        std::fs::write(&launcher, "#!/bin/sh\n. \"${3%/*}/run\"\n")?;
        std::fs::set_permissions(&launcher, std::fs::Permissions::from_mode(0o755))?;
        let site = Self {
            cluster,
            network: Network::new(wiring),
            members: Members::default(),
            memory_mib: Mutex::new(0),
            program: program.clone(),
            released,
            library,
            last: Mutex::new(0),
        };
        for _ in 0..3 {
            site.add(false).await?;
        }
        site.run(NodeId(1), Start::Bootstrap(3))?;
        site.run_all()?;
        site.ready().await?;
        Ok(site)
    }

    /// Prepares a further member.
    pub(super) async fn add(&self, is_far: bool) -> anyhow::Result<NodeId> {
        *self.last.lock() += 1;
        let node = NodeId(*self.last.lock());
        let listen = self
            .cluster
            .addresses()
            .remove(&node)
            .context("too many nodes have joined")?;
        let gateway = self.cluster.gateways()[&node].replace("http://", "");
        let place = self.network.add(node, listen.parse()?, gateway.parse()?).await?;
        self.members.lock().insert(node, Member { is_far, place });
        Ok(node)
    }

    /// Whether all nodes run this program, with its actors and its commands.
    pub(super) fn has_own_program(&self) -> bool {
        self.program.has_test_actors && self.released.is_none()
    }

    pub(super) fn has_two_releases(&self) -> bool {
        self.released.is_some()
    }

    /// The program of the last release, if this node runs it.
    pub(super) fn released_on(&self, node: NodeId) -> Option<&Program> {
        self.released.as_ref().filter(|_| node.0 % 2 == 1)
    }

    /// All members.
    pub(super) fn nodes(&self) -> Vec<NodeId> {
        self.members.lock().keys().copied().collect()
    }

    /// The members of the first region, or those of the second.
    pub(super) fn region(&self, is_far: bool) -> Vec<NodeId> {
        let members = self.members.lock();
        members
            .iter()
            .filter(|(_, member)| member.is_far == is_far)
            .map(|(node, _)| *node)
            .collect()
    }

    /// The folder of a node, with its configuration, log and data directory.
    pub(super) fn folder(&self, node: NodeId) -> PathBuf {
        self.cluster.dir().join(format!("node-{node}"))
    }

    pub(super) fn is_running(&self, node: NodeId) -> bool {
        self.cluster.pids().contains_key(&node)
    }

    /// Writes the configuration of a member, and starts it.
    pub(super) fn run(&self, node: NodeId, start: Start) -> anyhow::Result<()> {
        let (members, folder) = (self.members.lock().clone(), self.folder(node));
        let Member { is_far, place } = &members[&node];
        let address = |other: &NodeId| members[other].place.advertise.to_string();
        // The list must not be empty. The last member has its cluster on its disk.
        let others: Vec<String> = members
            .keys()
            .filter(|other| **other != node || members.len() == 1)
            .map(address)
            .collect();
        let role = match start {
            Start::Join => format!("join = {others:?}"),
            Start::JoinAt(seed) => format!("join = [{:?}]", address(&seed)),
            Start::Bootstrap(nodes) => format!("bootstrap = true\nexpect-nodes = {nodes}\nshards = 3"),
        };
        let Place {
            listen,
            advertise,
            gateway,
            enter,
        } = place;
        // Little of the log is kept, so that nodes that were away get snapshots. Each cluster has both engines.
        let engine = if node.0.is_multiple_of(3) { "redb" } else { "auto" };
        let config = format!(
            "node = {node}\nregion = {}\ndata-dir = \"data\"\ncert-dir = \"../certs\"\nlisten = \"{listen}\"\n\
             advertise = \"{advertise}\"\ngateway = [\"{gateway}\"]\ninsecure = true\n\
             [storage]\ncheckpoint-ms = 2000\nretain-mib = 1\nengine = \"{engine}\"\n[cluster]\nname = \"local\"\n{role}\n",
            u8::from(*is_far)
        );
        std::fs::write(folder.join("clinch.toml"), config)?;
        let mut words = vec!["exec".to_owned()];
        words.extend(enter.iter().map(quoted));
        words.push(format!("env FAULTY_NODE={}", quoted(folder.canonicalize()?)));
        words.extend(
            self.library
                .iter()
                .map(|library| format!("LD_PRELOAD={}", quoted(library))),
        );
        let budget = Some(*self.memory_mib.lock()).filter(|mib| *mib > 0);
        words.extend(budget.map(|mib| format!("CLINCH_MEMORY_MIB={mib}")));
        let Program {
            path,
            has_test_actors,
        } = self.released_on(node).unwrap_or(&self.program);
        let program = quoted(path);
        words.push(match has_test_actors {
            true => format!("{SERVE}=1 {program} \"$@\""),
            false => format!("{program} \"$@\" --example-actors"),
        });
        if *is_far {
            words.push(format!("--far-ms {FAR_MS}"));
            words.extend(others.iter().map(|other| format!("--far {other}")));
        }
        std::fs::write(folder.join("run"), words.join(" "))?;
        self.cluster.restart(node)
    }

    /// Starts all members that do not run.
    pub(super) fn run_all(&self) -> anyhow::Result<()> {
        let mut stopped = self.nodes().into_iter().filter(|node| !self.is_running(*node));
        stopped.try_for_each(|node| self.run(node, Start::Join))
    }

    /// Kills these nodes, as far as they run.
    pub(super) async fn kill(&self, nodes: &[NodeId]) -> anyhow::Result<()> {
        let kills = nodes
            .iter()
            .map(async |node| match self.cluster.kill(*node).await {
                Err(error) if self.is_running(*node) => Err(error),
                _ => Ok(()),
            });
        futures_util::future::try_join_all(kills).await.map(drop)
    }

    /// Kills all nodes.
    pub(super) async fn end(&self) {
        // Dropping the cluster kills what is left.
        let _failed = self.kill(&self.cluster.nodes()).await;
    }

    fn gateway(&self, node: NodeId) -> String {
        format!("http://{}", self.members.lock()[&node].place.gateway)
    }

    /// Calls an action through the gateway of a member.
    pub(super) async fn call(
        &self,
        node: NodeId,
        (name, key): (&str, &str),
        action: &str,
        args: Value,
    ) -> Result<Value, ActorError> {
        HttpClient::new(&self.gateway(node), None, ASK_MAX)
            .call(name, &[key.to_owned()], action, args)
            .await
    }

    /// Waits until `clinch verify` finds all replicas equal, if the program has that command.
    pub(super) async fn verify(&self) -> anyhow::Result<()> {
        let node = self.region(false)[0];
        if self.attempt(node, "verify --help").await.is_err() {
            println!("the program has no command `verify`, so its replicas are not compared");
            return Ok(());
        }
        until(EQUAL, async || self.attempt(node, "verify").await.map(drop)).await
    }

    /// Sends `GET path` to a member.
    pub(super) async fn get(&self, node: NodeId, path: &str) -> Result<Value, String> {
        let client = HttpClient::new(&self.gateway(node), None, ASK_MAX);
        let answer = client.request(Method::GET, path, None).await;
        answer.map_err(|error| format!("node {node}, {path}: {error}"))
    }

    /// The cluster as the first member knows it that answers.
    pub(super) async fn status(&self) -> Result<Value, String> {
        let mut status = Err("no node runs".to_owned());
        for node in self.nodes().into_iter().filter(|node| self.is_running(*node)) {
            status = self.get(node, "/cluster").await;
            if status.is_ok() {
                break;
            }
        }
        status
    }

    /// The last line that a node has logged.
    pub(super) fn last_words(&self, node: NodeId) -> String {
        let log = std::fs::read_to_string(self.cluster.log(node)).unwrap_or_default();
        log.lines().last().unwrap_or_default().to_owned()
    }

    /// Fails if one of these nodes has ended.
    pub(super) fn ensure_running(&self, law: &'static str, nodes: &[NodeId]) -> anyhow::Result<()> {
        match nodes.iter().find(|node| !self.is_running(**node)) {
            Some(node) => {
                Err(Finding::new(law, format!("node {node} has ended: {}", self.last_words(*node))).into())
            }
            None => Ok(()),
        }
    }

    /// Waits until each member is ready, has all its data, and sees all members as up.
    pub(super) async fn ready(&self) -> anyhow::Result<()> {
        let nodes = self.nodes();
        for &node in &nodes {
            let look = async || {
                if !nodes.iter().all(|node| self.is_running(*node)) {
                    return Ok(());
                }
                self.get(node, "/ready").await?;
                let status = self.get(node, "/cluster").await?;
                let is_up = |id: &&NodeId| {
                    items(&status["nodes"])
                        .iter()
                        .any(|seen| seen["id"] == id.0 && seen["state"] == "up")
                };
                match (status["problem"].as_str(), nodes.iter().find(|id| !is_up(id))) {
                    (Some(problem), _) => Err(problem.to_owned()),
                    (None, Some(other)) => Err(format!("node {node} does not see node {other} as up")),
                    (None, None) => Ok(()),
                }
            };
            until(RECOVERS, look).await?;
        }
        self.ensure_running(STAYS, &nodes)
    }

    /// Runs a command of the program once, through the gateway of a member. Returns its output.
    pub(super) async fn attempt(&self, through: NodeId, line: &str) -> Result<String, String> {
        let mut command = tokio::process::Command::new(&self.program.path);
        command
            .args(line.split(' '))
            .args(["--gateway", &self.gateway(through), "--timeout", "20"]);
        if self.program.has_test_actors {
            command.env(SERVE, "1");
        }
        let output = command
            .env_remove("CLINCH_TOKEN")
            .stdin(Stdio::null())
            .kill_on_drop(true)
            .output();
        let failed = |why: &dyn std::fmt::Display| format!("`clinch {line}` through node {through}: {why}");
        match tokio::time::timeout(PATIENCE, output).await {
            Ok(Ok(output)) if output.status.success() => {
                Ok(String::from_utf8_lossy(&output.stdout).into_owned())
            }
            Ok(Ok(output)) => Err(failed(&String::from_utf8_lossy(&output.stderr).trim())),
            Ok(Err(error)) => Err(failed(&error)),
            Err(_) => Err(failed(&"it does not end")),
        }
    }

    /// Repeats a command until it succeeds, through the members of the first region in turn. Returns its output.
    pub(super) async fn command(&self, line: &str) -> anyhow::Result<String> {
        let turn = std::cell::Cell::new(0);
        until(FORWARD, async || {
            let mut nodes = self.region(false);
            nodes.retain(|node| self.is_running(*node));
            let through = nodes.get(turn.replace(turn.get() + 1) % nodes.len().max(1));
            self.attempt(*through.ok_or("no node runs")?, line).await
        })
        .await
    }

    /// The first panic in the log of each node.
    pub(super) fn panics(&self) -> Vec<Finding> {
        let panic = |node: NodeId| {
            let log = std::fs::read_to_string(self.cluster.log(node)).ok()?;
            // An engine may panic on a damaged file. The node catches that, and repairs its store.
            let has_repaired =
                log.contains("the engine panicked") && self.folder(node).join(DAMAGED).exists();
            let is_expected =
                |line: &str| has_repaired && (line.contains("/redb-") || line.contains("/sled-"));
            let lines: Vec<&str> = log
                .lines()
                .skip_while(|line| !line.contains("panicked at") || is_expected(line))
                .take(2)
                .collect();
            (!lines.is_empty())
                .then(|| Finding::new(STAYS, format!("node {node} has panicked: {}", lines.join(" "))))
        };
        self.cluster.nodes().into_iter().filter_map(panic).collect()
    }
}

/// A file in the folder of a node whose files were damaged on purpose.
pub(super) const DAMAGED: &str = "damaged";

/// The items of a list in JSON.
pub(super) fn items(list: &Value) -> &[Value] {
    list.as_array().map_or(&[], Vec::as_slice)
}
