//! Decides from counters what has limited a step.

use std::collections::BTreeMap;

use clinch::cli::extension::Usage;
use serde::Serialize;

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
    pub(super) fn limit(&self, has_reached_rate: bool, p50_ms: f64) -> Limit {
        let most = |share: fn(&Used) -> f64| {
            self.nodes
                .iter()
                .filter(move |(_, used)| share(used) >= FULL)
                .max_by(move |a, b| share(a.1).total_cmp(&share(b.1)))
        };
        let (own, full_node) = (self.generator, most(Used::cpu));
        let (kind, text) = if has_reached_rate {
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
        } else if let Some((node, used)) = full_node {
            (
                "cpu",
                format!(
                    "CPU: the machine of node {node} was {} busy, and the node itself used {}.",
                    percent(used.cpu()),
                    percent(used.process_cpu)
                ),
            )
        } else if let Some((node, used)) =
            most(|used| used.log_busy).filter(|(_, used)| used.sync_ms * SYNCS_PER_CALL >= p50_ms)
        {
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
                 That needs an admin token, and nodes of this release."
                    .to_owned(),
            )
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
            .limit(false, 10.0)
            .kind
        };
        let idle = [0.1, 0.1, 0.0, 0.0];
        assert_eq!(kind([0.9, 0.9, 0.0, 0.0], idle), "generator");
        assert_eq!(kind([0.1, 1.0, 0.0, 0.0], [0.3, 1.0, 0.9, 3.0]), "cpu");
        assert_eq!(kind(idle, [0.2, 0.2, 0.9, 3.0]), "disk");
        assert_eq!(kind(idle, [0.2, 0.2, 0.9, 0.2]), "callers");
    }
}
