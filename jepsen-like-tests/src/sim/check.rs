//! `jepsen-like-tests check`: the short run of the simulator that every change must pass.
//!
//! Invariants: the same sources get the same seeds and the same planted bugs, so a second run cannot hide a failure. The test that runs are
//! repeatable comes first, because all other results depend on it.
//! Each red seed and each missed bug gets a line `FAIL …`, which the gate repeats in its totals.

use std::process::ExitCode;
use std::time::Duration;

use anyhow::ensure;
use clap::Args;
use parking_lot::Mutex;
use rand::SeedableRng as _;
use rand::rngs::StdRng;
use rand::seq::SliceRandom as _;
use tokio::time::Instant;

use super::bugs::{BUGS, Bug};
use super::cli::{CorpusArgs, SimArgs, Totals, processes};
use super::planted::PlantedArgs;
use super::rates::{Demand, demand};
use super::sources;
use super::summary::Summary;

/// Number of parts in which the planted bugs are tried.
const PARTS: usize = 4;
/// Number of planted bugs that are tried if no part is named.
const SAMPLE: usize = 2;

/// Run repeated seeds, new seeds, the seeds of the corpus that name their faults, and two planted bugs
#[derive(Debug, Clone, Args)]
pub struct CheckArgs {
    /// First of the new seeds; default: from a hash of the sources
    #[arg(long, value_parser = clap::value_parser!(u64).range(..u64::MAX / 2))]
    seed: Option<u64>,
    /// Try this quarter of the planted bugs instead, 1 to 4
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..=PARTS as u64))]
    part: Option<u64>,
    /// Number of new seeds
    #[arg(long, default_value_t = 6)]
    seeds: u64,
    /// Number of these seeds that are run twice, and must have equal traces
    #[arg(long, default_value_t = 1)]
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
        let first = self.seed.map_or_else(sources::seed, Ok)?;
        let bugs = chosen(first, self.part)?;
        let part = self
            .part
            .map(|part| format!(" --part {part}"))
            .unwrap_or_default();
        println!(
            "the same check again: jepsen-like-tests check --seed {first} --seeds {}{part}",
            self.seeds
        );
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
        for line in fresh.too_rare() {
            println!("FAIL {line}");
            passed = false;
        }

        println!("corpus:");
        passed &= is_sound(&CorpusArgs::with_faults(self.jobs).totals()?);

        passed &= self.bugs(bugs)?;
        println!("{:.0} s in all", begun.elapsed().as_secs_f64());
        Ok(if passed {
            ExitCode::SUCCESS
        } else {
            ExitCode::FAILURE
        })
    }

    /// Tries these bugs, several at the same time.
    fn bugs(&self, required: Vec<(Bug, Demand)>) -> anyhow::Result<bool> {
        println!("planted: {} of {} bugs", required.len(), BUGS.len());
        ensure!(
            cfg!(feature = "planted"),
            "the check needs a program built with --features planted"
        );
        let (begun, limit) = (
            Instant::now(),
            self.minutes.map_or(Duration::MAX, Duration::from_mins),
        );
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

/// The required bugs of a part, or else a sample of all required bugs. A miss of a rare bug would prove nothing.
///
/// # Errors
/// When any bug has no rate.
fn chosen(seed: u64, part: Option<u64>) -> anyhow::Result<Vec<(Bug, Demand)>> {
    let mut required = Vec::new();
    for (index, bug) in BUGS.into_iter().enumerate() {
        let is_in_part = part.is_none_or(|part| (index % PARTS) as u64 == part - 1);
        required.extend(
            demand(bug.name)?
                .filter(|_| is_in_part)
                .map(|demand| (bug, demand)),
        );
    }
    if part.is_none() {
        required.shuffle(&mut StdRng::seed_from_u64(seed));
        required.truncate(SAMPLE);
    }
    Ok(required)
}

/// Whether no seed broke a law. Names those that did.
fn is_sound(totals: &Totals) -> bool {
    for line in totals.red() {
        println!("FAIL {line}");
    }
    totals.is_sound()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    fn names(seed: u64, part: Option<u64>) -> Vec<&'static str> {
        chosen(seed, part)
            .unwrap()
            .iter()
            .map(|(bug, _)| bug.name)
            .collect()
    }

    #[test]
    fn parts_and_samples_each_reach_every_required_bug() {
        let all = BUGS.iter().map(|bug| bug.name);
        let required: BTreeSet<_> = all.filter(|name| demand(name).unwrap().is_some()).collect();
        assert_eq!(
            required,
            (1..=PARTS as u64).flat_map(|part| names(0, Some(part))).collect()
        );
        assert_eq!(required, (0..600).flat_map(|seed| names(seed, None)).collect());
        assert_eq!(names(7, None).len(), SAMPLE);
    }
}
