//! What happens to the cluster. Each event ends when the cluster is calm again.
//!
//! They use only routes and commands that every release has, so that releases can be compared.

use std::fmt;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, anyhow, ensure};
use clinch_types::NodeId;
use http::Method;
use rustix::process::{Pid, Signal, kill_process};
use serde::Serialize;
use serde_json::Value;
use tokio::process::Command;
use tokio::time::{Instant, sleep, timeout};

use crate::bed::Bed;
use crate::workloads::command::{Run, largest};
use crate::workloads::joining::{NEW, gets_data, shards};

/// Timeout of each wait.
const WAIT_MAX: Duration = Duration::from_secs(1800);
const LOOK_EVERY: Duration = Duration::from_millis(100);
/// More than the default, so that the backup is short, and a harder test.
const BACKUP_MIB: &str = "128";

/// A restart of a node. Except for the stop, seconds count from the start of its process.
#[derive(Debug, Clone, Copy, Serialize)]
pub(super) struct Restart {
    pub(super) node: NodeId,
    /// From the signal until the process has ended.
    stop_s: f64,
    /// Until another node counts it as up, in its new incarnation. Its replicas then follow and vote.
    votes_s: f64,
    /// Until it answers `/ready?replicas=all`.
    ready_s: f64,
    /// Its memory at that time.
    ready_memory_mib: u64,
}

impl fmt::Display for Restart {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "node {} ended in {:.1} s; it votes {:.1} s after its start, and all replicas are ready after {:.1} s; it then has {} MiB",
            self.node, self.stop_s, self.votes_s, self.ready_s, self.ready_memory_mib
        )
    }
}

pub(super) async fn restart(bed: &Bed, node: NodeId, away: Duration) -> anyhow::Result<Option<Restart>> {
    // `LocalCluster::stop` would kill a node that takes long.
    let pid = bed.cluster.pids().remove(&node);
    let pid = pid.and_then(|pid| Pid::from_raw(pid.cast_signed()));
    let signalled = Instant::now();
    kill_process(
        pid.with_context(|| format!("node {node} has ended"))?,
        Signal::TERM,
    )?;
    let status = timeout(WAIT_MAX, bed.cluster.exited(node)).await;
    let status = status.with_context(|| format!("node {node} does not stop"))??;
    ensure!(status.success(), "node {node} has stopped with {status}");
    come_back(bed, node, signalled, away).await
}

pub(super) async fn kill(bed: &Bed, node: NodeId, away: Duration) -> anyhow::Result<Option<Restart>> {
    let signalled = bed.cluster.kill(node).await?;
    come_back(bed, node, signalled, away).await
}

async fn come_back(
    bed: &Bed,
    node: NodeId,
    signalled: Instant,
    away: Duration,
) -> anyhow::Result<Option<Restart>> {
    let stop_s = signalled.elapsed().as_secs_f64();
    sleep(away).await;
    let other = NodeId(if node == NodeId(1) { 2 } else { 1 });
    let before = member(&get(bed, other, "/cluster").await?, node)["incarnation"].clone();
    let votes = |status: &Value| {
        let member = member(status, node);
        member["state"] == "up" && member["incarnation"] != before
    };
    let started = Instant::now();
    bed.cluster.restart(node)?;
    wait(bed, async || status_is(bed, other, "it votes", votes).await).await?;
    let votes_s = started.elapsed().as_secs_f64();
    wait(bed, async || get(bed, node, "/ready?replicas=all").await).await?;
    let restart = Restart {
        node,
        stop_s,
        votes_s,
        ready_s: started.elapsed().as_secs_f64(),
        ready_memory_mib: largest(bed.cluster.pids().remove(&node)) >> 20,
    };
    calm(bed).await?;
    Ok(Some(restart))
}

pub(super) async fn split(bed: &Bed) -> anyhow::Result<Option<Restart>> {
    let before = shards(&bed.cluster.status().await?).len();
    let gateway = bed.cluster.http(NodeId(1))?;
    gateway
        .request(Method::POST, "/cluster/shards/0/split", None)
        .await?;
    let is_split = |status: &Value| status["split"].is_null() && shards(status).len() > before;
    wait(bed, async || {
        status_is(bed, NodeId(1), "the split ends", is_split).await
    })
    .await?;
    calm(bed).await.map(|()| None)
}

pub(super) async fn join(bed: &Bed) -> anyhow::Result<Option<Restart>> {
    bed.cluster.restart(NEW)?;
    wait(bed, async || {
        status_is(bed, NodeId(1), "a move begins", gets_data).await
    })
    .await?;
    calm(bed).await.map(|()| None)
}

/// Writes a backup into a new folder in `dir`, and deletes it.
pub(super) async fn backup(bed: &Bed, dir: &Path) -> anyhow::Result<Option<Restart>> {
    let folder = tempfile::tempdir_in(dir)?;
    let mut command = Command::new(&bed.program);
    command.args(["backup", "--bandwidth-mib", BACKUP_MIB, "--to"]);
    let mut run = Run::spawn(command.arg(folder.path().join("backup")), &bed.cluster)?;
    let status = timeout(WAIT_MAX, run.child.wait()).await;
    let status = status.context("the backup does not end")??;
    ensure!(status.success(), "the backup has ended with {status}");
    Ok(None)
}

/// Waits until nothing splits or moves, and any node may be stopped.
pub(super) async fn calm(bed: &Bed) -> anyhow::Result<()> {
    wait(bed, async || {
        for node in bed.cluster.pids().into_keys() {
            status_is(bed, node, "the shards are in their places", is_in_place).await?;
            get(bed, node, "/ready?replicas=all").await?;
        }
        Ok(())
    })
    .await
}

/// Repeats a check until it succeeds. Fails at once if a node ends.
async fn wait<T>(bed: &Bed, check: impl AsyncFn() -> anyhow::Result<T>) -> anyhow::Result<()> {
    let (begun, running) = (Instant::now(), bed.cluster.pids().into_keys());
    let running: Vec<_> = running.collect();
    while let Err(error) = check().await {
        let now = bed.cluster.pids();
        if let Some(node) = running.iter().find(|node| !now.contains_key(node)) {
            return Err(anyhow!("node {node} has ended by itself"));
        }
        ensure!(begun.elapsed() < WAIT_MAX, "not within {WAIT_MAX:?}: {error:#}");
        sleep(LOOK_EVERY).await;
    }
    Ok(())
}

async fn get(bed: &Bed, node: NodeId, path: &str) -> anyhow::Result<Value> {
    let answer = bed.cluster.http(node)?.request(Method::GET, path, None).await;
    answer.with_context(|| format!("{path} of node {node}"))
}

async fn status_is(
    bed: &Bed,
    node: NodeId,
    what: &str,
    is_met: impl Fn(&Value) -> bool,
) -> anyhow::Result<()> {
    let status = get(bed, node, "/cluster").await?;
    ensure!(is_met(&status), "{what}, as node {node} sees it: {status}");
    Ok(())
}

fn member(status: &Value, node: NodeId) -> &Value {
    let mut members = status["nodes"].as_array().into_iter().flatten();
    members
        .find(|member| member["id"] == node.0)
        .unwrap_or(&Value::Null)
}

fn is_in_place(status: &Value) -> bool {
    // A node knows the owner of a shard only from its own replica.
    let is_owned = |shard: &Value| shard["here"] == false || shard["owner"] == shard["preferred"];
    let is_placed = |shard: &Value| shard["voters"] == shard["replicas"] && is_owned(shard);
    status["split"].is_null() && shards(status).iter().all(is_placed)
}
