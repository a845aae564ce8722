//! The text of `/metrics`: each metric under its own name, which is promised, and under a conventional one (`clinch_…`).
//!
//! Invariant: the second name costs nothing while a call is served. Counters and gauges get it when the text is made.
//! Not here: what is measured (`metric_names.rs` of each crate), the route (gateway).

mod actors;
mod histograms;
mod names;

use std::fmt::Write as _;
use std::sync::{Arc, LazyLock};

use metrics_exporter_prometheus::{PrometheusBuilder, PrometheusHandle};

pub(crate) use self::actors::of_actors;
use self::histograms::{Both, Histograms};
pub(crate) use self::names::{
    AUTOMATIC_BACKUPS, CERTIFICATE_END, DISK_FREE, DISK_SIZE, HOSTED_ACTORS, LAST_BACKUP, LOG_LINES_DROPPED,
    NODE_PROBLEM, NODES, NODES_DOWN, QUIET, READY, RUNNERS, SHARDS, SHARDS_WITHOUT_OWNER,
};
use self::names::{Computed, Twin, twin_of};

/// The metrics of the process. Several nodes in one process (in tests) share them.
#[derive(Clone)]
pub(crate) struct Metrics {
    exporter: PrometheusHandle,
    histograms: Arc<Histograms>,
}

impl Metrics {
    /// Installs the recorder of the process, unless another node or the program has installed one.
    pub(crate) fn of_process() -> Self {
        static INSTALLED: LazyLock<Metrics> = LazyLock::new(|| {
            let (metrics, recorder) = Metrics::new();
            if metrics::set_global_recorder(recorder).is_err() {
                crate::info!(
                    "the program's own recorder gets the metrics, so /metrics has only the gauges that it computes for each request"
                );
            }
            super::log::register_metrics();
            metrics
        });
        INSTALLED.clone()
    }

    fn new() -> (Self, Both) {
        let (exporter, histograms) = (
            PrometheusBuilder::new().build_recorder(),
            Arc::<Histograms>::default(),
        );
        let metrics = Self {
            exporter: exporter.handle(),
            histograms: histograms.clone(),
        };
        (metrics, Both { exporter, histograms })
    }

    /// Aggregates the samples of histograms, which would otherwise accumulate.
    pub(crate) fn run_upkeep(&self) {
        self.histograms.count();
        self.exporter.run_upkeep();
    }

    /// All metrics in the text format. `computed` has those that the node computes for this request, in the same format.
    pub(crate) fn render(&self, computed: &str) -> String {
        self.histograms.count();
        // A gauge cannot be removed from the exporter. One whose subject is gone has no number.
        let all = self.exporter.render() + computed;
        let current: String = all
            .split_inclusive('\n')
            .filter(|line| !line.ends_with(" NaN\n"))
            .collect();
        let mut text = with_twins(&current);
        self.histograms.write(&mut text);
        text
    }
}

/// A gauge in the text format.
pub(crate) fn gauge((name, help): Computed, value: usize) -> String {
    format!("# HELP {name} {help}\n# TYPE {name} gauge\n{name} {value}\n\n")
}

/// A gauge with one label in the text format.
pub(crate) fn gauges(
    (name, help): Computed,
    label: &str,
    values: impl Iterator<Item = (&'static str, u64)>,
) -> String {
    let lines = values.map(|(of, value)| format!("{name}{{{label}=\"{of}\"}} {value}\n"));
    format!(
        "# HELP {name} {help}\n# TYPE {name} gauge\n{}\n",
        lines.collect::<Vec<_>>().concat()
    )
}

/// Adds the twins of counters and gauges to a text.
fn with_twins(text: &str) -> String {
    let mut twins = String::new();
    let mut current = None;
    for line in text.lines() {
        // Writing into a String does not fail.
        if let Some((own, kind)) = line.strip_prefix("# TYPE ").and_then(|rest| rest.split_once(' ')) {
            current = twin_of(own).filter(|twin| twin.bounds.is_empty());
            if let Some(Twin { name, help, .. }) = current {
                let _ = writeln!(twins, "# HELP {name} {help}\n# TYPE {name} {kind}");
            }
        } else if let Some(twin) = current
            && let Some(sample) = line.strip_prefix(twin.of)
        {
            let _ = writeln!(twins, "{}{sample}", twin.name);
        }
    }
    format!("{text}{twins}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_metric_keeps_its_name_and_has_a_conventional_one_with_the_same_values() {
        let (metrics, recorder) = Metrics::new();
        metrics::with_local_recorder(&recorder, || {
            metrics::counter!("gateway.requests.count", "class" => "2xx").increment(3);
            metrics::counter!("of.the.application").increment(1);
            for turns in [1, 2, 3, 5000] {
                metrics::histogram!("node.shard.batch.turns").record(turns);
            }
        });
        let text = metrics.render(&gauge(SHARDS, 2));
        for line in [
            "gateway_requests_count{class=\"2xx\"} 3",
            "# TYPE clinch_gateway_requests_total counter",
            "clinch_gateway_requests_total{class=\"2xx\"} 3",
            "of_the_application 1",
            "# TYPE node_shard_batch_turns summary",
            "node_shard_batch_turns_count 4",
            "clinch_shard_batch_turns_bucket{le=\"2\"} 2",
            "clinch_shard_batch_turns_bucket{le=\"4096\"} 3",
            "clinch_shard_batch_turns_bucket{le=\"+Inf\"} 4",
            "clinch_shard_batch_turns_sum 5006",
            "clinch_shards 2",
        ] {
            assert_eq!(
                text.lines().filter(|found| *found == line).count(),
                1,
                "{line} in {text}"
            );
        }
    }

    #[test]
    fn recorder_of_the_program_stays_and_gets_the_metrics() {
        // No other test of this crate installs a recorder or starts a node.
        let (own, recorder) = Metrics::new();
        assert!(metrics::set_global_recorder(recorder).is_ok());
        let of_node = Metrics::of_process();
        metrics::counter!("after.the.start").increment(1);
        assert!(own.render("").contains("after_the_start 1"));
        assert!(of_node.render(&gauge(SHARDS, 2)).contains("clinch_shards 2"));
    }

    #[test]
    fn every_metric_of_the_workspace_has_a_twin() {
        for source in [
            include_str!("../metric_names.rs"),
            include_str!("../../../../../storage/src/metric_names.rs"),
            include_str!("../../../../../crates/client/src/metric_names.rs"),
            include_str!("../../../../../crates/gateway/src/metric_names.rs"),
            include_str!("../../../../../crates/shard/src/metric_names.rs"),
            include_str!("../../../../../crates/transport/src/metric_names.rs"),
        ] {
            for rest in source.split(": &str = \"").skip(1) {
                let name = rest.split('"').next().unwrap();
                let is_named = name.starts_with("clinch") || twin_of(name).is_some();
                assert!(is_named, "{name} is missing in scrape/names.rs");
            }
        }
    }
}
