//! The common base of all fault tests: the program, a cluster, its history, and a report.
//!
//! Invariant: a failed test keeps its history and the logs of its nodes, and prints where they are. A successful one
//! removes its files.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::OnceLock;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use clinch::cli::local::{LocalCluster, LocalOptions};
use clinch_client::Client;
use clinch_types::{Key, NodeId, SessionId, ShardId, slot_of};
use tempfile::TempDir;

use crate::checkers::{self, Verdict};
use crate::doors::{Direct, Door, Gateway, Wire};
use crate::workload::Calls;

/// The variable with another program to test, for instance one with a planted bug. Default: the program in the target
/// folder.
pub const PROGRAM_VARIABLE: &str = "TESTED_PROGRAM";
/// The variable with the seed of a run. Default: 1.
pub const SEED_VARIABLE: &str = "CLINCH_SEED";
/// Timeout for a cluster to become ready.
pub const READY_MAX: Duration = Duration::from_secs(60);
/// Number of shards: enough for every node to own some. More shards would need more elections after every fault.
const SHARDS: u32 = 6;
/// Maximum number of violations that are printed.
const TOLD_MAX: usize = 8;

/// A number from the environment.
///
/// # Panics
/// When the variable is set but not a number, so that a typing error does not silently select the default.
pub fn number(variable: &str, default: u64) -> u64 {
    match std::env::var(variable) {
        Ok(text) => text
            .parse()
            .unwrap_or_else(|e| panic!("{variable} is {text:?}: {e}")),
        Err(_) => default,
    }
}

/// The target folder of this test, and whether it is a release build.
fn target() -> anyhow::Result<(PathBuf, bool)> {
    let profile = clinch_test_support::profile_folder();
    let target = profile.parent().context("the test is not in a target folder")?;
    Ok((target.to_owned(), profile.ends_with("release")))
}

/// The `clinch` program. Cargo builds it first if it is outdated, so that the test does not use an old program.
///
/// # Errors
/// When it cannot be built.
pub fn program() -> anyhow::Result<PathBuf> {
    static PROGRAM: OnceLock<Result<PathBuf, String>> = OnceLock::new();
    let program = PROGRAM.get_or_init(|| build().map_err(|e| format!("{e:#}")));
    program.clone().map_err(anyhow::Error::msg)
}

fn build() -> anyhow::Result<PathBuf> {
    if let Some(program) = std::env::var_os(PROGRAM_VARIABLE) {
        let program = PathBuf::from(program);
        ensure!(
            program.is_file(),
            "{PROGRAM_VARIABLE} is {}, which is not a file",
            program.display()
        );
        return Ok(program);
    }
    let (target, release) = target()?;
    let mut cargo = Command::new(env!("CARGO"));
    let manifest = Path::new(env!("CARGO_MANIFEST_DIR")).join("../Cargo.toml");
    cargo
        .args([
            "build",
            "--quiet",
            "--package",
            "clinch",
            "--bin",
            "clinch",
            "--manifest-path",
        ])
        .arg(manifest);
    cargo.arg("--target-dir").arg(&target);
    if release {
        cargo.arg("--release");
    }
    let status = cargo.status().context("running cargo")?;
    ensure!(status.success(), "the program cannot be built: {status}");
    Ok(target
        .join(if release { "release" } else { "debug" })
        .join("clinch"))
}

/// A cluster under test, with its history and its clients.
pub struct Bed {
    name: &'static str,
    /// The seed, which repeats the random choices of the run.
    pub seed: u64,
    /// The processes.
    pub cluster: LocalCluster,
    /// The history.
    pub calls: Calls,
    client: Client,
    wire: Wire,
    sessions: u64,
    dir: Option<TempDir>,
    passed: bool,
}

impl Bed {
    /// Starts three nodes, and waits until they are ready.
    ///
    /// # Errors
    /// When they do not become ready.
    pub async fn start(name: &'static str) -> anyhow::Result<Self> {
        Self::start_with(name, |_| {}).await
    }

    /// Like [`Bed::start`], with changed options.
    ///
    /// # Errors
    /// As [`Bed::start`].
    pub async fn start_with(
        name: &'static str,
        change: impl FnOnce(&mut LocalOptions),
    ) -> anyhow::Result<Self> {
        Self::start_first(name, u32::MAX, change).await
    }

    /// Like [`Bed::start_with`], but starts only the first `count` nodes.
    ///
    /// # Errors
    /// As [`Bed::start`].
    pub async fn start_first(
        name: &'static str,
        count: u32,
        change: impl FnOnce(&mut LocalOptions),
    ) -> anyhow::Result<Self> {
        let seed = number(SEED_VARIABLE, 1);
        println!("{name}: seed {seed}");
        let dir = tempfile::Builder::new().prefix("clinch-faults-").tempdir()?;
        let mut options = LocalOptions::new(dir.path(), program()?);
        options.shards = SHARDS;
        change(&mut options);
        let cluster = LocalCluster::start_first(options, count).await?;
        cluster.wait_ready(READY_MAX).await?;
        let client = cluster.client().await?;
        let wire = Wire::new(&cluster)?;
        let calls = Calls::new(seed);
        Ok(Self {
            name,
            seed,
            cluster,
            calls,
            client,
            wire,
            sessions: 0,
            dir: Some(dir),
            passed: false,
        })
    }

    /// A client that finds the owners itself: the Rust client.
    pub fn roaming(&self) -> Door {
        Door::Roaming(self.client.cluster().clone())
    }

    /// An HTTP client of one node.
    ///
    /// # Errors
    /// When there is no such node.
    pub fn gateway(&self, node: NodeId) -> anyhow::Result<Door> {
        Ok(Door::Gateway(Gateway::new(&self.cluster, node)?.into()))
    }

    /// A QUIC client of one node, with its own session.
    ///
    /// # Errors
    /// When there is no such node.
    pub fn direct(&mut self, node: NodeId) -> anyhow::Result<Direct> {
        self.sessions += 1;
        let session = SessionId((u128::from(self.seed) << 64) | u128::from(self.sessions));
        Direct::new(&self.cluster, &self.wire, node, session)
    }

    /// The shard of a counter.
    ///
    /// # Errors
    /// When the cluster's routes are not known.
    pub fn shard_of(&self, key: &str) -> anyhow::Result<ShardId> {
        let slot = slot_of("default", "counter", &Key::new([key])?);
        let routes = self.client.cluster().router().routes();
        routes.shard_of(slot).context("the client knows no routes")
    }

    /// The counters among `keys` that this node owns now.
    ///
    /// # Errors
    /// When no node answers.
    pub async fn owned_by(&self, node: NodeId, keys: &[String]) -> anyhow::Result<Vec<String>> {
        let owners = self.cluster.owners().await?;
        let mut owned = Vec::new();
        for key in keys {
            if owners.get(&self.shard_of(key)?) == Some(&Some(node)) {
                owned.push(key.clone());
            }
        }
        Ok(owned)
    }

    /// The running node that owns most of the counters, with the counters that it owns. Waits until one is known: a node that has just
    /// continued after a pause may name none for a moment.
    ///
    /// # Errors
    /// When no running node owns a counter within [`READY_MAX`].
    pub async fn busiest(&self, keys: &[String]) -> anyhow::Result<(NodeId, Vec<String>)> {
        let until = tokio::time::Instant::now() + READY_MAX;
        loop {
            let mut best: Option<(NodeId, Vec<String>)> = None;
            for node in self.cluster.pids().into_keys() {
                let owned = self.owned_by(node, keys).await?;
                if owned.len() > best.as_ref().map_or(0, |(_, most)| most.len()) {
                    best = Some((node, owned));
                }
            }
            if best.is_some() || tokio::time::Instant::now() >= until {
                return best.context("no running node owns any of the counters");
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }

    /// Waits until `count` operations that begin from now on have succeeded.
    ///
    /// # Errors
    /// When this takes longer than `timeout`.
    pub async fn wait_acknowledged(&self, count: usize, timeout: Duration) -> anyhow::Result<()> {
        let from = self.calls.recorder.begun();
        let reached = async {
            while self.calls.recorder.acknowledged_since(from) < count {
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        };
        let done = || self.calls.recorder.acknowledged_since(from);
        tokio::time::timeout(timeout, reached).await.with_context(|| {
            format!(
                "{} of {count} operations were answered within {timeout:?}",
                done()
            )
        })
    }

    /// Reads every counter with the Rust client and through a gateway, and checks the history.
    ///
    /// # Panics
    /// When a law is broken. The history and the logs are then kept.
    pub async fn judge(&mut self, keys: &[String]) -> Verdict {
        let verdict = self.verdict(keys).await;
        assert!(
            verdict.violations.is_empty(),
            "{} laws broken (seed {})",
            verdict.violations.len(),
            self.seed
        );
        verdict
    }

    /// Like [`Bed::judge`], but returns violations instead of panicking.
    pub async fn verdict(&mut self, keys: &[String]) -> Verdict {
        const EACH: Duration = Duration::from_secs(20);
        let mut doors = vec![self.roaming()];
        self.calls.read_all(&doors, keys, EACH).await;
        doors = self
            .cluster
            .pids()
            .into_keys()
            .filter_map(|node| self.gateway(node).ok())
            .collect();
        self.calls.read_all(&doors, keys, EACH).await;
        let verdict = checkers::check(&self.calls.recorder.operations());
        let marks = self.calls.recorder.marks();
        println!(
            "{}: seed {}, {} faults fired, {verdict}",
            self.name,
            self.seed,
            marks.len()
        );
        for violation in verdict.violations.iter().take(TOLD_MAX) {
            println!("{}: {violation}", self.name);
        }
        verdict
    }

    /// Ends a successful test, and removes its files.
    pub async fn pass(mut self) {
        self.cluster.stop_all().await;
        self.passed = true;
    }

    fn keep(&mut self) -> anyhow::Result<()> {
        let folder = target()?.0.join("jepsen");
        std::fs::create_dir_all(&folder)?;
        let history = folder.join(format!("{}-{}.jsonl", self.name, self.seed));
        self.calls.recorder.save(&history)?;
        eprintln!("{}: the history is in {}", self.name, history.display());
        if let Some(dir) = self.dir.take() {
            eprintln!(
                "{}: the nodes' logs are in {}/node-*/node.log",
                self.name,
                dir.keep().display()
            );
        }
        Ok(())
    }
}

impl Drop for Bed {
    fn drop(&mut self) {
        if !self.passed
            && let Err(error) = self.keep()
        {
            eprintln!("{}: the history cannot be saved: {error:#}", self.name);
        }
    }
}

/// Names of `count` counters.
pub fn keys(prefix: &str, count: usize) -> Vec<String> {
    (0..count).map(|i| format!("{prefix}-{i}")).collect()
}
