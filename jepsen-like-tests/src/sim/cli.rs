//! `jepsen-like-tests sim`: runs many seeds, each in its own process, and prints their results.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::process::{Command, ExitCode, Stdio};
use std::sync::mpsc;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use clap::Args;

pub use super::totals::Totals;
use super::{Fault, Options, Summary, places, run};

/// Simulate whole clusters in virtual time; the seed determines everything
#[derive(Debug, Clone, Args)]
#[command(
    after_help = "Example: jepsen-like-tests sim --seeds 100\n         jepsen-like-tests sim --seed 42 --minutes 2"
)]
pub struct SimArgs {
    /// Number of seeds to run
    #[arg(long, default_value_t = 1)]
    seeds: u64,
    /// First seed; default: a new one, which is printed
    #[arg(long)]
    seed: Option<u64>,
    /// Simulated minutes with faults, for each seed
    #[arg(long, default_value_t = 0.5)]
    minutes: f64,
    /// Only these faults, separated by commas; default: each seed chooses its faults
    #[arg(long, value_delimiter = ',')]
    faults: Vec<Fault>,
    /// The fault `place` cuts the power only at this place in the code
    #[arg(long)]
    pub(super) place: Option<String>,
    /// Number of concurrent processes; default: one for each processor
    #[arg(long)]
    jobs: Option<usize>,
    /// Run each seed twice, and fail if the traces differ
    #[arg(long)]
    twice: bool,
    /// Folder for the histories of runs that break a law
    #[arg(long, default_value = "target/sim")]
    histories: PathBuf,
    /// Keep the history of every run
    #[arg(long)]
    keep: bool,
    /// Write every event of a single seed to this file, to compare two runs
    #[arg(long)]
    trace: Option<PathBuf>,
    /// Planted bug to activate (needs the feature `planted`)
    #[arg(long)]
    bug: Option<String>,
    /// Print only one line of JSON for a single seed: for the child processes
    #[arg(long, hide = true)]
    child: bool,
}

/// Run the seeds that broke a law in the past
#[derive(Debug, Clone, Args)]
pub struct CorpusArgs {
    /// File with the seeds
    #[arg(long, default_value = "jepsen-like-tests/corpus/seeds.txt")]
    file: PathBuf,
    /// Whether to leave out the seeds that choose their own faults. After a change of the code, they are like any other seed.
    #[arg(skip)]
    needs_faults: bool,
    /// Number of concurrent processes; default: one for each processor
    #[arg(long)]
    jobs: Option<usize>,
}

/// Check a saved history: simulated and real runs have the same format, with one JSON object per line
#[derive(Debug, Clone, Args)]
pub struct HistoryArgs {
    /// The file
    file: PathBuf,
    /// Number of faults `lost-quorum` in its round
    #[arg(long, default_value_t = 0)]
    recoveries: usize,
}

impl HistoryArgs {
    /// Prints the results of all checkers.
    ///
    /// # Errors
    /// When the file is not a valid history.
    pub fn run(self) -> anyhow::Result<ExitCode> {
        let verdict = crate::checkers::check_recovered(&crate::history::load(&self.file)?, self.recoveries);
        println!("{verdict}");
        for violation in &verdict.violations {
            println!("  {violation}");
        }
        Ok(if verdict.violations.is_empty() {
            ExitCode::SUCCESS
        } else {
            ExitCode::FAILURE
        })
    }
}

impl CorpusArgs {
    /// The options for those seeds of this repository that name their faults.
    pub(super) fn with_faults(jobs: Option<usize>) -> Self {
        Self {
            file: concat!(env!("CARGO_MANIFEST_DIR"), "/corpus/seeds.txt").into(),
            needs_faults: true,
            jobs,
        }
    }

    /// Like [`CorpusArgs::totals`], with the exit code of the program.
    ///
    /// # Errors
    /// As [`CorpusArgs::totals`].
    pub fn run(self) -> anyhow::Result<ExitCode> {
        Ok(self.totals()?.verdict())
    }

    /// Runs every seed of the file. Each line begins with a seed, which `--faults A,B` may follow; the rest is a comment.
    ///
    /// # Errors
    /// When the file cannot be read or processes cannot be started.
    pub fn totals(self) -> anyhow::Result<Totals> {
        let what = || format!("the corpus {}", self.file.display());
        let text = std::fs::read_to_string(&self.file).with_context(what)?;
        let lines = text
            .lines()
            .filter(|line| !line.trim().is_empty() && !line.starts_with('#'));
        let mut by_faults: BTreeMap<Vec<Fault>, Vec<u64>> = BTreeMap::new();
        for line in lines {
            let words: Vec<&str> = line.split_whitespace().collect();
            let faults = match words[1..] {
                ["--faults", names, ..] => names.split(',').map(str::parse).collect(),
                _ if self.needs_faults => continue,
                _ => Ok(Vec::new()),
            };
            let faults = faults.map_err(anyhow::Error::msg).with_context(what)?;
            by_faults
                .entry(faults)
                .or_default()
                .push(words[0].parse().with_context(what)?);
        }
        let mut totals = Totals::default();
        for (faults, seeds) in by_faults {
            let args = SimArgs::of_bug(None, &faults, self.jobs);
            let ran = args.many(&seeds, |summary| {
                if !summary.broken.is_empty() {
                    args.tell(summary);
                }
            })?;
            totals.summaries.extend(ran.summaries);
        }
        println!("{}", totals.text());
        Ok(totals)
    }
}

impl SimArgs {
    /// Options for seeds with this bug and these faults, half a minute each. Without faults, each seed chooses them.
    pub(super) fn of_bug(bug: Option<&str>, faults: &[Fault], jobs: Option<usize>) -> Self {
        Self {
            seeds: 1,
            seed: None,
            minutes: 0.5,
            faults: faults.to_vec(),
            place: None,
            jobs,
            twice: false,
            histories: PathBuf::from("target/sim"),
            keep: false,
            trace: None,
            bug: bug.map(str::to_owned),
            child: false,
        }
    }

    /// Runs each seed twice.
    pub(super) fn twice(self) -> Self {
        Self { twice: true, ..self }
    }

    /// Prints the broken laws of a seed, and the command that repeats the run.
    pub(super) fn tell(&self, summary: &Summary) {
        println!("seed {}: {} laws broken", summary.seed, summary.broken.len());
        for broken in &summary.broken {
            println!("  {broken}");
        }
        for line in &summary.prefix {
            println!("    {line}");
        }
        if let Some(history) = &summary.history {
            println!("  history: {history}");
        }
        let (mut features, mut more) = ("", String::new());
        if !self.faults.is_empty() {
            more = format!(" --faults {}", names(&self.faults));
        }
        if let Some(place) = &self.place {
            more = format!("{more} --place {place}");
        }
        if let Some(bug) = &self.bug {
            features = " --features planted";
            more = format!("{more} --bug {bug}");
        }
        println!(
            "  again: cargo run -p jepsen-like-tests{features} -- sim --seed {} --minutes {}{more}",
            summary.seed, self.minutes
        );
    }

    /// Runs the seeds and prints their results.
    ///
    /// # Errors
    /// When processes cannot be started, or a run is not repeatable.
    pub fn run(self) -> anyhow::Result<ExitCode> {
        if self.child {
            return self.run_child();
        }
        let first = match self.seed {
            Some(seed) => seed,
            None => fresh_seed()?,
        };
        let last = first + self.seeds.max(1) - 1;
        println!("seeds {first} to {last}, {} simulated minutes each", self.minutes);
        let totals = self.many(&(first..=last).collect::<Vec<_>>(), |summary| {
            if !summary.broken.is_empty() {
                self.tell(summary);
            }
        })?;
        println!("{}", totals.text());
        Ok(totals.verdict())
    }

    fn run_child(&self) -> anyhow::Result<ExitCode> {
        let seed = self.seed.context("--child needs --seed")?;
        ensure!(
            self.bug.is_none() || cfg!(feature = "planted"),
            "planted bugs need a program built with --features planted"
        );
        if std::env::var_os("RUST_LOG").is_some() {
            tracing_subscriber::fmt()
                .without_time()
                .with_writer(std::io::stderr)
                .with_env_filter(tracing_subscriber::EnvFilter::from_default_env())
                .init();
        }
        let options = Options {
            seed,
            time: Duration::from_secs_f64(self.minutes * 60.0),
            faults: (!self.faults.is_empty()).then(|| self.faults.iter().copied().collect()),
            place: self.place.as_deref().map(places::known).transpose()?,
            histories: Some(self.histories.clone()),
            keep: self.keep,
            bug: self.bug.clone(),
            trace: self.trace.clone(),
        };
        let summary = run(&options)?;
        println!("{}", serde_json::to_string(&summary)?);
        Ok(ExitCode::SUCCESS)
    }

    /// Runs these seeds, each in its own process. Calls `each` with every result as soon as it is available.
    ///
    /// # Errors
    /// When processes cannot be started, or two runs of a seed differ.
    pub fn many(&self, seeds: &[u64], mut each: impl FnMut(&Summary)) -> anyhow::Result<Totals> {
        let jobs = processes(self.jobs)?;
        let mut waiting: Vec<u64> = seeds.iter().rev().copied().collect();
        if self.twice {
            waiting = waiting.into_iter().flat_map(|seed| [seed, seed]).collect();
        }
        let ((ends, ended), mut running) = (mpsc::channel(), 0);
        let mut totals = Totals::default();
        let mut traces: BTreeMap<u64, String> = BTreeMap::new();
        loop {
            while running < jobs
                && let Some(seed) = waiting.pop()
            {
                let (child, ends) = (self.spawn(seed)?, ends.clone());
                #[expect(
                    clippy::disallowed_methods,
                    reason = "it waits for a process, outside of any simulation"
                )]
                std::thread::spawn(move || ends.send((seed, child.wait_with_output())));
                running += 1;
            }
            if running == 0 {
                totals.summaries.sort_by_key(|summary| summary.seed);
                return Ok(totals);
            }
            // Some seeds take ten times as long as others, so the next one begins when any has ended.
            let (seed, output) = ended.recv()?;
            let output = output?;
            running -= 1;
            let text = String::from_utf8_lossy(&output.stdout);
            let parsed = text
                .lines()
                .last()
                .and_then(|line| serde_json::from_str::<Summary>(line).ok());
            let summary = parsed.unwrap_or_else(|| Summary::of_death(seed, &output.status.to_string()));
            ensure!(
                summary.repeatable,
                "the randomness of this system cannot be controlled, so runs are not repeatable"
            );
            if let Some(former) = traces.insert(seed, summary.trace.clone()) {
                ensure!(
                    former == summary.trace,
                    "two runs of seed {seed} differ: trace {former} and {}",
                    summary.trace
                );
                println!(
                    "seed {seed}: twice the trace {former} ({} events)",
                    summary.events
                );
                continue;
            }
            each(&summary);
            totals.summaries.push(summary);
        }
    }

    fn spawn(&self, seed: u64) -> anyhow::Result<std::process::Child> {
        let mut command = Command::new(std::env::current_exe()?);
        command.args(["sim", "--child", "--seed", &seed.to_string()]);
        command.args(["--minutes", &self.minutes.to_string()]);
        if !self.faults.is_empty() {
            command.arg("--faults").arg(names(&self.faults));
        }
        if let Some(place) = &self.place {
            command.args(["--place", place]);
        }
        if let Some(bug) = &self.bug {
            command.args(["--bug", bug]);
        }
        if let Some(trace) = &self.trace {
            command.arg("--trace").arg(trace);
        }
        if self.keep {
            command.arg("--keep");
        }
        command.arg("--histories").arg(&self.histories);
        command.stdout(Stdio::piped()).spawn().context("starting a run")
    }
}

/// The number of concurrent processes for the option `--jobs`.
pub(super) fn processes(jobs: Option<usize>) -> std::io::Result<usize> {
    Ok(match jobs {
        Some(jobs) => jobs.max(1),
        None => std::thread::available_parallelism()?.get(),
    })
}

fn names(faults: &[Fault]) -> String {
    faults.iter().map(|f| f.name()).collect::<Vec<_>>().join(",")
}

/// A new first seed: the seconds since 1970, so that every run of the program has other seeds.
#[expect(
    clippy::disallowed_methods,
    reason = "new seeds must differ in each run, so they need the real time"
)]
fn fresh_seed() -> anyhow::Result<u64> {
    let since = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH)?;
    Ok(since.as_secs() * 1000)
}
