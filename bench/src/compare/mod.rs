//! `clinch-bench compare`: Clinch beside other systems on this machine, in turns, and one table of ratios.
//!
//! Each system is a folder of processes that this program starts ([`etcd`], [`valkey`], [`restate`], [`rivet`]); Clinch's own runs are those of the
//! workloads W1 to W3 and W11, and those of TypeScript actors ([`runners`]). Not here: how the results look ([`table`], [`chart`]).

mod chart;
mod etcd;
mod npm;
pub(crate) mod processes;
mod restate;
mod results;
mod rivet;
mod rooms;
mod runners;
mod table;
mod valkey;

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Context;
use clap::{Args, ValueEnum};
use clinch_harness::load::{Caller, Done, Load, Pace, Plan};
use serde::Deserialize;

use crate::options::seconds;
use crate::report::{Data, READ, Scale, Shape};
use processes::{lines, this_program};
use results::{Results, Sample, thousands};
use rivet::Mode;

/// Maximum number of rounds.
const ROUNDS_MAX: i64 = 100;

/// What grows in the runs at scale.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Growing {
    /// 10,000, 100,000 and 1,000,000 actors
    Actors,
    /// 5 and 9 nodes
    Nodes,
    /// States of 4 and 64 KiB
    State,
}

impl Growing {
    /// Nodes, actors and bytes of state of each run.
    fn sizes(self) -> &'static [(u32, u32, u32)] {
        match self {
            Self::Actors => &[(3, 10_000, 100), (3, 100_000, 100), (3, 1_000_000, 100)],
            Self::Nodes => &[(5, 10_000, 100), (9, 10_000, 100)],
            Self::State => &[(3, 10_000, 4 << 10), (3, 10_000, 64 << 10)],
        }
    }
}

/// A system beside Clinch.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Peer {
    /// Puts into three nodes of etcd; needs `etcd` and `protoc`
    Etcd,
    /// Synced increments in Valkey with two replicas; needs `valkey-server`
    Valkey,
    /// TypeScript counters on one node of Restate, which npm installs; needs Node.js with npm
    Restate,
    /// TypeScript counters on Rivet's engine, which npm installs, and on Clinch; needs Node.js with npm
    Rivet,
}

impl Peer {
    fn name(self) -> &'static str {
        match self {
            Self::Etcd => "etcd",
            Self::Valkey => "Valkey",
            Self::Restate => "Restate",
            Self::Rivet => "Rivet",
        }
    }
}

/// Options of a comparison.
#[derive(Debug, Args)]
#[command(args_override_self = true)]
pub(crate) struct Compare {
    /// Systems beside Clinch [default: all]
    #[arg(long = "with", value_enum, value_delimiter = ',', value_name = "SYSTEM,..")]
    peers: Option<Vec<Peer>>,
    /// Numbers of concurrent callers, with one run for each
    #[arg(long, value_delimiter = ',', default_value = "1,64,256", value_name = "N,..",
          value_parser = clap::value_parser!(u32).range(1..=10_000))]
    callers: Vec<u32>,
    /// Duration of each run, without its warm-up
    #[arg(long, default_value = "10", value_parser = seconds, value_name = "SECONDS")]
    seconds: Duration,
    /// How often everything is measured; the table has the medians
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..=ROUNDS_MAX))]
    rounds: u32,
    /// Number of actors, or keys of etcd; runs with RivetKit get at most 100, because more of them overload a small machine
    #[arg(long, default_value_t = 10_000, value_parser = clap::value_parser!(u32).range(1..=10_000_000))]
    actors: u32,
    /// Give each node of each system a model of a cloud volume; needs root
    #[arg(long)]
    volumes: bool,
    /// Print the runs of Restate with so many objects as lines of JSON
    #[arg(long, hide = true)]
    only_restate: Option<u32>,
    /// Measure reads of Clinch, too
    #[arg(long)]
    reads: bool,
    /// Measure Clinch at scale, instead of its usual runs [default: all three kinds]
    #[arg(long, value_enum, conflicts_with = "reads", num_args = 0..=1, value_delimiter = ',',
          default_missing_value = "actors,nodes,state", value_name = "KIND,..")]
    scale: Vec<Growing>,
    /// Measure actors with much data (W12), and increments of 100 B, instead of the usual runs
    #[arg(long, conflicts_with_all = ["reads", "scale"])]
    data: bool,
    /// Measure rooms of WebSockets beside Bun and `ws`, instead of the usual runs; needs `bun`, and Node.js with npm
    /// [default: 1x2000,1x10000,1000x10]
    #[arg(long, conflicts_with_all = ["reads", "scale", "data", "peers", "chart", "engines"], num_args = 0..=1, value_delimiter = ',',
          value_parser = rooms::Size::parse, default_missing_value = "1x2000,1x10000,1000x10", value_name = "ROOMSxSOCKETS,..")]
    fan_out: Vec<rooms::Size>,
    /// Measure only TypeScript on one node of Clinch and on one of Restate; needs Node.js with npm
    #[arg(long, conflicts_with_all = ["reads", "scale", "data", "fan_out", "peers", "engines"])]
    one_node: bool,
    /// Engines of Clinch's state store, with one line for each [default: the one that a node chooses]
    #[arg(long, value_delimiter = ',', value_parser = ["sled", "redb"], value_name = "ENGINE,..")]
    engines: Vec<String>,
    /// Folder for installed programs, which are kept, and for data, which are removed; it must be on a disk
    /// [default: `peers` in the target folder]
    #[arg(long)]
    dir: Option<PathBuf>,
    /// File for the results as JSON [default: `results.json` in the folder of --dir]
    #[arg(long, value_name = "FILE")]
    out: Option<PathBuf>,
    /// File for a chart as SVG
    #[arg(long, value_name = "FILE")]
    chart: Option<PathBuf>,
    /// Measure nothing, and print the results in this file. If it is repeated, the chart has a part for each file
    #[arg(long, value_name = "FILE")]
    from: Vec<PathBuf>,
}

impl Compare {
    /// Measures callers in this process, once with each number of them. `row` is the system, the work and what an answer means.
    async fn samples<C: Caller>(
        &self,
        row: (&str, &str, &str),
        caller: impl Fn(usize) -> anyhow::Result<C>,
    ) -> anyhow::Result<Vec<Sample>> {
        let mut samples = Vec::new();
        for &count in &self.callers {
            eprintln!("{}, {count} callers", row.0);
            let callers = (0..count as usize).map(&caller).collect::<anyhow::Result<_>>()?;
            let plan = Plan {
                pace: Pace::Closed,
                warmup: self.warmup(),
                window: self.seconds,
            };
            let Done { tally, elapsed } = Load::start(callers, plan)?.finish().await?;
            let run = Sample {
                errors: tally.error_count(),
                ..Sample::of(row, count)
            };
            samples.push(match tally.latency() {
                Some(latency) => Sample {
                    rate: tally.ops() as f64 / elapsed.as_secs_f64(),
                    p50_us: Some(latency.p50_us),
                    ..run
                },
                None => run.failed(&anyhow::anyhow!("no call was answered: {:?}", tally.errors())),
            });
        }
        Ok(samples)
    }

    /// Creates the folder of `--dir`.
    fn dir(&self) -> anyhow::Result<PathBuf> {
        let dir = self.dir.clone().map_or_else(folder, Ok)?;
        std::fs::create_dir_all(&dir).with_context(|| format!("creating {}", dir.display()))?;
        // Relative paths would be wrong for the programs that run in another folder.
        dir.canonicalize()
            .with_context(|| format!("finding {}", dir.display()))
    }

    fn warmup(&self) -> Duration {
        (self.seconds / 2).min(Duration::from_secs(2))
    }
}

/// Measures all systems in turns, and prints the table. Returns whether nothing acknowledged was lost, and each system that was asked for
/// has a result.
///
/// # Errors
/// When Clinch cannot run, or a file cannot be written.
pub(crate) async fn run(asked: Compare) -> anyhow::Result<bool> {
    if let Some(objects) = asked.only_restate {
        for run in restate::measure(&asked, &asked.dir()?, objects).await? {
            println!("{}", serde_json::to_string(&run)?);
        }
        return Ok(true);
    }
    let files = asked.from.iter().map(|file| Results::read(file));
    let mut all = files.collect::<anyhow::Result<Vec<Results>>>()?;
    if all.is_empty() {
        all.push(Box::pin(measure(&asked)).await?);
    }
    let mut is_good = true;
    for results in &all {
        is_good &= print_table(&asked, results);
    }
    if let Some(file) = &asked.chart {
        std::fs::write(file, chart::svg(&all)).with_context(|| format!("writing {}", file.display()))?;
    }
    Ok(is_good)
}

/// Returns what [`run`] does.
fn print_table(asked: &Compare, results: &Results) -> bool {
    if !results.rooms.is_empty() {
        print!("{}", rooms::markdown(results));
        return results.rooms.iter().all(|run| run.figures.is_ok());
    }
    print!("{}", table::markdown(results));
    let has_result = |peer: &Peer| {
        results
            .samples
            .iter()
            .any(|run| run.system.starts_with(peer.name()) && run.failure.is_none())
    };
    let has_pair = !asked.one_node || results.samples.iter().all(|run| run.failure.is_none());
    results.is_sound() && has_pair && (!asked.from.is_empty() || asked.peers.iter().flatten().all(has_result))
}

/// Adds one round of TypeScript on one node of Restate, and on one of Clinch. Both have as many actors.
async fn pair(asked: &Compare, dir: &Path, results: &mut Results) {
    let actors = asked.actors.min(rivet::ACTORS_MAX);
    // Otherwise the usual run of Restate is this one.
    if asked.one_node || actors < asked.actors {
        let runs = Box::pin(restate::measure(asked, dir, actors)).await;
        results.add(
            (Peer::Restate.name(), &restate::what(actors)),
            &asked.callers,
            runs,
        );
    }
    let runs = Box::pin(runners::on_one_node(asked, dir)).await;
    let what = format!("one node, increments, {actors} actors, HTTP, preload");
    results.add(("Clinch", &what), &asked.callers, runs);
}

async fn measure(asked: &Compare) -> anyhow::Result<Results> {
    if cfg!(debug_assertions) {
        eprintln!("WARNING: this is a debug build, so its results are meaningless: use --profile production");
    }
    let dir = asked.dir()?;
    let out = asked.out.clone().unwrap_or_else(|| dir.join("results.json"));
    let mut results = Results::new(&dir, asked.volumes);
    let wants = |peer| asked.peers.as_ref().is_none_or(|peers| peers.contains(&peer));
    let callers = &asked.callers;
    for round in 1..=asked.rounds {
        eprintln!("round {round} of {}", asked.rounds);
        if !asked.fan_out.is_empty() {
            results.rooms.extend(rooms::measure(asked, &dir).await?);
            results.write(&out)?;
            continue;
        }
        if asked.one_node {
            pair(asked, &dir, &mut results).await;
            results.write(&out)?;
            continue;
        }
        for peer in [Peer::Etcd, Peer::Restate, Peer::Valkey]
            .into_iter()
            .filter(|peer| wants(*peer))
        {
            let runs = match peer {
                Peer::Etcd => async { etcd::Etcd::install(&dir)?.measure(asked).await }.await,
                Peer::Restate => restate::measure(asked, &dir, asked.actors).await,
                _ => valkey::measure(asked, &dir).await,
            };
            let what = (peer == Peer::Restate).then(|| restate::what(asked.actors));
            results.add((peer.name(), &what.unwrap_or_default()), callers, runs);
        }
        if wants(Peer::Restate) {
            pair(asked, &dir, &mut results).await;
        }
        results
            .samples
            .extend(clinch(asked, &dir, wants(Peer::Rivet) || wants(Peer::Restate))?);
        match wants(Peer::Rivet).then(|| rivet::Rivet::install(&dir)) {
            None => {}
            Some(Err(error)) => results.add(
                (Peer::Rivet.name(), Mode::Plain.describe().0),
                callers,
                Err(error),
            ),
            Some(Ok(rivet)) => {
                results.add(
                    (Peer::Rivet.name(), Mode::Plain.describe().0),
                    callers,
                    rivet.measure(asked).await,
                );
                runners::measure(&rivet, asked, &dir, &mut results).await?;
            }
        }
        // After each round, so that an interrupted comparison keeps the rounds before.
        results.write(&out)?;
    }
    Ok(results)
}

/// The folder of the downloaded programs, `target/peers`. This program is in `target/release` or `target/debug`.
fn folder() -> anyhow::Result<PathBuf> {
    let program = std::env::current_exe().context("finding this program")?;
    let target = program.parent().and_then(Path::parent);
    Ok(target
        .context("this program is in no folder; use --dir")?
        .join("peers"))
}

/// The fields of a workload's line that the comparison shows.
#[derive(Deserialize)]
struct Line {
    workload: String,
    what: String,
    nodes: u32,
    shape: String,
    via: String,
    through: String,
    actors: Option<u32>,
    callers: u32,
    rate: f64,
    p50_us: Option<f64>,
    errors: u64,
    durable: String,
    verified: Option<Lost>,
    scale: Option<Scale>,
    data: Option<Data>,
}

#[derive(Deserialize)]
struct Lost {
    lost: u64,
    extra: u64,
}

/// The arguments of the workloads of Clinch: three nodes, and one node if there is a peer of one node.
fn workloads(asked: &Compare, one_node: bool) -> Vec<String> {
    if asked.data {
        let all = ["W11 --via quic", "W12"];
        return all
            .map(|workload| format!("{workload} --actors {}", asked.actors))
            .into();
    }
    if !asked.scale.is_empty() {
        let sizes = asked.scale.iter().flat_map(|growing| growing.sizes());
        return sizes
            .map(|(nodes, actors, bytes)| {
                format!("W11 --nodes {nodes} --actors {actors} --state-bytes {bytes}")
            })
            .collect();
    }
    let reads = asked.reads.then_some("W3 --shape spread");
    let alone = one_node.then_some("W1 --shape spread --via http");
    let all = [Some("W2"), reads, alone].into_iter().flatten();
    all.map(|workload| format!("{workload} --actors {}", asked.actors))
        .collect()
}

/// Runs the workloads of Clinch.
fn clinch(asked: &Compare, dir: &Path, one_node: bool) -> anyhow::Result<Vec<Sample>> {
    let mut samples = Vec::new();
    let mut engines: Vec<Option<&str>> = asked.engines.iter().map(|name| Some(name.as_str())).collect();
    if engines.is_empty() {
        engines.push(None);
    }
    let workloads = workloads(asked, one_node);
    let runs = workloads
        .iter()
        .flat_map(|workload| engines.iter().map(move |engine| (workload, *engine)));
    for (workload, engine) in runs {
        let mut command = this_program()?;
        command.args(engine.map(|engine| format!("--set=storage.engine={engine}")));
        command.args(workload.split(' ')).arg("--dir").arg(dir);
        command.args(["--callers", &list(&asked.callers)]);
        command.args(["--seconds", &asked.seconds.as_secs_f64().to_string()]);
        command
            .args(["--warmup", &asked.warmup().as_secs_f64().to_string()])
            .args(asked.volumes.then_some("--volumes"));
        let found: Vec<Line> = lines(&mut command).with_context(|| format!("{workload} of Clinch"))?;
        samples.extend(found.into_iter().map(|line| line.sample(engine)));
    }
    Ok(samples)
}

impl Line {
    fn sample(self, engine: Option<&str>) -> Sample {
        let engine = engine.map(|engine| format!(" with {engine}")).unwrap_or_default();
        let verb = match self.workload.as_str() {
            "W3" => "reads",
            "W12" => &self.what,
            _ => "increments",
        };
        let hot = self.shape == format!("{:?}", Shape::Hot).to_lowercase();
        let actors = match self.actors {
            Some(actors) if !hot => format!("{} actors", thousands(f64::from(actors))),
            _ => "one actor".to_owned(),
        };
        let via = if self.via == "quic" { "Rust client" } else { "HTTP" };
        let through = match (self.workload.as_str(), self.through.as_str()) {
            ("W3", "another") => " through another node",
            _ => "",
        };
        let nodes = match self.nodes {
            1 => "one node, ".to_owned(),
            3 => String::new(),
            nodes => format!("{nodes} nodes, "),
        };
        let size = self
            .scale
            .map(|scale| format!(" of {} B", thousands(scale.state_bytes.into())))
            .unwrap_or_default();
        let lost = self.verified.map_or(0, |v| v.lost + v.extra);
        Sample {
            system: format!("Clinch {}{engine}", env!("CARGO_PKG_VERSION")),
            what: format!("{nodes}{verb}, {actors}{size}, {via}{through}"),
            durable: if self.durable == READ {
                String::new()
            } else {
                self.durable
            },
            callers: self.callers,
            rate: self.rate,
            p50_us: self.p50_us,
            errors: self.errors,
            lost,
            bytes_per_actor: self.scale.map(|scale| scale.bytes_per_actor as f64),
            data: self.data,
            failure: None,
        }
    }
}

/// Numbers as an argument: `1,64`.
fn list(numbers: &[u32]) -> String {
    let texts: Vec<String> = numbers.iter().map(u32::to_string).collect();
    texts.join(",")
}
