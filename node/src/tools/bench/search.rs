//! The search for the highest rate that passes. Pure.
//!
//! It comes from above, because a low rate can have a worse p99 than a high one, whose batches are larger.
//! Invariant: it ends with a result only when a rate just above that has failed twice. One stall of the machine does not decide it.

/// The result is so close to a rate that fails.
pub(super) const PRECISION: f64 = 0.05;
const STEPS_MAX: usize = 24;
/// While nothing has passed, each rate is this share of the one before. The last share repeats.
const DESCENT: [f64; 6] = [0.85, 0.8, 0.75, 0.5, 0.5, 0.25];

/// See the module. Rates are whole calls per second.
pub(super) struct Search {
    /// The best second of a closed loop.
    peak: u64,
    passed: Vec<u64>,
    failed: Vec<u64>,
}

impl Search {
    pub(super) fn below(peak: u64) -> Self {
        Self {
            peak,
            passed: Vec::new(),
            failed: Vec::new(),
        }
    }

    pub(super) fn record(&mut self, rate: u64, has_passed: bool) {
        if has_passed {
            &mut self.passed
        } else {
            &mut self.failed
        }
        .push(rate);
    }

    /// Whether no further step is needed.
    pub(super) fn is_complete(&self) -> bool {
        self.wanted().is_none()
    }

    /// The rate of the next step.
    pub(super) fn next(&self) -> Option<u64> {
        self.wanted()
            .filter(|_| self.passed.len() + self.failed.len() < STEPS_MAX)
    }

    fn wanted(&self) -> Option<u64> {
        let times = |rate: u64, factor: f64| ((rate as f64 * factor) as u64).max(1);
        let best = self.passed.iter().copied().max();
        let above = self
            .failed
            .iter()
            .copied()
            .filter(|rate| Some(*rate) > best)
            .min();
        match (best, above) {
            (None, None) => Some(times(self.peak, 1.0 - PRECISION)),
            (None, Some(above)) => {
                (above > 1).then(|| times(above, DESCENT[self.failed.len().min(DESCENT.len()) - 1]))
            }
            (Some(best), None) => {
                let growth = PRECISION * 3_f64.powi(self.passed.len() as i32 - 1);
                Some(times(best, 1.0 + growth.min(1.0)).max(best + 1).max(self.peak))
            }
            (Some(best), Some(above)) if above - best > times(above, PRECISION) => Some(best.midpoint(above)),
            (Some(_), Some(above)) => {
                (self.failed.iter().filter(|rate| **rate == above).count() < 2).then_some(above)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The result for a cluster that is given each rate, and the number of its step.
    fn found(peak: u64, passes: impl Fn(u64, usize) -> bool) -> Option<u64> {
        let mut search = Search::below(peak);
        for step in 0.. {
            let Some(rate) = search.next() else { break };
            search.record(rate, passes(rate, step));
        }
        assert!(search.is_complete(), "{:?}, {:?}", search.passed, search.failed);
        search.passed.into_iter().max()
    }

    #[test]
    fn search_finds_any_limit_although_one_step_stalls() {
        for peak in [100, 17_071, 1_000_000] {
            for limit in (5..400).map(|percent| peak * percent / 100) {
                for stall in 0..=STEPS_MAX {
                    let rate = found(peak, |rate, step| rate <= limit && step != stall).unwrap();
                    assert!(
                        rate as f64 >= limit as f64 * (1.0 - PRECISION),
                        "{rate} for {limit}, with a stall in step {stall}"
                    );
                }
            }
        }
    }

    #[test]
    fn search_is_not_misled_by_middle_rates_that_fail() {
        assert!(found(17_071, |rate, _| rate < 7500 || (12_000..15_000).contains(&rate)) > Some(14_250));
    }

    #[test]
    fn search_goes_down_to_one_call_a_second() {
        assert_eq!(
            [0, 1, 3].map(|limit| found(50_000, |rate, _| rate <= limit)),
            [None, Some(1), Some(3)]
        );
    }
}
