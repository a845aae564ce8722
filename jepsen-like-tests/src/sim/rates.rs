//! The detection rates of the planted bugs from the last report. They decide which bugs a short check requires.
//!
//! Invariant: a bug is required only if a correct simulator misses it with a probability below [`MISS_MAX`].

use std::fmt::Write as _;

use super::planted::Score;

/// Written by the report: for each bug, the number of seeds that detected it, and the number of seeds that were tried.
const RATES: &str = include_str!("../../corpus/rates.txt");
/// Minimum detection rate of a required bug, in percent of the seeds.
const SHARE_MIN: u64 = 10;
/// Maximum probability that a correct simulator misses a required bug. With a quarter of the bugs, a check fails
/// without a reason with a probability below 1 in 1,000.
const MISS_MAX: f64 = 5e-5;
/// Maximum number of seeds for one required bug.
const SEEDS_MAX: u64 = 600;

/// How a check tries a required bug. It fails if the bug is not detected.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) struct Demand {
    /// Maximum number of seeds.
    pub(super) seeds: u64,
    /// Probability that a simulator with the detection rate of the report misses the bug.
    pub(super) miss: f64,
}

impl Demand {
    /// Whether a check fails with this result.
    pub(super) fn is_missed_by(&self, score: &Score) -> bool {
        score.first.is_none_or(|first| first > self.seeds)
    }

    /// The message for a required bug that is missed.
    pub(super) fn complaint(&self, bug: &str) -> String {
        let seeds = self.seeds;
        format!("the planted bug {bug} is required, but none of the first {seeds} seeds detects it")
    }
}

/// Decides how a check tries this bug. `None` if too few seeds detect it to require it.
///
/// # Errors
/// When its rate was never measured.
pub(super) fn demand(bug: &str) -> anyhow::Result<Option<Demand>> {
    let (caught, tried) = rate(RATES, bug);
    anyhow::ensure!(
        (1..=tried).contains(&caught),
        "the planted bug {bug} has no row with a detection in jepsen-like-tests/corpus/rates.txt: measure it with \
         `jepsen-like-tests planted --only {bug}`, and add its name and the two numbers"
    );
    Ok(demand_of(caught, tried))
}

fn rate(rates: &str, bug: &str) -> (u64, u64) {
    let line = rates.lines().find_map(|line| {
        let mut words = line.split_whitespace();
        (words.next() == Some(bug)).then_some(words)
    });
    let mut numbers = line.into_iter().flatten().map_while(|word| word.parse().ok());
    (numbers.next().unwrap_or(0), numbers.next().unwrap_or(0))
}

fn demand_of(caught: u64, tried: u64) -> Option<Demand> {
    let is_frequent = caught > 0 && caught * 100 >= tried * SHARE_MIN;
    let enough = (10..=SEEDS_MAX)
        .step_by(10)
        .find(|seeds| miss(caught, tried, *seeds) < MISS_MAX);
    enough.filter(|_| is_frequent).map(|seeds| Demand {
        seeds,
        miss: miss(caught, tried, seeds),
    })
}

/// The probability that none of `seeds` further seeds detects a bug, after `caught` of `tried` seeds have. It assumes a
/// uniform prior distribution of the detection rate.
fn miss(caught: u64, tried: u64, seeds: u64) -> f64 {
    let unnoticed = (tried - caught) as f64;
    (1..=caught + 1)
        .map(|step| step as f64)
        .map(|step| (unnoticed + step) / (unnoticed + seeds as f64 + step))
        .product()
}

/// The content of the file with these results. Bugs that were not tried keep their earlier rates.
pub(super) fn text(scores: &[Score]) -> String {
    let mut out = "# Written by the report: each planted bug, in how many seeds it was noticed, on how many it was tried.\n".to_owned();
    for score in scores {
        let (caught, tried) = match score.tried {
            0 => rate(RATES, score.bug.name),
            tried => (score.caught, tried),
        };
        // Writing to a string cannot fail.
        let _written = writeln!(out, "{} {caught} {tried}", score.bug.name);
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn often_detected_bugs_are_required_and_rare_ones_are_not() {
        let often = demand_of(9, 10).unwrap();
        assert!(often.seeds <= 20 && often.miss < MISS_MAX, "{often:?}");
        let now_and_then = demand_of(3, 30).unwrap();
        assert!(now_and_then.seeds <= 400, "{now_and_then:?}");
        assert_eq!(demand_of(1, 60), None);
        assert_eq!(demand_of(0, 100), None);
        assert_eq!(demand_of(0, 0), None, "never tried");
    }

    #[test]
    fn a_required_bug_is_missed_if_it_is_detected_too_late() {
        let score = |first| Score {
            first,
            ..Score::of(crate::sim::bugs::BUGS[0], &[])
        };
        let required = demand_of(3, 8).unwrap();
        assert!(!required.is_missed_by(&score(Some(required.seeds))));
        assert!(required.is_missed_by(&score(Some(required.seeds + 1))));
        assert!(required.is_missed_by(&score(None)));
    }

    #[test]
    fn the_probability_of_a_miss_is_that_of_unseen_shares() {
        // Without any knowledge, the next seed detects the bug with a probability of one half.
        assert!((miss(0, 0, 1) - 0.5).abs() < 1e-12);
        assert!((miss(1, 1, 1) - 1.0 / 3.0).abs() < 1e-12);
    }

    #[test]
    fn every_planted_bug_has_a_rate() {
        for bug in crate::sim::bugs::BUGS {
            demand(bug.name).unwrap();
        }
        assert!(demand("new").unwrap_err().to_string().contains("--only new"));
    }

    #[test]
    fn rates_are_read_by_name() {
        let rates = "# text\nno-sync 9 10\nno-dedup 3 12\n";
        assert_eq!(rate(rates, "no-dedup"), (3, 12));
        assert_eq!(rate(rates, "unknown"), (0, 0));
    }
}
