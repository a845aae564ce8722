//! `compare --fan-out`: rooms of WebSockets on three nodes of Clinch, beside one process of Bun and one of Node.js with `ws`.
//!
//! Each run has fresh servers. Each room sends its next event when all clients have the one before.

mod clients;

use std::fmt::Write as _;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::Context as _;
use clinch::cli::local::{LocalCluster, LocalOptions};
use clinch_types::NodeId;
use rustix::process::{Resource, getrlimit, setrlimit};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use self::clients::Clients;
use super::processes::{Process, answers, ports, version};
use super::results::{Results, median, thousands};
use super::rivet::{Mode, Rivet};
use super::{Compare, npm};
use crate::usage;
use crate::volume::Disk;

const READY_MAX: Duration = Duration::from_secs(60);
/// The room that warms the servers up.
const FIRST: Size = Size {
    rooms: 1,
    sockets: 30,
};

/// A number of rooms, and of sockets in each.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Size {
    rooms: u32,
    sockets: u32,
}

impl Size {
    pub(super) fn parse(text: &str) -> Result<Self, String> {
        match text
            .split_once('x')
            .map(|(rooms, sockets)| (rooms.parse(), sockets.parse()))
        {
            Some((Ok(rooms @ 1..=10_000), Ok(sockets @ 3..=10_000))) => Ok(Self { rooms, sockets }),
            _ => Err("expected 1 to 10000 rooms and 3 to 10000 sockets in each, as in 1000x10".into()),
        }
    }

    fn all(self) -> u32 {
        self.rooms * self.sockets
    }
}

/// One system with one size.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct Run {
    system: String,
    size: Size,
    pub(super) figures: Result<Figures, String>,
}

/// CPU and memory are those of all processes of a system.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct Figures {
    /// Deliveries per second.
    rate: f64,
    cpu_us: f64,
    kib: f64,
    /// From the kill of a node until all clients have had another event.
    recovery_s: Option<f64>,
}

/// One round of all sizes and systems.
///
/// # Errors
/// When the packages cannot be installed.
pub(super) async fn measure(asked: &Compare, dir: &Path) -> anyhow::Result<Vec<Run>> {
    let mut files = getrlimit(Resource::Nofile);
    files.current = files.maximum;
    // If the limit is too low, the runs say so.
    let _raised = setrlimit(Resource::Nofile, files);
    let (rivet, (peer, ws)) = (
        Rivet::install(dir)?,
        npm::install(dir, ("sockets", "rooms.mjs"), "ws", &[])?,
    );
    let (bun, own) = (version("bun").unwrap_or_default(), env!("CARGO_PKG_VERSION"));
    let mut runs = Vec::new();
    for &size in &asked.fan_out {
        let mut add = |system: String, figures: anyhow::Result<Figures>| {
            let figures = figures.map_err(|error| format!("{error:#}"));
            eprintln!("{system}, {size:?}: {figures:.1?}");
            runs.push(Run {
                system,
                size,
                figures,
            });
        };
        add(format!("Bun {bun}"), of_peer(asked, &peer, "bun", size).await);
        add(
            format!("`ws` {ws} on Node.js"),
            of_peer(asked, &peer, "node", size).await,
        );
        add(
            format!("Clinch {own}, Rust"),
            of_clinch(asked, dir, None, size).await,
        );
        add(
            format!("Clinch {own}, RivetKit {}", rivet.version),
            of_clinch(asked, dir, Some(&rivet), size).await,
        );
    }
    Ok(runs)
}

async fn of_peer(asked: &Compare, dir: &Path, program: &str, size: Size) -> anyhow::Result<Figures> {
    let ([port], log) = (ports()?, dir.join("server.log"));
    let server = Process::start(
        Command::new(program)
            .args(["rooms.mjs", &port.to_string()])
            .current_dir(dir),
        &log,
    )?;
    Ok(
        deliveries(asked, &[format!("127.0.0.1:{port}")], &[server.pid()], &log, size)
            .await?
            .0,
    )
}

async fn of_clinch(
    asked: &Compare,
    dir: &Path,
    rivet: Option<&Rivet>,
    size: Size,
) -> anyhow::Result<Figures> {
    let folder = tempfile::Builder::new().prefix("clinch-bench-").tempdir_in(dir)?;
    let mut options = LocalOptions::new(
        folder.path().join("cluster"),
        std::env::current_exe().context("finding this program")?,
    );
    (options.nodes, options.arguments) = (3, Vec::from_iter(rivet.map(|_| "--no-actors".into())));
    let _disks = Disk::for_nodes(&options.dir, 3, asked.volumes)?;
    let cluster = LocalCluster::start(options).await?;
    cluster.wait_ready(READY_MAX).await?;
    let urls = Vec::from_iter(cluster.gateways().into_values());
    let runner = rivet
        .map(|rivet| rivet.runner(&urls[0], Mode::Preload))
        .transpose()?;
    let pids = Vec::from_iter(
        cluster
            .pids()
            .into_values()
            .chain(runner.as_ref().map(Process::pid)),
    );
    let log = rivet.map_or_else(|| cluster.log(NodeId(1)), Rivet::runner_log);
    let (mut figures, mut clients) = deliveries(asked, &urls, &pids, &log, size).await?;
    let killed = cluster.kill(NodeId(3)).await?;
    clients.reconnected().await?;
    clients.shout().await?;
    figures.recovery_s = Some(killed.elapsed().as_secs_f64());
    Ok(figures)
}

async fn deliveries(
    asked: &Compare,
    gateways: &[String],
    pids: &[u32],
    log: &Path,
    size: Size,
) -> anyhow::Result<(Figures, Clients)> {
    let memory = || {
        pids.iter()
            .map(|pid| Ok(usage::resident(*pid)?.own))
            .sum::<anyhow::Result<u64>>()
    };
    let cpu = || {
        pids.iter()
            .map(|pid| usage::cpu(*pid))
            .sum::<anyhow::Result<Duration>>()
    };
    answers("the room", log, async || {
        Clients::open(gateways, "first", FIRST).await.is_ok()
    })
    .await?;
    let (before, all) = (memory()?, f64::from(size.all()));
    let mut clients = Clients::open(gateways, "room", size).await?;
    let kib = memory()?.saturating_sub(before) as f64 / 1024.0 / all;
    let mut shout_for = async |time: Duration| {
        let (began, mut deliveries) = (Instant::now(), 0.0);
        while deliveries == 0.0 || began.elapsed() < time {
            clients.shout().await?;
            deliveries += all;
        }
        anyhow::Ok((deliveries, deliveries / began.elapsed().as_secs_f64()))
    };
    shout_for(asked.warmup()).await?;
    let before = cpu()?;
    let (deliveries, rate) = shout_for(asked.seconds).await?;
    let cpu_us = cpu()?.saturating_sub(before).as_secs_f64() * 1e6 / deliveries;
    Ok((
        Figures {
            rate,
            cpu_us,
            kib,
            recovery_s: None,
        },
        clients,
    ))
}

/// The medians as a table, with what one must know to cite them.
pub(super) fn markdown(results: &Results) -> String {
    let mut text = "| rooms × sockets | system | deliveries/s | CPU per delivery, µs | over Bun's | KiB per socket | recovery, s |\n\
                    |---|---|---|---|---|---|---|\n"
        .to_owned();
    let (mut rows, mut failures) = (Vec::new(), String::new());
    for Run {
        system,
        size,
        figures,
    } in &results.rooms
    {
        let shape = format!(
            "{} × {}",
            thousands(size.rooms.into()),
            thousands(size.sockets.into())
        );
        // Writing into a String does not fail.
        if let Err(reason) = figures {
            let _ = writeln!(failures, "- A run of {system} with {shape} failed: {reason}");
        }
        if rows.contains(&(system, size)) {
            continue;
        }
        rows.push((system, size));
        let of = |system: &str, figure: fn(&Figures) -> Option<f64>| {
            let runs = results
                .rooms
                .iter()
                .filter(|run| run.size == *size && run.system.starts_with(system));
            median(
                runs.filter_map(|run| figure(run.figures.as_ref().ok()?))
                    .collect(),
            )
        };
        let rate = of(system, |run| Some(run.rate)).map_or_else(|| "failed".to_owned(), thousands);
        let [cpu, bun] = [system, "Bun"].map(|system| of(system, |run| Some(run.cpu_us)));
        let cells = [
            cpu,
            cpu.zip(bun).map(|(cpu, bun)| cpu / bun),
            of(system, |run| Some(run.kib)),
            of(system, |run| run.recovery_s),
        ];
        let cells = cells.map(|cell| cell.map(|value| format!("{value:.1}")).unwrap_or_default());
        let _ = writeln!(text, "| {shape} | {system} | {rate} | {} |", cells.join(" | "));
    }
    format!(
        "{text}\n- Bun and `ws` are one process each, and store and replicate nothing. Clinch commits each change on two of three nodes before \
         its event leaves.\n- CPU and memory are those of all nodes and the runner. The clients share the machine, and limit the rates.\n\
         - Recovery: from `kill -9` of one node until its clients have reconnected, and all clients have had another event.\n{failures}\n{}, {}\n",
        results.machine, results.date
    )
}
