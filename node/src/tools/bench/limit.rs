//! Decides from counters what has limited a step.

use std::collections::BTreeMap;

use clinch::cli::extension::Usage;
use serde::Serialize;

use super::steps::Verdict;

/// Nodes on one machine read its counters at different moments, so their shares differ by up to this.
const SAME: f64 = 0.05;
/// A resource is used up from this share.
const FULL: f64 = 0.8;
/// A write waits for about so many syncs: those under way and its own, for two batches.
const SYNCS_PER_CALL: f64 = 5.0;

/// What a process has used during a step, as shares from 0 to 1.
#[derive(Clone, Copy, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Used {
    pub(super) process_cpu: f64,
    pub(super) machine_cpu: f64,
    pub(super) log_busy: f64,
    /// The mean time of a sync.
    pub(super) sync_ms: f64,
}

impl Used {
    pub(super) fn between(before: &Usage, after: &Usage, ms: f64) -> Self {
        let grown = |counter: fn(&Usage) -> u64| counter(after).saturating_sub(counter(before)) as f64;
        let (busy, syncing) = (
            grown(|usage| usage.machine_cpu_ms),
            grown(|usage| usage.log_sync_ms),
        );
        Self {
            process_cpu: grown(|usage| usage.process_cpu_ms) / ms / after.cores.max(1) as f64,
            machine_cpu: busy / (busy + grown(|usage| usage.machine_idle_ms)).max(1.0),
            log_busy: syncing / ms,
            sync_ms: syncing / grown(|usage| usage.log_syncs).max(1.0),
        }
    }

    fn cpu(&self) -> f64 {
        self.process_cpu.max(self.machine_cpu)
    }
}

#[derive(Default, Serialize)]
pub(super) struct Resources {
    pub(super) generator: Used,
    pub(super) nodes: BTreeMap<u64, Used>,
    /// The actor that has taken most time, and its share of a thread.
    pub(super) busiest: Option<(String, f64)>,
}

#[derive(Serialize)]
pub(super) struct Limit {
    pub(super) kind: &'static str,
    pub(super) text: String,
}

pub(super) fn percent(share: f64) -> String {
    format!("{:.0} %", 100.0 * share.min(1.0))
}

impl Resources {
    /// The node that has used most of the busiest machine, if that is full.
    fn out_of_cpu(&self) -> Option<(&u64, &Used)> {
        let most = self.nodes.values().map(Used::cpu).fold(0.0, f64::max);
        let there = self
            .nodes
            .iter()
            .filter(|(_, used)| most >= FULL && used.cpu() >= most - SAME);
        there.max_by(|a, b| a.1.process_cpu.total_cmp(&b.1.process_cpu))
    }

    /// The node with the slowest syncs among those that calls have waited for. They do not wait for a single slow follower.
    fn out_of_disk(&self, p50_ms: f64) -> Option<(&u64, &Used)> {
        let is_awaited = |used: &Used| (p50_ms / SYNCS_PER_CALL..=2.0 * p50_ms).contains(&used.sync_ms);
        let busy = self
            .nodes
            .iter()
            .filter(|(_, used)| used.log_busy >= FULL && is_awaited(used));
        busy.max_by(|a, b| a.1.sync_ms.total_cmp(&b.1.sync_ms))
    }

    /// `verdict` is `None` for a closed loop.
    pub(super) fn limit(&self, verdict: Option<Verdict>, p50_ms: f64) -> Limit {
        let own = self.generator;
        let (kind, text) = if verdict == Some(Verdict::Passed) {
            (
                "rate",
                "The rate that was asked for. The cluster has kept up with it.".to_owned(),
            )
        } else if own.cpu() >= FULL && own.process_cpu >= own.machine_cpu / 2.0 {
            (
                "generator",
                format!(
                    "The load generator, which used {} of its CPU. Run it on a larger machine, or on several.",
                    percent(own.process_cpu)
                ),
            )
        } else if let Some((actor, share)) = self.busiest.as_ref().filter(|(_, share)| *share >= FULL) {
            (
                "actor",
                format!(
                    "The actor {actor}, whose turns took {} of the time. Spread the calls over more keys.",
                    percent(*share)
                ),
            )
        } else if let Some((node, used)) = self.out_of_cpu() {
            (
                "cpu",
                format!(
                    "CPU: the machine of node {node} was {} busy, and the node itself used {}.",
                    percent(used.cpu()),
                    percent(used.process_cpu)
                ),
            )
        } else if let Some((node, used)) = self.out_of_disk(p50_ms) {
            (
                "disk",
                format!(
                    "Disk: node {node} was syncing {} of the time, {:.1} ms for each sync. More callers would share the syncs.",
                    percent(used.log_busy),
                    used.sync_ms
                ),
            )
        } else if self.nodes.is_empty() {
            (
                "unknown",
                "Unknown, because the nodes have not reported their use. \
                 That needs a gateway, an admin token, and nodes of this release."
                    .to_owned(),
            )
        } else if verdict == Some(Verdict::TooSlow) {
            ("latency", "Neither CPU nor disk of the nodes. The cluster has kept up, but its slowest calls took too long.".to_owned())
        } else {
            (
                "callers",
                "Neither CPU nor disk of the nodes. Raise --callers. \
                 If that does not help, the calls wait for their actors or runners."
                    .to_owned(),
            )
        };
        Limit { kind, text }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_resource_that_is_used_up_is_named() {
        let used = |[process_cpu, machine_cpu, log_busy, sync_ms]: [f64; 4]| Used {
            process_cpu,
            machine_cpu,
            log_busy,
            sync_ms,
        };
        let kind = |own, node| {
            Resources {
                generator: used(own),
                nodes: [(1, used(node))].into(),
                busiest: None,
            }
            .limit(None, 10.0)
            .kind
        };
        let idle = [0.1, 0.1, 0.0, 0.0];
        assert_eq!(kind([0.9, 0.9, 0.0, 0.0], idle), "generator");
        assert_eq!(kind([0.1, 1.0, 0.0, 0.0], [0.3, 1.0, 0.9, 3.0]), "cpu");
        assert_eq!(kind(idle, [0.2, 0.2, 0.9, 3.0]), "disk");
        assert_eq!(kind(idle, [0.2, 0.2, 0.9, 0.2]), "callers");

        let text = |nodes: [[f64; 4]; 3]| {
            Resources {
                nodes: (1..).zip(nodes.map(used)).collect(),
                ..Resources::default()
            }
            .limit(None, 10.0)
            .text
        };
        let shared = [
            [0.48, 0.79, 0.2, 0.6],
            [0.14, 0.8, 0.2, 0.7],
            [0.15, 0.81, 0.2, 0.6],
        ];
        assert!(text(shared).contains("machine of node 1"));
        assert!(text([[0.5, 0.5, 0.2, 0.6], [0.2, 1.0, 0.2, 0.6], idle]).contains("machine of node 2"));
        assert!(
            text([[0.1, 0.1, 1.0, 2.5], [0.1, 0.1, 0.9, 5.0], [0.1, 0.1, 1.0, 200.0]])
                .contains("Disk: node 2")
        );
    }
}
