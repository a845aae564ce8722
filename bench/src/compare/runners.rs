//! The RivetKit program of the comparison on Clinch: its increments on one node and on three, and the pause after a kill of its runner.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, anyhow};
use clinch::cli::local::{LocalCluster, LocalOptions};
use clinch_harness::load::Http;
use clinch_types::NodeId;
use futures_util::future::try_join_all;
use http::Method;
use tokio::time::Instant;

use super::Compare;
use super::processes::answers;
use super::results::{Pauses, Results, Sample};
use super::rivet::{Mode, Rivet};
use crate::caller::{Op, body, post, uri};
use crate::usage;
use crate::volume::Disk;

/// Timeout for the cluster to become ready, and for one call.
const WAIT_MAX: Duration = Duration::from_secs(60);
/// Time in which idle nodes write a checkpoint.
const CHECKPOINT: Duration = Duration::from_secs(6);
/// Kills in one round, and the actors of the runner that is killed.
const KILLS: usize = 10;
const ACTORS: usize = 32;

/// The nodes of Clinch without Rust actors, and their disks. Their data are in `folder`.
async fn start(folder: &Path, nodes: u32, asked: &Compare) -> anyhow::Result<(Vec<Disk>, LocalCluster)> {
    let program = std::env::current_exe().context("finding this program")?;
    let mut options = LocalOptions::new(folder.join("cluster"), program);
    (options.nodes, options.arguments) = (nodes, vec!["--no-actors".into()]);
    let disks = Disk::for_nodes(&options.dir, nodes, asked.volumes)?;
    let cluster = LocalCluster::start(options).await?;
    cluster.wait_ready(WAIT_MAX).await?;
    Ok((disks, cluster))
}

fn system(rivet: &Rivet) -> String {
    format!(
        "Clinch {} with RivetKit {}",
        env!("CARGO_PKG_VERSION"),
        rivet.version
    )
}

/// Measures a durable runner on one node, which is what Restate has.
///
/// # Errors
/// When the packages cannot be installed, or the node or the runner does not start.
pub(super) async fn on_one_node(asked: &Compare, dir: &Path) -> anyhow::Result<Vec<Sample>> {
    let rivet = Rivet::install(dir)?;
    let folder = tempfile::Builder::new().prefix("clinch-bench-").tempdir_in(dir)?;
    let (_disks, cluster) = start(folder.path(), 1, asked).await?;
    let (system, urls) = (system(&rivet), Vec::from_iter(cluster.gateways().into_values()));
    let mut samples = rivet.increments(&system, &urls, Mode::Preload, asked).await?;
    for sample in &mut samples {
        sample.what.insert_str(0, "one node, ");
    }
    Ok(samples)
}

/// Adds the samples of both kinds of runners, and the pauses of durable ones.
///
/// # Errors
/// When a node or a runner does not start, or an answered increment is lost.
pub(super) async fn measure(
    rivet: &Rivet,
    asked: &Compare,
    dir: &Path,
    results: &mut Results,
) -> anyhow::Result<()> {
    let system = system(rivet);
    for mode in [Mode::Plain, Mode::Preload] {
        let folder = tempfile::Builder::new().prefix("clinch-bench-").tempdir_in(dir)?;
        let (_disks, cluster) = start(folder.path(), 3, asked).await?;
        if mode == Mode::Plain {
            let settings = serde_json::json!({ "allow_plain": true });
            let gateway = cluster.http(NodeId(1))?;
            let allowed = gateway.request(Method::PUT, "/pools/default", Some(&settings));
            allowed.await.context("allowing plain runners")?;
        }
        let urls = Vec::from_iter(cluster.gateways().into_values());
        results
            .samples
            .extend(rivet.increments(&system, &urls, mode, asked).await?);
        if mode == Mode::Preload {
            let ms = pauses(rivet, &cluster, &urls).await?;
            results.pauses.get_or_insert_with(Pauses::default).add(KILLS, ms);
            results
                .append_bytes
                .push(append_bytes(rivet, &cluster, &urls[0], asked.seconds).await?);
        }
    }
    Ok(())
}

/// The bytes that all nodes write when five are appended to a state of 1 MB.
async fn append_bytes(
    rivet: &Rivet,
    cluster: &LocalCluster,
    url: &str,
    time: Duration,
) -> anyhow::Result<f64> {
    let (_runner, mut http) = (rivet.runner(url, Mode::Preload)?, Http::new(url, WAIT_MAX)?);
    let uri = uri("text", Op::Increment)?
        .to_string()
        .replace("increment", "append")
        .parse()?;
    let mut append = async |bytes: u32| {
        let answer = post(&mut http, &uri, format!(r#"{{"args":[{bytes}]}}"#).as_bytes()).await;
        answer.map_err(|no| anyhow!("an append failed: {}: {}", no.kind, no.text))
    };
    answers("the runner", &rivet.runner_log(), async || {
        append(0).await.is_ok()
    })
    .await?;
    let written = async || {
        tokio::time::sleep(CHECKPOINT).await;
        cluster
            .pids()
            .into_values()
            .map(usage::written)
            .sum::<anyhow::Result<u64>>()
    };
    let (first, before, began) = (append(1_000_000).await?, written().await?, Instant::now());
    let mut last = append(5).await?;
    while began.elapsed() < time {
        last = append(5).await?;
    }
    Ok((written().await? - before) as f64 / ((last - first) / 5) as f64)
}

/// Kills the runner of all actors while a second one is connected. Returns the milliseconds until each actor has answered again.
async fn pauses(rivet: &Rivet, cluster: &LocalCluster, urls: &[String]) -> anyhow::Result<Vec<f64>> {
    let gateway = cluster.http(NodeId(1))?;
    let connected = async |count: usize| {
        let are_there = async || {
            let listed = gateway.request(Method::GET, "/runners", None).await;
            listed.is_ok_and(|listed| listed["runners"].as_array().map(Vec::len) == Some(count))
        };
        answers("the runner", &rivet.runner_log(), are_there).await
    };
    let increment_all = |expected: usize| {
        let began = Instant::now();
        try_join_all(
            (0..ACTORS)
                .zip(urls.iter().cycle())
                .map(move |(actor, url)| async move {
                    let (mut http, uri) = (
                        Http::new(url, WAIT_MAX)?,
                        uri(&format!("kill-{actor}"), Op::Increment)?,
                    );
                    let mut answer = post(&mut http, &uri, body(Op::Increment)).await;
                    // The node may have passed it to the dead runner. The count shows that it has had no effect there.
                    if answer.as_ref().is_err_and(|no| {
                        no.kind == "guard.request_timeout" && no.text.contains("disconnected")
                    }) {
                        answer = post(&mut http, &uri, body(Op::Increment)).await;
                    }
                    match answer {
                        Ok(count) if count == expected as i64 => Ok(began.elapsed().as_secs_f64() * 1000.0),
                        Ok(count) => Err(anyhow!(
                            "a TypeScript counter is {count} after {expected} increments"
                        )),
                        Err(no) => Err(anyhow!(
                            "a call after the kill of a runner failed: {}: {}",
                            no.kind,
                            no.text
                        )),
                    }
                }),
        )
    };
    connected(0).await?;
    let mut runner = rivet.runner(&urls[0], Mode::Preload)?;
    connected(1).await?;
    increment_all(1).await?;
    let mut ms = Vec::new();
    for kill in 1..=KILLS {
        let next = rivet.runner(&urls[kill % urls.len()], Mode::Preload)?;
        connected(2).await?;
        // Dropping a process kills it.
        drop(std::mem::replace(&mut runner, next));
        ms.extend(increment_all(kill + 1).await?);
    }
    Ok(ms)
}
