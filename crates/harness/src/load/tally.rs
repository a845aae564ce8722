//! The counters of one run: operations, errors by kind, latencies.
//!
//! Invariant: every operation of the window is either in the histogram or among the errors.
//! Not here: the pace of the operations (`load`).

use std::collections::BTreeMap;
use std::time::Duration;

use hdrhistogram::Histogram;
use tokio::time::Instant;

/// Resolution of a latency: 100 ns.
const UNIT_NANOS: u128 = 100;
/// Maximum latency in the histogram: two minutes, more than every timeout here.
const UNITS_MAX: u64 = 120 * 10_000_000;
/// Number of latencies that are added to the histogram together.
const RECENT_MAX: usize = 1024;

/// The error of an operation.
#[derive(Debug, Clone)]
pub struct Failure {
    /// `group.code`, for counting.
    pub kind: String,
    /// The message. Only the first one of each kind is kept.
    pub text: String,
    /// Whether the operation may still have taken effect.
    pub perhaps: bool,
}

impl Failure {
    /// The error of an operation that certainly had no effect.
    pub fn refused(kind: impl Into<String>, text: impl Into<String>) -> Self {
        Self {
            kind: kind.into(),
            text: text.into(),
            perhaps: false,
        }
    }

    /// The error of an operation that may have taken effect.
    pub fn perhaps(kind: impl Into<String>, text: impl Into<String>) -> Self {
        Self {
            kind: kind.into(),
            text: text.into(),
            perhaps: true,
        }
    }
}

impl From<clinch_actor::Error> for Failure {
    fn from(error: clinch_actor::Error) -> Self {
        let kind = format!("{}.{}", error.group(), error.code());
        Self {
            kind,
            text: error.to_string(),
            perhaps: error.is_perhaps(),
        }
    }
}

/// Errors of one kind.
#[derive(Debug, Clone, serde::Serialize)]
pub struct ErrorCount {
    /// Number of errors.
    pub count: u64,
    /// Message of the first error.
    pub first: String,
}

/// The counters of one caller, or the sum of many.
pub struct Tally {
    latencies: Histogram<u32>,
    /// Latencies that are not in the histogram yet. With a histogram for each caller, every single one would miss the processor's cache.
    recent: Vec<u32>,
    errors: BTreeMap<String, ErrorCount>,
    /// Acknowledged operations, including the warm-up.
    pub acknowledged: u64,
    /// Operations with an unknown outcome, including the warm-up.
    pub unknown: u64,
    last: Option<Instant>,
}

impl Default for Tally {
    fn default() -> Self {
        let latencies = Histogram::new_with_bounds(1, UNITS_MAX, 3).expect("the bounds are valid constants");
        Self {
            latencies,
            recent: Vec::new(),
            errors: BTreeMap::new(),
            acknowledged: 0,
            unknown: 0,
            last: None,
        }
    }
}

impl Tally {
    /// Counts the effect of an operation on the cluster, inside or outside of the window.
    pub fn effect<T>(&mut self, result: &Result<T, Failure>) {
        match result {
            Ok(_) => self.acknowledged += 1,
            Err(failure) => self.unknown += u64::from(failure.perhaps),
        }
    }

    /// Counts an operation of the window.
    pub fn sample<T>(&mut self, result: Result<T, Failure>, latency: Duration, ended: Instant) {
        self.last = self.last.max(Some(ended));
        match result {
            Ok(_) => {
                let units = u32::try_from(latency.as_nanos() / UNIT_NANOS).unwrap_or(u32::MAX);
                self.recent.push(units.max(1));
                if self.recent.len() >= RECENT_MAX {
                    record(&mut self.latencies, &self.recent);
                    self.recent.clear();
                }
            }
            Err(failure) => self.error(failure),
        }
    }

    /// Counts an error of the window.
    pub fn error(&mut self, failure: Failure) {
        let first = failure.text;
        self.errors
            .entry(failure.kind)
            .or_insert(ErrorCount { count: 0, first })
            .count += 1;
    }

    /// Adds the counters of another caller.
    pub fn merge(&mut self, other: Self) {
        self.latencies
            .add(&other.latencies)
            .expect("both have the same bounds");
        record(&mut self.latencies, &other.recent);
        for (kind, error) in other.errors {
            let mine = self.errors.entry(kind).or_insert(ErrorCount {
                count: 0,
                first: error.first,
            });
            mine.count += error.count;
        }
        self.acknowledged += other.acknowledged;
        self.unknown += other.unknown;
        self.last = self.last.max(other.last);
    }

    /// Number of successful operations in the window.
    pub fn ops(&self) -> u64 {
        self.latencies.len() + self.recent.len() as u64
    }

    /// Number of failed operations in the window.
    pub fn error_count(&self) -> u64 {
        self.errors.values().map(|error| error.count).sum()
    }

    /// Failed operations in the window, by kind.
    pub fn errors(&self) -> &BTreeMap<String, ErrorCount> {
        &self.errors
    }

    /// When the last operation of the window ended.
    pub fn last(&self) -> Option<Instant> {
        self.last
    }

    /// The p99 of a closed loop in µs, with the operations that its callers would have begun while they waited for a slow one.
    pub fn corrected_p99_us(&self) -> Option<f64> {
        let mut latencies = self.latencies.clone();
        record(&mut latencies, &self.recent);
        let corrected = latencies.clone_correct(latencies.mean() as u64);
        (!latencies.is_empty()).then(|| corrected.value_at_quantile(0.99) as f64 * UNIT_NANOS as f64 / 1000.0)
    }

    /// A summary of the latencies; `None` if no operation succeeded.
    pub fn latency(&self) -> Option<Latency> {
        let mut latencies = self.latencies.clone();
        record(&mut latencies, &self.recent);
        let us = |units: f64| units * UNIT_NANOS as f64 / 1000.0;
        let at = |quantile: f64| us(latencies.value_at_quantile(quantile) as f64);
        (!latencies.is_empty()).then(|| Latency {
            p50_us: at(0.5),
            p90_us: at(0.9),
            p99_us: at(0.99),
            p999_us: at(0.999),
            max_us: us(latencies.max() as f64),
            mean_us: us(latencies.mean()),
        })
    }
}

fn record(histogram: &mut Histogram<u32>, latencies: &[u32]) {
    for units in latencies {
        histogram.saturating_record(u64::from(*units));
    }
}

/// Latencies in µs.
#[derive(Debug, Clone, Copy, serde::Serialize)]
#[expect(missing_docs, reason = "the names say which percentile")]
pub struct Latency {
    pub p50_us: f64,
    pub p90_us: f64,
    pub p99_us: f64,
    pub p999_us: f64,
    pub max_us: f64,
    pub mean_us: f64,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn corrected_p99_shows_a_stall_that_a_closed_loop_hides() {
        let mut tally = Tally::default();
        for ms in [10; 400].into_iter().chain([1000]) {
            tally.sample(Ok(()), Duration::from_millis(ms), Instant::now());
        }
        assert!(tally.latency().unwrap().p99_us < 11_000.0 && tally.corrected_p99_us() > Some(900_000.0));
    }

    #[test]
    fn merged_tallies_lose_no_operation_and_no_error() {
        let now = Instant::now();
        let (mut a, mut b) = (Tally::default(), Tally::default());
        for ms in 1..=100 {
            let tally = if ms % 2 == 0 { &mut a } else { &mut b };
            tally.sample(Ok(()), Duration::from_millis(ms), now + Duration::from_millis(ms));
        }
        for failure in [
            Failure::refused("x.y", "first"),
            Failure::perhaps("x.y", "second"),
        ] {
            let result: Result<(), _> = Err(failure);
            b.effect(&result);
            b.sample(result, Duration::ZERO, now);
        }
        a.merge(b);
        assert_eq!((a.ops(), a.error_count(), a.unknown), (100, 2, 1));
        assert_eq!(a.errors()["x.y"].first, "first");
        assert_eq!(a.last(), Some(now + Duration::from_millis(100)));
        let latency = a.latency().unwrap();
        assert!((latency.p50_us - 50_000.0).abs() < 100.0, "{latency:?}");
        assert!((latency.max_us - 100_000.0).abs() < 100.0, "{latency:?}");
    }

    #[test]
    fn each_latency_counts_once_whether_it_is_recent_or_in_the_histogram() {
        let (mut tally, count) = (Tally::default(), 2 * RECENT_MAX as u64 + 7);
        for us in 1..=count {
            tally.sample(Ok(()), Duration::from_micros(us), Instant::now());
        }
        assert_eq!(tally.ops(), count);
        let latency = tally.latency().unwrap();
        assert!((latency.max_us - count as f64).abs() < 3.0, "{latency:?}");
        assert!((latency.p50_us - count as f64 / 2.0).abs() < 2.0, "{latency:?}");
    }

    #[test]
    fn a_latency_beyond_the_range_is_kept_as_the_longest() {
        let mut tally = Tally::default();
        tally.sample(Ok(()), Duration::from_secs(100_000), Instant::now());
        tally.sample(Ok(()), Duration::ZERO, Instant::now());
        assert_eq!(tally.ops(), 2);
        assert!(tally.latency().unwrap().max_us > 100_000_000.0);
    }
}
