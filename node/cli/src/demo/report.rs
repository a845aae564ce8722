//! The result of a demo, as one line of JSON and as a sentence.

use std::time::Duration;

use hdrhistogram::Histogram;
use serde::Serialize;

use super::Args;
use super::faults::Outages;
use super::ledger::{Totals, Verdict};
use crate::terminal::grouped;

/// The result, in the order of its JSON. The callers measure the times, so these include every retry.
#[derive(Debug, Serialize)]
pub(super) struct Report {
    /// Acknowledged increments.
    acknowledged: u64,
    /// Acknowledged increments that are missing in the final counts. Must be 0.
    lost: u64,
    /// Values that no correct counter returns: duplicates, values older than one seen before the call, and values above
    /// the number of increments sent. Must be 0.
    wrong: u64,
    /// Calls that ended with an error, including those with an unknown outcome.
    errors: u64,
    /// Increments with an unknown outcome.
    unknown: u64,
    /// Successful reads; each value is checked.
    reads: u64,
    /// Owners killed under load, one at a time.
    kills: u32,
    /// How many times all nodes were killed at once.
    kill_all: u32,
    /// How many times the cluster was changed.
    changes: u32,
    /// Number of measured failovers: one for each kill and each shard of the killed node.
    failover_samples: u64,
    failover_ms_p50: Option<u64>,
    failover_ms_p90: Option<u64>,
    failover_ms_p99: Option<u64>,
    failover_ms_max: Option<u64>,
    /// Longest time from a kill of all nodes until all were ready again.
    recovery_ms_max: Option<u64>,
    seconds: f64,
    /// Acknowledged increments per second, outages included.
    per_second: u64,
    nodes: u32,
    actors: usize,
    callers: usize,
    via: &'static str,
    durable: &'static str,
}

impl Report {
    pub(super) fn new(
        args: &Args,
        totals: Totals,
        verdict: Verdict,
        outages: &Outages,
        took: Duration,
    ) -> Self {
        let failovers = percentiles(&outages.failovers);
        let quantile = |q: f64| (!failovers.is_empty()).then(|| failovers.value_at_quantile(q));
        let seconds = took.as_secs_f64();
        Self {
            acknowledged: totals.acknowledged,
            lost: verdict.lost,
            wrong: verdict.wrong + totals.wrong,
            errors: totals.errors,
            unknown: totals.unknown,
            reads: totals.reads,
            kills: outages.kills,
            kill_all: outages.kill_alls,
            changes: outages.changes,
            failover_samples: failovers.len(),
            failover_ms_p50: quantile(0.5),
            failover_ms_p90: quantile(0.9),
            failover_ms_p99: quantile(0.99),
            failover_ms_max: outages.failovers.iter().copied().map(ms).max(),
            recovery_ms_max: outages.recoveries.iter().copied().map(ms).max(),
            seconds: (seconds * 1000.0).round() / 1000.0,
            per_second: (totals.acknowledged as f64 / seconds.max(0.001)) as u64,
            nodes: args.nodes,
            actors: args.actors,
            callers: args.callers,
            via: args.via.name(),
            durable: match args.nodes {
                1 => "fsync before every acknowledgement",
                2 => "fsync on both nodes before every acknowledgement",
                _ => "fsync at a majority of the replicas before every acknowledgement",
            },
        }
    }

    pub(super) fn json(&self) -> String {
        serde_json::to_string(self).expect("numbers and strings are always valid JSON")
    }

    /// Reasons why the verification failed; empty if it succeeded.
    pub(super) fn faults(&self, args: &Args) -> Vec<String> {
        let mut faults = Vec::new();
        if self.lost > 0 {
            faults.push(format!("{} acknowledged increments are lost", grouped(self.lost)));
        }
        if self.wrong > 0 {
            faults.push(format!("{} values are wrong", grouped(self.wrong)));
        }
        if self.acknowledged < args.increments {
            let (have, want) = (grouped(self.acknowledged), grouped(args.increments));
            faults.push(format!("only {have} of {want} increments were acknowledged"));
        }
        if (self.kills, self.kill_all, self.changes) != (args.kills, args.kill_all, args.changes) {
            faults.push("not all planned faults were injected".into());
        }
        faults
    }

    /// The result as a sentence.
    pub(super) fn summary(&self) -> String {
        let failover = match self.failover_ms_max {
            Some(max) => format!("; actors of a killed owner answered again after at most {max} ms"),
            None => String::new(),
        };
        let changes = match self.changes {
            0 => String::new(),
            1 => ", and a change of the cluster".to_owned(),
            many => format!(", and {many} changes of the cluster"),
        };
        format!(
            "{} increments acknowledged in {:.1} s through {} kills of an owner and {} of all nodes{changes}: {} lost, {} wrong{failover}",
            grouped(self.acknowledged),
            self.seconds,
            self.kills,
            self.kill_all,
            self.lost,
            self.wrong,
        )
    }
}

/// Milliseconds, rounded up, so that the result never looks better than it is.
fn ms(time: Duration) -> u64 {
    u64::try_from(time.as_micros().div_ceil(1000)).unwrap_or(u64::MAX)
}

/// A histogram in milliseconds.
fn percentiles(times: &[Duration]) -> Histogram<u64> {
    let mut histogram = Histogram::new_with_bounds(1, 3_600_000, 3).expect("the bounds are valid");
    for &time in times {
        histogram.saturating_record(ms(time).max(1));
    }
    histogram
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::Parser as _;

    #[derive(clap::Parser)]
    struct Line {
        #[command(flatten)]
        args: Args,
    }

    fn report(lost: u64, wrong: u64) -> (Args, Report) {
        let args = Line::parse_from(["demo", "--increments", "10", "--kills", "1"]).args;
        let totals = Totals {
            acknowledged: 10,
            reads: 0,
            errors: 0,
            unknown: 0,
            wrong: 0,
        };
        let mut outages = Outages::default();
        outages.kills = 1;
        outages.failovers.push(Duration::from_micros(300_001));
        let report = Report::new(
            &args,
            totals,
            Verdict { lost, wrong },
            &outages,
            Duration::from_secs(2),
        );
        (args, report)
    }

    #[test]
    fn report_of_a_clean_run_has_no_faults_and_all_json_fields() {
        let (args, report) = report(0, 0);
        assert_eq!(report.faults(&args), [""; 0]);
        let json: serde_json::Value = serde_json::from_str(&report.json()).unwrap();
        assert_eq!(
            (&json["acknowledged"], &json["lost"], &json["wrong"]),
            (&10.into(), &0.into(), &0.into())
        );
        assert_eq!(
            (&json["failover_ms_p99"], &json["kills"]),
            (&301.into(), &1.into())
        );
        assert!(report.json().starts_with("{\"acknowledged\":10,\"lost\":0,"));
    }

    #[test]
    fn summary_ends_with_the_longest_failover() {
        let (_, mut report) = report(0, 0);
        report.failover_ms_max = Some(450);
        let summary = report.summary();
        assert!(summary.ends_with("again after at most 450 ms"), "{summary}");
    }

    #[test]
    fn anything_lost_wrong_or_missing_is_a_fault() {
        let (args, mut report) = report(1, 1);
        assert_eq!(report.faults(&args).len(), 2);
        report.acknowledged = 9;
        report.kills = 0;
        assert_eq!(report.faults(&args).len(), 4);
    }
}
