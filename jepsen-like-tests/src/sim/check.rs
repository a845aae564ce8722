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
use tokio::time::Instant;

use super::bugs::BUGS;
use super::cli::{CorpusArgs, SimArgs, Totals};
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
        let demands: Vec<Demand> = BUGS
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

    /// Tries one part of the bugs.
    fn bugs(&self, part: usize, demands: &[Demand]) -> anyhow::Result<bool> {
        println!("planted: one bug in {PARTS}, from number {}", part + 1);
        ensure!(
            cfg!(feature = "planted"),
            "the check needs a program built with --features planted"
        );
        let (begun, limit) = (
            Instant::now(),
            self.minutes.map_or(Duration::MAX, Duration::from_mins),
        );
        let (mut caught_all, mut left_out, mut misses) = (true, Vec::new(), 0.0);
        for (index, bug) in BUGS.into_iter().enumerate().filter(|(i, _)| i % PARTS == part) {
            if index > part && begun.elapsed() > limit {
                left_out.push(bug.name);
                continue;
            }
            // The check fails only for missed bugs that the report detected in enough seeds. The others are tried and
            // reported, but must not block an unrelated change.
            let demand = demands[index];
            let score = PlantedArgs::new(demand.seeds, true, self.jobs).hunt(bug, &[], |_| Ok(()))?;
            let firm = if demand.is_firm {
                "required".to_owned()
            } else {
                format!("optional, missed with probability {:.2}", demand.miss)
            };
            println!("  {} [{firm}]", score.line());
            if demand.is_firm {
                misses += demand.miss;
            }
            if demand.is_missed_by(&score) {
                println!("FAIL {}", demand.complaint(bug.name));
                caught_all = false;
            }
        }
        println!("  probability that a correct simulator misses a required bug: {misses:.0e}");
        if !left_out.is_empty() {
            println!("  not tried for lack of time: {}", left_out.join(", "));
        }
        Ok(caught_all)
    }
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
