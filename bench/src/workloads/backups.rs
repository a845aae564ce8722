//! W13: what a backup costs callers, and the time and memory of backup and restore.
//!
//! The same load runs in turns without a backup and while one walks the shards. Then a backup runs to its end, and the load runs in turns
//! while it follows and without it. The last cut is restored into a new cluster, which must have all counts.

use std::path::Path;

use anyhow::ensure;
use clinch::cli::local::{LocalCluster, LocalOptions};
use serde::Serialize;
use tokio::time::Instant;

use crate::bed::Bed;
use crate::bench::Bench;
use crate::caller::{Via, handles};
use crate::measure::Case;
use crate::report::{Record, Shape, Through, durable};
use crate::workloads::command::{LOOK_EVERY, Run, largest};
use crate::workloads::increments::load;
use crate::workloads::{PREPARE_MAX, call_all, joining, keys, total};

const CALLERS: [usize; 1] = [32];
/// Pairs of runs without and with a backup that walks, and as many with one that follows.
const ROUNDS: usize = 7;

/// The backup during a run, and its restore. Memory is the largest that was seen, in bytes, without pages of files.
#[derive(Debug, Clone, Copy, Default, Serialize)]
pub(crate) struct BackedUp {
    /// The bytes of the files.
    bytes: u64,
    /// Time until the first cut is stored.
    seconds: f64,
    /// The longest pause of a cut.
    pause_ms: f64,
    /// The p99 while a backup walks, divided by that of the run before it: the median of the rounds.
    p99_ratio: f64,
    /// The p99 while the backup follows, divided by that of the run after it: the median of the rounds.
    follow_p99_ratio: f64,
    memory: u64,
    /// The largest node before the backup, and during it.
    node_memory: [u64; 2],
    restore_seconds: f64,
    restore_memory: u64,
    restore_node_memory: u64,
}

impl std::fmt::Display for BackedUp {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self {
            seconds,
            pause_ms,
            p99_ratio,
            follow_p99_ratio,
            restore_seconds,
            ..
        } = self;
        let [bytes, memory, before, during, restore, restored] = [
            self.bytes,
            self.memory,
            self.node_memory[0],
            self.node_memory[1],
            self.restore_memory,
            self.restore_node_memory,
        ]
        .map(|bytes| bytes >> 20);
        write!(
            f,
            "{bytes} MiB in {seconds:.1} s, pause {pause_ms:.1} ms; p99 {p99_ratio:.2} times that without a backup, then \
             {follow_p99_ratio:.2}; memory {memory} MiB, of a node {before}, then {during} MiB; restored in {restore_seconds:.1} s with \
             {restore} MiB, a node with {restored} MiB"
        )
    }
}

/// # Errors
/// When a run or a command fails, or the restored cluster has other counts.
pub(crate) async fn run(bench: &mut Bench) -> anyhow::Result<()> {
    let callers = bench.options.callers_or(&CALLERS)[0];
    let (nodes, rounds) = (bench.options.nodes, if bench.options.smoke { 1 } else { ROUNDS });
    let (bed, folder) = (bench.bed(nodes).await?, tempfile::tempdir_in(bench.dir())?);
    let targets = tempfile::tempdir_in(bench.options.backup_dir.as_deref().unwrap_or(folder.path()))?;
    let keys = keys(Shape::Spread, bench.options.actors);
    call_all(&handles(bed.client(), &keys), |actor| actor.increment(1)).await?;
    joining::fill(&bed, bench.options.data_mib).await?;
    let measured = async |what| measured(bench, &bed, &keys, callers, what).await;
    let back_up = |target: &Path| Run::start(&["backup", "--follow", "--to"], target, &bed.cluster);
    let p99 = |record: &Record| record.latency.map_or(0.0, |latency| latency.p99_us).max(1.0);
    let (mut records, mut ratios, mut backed_up) = (Vec::new(), Vec::new(), BackedUp::default());

    backed_up.node_memory[0] = largest(bed.cluster.pids().into_values());
    for round in 0..rounds {
        let without = measured("without a backup").await?;
        let mut walk = back_up(&targets.path().join(round.to_string()))?;
        let walking = measured("while a backup walks").await?;
        walk.child.kill().await?;
        ratios.push(p99(&walking) / p99(&without));
        records.extend([without, walking]);
    }
    ratios.sort_by(f64::total_cmp);
    let (target, begun) = (targets.path().join("backup"), Instant::now());
    let mut follow = back_up(&target)?;
    let (mut cuts, walk) = (vec![follow.line(&bed.cluster).await?], begun.elapsed());
    (backed_up.memory, backed_up.node_memory[1]) = (follow.memory, follow.node_memory);
    let mut follow_ratios = Vec::new();
    for round in 0..rounds {
        if round > 0 {
            follow = back_up(&target)?;
            cuts.push(follow.line(&bed.cluster).await?);
        }
        let following = measured("while a backup follows").await?;
        follow.child.kill().await?;
        while let Some(line) = follow.lines.next_line().await? {
            cuts.push(serde_json::from_str(&line)?);
        }
        let after = measured("after the backup").await?;
        follow_ratios.push(p99(&following) / p99(&after));
        records.extend([following, after]);
    }
    follow_ratios.sort_by(f64::total_cmp);
    let last = Run::start(&["backup", "--to"], &target, &bed.cluster)?
        .line(&bed.cluster)
        .await?;
    let counted = total(&handles(bed.client(), &keys)).await?;
    bed.stop().await;

    (backed_up.p99_ratio, backed_up.follow_p99_ratio) = (ratios[rounds / 2], follow_ratios[rounds / 2]);
    (backed_up.bytes, backed_up.seconds) = (last["bytes"].as_u64().unwrap_or_default(), walk.as_secs_f64());
    backed_up.pause_ms = cuts
        .iter()
        .filter_map(|cut| cut["pauseMs"].as_f64())
        .fold(0.0, f64::max);
    let restored = restore(&target, folder.path(), nodes, &keys, &mut backed_up).await?;
    ensure!(
        restored == counted,
        "the counts add up to {counted}, and after the restore to {restored}"
    );
    let last_following = records.len() - 2;
    records[last_following].backed_up = Some(backed_up);
    records.into_iter().try_for_each(|record| bench.report(record))
}

async fn measured(
    bench: &Bench,
    bed: &Bed,
    keys: &[String],
    callers: usize,
    what: &'static str,
) -> anyhow::Result<Record> {
    let case = Case {
        workload: "W13",
        what,
        shape: Shape::Spread,
        actors: Some(keys.len()),
        via: Via::Quic,
        through: Through::Any,
        durable: durable(bench.options.nodes),
    };
    Ok(load(bench, bed, case, keys, callers).await?.0)
}

/// Restores the backup into a new cluster. Returns the sum of its counts.
async fn restore(
    target: &Path,
    folder: &Path,
    nodes: u32,
    keys: &[String],
    backed_up: &mut BackedUp,
) -> anyhow::Result<u64> {
    let mut options = LocalOptions::new(folder.join("restored"), std::env::current_exe()?);
    options.nodes = nodes;
    options.settings = toml::toml! { cluster.await-restore = true };
    let cluster = LocalCluster::start(options).await?;
    let deadline = Instant::now() + PREPARE_MAX;
    while !cluster
        .status()
        .await
        .is_ok_and(|status| status["restore"]["stage"] == "waiting")
    {
        ensure!(
            Instant::now() < deadline,
            "the new cluster does not wait for its restore"
        );
        tokio::time::sleep(LOOK_EVERY).await;
    }
    let (begun, mut restore) = (Instant::now(), Run::start(&["restore"], target, &cluster)?);
    restore.line(&cluster).await?;
    backed_up.restore_seconds = begun.elapsed().as_secs_f64();
    (backed_up.restore_memory, backed_up.restore_node_memory) = (restore.memory, restore.node_memory);
    cluster.wait_ready(PREPARE_MAX).await?;
    let counted = total(&handles(cluster.client().await?.cluster(), keys)).await?;
    cluster.kill_all().await?;
    Ok(counted)
}
