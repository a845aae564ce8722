//! The performance targets of the runs. A missed target is reported, but is not an error.
//!
//! All targets assume that three nodes, their clients and the load generator share one machine with two cores.

use std::fmt;

use serde::Serialize;

use crate::caller::Via;
use crate::report::{Loop, Record, Shape, Through};

/// Number of actors in a spread run to which the targets apply.
pub(crate) const SPREAD: usize = 10_000;

/// One target.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub(crate) struct Target {
    /// The measured quantity, with its unit.
    pub(crate) name: &'static str,
    /// Whether `want` is a minimum or a maximum for `got`.
    pub(crate) bound: Bound,
    pub(crate) want: f64,
    pub(crate) got: f64,
    pub(crate) met: bool,
}

/// The direction of a target.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Bound {
    AtLeast,
    AtMost,
}

impl Target {
    fn at_least(name: &'static str, want: f64, got: f64) -> Self {
        Self {
            name,
            bound: Bound::AtLeast,
            want,
            got,
            met: got >= want,
        }
    }

    fn at_most(name: &'static str, want: f64, got: f64) -> Self {
        Self {
            name,
            bound: Bound::AtMost,
            want,
            got,
            met: got <= want,
        }
    }
}

impl fmt::Display for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (verdict, bound) = (
            if self.met { "met   " } else { "MISSED" },
            if self.bound == Bound::AtLeast {
                "at least"
            } else {
                "at most"
            },
        );
        write!(
            f,
            "{verdict} {}: {bound} {:.2}, got {:.2}",
            self.name, self.want, self.got
        )
    }
}

/// The targets for slow disks, little memory and slow neighbours.
fn under_pressure(run: &Record) -> Vec<Target> {
    let limits = [
        ("awake_p50_ratio", 6.0),
        ("elections", 0.0),
        ("peak_over_budget", 1.25),
    ];
    let mut targets = Vec::from_iter(
        limits
            .into_iter()
            .filter_map(|(name, most)| Some(Target::at_most(name, most, *run.figures.get(name)?))),
    );
    targets.extend(
        run.figures
            .get("wakes_per_s")
            .map(|rate| Target::at_least("wakes/s", 2500.0, *rate)),
    );
    let is_on_volumes = run.machine.file_system.as_deref() == Some(crate::volume::DESCRIPTION);
    targets.extend(run.latency.and_then(|latency| match run.workload {
        "W17" => Some(Target::at_most(
            "ms, p50 beside a slow actor",
            20.0,
            latency.p50_us / 1000.0,
        )),
        "W2" if is_on_volumes && run.callers == 16 => Some(Target::at_most(
            "syncs, p50",
            3.0,
            latency.p50_us / run.floors.fdatasync_p50_us,
        )),
        _ => None,
    }));
    targets
}

/// Compares a run with the targets that apply to it.
pub(crate) fn judge(run: &Record) -> Vec<Target> {
    let mut targets = under_pressure(run);
    if let Some(memory) = run.memory {
        // With fewer actors, the fixed memory of the node outweighs them.
        if memory.actors >= 100_000 {
            targets.push(Target::at_most(
                "bytes an idle actor beyond its state",
                1024.0,
                memory.per_actor,
            ));
        }
        let empty = memory.empty.total as f64 / f64::from(1 << 20);
        targets.push(Target::at_most("MiB of a node without actors", 150.0, empty));
    }
    if let Some(failover) = run.failover {
        let (name, want) = match run.workload {
            "W9" => ("ms until served again during a restart, p99", 50.0),
            _ => ("ms until served again after a kill, p99", 1000.0),
        };
        targets.push(Target::at_most(name, want, failover.p99_ms));
    }
    // A closed loop takes the whole machine, so any other work shows.
    if let Some(moved) = run.moved.filter(|_| run.pace == Loop::Open) {
        let name = "times the p99 without a move";
        targets.push(Target::at_most(name, 1.25, moved.p99_ratio));
    }
    if let (Some(timers), Some(latency)) = (run.timers, run.latency) {
        targets.push(Target::at_most("timers early", 0.0, timers.early as f64));
        targets.push(Target::at_most(
            "ms late, p99 of the timers",
            100.0,
            latency.p99_us / 1000.0,
        ));
    }
    if let Some(fanout) = run.fanout.filter(|fanout| fanout.connections >= 1000) {
        targets.push(Target::at_least(
            "deliveries/s of one actor",
            100_000.0,
            fanout.rate,
        ));
    }
    if run.pace == Loop::Open
        || run.nodes != 3
        || run.failover.is_some()
        || matches!(run.workload, "W10" | "W13" | "W14")
    {
        return targets;
    }
    let ms = |us: f64| us / 1000.0;
    match (run.workload, run.shape, run.via, run.callers) {
        ("W2", Shape::Spread, via, 256) if run.actors == Some(SPREAD) => targets.push(match via {
            Via::Quic => Target::at_least("increments/s", 40_000.0, run.rate),
            Via::Http => Target::at_least("increments/s by HTTP", 12_000.0, run.rate),
        }),
        ("W2", Shape::Hot, Via::Quic, 64) => {
            targets.push(Target::at_least("increments/s of one actor", 20_000.0, run.rate));
        }
        ("W2", Shape::Hot, Via::Quic, 1) => {
            if let Some(latency) = run.latency {
                let p50 = ms(latency.p50_us);
                let twice = 2.0 * run.floors.durable_ms();
                targets.push(Target::at_most("ms, p50 of one caller", 0.6, p50));
                targets.push(Target::at_most(
                    "ms, p50 within twice a sync and a round trip",
                    twice,
                    p50,
                ));
            }
        }
        ("W3", Shape::Spread, via, 256) => match (via, run.through) {
            (Via::Quic, Through::Owner) => {
                targets.push(Target::at_least("reads/s at the owner", 200_000.0, run.rate));
            }
            (_, Through::Another) => {
                targets.push(Target::at_least(
                    "reads/s through another node",
                    60_000.0,
                    run.rate,
                ));
            }
            _ => {}
        },
        ("W4", _, _, 64) => {
            if let Some(latency) = run.latency {
                targets.push(Target::at_most("ms, cold start p50", 5.0, ms(latency.p50_us)));
                targets.push(Target::at_most("ms, cold start p99", 25.0, ms(latency.p99_us)));
            }
        }
        _ => {}
    }
    targets
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bound_itself_is_good_enough() {
        assert!(Target::at_least("x", 10.0, 10.0).met && !Target::at_least("x", 10.0, 9.9).met);
        assert!(Target::at_most("x", 10.0, 10.0).met && !Target::at_most("x", 10.0, 10.1).met);
        let missed = Target::at_least("increments/s", 40_000.0, 1.0).to_string();
        assert_eq!(missed, "MISSED increments/s: at least 40000.00, got 1.00");
    }
}
