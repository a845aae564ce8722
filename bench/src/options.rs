//! The command line.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Parser, Subcommand, ValueEnum};
use clinch_harness::load::{Pace, Plan};

use crate::caller::Via;
use crate::compare::Compare;
use crate::endpoint::Endpoint;
use crate::report::Shape;
use crate::targets::SPREAD;
use crate::workloads::data::Kind;

/// Default number of callers in an open loop: enough that a due operation finds a free one.
const OPEN_CALLERS: usize = 256;
/// Maximum duration of a run or a warm-up, in seconds: a day.
const SECONDS_MAX: f64 = 86_400.0;

/// Measures a local Clinch cluster of real processes.
#[derive(Debug, Parser)]
#[command(
    name = "clinch-bench",
    args_conflicts_with_subcommands = true,
    subcommand_negates_reqs = true,
    after_help = "Example:\n  clinch-bench W2 --callers 1,64 --via quic --seconds 5 --out results.jsonl\n\n\
                  Each run writes one line of JSON to stdout (and to the file of --out), and a readable line to stderr. The \
                  exit code is 0 if all runs succeeded and no acknowledged write is lost, even if targets are missed."
)]
pub(crate) struct Cli {
    #[command(subcommand)]
    pub(crate) command: Option<Command>,
    #[command(flatten)]
    pub(crate) options: Options,
}

/// The commands of this program besides the workloads.
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Run a node with the actors of the benchmark, as those of the measured clusters
    Start {
        /// Configuration file of the node
        #[arg(long)]
        config: PathBuf,
        /// Leave out the Rust actors, which would hide TypeScript actors of the same names
        #[arg(long)]
        no_actors: bool,
        /// Round trip to the other nodes of a local cluster
        #[arg(long, hide = true, value_parser = milliseconds)]
        delay_ms: Option<Duration>,
        #[command(flatten)]
        far: crate::serve::Far,
    },
    /// Mount a volume until the standard input ends
    #[command(hide = true)]
    Volume { dir: PathBuf },
    /// Measure Clinch beside etcd, Valkey, Restate and Rivet on this machine, in turns, and print a table of ratios
    Compare(Compare),
    /// Call counters of a running cluster, or of another system with the same paths
    Endpoint(Endpoint),
    /// Measure feeds and views beside searches and PostgreSQL, and print a table of ratios
    Views(crate::views::Views),
    /// Time each feature through each interface beside its floor, and print the gaps, worst first; needs Node.js with npm
    #[command(disable_help_flag = true)]
    Features(crate::features::Features),
    /// Be the Rust client of `features`
    #[command(hide = true)]
    Calls(crate::features::Calls),
    /// Measure a copy and calls between two regions, over a link with packet loss
    Link(crate::link::Link),
}

/// A set of runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Workload {
    /// or one-node: durable increments, one node
    #[value(name = "W1", aliases = ["w1", "one-node"])]
    W1,
    /// or increments: durable increments, three nodes
    #[value(name = "W2", aliases = ["w2", "increments"])]
    W2,
    /// or reads: reads at the owner and through another node
    #[value(name = "W3", aliases = ["w3", "reads"])]
    W3,
    /// or create: cold start: new keys, create and first reply
    #[value(name = "W4", aliases = ["w4", "create"])]
    W4,
    /// or memory: memory per idle actor, one node
    #[value(name = "W5", aliases = ["w5", "memory"])]
    W5,
    /// or fan-out: events of one actor to many WebSockets
    #[value(name = "W6", aliases = ["w6", "fan-out"])]
    W6,
    /// or timers: timers due within five seconds, and how late they fire
    #[value(name = "W7", aliases = ["w7", "timers"])]
    W7,
    /// or failover: failover: kill -9 of owners under load, three nodes
    #[value(name = "W8", aliases = ["w8", "failover"])]
    W8,
    /// or rolling-restart: restarts of owners under load, three nodes
    #[value(name = "W9", aliases = ["w9", "rolling-restart"])]
    W9,
    /// or join: other calls while a node joins and gets its share of much data
    #[value(name = "W10", aliases = ["w10", "join"])]
    W10,
    /// or scale: durable increments and memory, with any number of nodes and size of state
    #[value(name = "W11", aliases = ["w11", "scale"])]
    W11,
    /// or data: large states, a long list, SQL and workflows, three nodes
    #[value(name = "W12", aliases = ["w12", "data"])]
    W12,
    /// or backup: a backup under load, and its restore
    #[value(name = "W13", aliases = ["w13", "backup"])]
    W13,
    /// or full-restart: the outage when all three nodes are killed and started again, with much data
    #[value(name = "W14", aliases = ["w14", "full-restart"])]
    W14,
    /// or sleeping: wakes of sleeping actors whose files are not in memory, and awake actors beside them
    #[value(name = "W15", aliases = ["w15", "sleeping"])]
    W15,
    /// or budget: the memory of nodes with states of ten times their budget
    #[value(name = "W16", aliases = ["w16", "budget"])]
    W16,
    /// or neighbour: reads beside an actor with turns of 200 ms
    #[value(name = "W17", aliases = ["w17", "neighbour"])]
    W17,
    /// or images: finds and restores damaged actors under load, and exports and imports much data
    #[value(name = "W18", aliases = ["w18", "images"])]
    W18,
    /// or large: gigabytes in millions of actors, through restarts, a kill, a split, a join and a backup
    #[value(name = "W19", aliases = ["w19", "large"])]
    W19,
}

/// Options of the workloads.
#[derive(Debug, Clone, Args)]
pub(crate) struct Options {
    /// Workloads to run, in this order
    #[arg(value_enum, required_unless_present = "smoke")]
    pub(crate) workloads: Vec<Workload>,
    /// Duration of each run, without its warm-up
    #[arg(long, default_value = "10", value_parser = seconds, value_name = "SECONDS")]
    pub(crate) seconds: Duration,
    /// Duration of the warm-up before each run, which is not counted
    #[arg(long, default_value = "2", value_parser = seconds, value_name = "SECONDS")]
    pub(crate) warmup: Duration,
    /// Numbers of concurrent callers, with one run for each
    /// [default: 1,16,64,256; W3 1,64,256; W4 1,64; W5, W11, W12 and W19 256; W6 1,8; W8 to W10, W13, W14 and W18 32; W15 and W16 64; W17 1; open loop 256]
    #[arg(long, value_delimiter = ',', value_parser = clap::value_parser!(u32).range(1..=10_000), value_name = "N,..")]
    pub(crate) callers: Option<Vec<u32>>,
    /// Transports of the calls
    #[arg(long, value_enum, value_delimiter = ',', default_value = "quic,http")]
    pub(crate) via: Vec<Via>,
    /// Actors that W1, W2 and W3 call: a single one (hot), or many (spread)
    #[arg(long, value_enum, value_delimiter = ',', default_value = "hot,spread")]
    pub(crate) shape: Vec<Shape>,
    /// Number of actors in a spread run; the targets apply to 10,000
    #[arg(long, default_value_t = SPREAD as u32, value_parser = clap::value_parser!(u32).range(1..=10_000_000))]
    pub(crate) actors: u32,
    /// Open loop with this many operations per second, over all callers [default: closed loop; W19 1000]
    #[arg(long, value_parser = rate)]
    pub(crate) open_rate: Option<f64>,
    /// Number of nodes for W3, W4, W6, W7, W11, W13 and W18: 1, or 3 to 9
    #[arg(long, default_value = "3", value_parser = nodes)]
    pub(crate) nodes: u32,
    /// Number of shards; 0: as a new cluster has by default
    #[arg(long, default_value_t = 0, value_parser = clap::value_parser!(u32).range(0..=1024))]
    pub(crate) shards: u32,
    /// A setting of all nodes, such as `storage.engine=redb`; can be repeated
    #[arg(long = "set", value_parser = setting, value_name = "SECTION.NAME=VALUE")]
    pub(crate) settings: Vec<Setting>,
    /// Numbers of idle actors for W5, ascending, with one measurement for each
    #[arg(
        long,
        value_delimiter = ',',
        default_value = "100000,1000000",
        value_name = "N,.."
    )]
    pub(crate) memory: Vec<u64>,
    /// Number of timers for W7, each in its own actor
    #[arg(long, default_value_t = 10_000, value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    pub(crate) timers: u32,
    /// Number of connections for W6; `ulimit -n` must allow as many, because one process opens all of them
    #[arg(long, default_value_t = 1000, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    pub(crate) connections: u32,
    /// Number of owners that W8 kills, and W9 and W19 restart
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..=1000))]
    pub(crate) kills: u32,
    /// MiB of data in the cluster of W10, W13, W14 and W18; in W10, the new node gets about two thirds
    #[arg(long, default_value_t = 1536, value_parser = clap::value_parser!(u32).range(1..=1 << 20))]
    pub(crate) data_mib: u32,
    /// Folder for the backups of W13 and W19 [default: that of --dir]
    #[arg(long)]
    pub(crate) backup_dir: Option<PathBuf>,
    /// Size of each state in W11, in bytes
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u32).range(18..=512 << 10))]
    pub(crate) state_bytes: u32,
    /// Multiplications that each increment of W11 computes
    #[arg(long, default_value_t = 0, value_parser = clap::value_parser!(u32).range(..=100_000_000))]
    pub(crate) work: u32,
    /// What W12 measures
    #[arg(
        long,
        value_enum,
        value_delimiter = ',',
        default_value = "records4k,records64k,append,push,sql,steps,query"
    )]
    pub(crate) data: Vec<Kind>,
    /// Multiplies the records in the actors of W12, and the actors of W16
    #[arg(long, default_value_t = 1.0, value_parser = rate, value_name = "FACTOR")]
    pub(crate) data_times: f64,
    /// Number of sleeping actors in W15
    #[arg(long, default_value_t = 200_000, value_parser = clap::value_parser!(u32).range(1..=10_000_000))]
    pub(crate) sleepers: u32,
    /// Skews of the keys in W15, with one run for each: the exponent of a Zipf distribution, from 0 (uniform) to 0.99
    #[arg(long, value_delimiter = ',', default_value = "0,0.9", value_parser = skew, value_name = "S,..")]
    pub(crate) skew: Vec<f64>,
    /// The memory budget of each node in MiB [default: W15 and W16 256; W19 1024]
    #[arg(long, value_parser = clap::value_parser!(u32).range(128..=1 << 20))]
    pub(crate) budget_mib: Option<u32>,
    /// Number of actors in W19
    #[arg(long, default_value_t = 2_000_000, value_parser = clap::value_parser!(u32).range(1..=100_000_000))]
    pub(crate) large_actors: u32,
    /// Size of each value that W19 writes, in bytes
    #[arg(long, default_value_t = 2000, value_parser = clap::value_parser!(u32).range(16..=64 << 10))]
    pub(crate) value_bytes: u32,
    /// A program `clinch` of any release, which W19 runs as its nodes [default: this program]
    #[arg(long, value_name = "FILE")]
    pub(crate) program: Option<PathBuf>,
    /// Give each node a model of a cloud volume (1 ms, 3,000 IOPS, 125 MiB/s), whose content is in memory; needs root
    #[arg(long)]
    pub(crate) volumes: bool,
    /// Round trip between nodes, from 4 to 50
    #[arg(long, value_parser = milliseconds, value_name = "MS")]
    pub(crate) delay_ms: Option<Duration>,
    /// File to which the lines of JSON are appended
    #[arg(long)]
    pub(crate) out: Option<PathBuf>,
    /// Folder for the data of the clusters, which must be on a disk [default: the system's temporary folder]
    #[arg(long)]
    pub(crate) dir: Option<PathBuf>,
    /// Run all workloads (or the given ones) at a small size, and fail if one has an error or no response
    #[arg(long)]
    pub(crate) smoke: bool,
}

/// A value for the configuration file of the nodes.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Setting {
    pub(crate) section: String,
    pub(crate) name: String,
    pub(crate) value: toml::Value,
}

impl Options {
    /// The given options, or small values for a smoke test.
    pub(crate) fn resolved(self) -> Self {
        if !self.smoke {
            return self;
        }
        let all = Workload::value_variants().to_vec();
        Self {
            workloads: if self.workloads.is_empty() {
                all
            } else {
                self.workloads
            },
            seconds: Duration::from_millis(500),
            warmup: Duration::from_millis(200),
            callers: Some(self.callers.unwrap_or_else(|| vec![8])),
            actors: 200,
            memory: vec![500, 2000],
            timers: 100,
            connections: 20,
            kills: 1,
            sleepers: 200,
            large_actors: 500,
            data_mib: 8,
            data_times: 0.01,
            ..self
        }
    }

    /// The number of callers in each run.
    pub(crate) fn callers_or(&self, default: &[usize]) -> Vec<usize> {
        match (&self.callers, self.open_rate) {
            (Some(callers), _) => callers.iter().map(|&n| n as usize).collect(),
            (None, Some(_)) => vec![OPEN_CALLERS],
            (None, None) => default.to_vec(),
        }
    }

    /// The memory budget in W15 and W16.
    pub(crate) fn small_budget_mib(&self) -> u32 {
        self.budget_mib.unwrap_or(256)
    }

    /// Pace and duration of the runs.
    pub(crate) fn plan(&self) -> Plan {
        let pace = self.open_rate.map_or(Pace::Closed, Pace::Open);
        Plan {
            pace,
            warmup: self.warmup,
            window: self.seconds,
        }
    }
}

pub(crate) fn seconds(text: &str) -> Result<Duration, String> {
    let seconds: f64 = text.parse().map_err(|e| format!("{e}"))?;
    if seconds > 0.0 && seconds <= SECONDS_MAX {
        Ok(Duration::from_secs_f64(seconds))
    } else {
        Err(format!("must be more than 0 and at most {SECONDS_MAX}"))
    }
}

fn milliseconds(text: &str) -> Result<Duration, String> {
    let ms = text.parse::<f64>().ok().filter(|ms| (4.0..=50.0).contains(ms));
    Ok(Duration::from_secs_f64(
        ms.ok_or("must be a number from 4 to 50: the timers are too coarse for less")? / 1000.0,
    ))
}

fn skew(text: &str) -> Result<f64, String> {
    let skew = text.parse().ok().filter(|skew| (0.0..=0.99).contains(skew));
    Ok(skew.ok_or("must be a number from 0 to 0.99")?)
}

fn setting(text: &str) -> Result<Setting, String> {
    let parts = text.split_once('=');
    let parts = parts.and_then(|(key, value)| Some((key.trim().split_once('.')?, value.trim())));
    let ((section, name), value) = parts.ok_or("must be like storage.cache-mib=64")?;
    Ok(Setting {
        section: section.into(),
        name: name.into(),
        // The shell removes the quotes of a text.
        value: value.parse().unwrap_or_else(|_| value.into()),
    })
}

fn rate(text: &str) -> Result<f64, String> {
    let rate: f64 = text.parse().map_err(|e| format!("{e}"))?;
    if (0.01..=10_000_000.0).contains(&rate) {
        Ok(rate)
    } else {
        Err("must be from 0.01 to 10,000,000 operations per second".into())
    }
}

fn nodes(text: &str) -> Result<u32, String> {
    match text.parse() {
        Ok(nodes @ (1 | 3..=9)) => Ok(nodes),
        _ => Err("must be 1, or 3 to 9".into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(arguments: &[&str]) -> Result<Options, clap::Error> {
        let cli = Cli::try_parse_from(std::iter::once("clinch-bench").chain(arguments.iter().copied()))?;
        Ok(cli.options.resolved())
    }

    #[test]
    fn lists_and_defaults_are_read() {
        let options = parse(&[
            "W1",
            "w2",
            "--callers",
            "1,64",
            "--via",
            "http",
            "--seconds",
            "0.5",
        ])
        .unwrap();
        assert_eq!(options.workloads, [Workload::W1, Workload::W2]);
        assert_eq!(options.callers_or(&[7]), [1, 64]);
        assert_eq!((options.via.as_slice(), options.nodes), (&[Via::Http][..], 3));
        assert_eq!(parse(&["W1"]).unwrap().callers_or(&[7]), [7]);
        let open = parse(&["W1", "--open-rate", "100"]).unwrap();
        assert_eq!(
            (open.callers_or(&[7]), open.plan().pace),
            (vec![OPEN_CALLERS], Pace::Open(100.0))
        );
    }

    #[test]
    fn a_setting_is_a_value_of_toml_or_else_a_text() {
        let options = parse(&[
            "W1",
            "--set",
            "storage.engine=redb",
            "--set",
            "storage.cache-mib = 64",
        ]);
        let values: Vec<_> = options.unwrap().settings.into_iter().map(|s| s.value).collect();
        assert_eq!(values, ["redb".into(), toml::Value::from(64)]);
    }

    #[test]
    fn what_cannot_be_measured_is_refused() {
        let refused: [&[&str]; 8] = [
            &["W1", "--set", "engine=redb"],
            &[],
            &["W0"],
            &["W1", "--callers", "0"],
            &["W1", "--seconds", "0"],
            &["W1", "--seconds", "nan"],
            &["W1", "--open-rate", "-1"],
            &["W3", "--nodes", "2"],
        ];
        for arguments in refused {
            assert!(parse(arguments).is_err(), "{arguments:?}");
        }
    }

    #[test]
    fn a_smoke_test_runs_everything_and_a_node_needs_no_workload() {
        assert_eq!(
            parse(&["--smoke"]).unwrap().workloads.len(),
            Workload::value_variants().len()
        );
        let cli = Cli::try_parse_from(["clinch-bench", "start", "--config", "x.toml"]).unwrap();
        assert!(matches!(cli.command, Some(Command::Start { .. })));
    }
}
