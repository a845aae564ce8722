//! The result of a run: one line of JSON for programs, one line of text for people.
//!
//! Invariant: a result says what an acknowledgement means for durability, and under which conditions it was measured.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use clinch_harness::load::{ErrorCount, Latency};
use serde::{Deserialize, Serialize};

use crate::caller::Via;
use crate::floors::Floors;
use crate::targets::Target;
use crate::usage::Resident;

/// The actors that are called.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, clap::ValueEnum)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Shape {
    /// One actor, called by all callers.
    Hot,
    /// Many actors, chosen at random.
    Spread,
    /// A new actor with each call.
    Fresh,
    /// One actor for each caller.
    Own,
}

/// The node that receives a call.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Through {
    /// Any node, independent of the actor's owner.
    Any,
    /// The actor's owner.
    Owner,
    /// A node that does not own the actor, and forwards the call.
    Another,
}

/// The pace of the operations.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Loop {
    Closed,
    Open,
}

/// Comparison of the acknowledged increments with the counts that are read back after a run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub(crate) struct Verified {
    /// Acknowledged increments.
    pub(crate) acknowledged: u64,
    /// Increments with an unknown outcome.
    pub(crate) unknown: u64,
    /// Increments found in the counts.
    pub(crate) found: u64,
    /// Acknowledged increments that are missing.
    pub(crate) lost: u64,
    /// Increments in the counts that no caller sent.
    pub(crate) extra: u64,
}

impl Verified {
    /// Compares the acknowledged increments with the counts.
    pub(crate) fn new(acknowledged: u64, unknown: u64, found: u64) -> Self {
        let lost = acknowledged.saturating_sub(found);
        let extra = found.saturating_sub(acknowledged + unknown);
        Self {
            acknowledged,
            unknown,
            found,
            lost,
            extra,
        }
    }

    /// Adds another part of the same run.
    pub(crate) fn add(&mut self, other: Self) {
        self.acknowledged += other.acknowledged;
        self.unknown += other.unknown;
        self.found += other.found;
        self.lost += other.lost;
        self.extra += other.extra;
    }

    /// Whether no increment is lost and none was executed twice.
    pub(crate) fn holds(&self) -> bool {
        self.lost == 0 && self.extra == 0
    }
}

/// Memory of a node with idle actors. Sizes in bytes.
#[derive(Debug, Clone, Copy, Serialize)]
pub(crate) struct Memory {
    pub(crate) actors: u64,
    /// Size of the sample that is checked for being awake.
    pub(crate) sampled: u64,
    pub(crate) awake: u64,
    /// Memory of the node before it had any actor.
    pub(crate) empty: Resident,
    pub(crate) now: Resident,
    /// Size of an actor's encoded state.
    pub(crate) state: f64,
    /// Growth per actor since the node was empty, including caches and the memory of the log, without the actor's
    /// state.
    pub(crate) per_actor: f64,
    /// Growth per added actor since the previous measurement, without the actor's state.
    pub(crate) per_added_actor: f64,
}

/// A p99 for the readable line. Fewer than a hundred independent samples have none.
fn p99_of(samples: u64, ms: f64, digits: usize) -> String {
    match samples {
        ..100 => String::new(),
        _ => format!(" p99 {ms:.digits$}"),
    }
}

/// Waiting times of callers after owners were killed, in ms.
#[derive(Debug, Clone, Copy, Serialize)]
pub(crate) struct Failover {
    pub(crate) kills: u64,
    /// Number of measured waits: one for each kill and each caller whose actor the killed node owned.
    pub(crate) waits: u64,
    pub(crate) p50_ms: f64,
    pub(crate) p99_ms: f64,
    pub(crate) max_ms: f64,
    /// The longest wait of callers whose actor another node owned.
    pub(crate) others_max_ms: f64,
}

/// Timers that were due within a time span. Their delays are in the percentiles of the run.
#[derive(Debug, Clone, Copy, Serialize)]
pub(crate) struct Timers {
    pub(crate) timers: u64,
    pub(crate) within_s: f64,
    /// Number of timers that fired too early.
    pub(crate) early: u64,
}

/// Events of one actor to all of its connections.
#[derive(Debug, Clone, Copy, Serialize)]
pub(crate) struct Fanout {
    pub(crate) connections: u64,
    /// Number of delivered events, counted for each connection.
    pub(crate) deliveries: u64,
    /// Deliveries per second.
    pub(crate) rate: f64,
    /// Memory per connection in bytes: the growth of all nodes while the connections were opened, divided by their
    /// number. It includes the sockets and the actor's data about them.
    pub(crate) bytes_each: u64,
}

/// Data that moved to a new node during a run.
#[derive(Debug, Clone, Copy, Serialize)]
pub(crate) struct Moved {
    /// MiB of data in the cluster, of which the new node got its share.
    pub(crate) data_mib: u32,
    /// Time from the start of the node until it had its share.
    pub(crate) seconds: f64,
    /// The p99 of this run, divided by the mean p99 of the runs before and after the move.
    pub(crate) p99_ratio: f64,
}

/// The actors of a run at scale.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(crate) struct Scale {
    pub(crate) state_bytes: u32,
    /// Multiplications in each increment.
    pub(crate) work: u32,
    /// Growth of the memory of all nodes by idle actor, with states and caches.
    pub(crate) bytes_per_actor: u64,
}

/// What a run with much data has cost.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Data {
    /// Bytes that all nodes wrote to their disks for each operation.
    pub(crate) written_per_op: u64,
    /// The p99 of this run, minus the mean p99 of the runs before and after the long query.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) p99_added_ms: Option<f64>,
}

impl std::fmt::Display for Data {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} B written a call", self.written_per_op)?;
        self.p99_added_ms
            .map_or(Ok(()), |ms| write!(f, ", {ms:+.1} ms at p99"))
    }
}

/// The conditions of the measurement.
#[derive(Debug, Clone, Serialize)]
pub(crate) struct Machine {
    pub(crate) cpus: usize,
    /// Load average of the last minute before the run, as a sign of other work on the machine.
    pub(crate) load_before: Option<f64>,
    /// File system of the nodes' data.
    pub(crate) file_system: Option<String>,
    /// The added round trip between nodes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) delay_ms: Option<f64>,
    /// `release` or `debug`; `program` if the nodes are those of `--program`.
    pub(crate) build: &'static str,
}

/// The result of one run.
#[derive(Debug, Clone, Serialize)]
pub(crate) struct Record {
    pub(crate) workload: &'static str,
    pub(crate) what: &'static str,
    pub(crate) nodes: u32,
    pub(crate) shape: Shape,
    /// Number of called actors; absent if each call creates one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) actors: Option<usize>,
    pub(crate) via: Via,
    pub(crate) through: Through,
    #[serde(rename = "loop")]
    pub(crate) pace: Loop,
    pub(crate) callers: usize,
    /// Open loop: planned operations per second.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) offered: Option<f64>,
    /// Time from the begin of the window to the end of the last operation.
    pub(crate) seconds: f64,
    pub(crate) ops: u64,
    pub(crate) errors: u64,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) error_kinds: BTreeMap<String, ErrorCount>,
    /// Retries of the Rust client, with the same request id.
    pub(crate) retries: u64,
    /// Operations per second.
    pub(crate) rate: f64,
    #[serde(flatten)]
    pub(crate) latency: Option<Latency>,
    /// User and system time of each process, in µs per operation.
    pub(crate) cpu_us_per_op: BTreeMap<String, f64>,
    /// Syncs of the log of each node, from its metrics.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) log_syncs: BTreeMap<String, f64>,
    /// What an acknowledgement means for durability.
    pub(crate) durable: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) verified: Option<Verified>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) memory: Option<Memory>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) failover: Option<Failover>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) timers: Option<Timers>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) fanout: Option<Fanout>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) moved: Option<Moved>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) backed_up: Option<crate::workloads::backups::BackedUp>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) restarted: Option<crate::workloads::restart::Restarted>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) images: Option<crate::workloads::images::Images>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) phase: Option<crate::workloads::large::Phase>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) scale: Option<Scale>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) data: Option<Data>,
    /// Further figures of the workload, by name.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) figures: BTreeMap<&'static str, f64>,
    pub(crate) floors: Floors,
    pub(crate) machine: Machine,
    pub(crate) targets: Vec<Target>,
}

/// The meaning of an acknowledged write.
pub(crate) fn durable(nodes: u32) -> &'static str {
    match nodes {
        1 => "fsync at the only replica before the reply",
        _ => "fsync at a majority of 3 replicas before the reply",
    }
}

/// The meaning of a successful read.
pub(crate) const READ: &str =
    "nothing is written; the owner confirms with a quorum that it still leads (linearizable)";

impl Record {
    /// The result as readable text.
    pub(crate) fn line(&self) -> String {
        let lower = |value: &dyn std::fmt::Debug| format!("{value:?}").to_lowercase();
        let mut line = format!(
            "{} {} node{} {:<6} {} {:<7} {:>4} callers {}",
            self.workload,
            self.nodes,
            if self.nodes == 1 { " " } else { "s" },
            lower(&self.shape),
            lower(&self.via),
            lower(&self.through),
            self.callers,
            lower(&self.pace),
        );
        // Writing into a String does not fail.
        let _ = write!(line, " {:>9.0}/s", self.rate);
        if let Some(l) = self.latency {
            let ms = [l.p50_us, l.p99_us, l.max_us].map(|us| us / 1000.0);
            let p99 = p99_of(self.ops, ms[1], 3);
            let _ = write!(line, "  p50 {:.3}{p99} max {:.1} ms", ms[0], ms[2]);
        }
        let cpu: Vec<String> = self
            .cpu_us_per_op
            .iter()
            .map(|(name, us)| format!("{name} {us:.1}"))
            .collect();
        let _ = write!(line, "  errors {}  cpu us/op: {}", self.errors, cpu.join(" "));
        line + &self.details()
    }

    /// The further lines.
    fn details(&self) -> String {
        let mut line = String::new();
        if let Some(m) = self.memory {
            let _ = write!(
                line,
                "\n     {} actors, {} of {} awake: empty {} MiB, now {} MiB, {:.0} B an actor, {:.0} B an added one",
                m.actors,
                m.awake,
                m.sampled,
                m.empty.total >> 20,
                m.now.total >> 20,
                m.per_actor,
                m.per_added_actor
            );
        }
        if let Some(f) = self.failover {
            let _ = write!(
                line,
                "\n     {} nodes ended, {} waits: p50 {:.0}{} max {:.0} ms; others at most {:.0} ms",
                f.kills,
                f.waits,
                f.p50_ms,
                p99_of(f.kills, f.p99_ms, 0),
                f.max_ms,
                f.others_max_ms
            );
        }
        if let Some(t) = self.timers {
            let _ = write!(
                line,
                "\n     {} timers due within {} s: {} early",
                t.timers, t.within_s, t.early
            );
        }
        if let Some(f) = self.fanout {
            let _ = write!(
                line,
                "\n     {} connections: {:.0} deliveries/s, {} bytes each",
                f.connections, f.rate, f.bytes_each
            );
        }
        if let Some(m) = self.moved {
            let _ = write!(
                line,
                "\n     of {} MiB, a new node has its share after {:.1} s; p99 {:.2} times that without a move",
                m.data_mib, m.seconds, m.p99_ratio
            );
        }
        if let Some(backed_up) = self.backed_up {
            let _ = write!(line, "\n     {backed_up}");
        }
        if let Some(images) = &self.images {
            let _ = write!(line, "{images}");
        }
        if let Some(restarted) = self.restarted {
            let _ = write!(line, "\n     {restarted}");
        }
        if let Some(phase) = self.phase {
            let _ = write!(line, "\n     {} in {:.1} s: {phase}", self.what, self.seconds);
        }
        if let Some(s) = self.scale {
            let _ = write!(line, "\n     {} B of memory an idle actor", s.bytes_per_actor);
        }
        if let Some(d) = self.data {
            let _ = write!(line, "\n     {}: {d}", self.what);
        }
        line.extend(
            self.figures
                .iter()
                .map(|(name, value)| format!("\n     {name}: {value:.2}")),
        );
        if let Some(v) = self.verified.filter(|v| !v.holds()) {
            let _ = write!(
                line,
                "\n     VERIFICATION FAILED: {} lost, {} never sent",
                v.lost, v.extra
            );
        }
        for (kind, error) in &self.error_kinds {
            let _ = write!(line, "\n     {} x {kind}: {}", error.count, error.first);
        }
        for target in &self.targets {
            let _ = write!(line, "\n     {target}");
        }
        line
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_lost_and_what_was_never_asked_for_is_told_apart() {
        assert!(Verified::new(10, 0, 10).holds());
        assert!(Verified::new(10, 2, 11).holds());
        assert_eq!(Verified::new(10, 2, 9).lost, 1);
        assert_eq!(Verified::new(10, 2, 13).extra, 1);
        let mut sum = Verified::new(1, 0, 2);
        sum.add(Verified::new(1, 0, 0));
        // A surplus of one actor must not hide a loss of another.
        assert_eq!((sum.lost, sum.extra, sum.holds()), (1, 1, false));
    }
}
