//! Measures the tests: how many of the planted bugs they detect, and after how many seeds.
//!
//! Not here: the bugs (`bugs.rs`).

use std::collections::{BTreeMap, BTreeSet};

use anyhow::ensure;
use clap::Args;
use serde::{Deserialize, Serialize};

use super::Fault;
use super::bugs::{BUGS, Bug, LYING_DISK};
use super::cli::SimArgs;

/// Measure the tests: they must detect bugs that are planted in the product
#[derive(Debug, Clone, Args)]
#[command(after_help = "Example: cargo run -p jepsen-like-tests --features planted -- planted --third 1")]
pub struct PlantedArgs {
    /// Maximum number of seeds for a bug that is not detected
    #[arg(long, default_value_t = 100)]
    seeds: u64,
    /// First seed
    #[arg(long, default_value_t = FIRST)]
    seed: u64,
    /// Only these bugs, separated by commas
    #[arg(long, value_delimiter = ',')]
    only: Vec<String>,
    /// Stop at the first seed that detects a bug
    #[arg(long)]
    quick: bool,
    /// Try only every third bug, from this index on (0, 1 or 2), and stop at the first detection: for CI
    #[arg(long)]
    third: Option<usize>,
    /// Number of concurrent processes; default: one for each processor
    #[arg(long)]
    jobs: Option<usize>,
    /// Number of seeds that are tried together, if it is not the default.
    #[arg(skip)]
    batch: Option<u64>,
}

/// The default of the first seed.
pub(super) const FIRST: u64 = 700_000;
/// Number of detections after which the detection rate of a bug is known well enough.
const ENOUGH: u64 = 3;
/// Maximum number of seeds for a bug that was detected less often than that.
const SELDOM: u64 = 60;
/// Number of seeds that are tried together.
const BATCH: u64 = 4;
const BATCH_QUICK: u64 = 2;

/// A description of when the search for a bug ends. `most` is the number of seeds for a bug that is not detected.
pub(super) fn rule(most: u64, quick: bool) -> String {
    if quick {
        return format!(
            "Each on up to {most} seeds until it is noticed (`--quick`); {BATCH_QUICK} seeds at a time."
        );
    }
    let seldom = SELDOM.min(most);
    format!(
        "Each on up to {most} seeds until it is noticed, and on up to {seldom} until it was noticed {ENOUGH} times; {BATCH} seeds at a time."
    )
}

/// The result for one bug.
#[derive(Debug, Clone)]
pub struct Score {
    /// The bug.
    pub bug: Bug,
    /// Number of seeds that were tried.
    pub tried: u64,
    /// Number of these seeds that broke a law.
    pub caught: u64,
    /// The first of these, counted from 1.
    pub first: Option<u64>,
    /// The broken laws, each with the number of seeds.
    pub laws: BTreeMap<String, u64>,
    /// Number of syncs that reported success but did nothing.
    pub lies: u64,
}

/// The result of one seed for one bug.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Trial {
    /// The bug.
    pub bug: String,
    /// The seed.
    pub seed: u64,
    /// Names of the broken laws.
    pub laws: Vec<String>,
    /// Number of syncs that reported success but did nothing.
    pub lies: u64,
}

impl PlantedArgs {
    /// Options for all bugs, with at most this many seeds each.
    pub(super) fn new(seeds: u64, quick: bool, jobs: Option<usize>) -> Self {
        Self {
            seeds,
            seed: FIRST,
            only: Vec::new(),
            quick,
            third: None,
            jobs,
            batch: None,
        }
    }

    /// Options that run no seed after the first detection, for a caller that tries several bugs at the same time.
    pub(super) fn one_by_one(seeds: u64) -> Self {
        Self {
            batch: Some(1),
            ..Self::new(seeds, true, Some(1))
        }
    }

    /// The chosen bugs.
    ///
    /// # Errors
    /// When a name is unknown, or the program was built without planted bugs.
    pub(super) fn chosen(&self) -> anyhow::Result<Vec<Bug>> {
        ensure!(
            cfg!(feature = "planted"),
            "planted bugs need a program built with --features planted"
        );
        for name in &self.only {
            ensure!(BUGS.iter().any(|b| b.name == name), "there is no bug {name:?}");
        }
        let is_chosen = |(index, bug): &(usize, Bug)| {
            let named = self.only.is_empty() || self.only.iter().any(|name| name == bug.name);
            named && self.third.is_none_or(|third| index % 3 == third % 3)
        };
        let bugs = BUGS.into_iter().enumerate().filter(is_chosen);
        Ok(bugs.map(|(_, bug)| bug).collect())
    }

    /// Tries every chosen bug.
    ///
    /// # Errors
    /// When the name of a bug is unknown, or processes cannot be started.
    pub fn run(&self) -> anyhow::Result<Vec<Score>> {
        let mut scores = Vec::new();
        for bug in self.chosen()? {
            let score = self.hunt(bug, &[], |_| Ok(()))?;
            println!("{}", score.line());
            scores.push(score);
        }
        Ok(scores)
    }

    /// Tries one bug until its detection rate is known well enough. `known` has earlier results; `each` is called with
    /// every new one.
    pub(super) fn hunt(
        &self,
        bug: Bug,
        known: &[Trial],
        mut each: impl FnMut(&Trial) -> anyhow::Result<()>,
    ) -> anyhow::Result<Score> {
        let mut score = Score::of(bug, &[]);
        let planted = (bug.name != LYING_DISK).then_some(bug.name);
        let mut args = SimArgs::of_bug(planted, bug.faults, self.jobs);
        args.place = bug.place.map(str::to_owned);
        let quick = self.quick || self.third.is_some();
        let batch = self.batch.unwrap_or(if quick { BATCH_QUICK } else { BATCH });
        while !score.is_known(self.seeds, quick) {
            let from = self.seed + score.tried;
            let seeds = from..from + batch.min(self.seeds - score.tried);
            let of_seed = |seed: u64| known.iter().find(|t| t.bug == bug.name && t.seed == seed);
            let mut trials: Vec<Trial> = seeds.clone().filter_map(of_seed).cloned().collect();
            let new: Vec<u64> = seeds.clone().filter(|seed| of_seed(*seed).is_none()).collect();
            for summary in args.many(&new, |_| {})?.summaries {
                let trial = Trial {
                    bug: bug.name.into(),
                    seed: summary.seed,
                    laws: summary.broken.into_iter().map(|broken| broken.law).collect(),
                    lies: summary.fired.get(Fault::LyingSync.name()).copied().unwrap_or(0),
                };
                each(&trial)?;
                trials.push(trial);
            }
            for trial in &trials {
                score.note(trial, self.seed);
            }
        }
        Ok(score)
    }
}

impl Score {
    /// Sums up the results for this bug.
    pub(super) fn of(bug: Bug, known: &[Trial]) -> Self {
        let mut score = Self {
            bug,
            tried: 0,
            caught: 0,
            first: None,
            laws: BTreeMap::new(),
            lies: 0,
        };
        for trial in known.iter().filter(|trial| trial.bug == bug.name) {
            score.note(trial, FIRST);
        }
        score
    }

    fn is_known(&self, seeds: u64, quick: bool) -> bool {
        match self.caught {
            0 => self.tried >= seeds,
            few if few < ENOUGH && !quick => self.tried >= SELDOM.min(seeds),
            _ => true,
        }
    }

    fn note(&mut self, trial: &Trial, from: u64) {
        self.tried += 1;
        self.lies += trial.lies;
        if trial.laws.is_empty() {
            return;
        }
        let number = trial.seed - from + 1;
        self.caught += 1;
        self.first = Some(self.first.map_or(number, |first| first.min(number)));
        let distinct: BTreeSet<&String> = trial.laws.iter().collect();
        for law in distinct {
            *self.laws.entry(law.clone()).or_default() += 1;
        }
    }

    /// The result as a line of text.
    pub fn line(&self) -> String {
        let laws: Vec<String> = self.laws.iter().map(|(law, n)| format!("{law} ({n})")).collect();
        format!(
            "{}: {} of {} seeds, first {}: {}{}",
            self.bug.name,
            self.caught,
            self.tried,
            self.first.map_or("never".to_owned(), |n| format!("the {n}.")),
            laws.join(", "),
            self.lied()
        )
    }

    fn lied(&self) -> String {
        match self.lies {
            0 => String::new(),
            lies => format!(" ({lies} syncs lied)"),
        }
    }

    /// The result as a row of the table in the report.
    pub fn row(&self) -> String {
        let mut laws: Vec<(&String, &u64)> = self.laws.iter().collect();
        laws.sort_by_key(|(_, n)| std::cmp::Reverse(**n));
        let laws: Vec<&str> = laws.iter().take(2).map(|(law, _)| law.as_str()).collect();
        format!(
            "| `{}` | {} | {} of {} | {} | {}{} |",
            self.bug.name,
            self.bug.what,
            self.caught,
            self.tried,
            self.first.map_or("-".to_owned(), |n| n.to_string()),
            laws.join("; "),
            self.lied()
        )
    }
}
