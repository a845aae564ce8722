//! `jepsen-like-tests real`: faults and operator's commands on a cluster of real processes, for a given time.
//!
//! A run consists of rounds. Each has a new cluster and a history of its own, so memory and the time of the check do not grow with
//! the run. The first round that breaks a law ends the run, and its files are kept.
//! Invariant: every fault is one that the cluster promises to survive. So each finding is a fault of the program.

mod clients;
mod faults;
mod finding;
mod net;
mod page;
mod payments;
mod site;
mod timeline;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use clap::{Args, ValueEnum as _};
use clinch_harness::faults::{Deck, disk};
use futures_util::TryFutureExt as _;
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::Instant;

use crate::checkers;
use crate::history::Recorder;
use crate::workload::Calls;
use clients::Clients;
use faults::{Fault, Nemesis};
use finding::Finding;
use net::Wiring;
use payments::PaymentArgs;
pub use site::SERVE;
use site::{Program, Site};
use timeline::Timeline;

/// Time after which a round begins no further fault.
const ROUND_MAX: Duration = Duration::from_secs(300);
/// Maximum length of a run, in minutes.
const MINUTES_MAX: f64 = 24.0 * 60.0;

/// Inject faults into a cluster of real processes, and check what its clients saw
#[derive(Debug, Args)]
#[command(after_help = "Exit status: 0 if no law was broken, 1 if one was, 2 if the run could not be made.")]
pub struct RealArgs {
    /// Minutes for which faults begin; the last one is finished
    #[arg(long, default_value = "1", value_parser = minutes)]
    minutes: Duration,
    /// Repeats the order of the faults and their victims, but not their timing; default: a random one
    #[arg(long)]
    seed: Option<u64>,
    /// The nodes' program: `clinch`, or one that calls `clinch::cli::main_with`; default: this one
    #[arg(long, value_name = "PATH")]
    program: Option<PathBuf>,
    /// `clinch` of the last release; in two rounds of five, the nodes with odd ids run it
    #[arg(long, value_name = "PATH")]
    released: Option<PathBuf>,
    /// Only these faults, separated by commas; default: all
    #[arg(long, value_delimiter = ',')]
    faults: Vec<Fault>,
    /// How the nodes are connected; default: namespaces if this machine allows them
    #[arg(long)]
    network: Option<Wiring>,
    /// An empty or new folder for the page, and for data and logs; default: a new temporary one
    #[arg(long)]
    dir: Option<PathBuf>,
    #[command(flatten)]
    payments: PaymentArgs,
}

fn minutes(text: &str) -> Result<Duration, String> {
    let number = text.parse::<f64>().ok().filter(|n| *n > 0.0 && *n <= MINUTES_MAX);
    let number = number.ok_or(format!("must be a number above 0 and at most {MINUTES_MAX}"))?;
    Ok(Duration::from_secs_f64(number * 60.0))
}

/// What a run has done and found.
struct Run {
    seed: u64,
    program: Program,
    released: Option<Program>,
    wiring: Wiring,
    payments: PaymentArgs,
    faults: Vec<Fault>,
    rounds: u64,
    timeline: Timeline,
    findings: Vec<Finding>,
}

impl RealArgs {
    /// Runs the faults, writes the page, and prints the verdict.
    ///
    /// # Errors
    /// When the run cannot be made on this machine, or is interrupted.
    pub fn run(self) -> anyhow::Result<ExitCode> {
        let program = Program::of(self.program.as_deref())?;
        let released = self
            .released
            .as_deref()
            .map(|path| Program::of(Some(path)))
            .transpose()?;
        let wiring = Wiring::enter(self.network)?;
        let seed = self.seed.unwrap_or_else(|| rand::random::<u32>().into());
        let dir = folder(self.dir.as_deref(), seed)?;
        let is_chosen = !self.faults.is_empty();
        let mut faults = if is_chosen {
            self.faults
        } else {
            Fault::value_variants().to_vec()
        };
        if !is_chosen && self.payments.rivetkit.is_none() {
            faults.retain(|fault| !fault.needs_runners());
        }
        if wiring == Wiring::Relays {
            let is_needed = is_chosen && faults.iter().any(|fault| fault.needs_namespaces());
            ensure!(!is_needed, "faults with new addresses need --network namespaces");
            faults.retain(|fault| !fault.needs_namespaces());
        }
        let library = disk::build(&dir);
        if let Err(error) = &library {
            ensure!(
                !is_chosen || !faults.iter().any(|fault| fault.needs_library()),
                "{error:#}"
            );
            println!("no faults of disks and clocks: {error:#}");
            faults.retain(|fault| !fault.needs_library());
        }
        println!(
            "seed {seed}, {}, {wiring}, files in {}",
            program.path.display(),
            dir.display()
        );
        let mut run = Run {
            seed,
            program,
            released,
            wiring,
            faults,
            payments: self.payments,
            rounds: 0,
            timeline: Timeline::default(),
            findings: Vec::new(),
        };
        tokio::runtime::Runtime::new()?.block_on(async {
            let mut terminate = signal(SignalKind::terminate())?;
            let rounds = Box::pin(run.rounds(self.minutes, &dir, library.ok()));
            // Dropping a round ends its processes.
            tokio::select! {
                ended = rounds => ended,
                _ = tokio::signal::ctrl_c() => anyhow::bail!("interrupted: there is no verdict"),
                _ = terminate.recv() => anyhow::bail!("terminated: there is no verdict"),
            }
        })?;
        let page = dir.join("report.html");
        std::fs::write(&page, page::of(&run)).with_context(|| format!("writing {}", page.display()))?;
        for finding in &run.findings {
            println!("{finding}");
        }
        println!("{}\npage: {}", run.verdict(), page.display());
        Ok(ExitCode::from(u8::from(!run.findings.is_empty())))
    }
}

/// Creates the folder of a run.
fn folder(given: Option<&Path>, seed: u64) -> anyhow::Result<PathBuf> {
    let Some(dir) = given else {
        let prefix = format!("clinch-real-{seed}-");
        return Ok(tempfile::Builder::new().prefix(&prefix).tempdir()?.keep());
    };
    let what = || format!("--dir {}", dir.display());
    std::fs::create_dir_all(dir).with_context(what)?;
    let is_empty = std::fs::read_dir(dir).with_context(what)?.next().is_none();
    ensure!(is_empty, "{} is not empty: give an empty or a new folder", what());
    Ok(std::path::absolute(dir)?)
}

impl Run {
    async fn rounds(&mut self, time: Duration, dir: &Path, library: Option<PathBuf>) -> anyhow::Result<()> {
        let (clock, mut deck) = (Recorder::default(), Deck::new(self.faults.clone(), self.seed));
        let mut left = time;
        while !left.is_zero() && self.findings.is_empty() {
            self.rounds += 1;
            let dir = dir.join(format!("round-{}", self.rounds));
            let seed = self.seed.wrapping_mul(1000).wrapping_add(self.rounds);
            let released = self
                .released
                .clone()
                .filter(|_| [1, 3].contains(&(self.rounds % 5)));
            let site = Site::start(&dir, (&self.program, released), self.wiring, library.clone()).await;
            let site = site
                .with_context(|| format!("the cluster does not start; its logs are in {}", dir.display()))?;
            let clock = clock.clone();
            let calls = Calls::on(seed, Recorder::on_clock(move || clock.now_ns()));
            let took = self
                .round(&site, &calls, &mut deck, seed, left.min(ROUND_MAX))
                .await?;
            left = left.saturating_sub(took);
            site.end().await;
            self.findings.extend(site.panics());
            if self.findings.is_empty() {
                std::fs::remove_dir_all(&dir)?;
            } else {
                calls.recorder.save(&dir.join("history.jsonl"))?;
                println!("history, logs and data: {}", dir.display());
            }
        }
        Ok(())
    }

    /// Injects faults for this time, and checks the history. Returns how long the faults took.
    async fn round(
        &mut self,
        site: &Site,
        calls: &Calls,
        deck: &mut Deck<Fault>,
        seed: u64,
        time: Duration,
    ) -> anyhow::Result<Duration> {
        let payments = self.payments.start(site, &self.program.path).await?;
        let mut clients = Clients::start(site, calls, site.has_own_program(), payments, seed).await?;
        let nemesis = Nemesis::new(site, &clients, calls, seed);
        let begun = Instant::now();
        let faults = async {
            nemesis.recover().await?;
            loop {
                nemesis.strike(deck.draw()).await?;
                if begun.elapsed() >= time {
                    return anyhow::Ok(());
                }
            }
        };
        let struck = Box::pin(faults).await;
        let took = begun.elapsed();
        let spans = nemesis.spans();
        let ended = match struck {
            Ok(()) => clients.end().and_then(|()| site.verify()).await,
            Err(error) => Err(error),
        };
        clients.stop().await;
        let operations = calls.recorder.operations();
        let recoveries = spans
            .iter()
            .filter(|span| span.fault == Fault::LostQuorum)
            .count();
        let check = |history: &[_]| checkers::check_recovered(history, recoveries).violations;
        self.timeline.add(&operations, spans);
        let mut violations = check(&operations);
        if let Err(error) = ended {
            // Any other error is one of this program or of the machine.
            self.findings.push(error.downcast::<Finding>()?);
            violations.retain(|violation| !finding::needs_the_end(violation.law));
        }
        self.findings
            .extend(finding::smallest(&operations, &violations, check));
        self.findings
            .sort_by_key(|finding| (finding.history.is_empty(), finding.history.len()));
        Ok(took)
    }

    /// How often each fault of the run has occurred.
    fn counts(&self) -> BTreeMap<Fault, usize> {
        let count = |fault: Fault| {
            self.timeline
                .spans
                .iter()
                .filter(|span| span.fault == fault)
                .count()
        };
        self.faults.iter().map(|fault| (*fault, count(*fault))).collect()
    }

    /// The result in one or two sentences.
    fn verdict(&self) -> String {
        let [acknowledged, failed, unknown] = self.timeline.totals();
        let done = format!(
            "Faults: {} in {} s. Calls: {acknowledged} acknowledged, {failed} failed, {unknown} with an unknown outcome. Seed: {}.",
            self.timeline.spans.len(),
            self.timeline.seconds.len(),
            self.seed
        );
        let counts = self.counts().into_iter();
        let missing: Vec<String> = counts
            .filter(|(_, count)| *count == 0)
            .map(|(fault, _)| fault.to_string())
            .collect();
        match self.findings.first() {
            Some(finding) => format!("BROKEN: {}. {done}", finding.law),
            None if missing.is_empty() => format!("CLEAN: no law was broken. {done}"),
            None => format!(
                "CLEAN: no law was broken. {done} The run was too short for: {}.",
                missing.join(", ")
            ),
        }
    }
}
