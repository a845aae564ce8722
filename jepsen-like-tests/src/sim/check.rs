//! `jepsen-like-tests check`: the short run of the simulator that every change must pass.
//!
//! Invariants: the same sources get the same seeds and the same planted bugs, so a second run cannot hide a failure. The test that runs are
//! repeatable comes first, because all other results depend on it.
//! Each red seed and each missed bug gets a line `FAIL …`, which the gate repeats in its totals.

use std::path::Path;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::ensure;
use clap::Args;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::bugs::{BUGS, Bug};
use super::cli::{CorpusArgs, SimArgs, Totals, processes};
use super::planted::PlantedArgs;
use super::rates::{Demand, demand};
use super::sources;
use super::summary::Summary;

/// Number of parts in which the planted bugs are tried.
const PARTS: usize = 4;
/// The first seed lies in this range, far above the seeds that have faults of their own.
const FIRST_SEEDS: std::ops::Range<u64> = 1_000_000_000_000..10_000_000_000_000;

/// Run repeated seeds, new seeds, the corpus and a quarter of the planted bugs
#[derive(Debug, Clone, Args)]
pub struct CheckArgs {
    /// First of the new seeds; default: from a hash of the sources
    #[arg(long, value_parser = clap::value_parser!(u64).range(..u64::MAX / 2))]
    seed: Option<u64>,
    /// The quarter of the planted bugs, 1 to 4; default: from the first seed
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..=PARTS as u64))]
    part: Option<u64>,
    /// Number of new seeds
    #[arg(long, default_value_t = 52)]
    seeds: u64,
    /// Number of these seeds that are run twice, and must have equal traces
    #[arg(long, default_value_t = 3)]
    twice: u64,
    /// Minutes for the planted bugs, after which no further one is tried; default: no limit
    #[arg(long)]
    minutes: Option<u64>,
    /// Number of concurrent processes; default: one for each processor
    #[arg(long)]
    jobs: Option<usize>,
}

impl CheckArgs {
    /// Runs all parts of the check.
    ///
    /// # Errors
    /// When processes cannot be started, a run is not repeatable, or the corpus cannot be read.
    pub fn run(self) -> anyhow::Result<ExitCode> {
        let begun = Instant::now();
        let first = self.seed.map_or_else(seed_of_sources, Ok)?;
        let part = self.part.unwrap_or(1 + first % PARTS as u64);
        // Fails for a bug without a rate, also in another part.
        let demands: Vec<Option<Demand>> = BUGS
            .iter()
            .map(|bug| demand(bug.name))
            .collect::<Result<_, _>>()?;
        println!("the same check again: jepsen-like-tests check --seed {first} --part {part}");
        let args = SimArgs::of_bug(None, &[], self.jobs);
        let last = first + self.seeds.max(self.twice) - 1;
        println!(
            "fresh: seeds {first} to {last}, the first {} of them twice",
            self.twice
        );
        let judge = |summary: &Summary| {
            if !summary.broken.is_empty() {
                args.tell(summary);
            }
        };
        let (twice, once): (Vec<u64>, Vec<u64>) = (first..=last).partition(|seed| seed - first < self.twice);
        // Fails when two runs of a seed differ.
        let mut fresh = args.clone().twice().many(&twice, judge)?;
        fresh.summaries.extend(args.many(&once, judge)?.summaries);
        println!("{}", fresh.text());
        let mut passed = is_sound(&fresh);

        println!("corpus:");
        passed &= is_sound(&CorpusArgs::new(self.jobs).totals()?);

        passed &= self.bugs(usize::try_from(part - 1)?, &demands)?;
        println!("{:.0} s in all", begun.elapsed().as_secs_f64());
        Ok(if passed {
            ExitCode::SUCCESS
        } else {
            ExitCode::FAILURE
        })
    }

    /// Tries the required bugs of one part, several at the same time. A miss of a rare bug would prove nothing.
    fn bugs(&self, part: usize, demands: &[Option<Demand>]) -> anyhow::Result<bool> {
        println!("planted: one bug in {PARTS}, from number {}", part + 1);
        ensure!(
            cfg!(feature = "planted"),
            "the check needs a program built with --features planted"
        );
        let (begun, limit) = (
            Instant::now(),
            self.minutes.map_or(Duration::MAX, Duration::from_mins),
        );
        let mut required = Vec::new();
        for (bug, demand) in BUGS.into_iter().zip(demands).skip(part).step_by(PARTS) {
            match demand {
                Some(demand) => required.push((bug, *demand)),
                None => println!("  {}: not tried, because few seeds detect it", bug.name),
            }
        }
        let misses: f64 = required.iter().map(|(_, demand)| demand.miss).sum();
        println!("  probability that a correct simulator misses a required bug: {misses:.0e}");
        let waiting = Mutex::new(required.into_iter().enumerate());
        let work = || {
            let mut caught_all = true;
            for (index, (bug, demand)) in std::iter::from_fn(|| waiting.lock().next()) {
                if index > 0 && begun.elapsed() > limit {
                    println!("  {}: not tried for lack of time", bug.name);
                } else {
                    caught_all &= is_detected(bug, demand)?;
                }
            }
            anyhow::Ok(caught_all)
        };
        std::thread::scope(|scope| {
            let threads: Vec<_> = (0..processes(self.jobs)?).map(|_| scope.spawn(work)).collect();
            threads.into_iter().try_fold(true, |caught_all, thread| {
                Ok(caught_all & thread.join().expect("trying a bug does not panic")?)
            })
        })
    }
}

/// Tries a required bug, and prints the result.
fn is_detected(bug: Bug, demand: Demand) -> anyhow::Result<bool> {
    let score = PlantedArgs::one_by_one(demand.seeds).hunt(bug, &[], |_| Ok(()))?;
    println!("  {}", score.line());
    let is_missed = demand.is_missed_by(&score);
    if is_missed {
        println!("FAIL {}", demand.complaint(bug.name));
    }
    Ok(!is_missed)
}

fn seed_of_sources() -> anyhow::Result<u64> {
    let hash = sources::hash(Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/..")))?;
    Ok(FIRST_SEEDS.start + hash as u64 % (FIRST_SEEDS.end - FIRST_SEEDS.start))
}

/// Whether no seed broke a law. Names those that did.
fn is_sound(totals: &Totals) -> bool {
    for line in totals.red() {
        println!("FAIL {line}");
    }
    totals.is_sound()
}
