//! Reads metrics from the `/metrics` of a node and from the recorder of this process.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use metrics::{Counter, Gauge, Histogram, Key, KeyName, Metadata, Recorder, SharedString, Unit};

/// The log's write-and-sync histogram of a node; its count is the number of syncs.
const SYNCS: &str = "clinch_storage_log_sync_duration_seconds_count";
const SNAPSHOTS: &str = "clinch_storage_snapshot_installs_total";
/// The client's counter of retries.
const RETRIES: &str = "clinch_call_retries_total";

/// Number of log syncs of a node since its start; `None` if the metric is missing.
pub(crate) fn syncs(metrics: &str) -> Option<f64> {
    sum(metrics, SYNCS)
}

/// The bytes that a node has written to its log since its start.
pub(crate) fn log_bytes(metrics: &str) -> Option<f64> {
    sum(metrics, "clinch_storage_log_batch_bytes_sum")
}

/// Number of snapshots that a node has installed since its start. The metric appears with the first one.
pub(crate) fn snapshots(metrics: &str) -> u64 {
    sum(metrics, SNAPSHOTS).unwrap_or_default() as u64
}

/// The sum of a metric over all its labels.
fn sum(metrics: &str, name: &str) -> Option<f64> {
    let value = |line: &str| {
        let rest = line.strip_prefix(name)?;
        // Otherwise it is another metric whose name has the same prefix.
        rest.starts_with([' ', '{']).then_some(())?;
        rest.rsplit(' ').next()?.parse::<f64>().ok()
    };
    metrics.lines().filter_map(value).reduce(|a, b| a + b)
}

/// Counts the retries of the Rust client in this process. Its other metrics are discarded.
#[derive(Clone, Default)]
pub(crate) struct Retries(Arc<AtomicU64>);

impl Retries {
    /// Installs the recorder of this process.
    ///
    /// # Errors
    /// When the process already has a recorder.
    pub(crate) fn install() -> anyhow::Result<Self> {
        let retries = Self::default();
        metrics::set_global_recorder(retries.clone())?;
        Ok(retries)
    }

    /// Number of retries since the start of the process.
    pub(crate) fn count(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

impl Recorder for Retries {
    fn describe_counter(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}
    fn describe_gauge(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}
    fn describe_histogram(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}

    fn register_counter(&self, key: &Key, _: &Metadata<'_>) -> Counter {
        match key.name() {
            RETRIES => Counter::from_arc(self.0.clone()),
            _ => Counter::noop(),
        }
    }

    fn register_gauge(&self, _: &Key, _: &Metadata<'_>) -> Gauge {
        Gauge::noop()
    }

    fn register_histogram(&self, _: &Key, _: &Metadata<'_>) -> Histogram {
        Histogram::noop()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_metric_is_summed_over_its_labels_and_told_from_longer_names() {
        let text = "# TYPE clinch_storage_log_sync_duration_seconds histogram\n\
            clinch_storage_log_sync_duration_seconds_bucket{le=\"0.5\"} 39\n\
            clinch_storage_log_sync_duration_seconds_count 40\n\
            clinch_storage_log_sync_duration_seconds_count_total 7\n\
            a{result=\"ok\"} 1\na{result=\"bad\"} 2.5\n";
        assert_eq!(syncs(text), Some(40.0));
        assert_eq!(sum(text, "a"), Some(3.5));
        assert_eq!(sum(text, "b"), None);
    }

    #[test]
    fn only_retries_are_counted() {
        let retries = Retries::default();
        metrics::with_local_recorder(&retries, || {
            metrics::counter!(RETRIES, "reason" => "moved").increment(2);
            metrics::counter!(RETRIES, "reason" => "silent").increment(1);
            metrics::counter!("other").increment(5);
        });
        assert_eq!(retries.count(), 3);
    }
}
