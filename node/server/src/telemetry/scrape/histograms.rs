//! Histograms with buckets, beside the summaries that the exporter makes of the same samples.
//!
//! Invariant: recording a sample is one push to a list. Both forms are computed later, from that list.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::sync::Arc;

use metrics::{Counter, Gauge, Histogram, HistogramFn, Key, KeyName, Metadata, Recorder, SharedString, Unit};
use metrics_exporter_prometheus::PrometheusRecorder;
use metrics_util::storage::AtomicBucket;
use parking_lot::{Mutex, RwLock};

use super::names::{Twin, twin_of};

/// The histograms that have a twin, by their own name. None of them has labels.
#[derive(Default)]
pub(super) struct Histograms(RwLock<BTreeMap<String, Arc<Series>>>);

struct Series {
    twin: &'static Twin,
    /// The samples that are not counted yet.
    samples: AtomicBucket<f64>,
    summary: Histogram,
    counted: Mutex<Counted>,
}

struct Counted {
    /// The samples in each bucket, and those above the last one.
    counts: Vec<u64>,
    sum: f64,
}

impl HistogramFn for Series {
    fn record(&self, value: f64) {
        self.samples.push(value);
    }
}

impl Histograms {
    /// Counts the new samples, and passes them on to the summaries.
    pub(super) fn count(&self) {
        for series in self.0.read().values() {
            let mut counted = series.counted.lock();
            series.samples.clear_with(|samples| {
                for sample in samples {
                    counted.counts[series.twin.bounds.partition_point(|bound| bound < sample)] += 1;
                    counted.sum += sample;
                    series.summary.record(*sample);
                }
            });
        }
    }

    /// Appends all histograms in the text format.
    pub(super) fn write(&self, out: &mut String) {
        for series in self.0.read().values() {
            let (
                Twin {
                    name, help, bounds, ..
                },
                counted,
            ) = (series.twin, series.counted.lock());
            // Writing into a String does not fail.
            let _ = writeln!(out, "# HELP {name} {help}\n# TYPE {name} histogram");
            let bounds = bounds.iter().map(f64::to_string).chain(["+Inf".to_owned()]);
            let mut all = 0;
            for (bound, count) in bounds.zip(&counted.counts) {
                all += count;
                let _ = writeln!(out, "{name}_bucket{{le=\"{bound}\"}} {all}");
            }
            let _ = writeln!(out, "{name}_sum {}\n{name}_count {all}\n", counted.sum);
        }
    }
}

/// The recorder of the process: the exporter, and the histograms in front of it.
pub(super) struct Both {
    pub(super) exporter: PrometheusRecorder,
    pub(super) histograms: Arc<Histograms>,
}

impl Recorder for Both {
    fn register_histogram(&self, key: &Key, metadata: &Metadata<'_>) -> Histogram {
        if let Some(series) = self.histograms.0.read().get(key.name()) {
            return Histogram::from_arc(series.clone());
        }
        let summary = self.exporter.register_histogram(key, metadata);
        let Some(twin) = twin_of(key.name()) else {
            return summary;
        };
        let counts = vec![0; twin.bounds.len() + 1];
        let series = Arc::new(Series {
            twin,
            samples: AtomicBucket::new(),
            summary,
            counted: Mutex::new(Counted { counts, sum: 0.0 }),
        });
        let mut all = self.histograms.0.write();
        Histogram::from_arc(all.entry(key.name().to_owned()).or_insert(series).clone())
    }

    fn register_counter(&self, key: &Key, metadata: &Metadata<'_>) -> Counter {
        self.exporter.register_counter(key, metadata)
    }

    fn register_gauge(&self, key: &Key, metadata: &Metadata<'_>) -> Gauge {
        self.exporter.register_gauge(key, metadata)
    }

    fn describe_counter(&self, key: KeyName, unit: Option<Unit>, description: SharedString) {
        self.exporter.describe_counter(key, unit, description);
    }

    fn describe_gauge(&self, key: KeyName, unit: Option<Unit>, description: SharedString) {
        self.exporter.describe_gauge(key, unit, description);
    }

    fn describe_histogram(&self, key: KeyName, unit: Option<Unit>, description: SharedString) {
        self.exporter.describe_histogram(key, unit, description);
    }
}
