//! The recorder of the process, and the text of `/metrics`.
//!
//! Not here: what is measured (`metric_names.rs` of each crate), the route (gateway).

mod actors;
mod names;

use std::sync::LazyLock;

use metrics::{describe_counter, describe_gauge, describe_histogram};
use metrics_exporter_prometheus::{Matcher, PrometheusBuilder, PrometheusHandle, PrometheusRecorder};

pub(crate) use self::actors::{of_actors, of_unserved};
pub(crate) use self::names::{
    AUTOMATIC_BACKUPS, CERTIFICATE_END, DISK_FREE, DISK_SIZE, HOSTED_ACTORS, LAST_BACKUP, NODE_PROBLEM,
    NODES, NODES_DOWN, QUIET, READY, RUNNERS, SHARDS, SHARDS_WITHOUT_OWNER, VIEW_BYTES, VIEW_LAG,
    VIEW_UNREADABLE,
};
use self::names::{COUNTERS, Computed, GAUGES, HISTOGRAMS};

/// The metrics of the process. Several nodes in one process (in tests) share them.
#[derive(Clone)]
pub(crate) struct Metrics(PrometheusHandle);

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
            describe();
            super::log::register_metrics();
            metrics
        });
        INSTALLED.clone()
    }

    fn new() -> (Self, PrometheusRecorder) {
        let mut builder = PrometheusBuilder::new();
        for &(name, _, bounds) in HISTOGRAMS {
            builder = builder
                .set_buckets_for_metric(Matcher::Full(name.to_owned()), bounds)
                .expect("each histogram has buckets");
        }
        let recorder = builder.build_recorder();
        (Self(recorder.handle()), recorder)
    }

    /// Aggregates the samples of histograms, which would otherwise accumulate.
    pub(crate) fn run_upkeep(&self) {
        self.0.run_upkeep();
    }

    /// All metrics in the text format. `computed` has those that the node computes for this request, in the same format.
    pub(crate) fn render(&self, computed: &str) -> String {
        // A gauge cannot be removed from the exporter. One whose subject is gone has no number.
        let all = self.0.render() + computed;
        all.split_inclusive('\n')
            .filter(|line| !line.ends_with(" NaN\n"))
            .collect()
    }
}

/// Gives the help texts to the recorder, which may be the program's own.
fn describe() {
    for &(name, help) in COUNTERS {
        describe_counter!(name, help);
    }
    for &(name, help) in GAUGES {
        describe_gauge!(name, help);
    }
    for &(name, help, _) in HISTOGRAMS {
        describe_histogram!(name, help);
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scrape_has_help_texts_buckets_and_the_metrics_of_the_application() {
        let (metrics, recorder) = Metrics::new();
        metrics::with_local_recorder(&recorder, || {
            describe();
            metrics::counter!("clinch_gateway_requests_total", "class" => "2xx").increment(3);
            metrics::counter!("of.the.application").increment(1);
            for turns in [1, 2, 3, 5000] {
                metrics::histogram!("clinch_shard_batch_turns").record(turns);
            }
        });
        let text = metrics.render(&gauge(SHARDS, 2));
        for line in [
            "# TYPE clinch_gateway_requests_total counter",
            "clinch_gateway_requests_total{class=\"2xx\"} 3",
            "of_the_application 1",
            "# HELP clinch_shard_batch_turns Turns in one entry of the log.",
            "# TYPE clinch_shard_batch_turns histogram",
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
        let text = own.render("");
        assert!(
            text.contains("after_the_start 1") && text.contains("# HELP clinch_log_lines_dropped_total ")
        );
        assert!(of_node.render(&gauge(SHARDS, 2)).contains("clinch_shards 2"));
    }

    #[test]
    fn every_metric_of_the_workspace_has_a_help_text() {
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
                let is_named = COUNTERS.iter().chain(GAUGES).any(|metric| metric.0 == name)
                    || HISTOGRAMS.iter().any(|metric| metric.0 == name);
                assert!(is_named, "{name} is missing in scrape/names.rs");
            }
        }
    }
}
