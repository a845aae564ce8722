//! The faults of a run, and the rate and latency of its calls in each second.

use clinch_harness::page::Second;

use super::clients::PROBER;
use super::faults::Fault;
use crate::history::{Operation, Outcome};

/// Nanoseconds of a second.
pub(super) const SECOND: u64 = 1_000_000_000;

/// One fault, from its begin until it was undone.
#[derive(Debug, Clone)]
pub(super) struct Span {
    pub(super) fault: Fault,
    pub(super) from_ns: u64,
    pub(super) to_ns: u64,
    /// What was done.
    pub(super) text: String,
}

/// All rounds of a run, on one clock.
#[derive(Debug, Default)]
pub(super) struct Timeline {
    pub(super) seconds: Vec<Second>,
    pub(super) spans: Vec<Span>,
}

impl Timeline {
    /// Adds a round.
    pub(super) fn add(&mut self, operations: &[Operation], spans: Vec<Span>) {
        self.spans.extend(spans);
        // A prober asks nodes that do not own the actor, so most of its calls fail by design.
        let ended = operations.iter().filter(|o| o.client != PROBER);
        let mut ended: Vec<(usize, u64, Outcome)> = ended
            .filter_map(|o| {
                Some((
                    (o.return_ns? / SECOND) as usize,
                    o.return_ns? - o.invoke_ns,
                    o.outcome,
                ))
            })
            .collect();
        ended.sort_unstable_by_key(|(second, took, _)| (*second, *took));
        for calls in ended.chunk_by(|a, b| a.0 == b.0) {
            let index = calls[0].0;
            self.seconds
                .resize(self.seconds.len().max(index + 1), Second::default());
            let (second, mut times) = (&mut self.seconds[index], Vec::new());
            for (_, took, outcome) in calls {
                let kind = match outcome {
                    Outcome::Ok(_) => {
                        times.push(*took as f64 / 1e6);
                        0
                    }
                    Outcome::Fail => 1,
                    Outcome::Unknown => 2,
                };
                second.calls[kind] += 1;
            }
            second.latency =
                (!times.is_empty()).then(|| [50, 99].map(|percent| times[times.len() * percent / 100]));
        }
    }

    /// The calls that were acknowledged, have failed, and have an unknown outcome.
    pub(super) fn totals(&self) -> [u64; 3] {
        [0, 1, 2].map(|kind| self.seconds.iter().map(|second| second.calls[kind]).sum())
    }
}
