//! Exports the spans of turns to an OpenTelemetry collector: OTLP over HTTP or HTTPS, in protobuf.
//!
//! Invariant: turns never wait for the collector. A turn puts its span into a bounded queue, or drops it if the queue
//! is full. One task sends the queue in batches. Spans that the collector does not accept in time are dropped and
//! counted.
//! Not here: the spans themselves (`clinch_actor::trace`), the log (`cli`).
//!
//! Programs that run `clinch::cli::main_with` have this export. Others add it to their subscriber:
//!
//! ```no_run
//! use tracing_subscriber::layer::SubscriberExt as _;
//!
//! # async fn demo() -> anyhow::Result<()> {
//! if let Some((layer, export)) = clinch::otlp::layer()? {
//!     tracing::subscriber::set_global_default(tracing_subscriber::registry().with(layer))?;
//!     tokio::spawn(export.run());
//! }
//! # Ok(()) }
//! ```

use std::time::Duration;

use clinch_actor::trace::SPANS;
use clinch_client::Trust;
use clinch_types::text;
use metrics::counter;
use opentelemetry::trace::TracerProvider as _;
use opentelemetry::{Context, Key, Value};
use opentelemetry_http::hyper::HyperClient;
use opentelemetry_otlp::{SpanExporter, WithExportConfig as _, WithHttpConfig as _};
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::error::OTelSdkResult;
use opentelemetry_sdk::resource::{EnvResourceDetector, ResourceDetector as _};
use opentelemetry_sdk::trace::{SdkTracerProvider, Span, SpanData, SpanExporter as _, SpanProcessor};
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;
use tracing::Subscriber;
use tracing::level_filters::LevelFilter;
use tracing_subscriber::Layer;
use tracing_subscriber::filter::Targets;
use tracing_subscriber::registry::LookupSpan;

use super::metric_names::SPANS_DROPPED;
use super::rejections::CountingRejections;

/// The standard variables with the address of the collector.
const ENDPOINTS: [&str; 2] = [
    "OTEL_EXPORTER_OTLP_TRACES_ENDPOINT",
    "OTEL_EXPORTER_OTLP_ENDPOINT",
];
/// Maximum number of spans in the queue; further ones are dropped.
const QUEUE_MAX: usize = 8192;
/// Maximum number of spans in one request.
const BATCH_MAX: usize = 512;
/// How long a span waits for others before the batch is sent.
const BATCH_TIME: Duration = Duration::from_secs(1);
/// Timeout of one request to the collector.
const REQUEST_MAX: Duration = Duration::from_secs(10);
/// How long the program waits at its end for the export of the last spans.
const FLUSH_MAX: Duration = Duration::from_secs(2);

/// Sends spans to the collector. Add [`layer`] to the subscriber of the program, and spawn [`Export::run`] on its
/// runtime.
#[must_use = "no span is sent before it runs"]
pub struct Export {
    spans: mpsc::Receiver<SpanData>,
    exporter: SpanExporter,
    endpoint: String,
    stop: CancellationToken,
    failing: bool,
}

/// A layer that collects the spans of turns and no others, and the export that sends them. `None` if no variable names
/// a collector. These standard variables are supported: `OTEL_EXPORTER_OTLP_ENDPOINT`, `.._TRACES_ENDPOINT`,
/// `.._HEADERS`, `OTEL_SERVICE_NAME` (default: `clinch`), `OTEL_RESOURCE_ATTRIBUTES`, `OTEL_TRACES_SAMPLER`, `OTEL_SDK_DISABLED`,
/// and `OTEL_TRACES_EXPORTER`, which must list `otlp` if it is set.
///
/// # Errors
/// When the address of the collector is no URL with `http://` or `https://`.
pub fn layer<S>() -> anyhow::Result<Option<(impl Layer<S> + Send + Sync, Export)>>
where
    S: Subscriber + for<'a> LookupSpan<'a> + Send + Sync,
{
    let set = |name: &str| std::env::var(name).ok().filter(|text| !text.is_empty());
    let Some((name, endpoint)) = ENDPOINTS.iter().find_map(|name| Some((*name, set(name)?))) else {
        return Ok(None);
    };
    let lists = |name: &str, value: &str| {
        set(name).map(|text| text.split(',').any(|one| one.trim().eq_ignore_ascii_case(value)))
    };
    if lists("OTEL_SDK_DISABLED", "true") == Some(true)
        || lists("OTEL_TRACES_EXPORTER", "otlp") == Some(false)
    {
        return Ok(None);
    }
    anyhow::ensure!(
        endpoint.starts_with("http://") || endpoint.starts_with("https://"),
        "{name} is {:?}: it must begin with http:// or https://",
        text::without_credentials(&endpoint)
    );
    let service = set("OTEL_SERVICE_NAME")
        .map(Value::from)
        .or_else(|| EnvResourceDetector::new().detect().get(&Key::new("service.name")))
        .unwrap_or_else(|| Value::from("clinch"));
    let resource = Resource::builder().with_service_name(service).build();
    let connector = Trust::default().connector(&endpoint);
    let mut exporter = SpanExporter::builder()
        .with_http()
        .with_http_client(CountingRejections::new(HyperClient::new(
            connector,
            REQUEST_MAX,
            None,
        )))
        .with_timeout(REQUEST_MAX)
        .build()?;
    exporter.set_resource(&resource);
    let (queue, spans) = Queue::new(QUEUE_MAX);
    let provider = SdkTracerProvider::builder()
        .with_resource(resource)
        .with_span_processor(queue)
        .build();
    let tracer = provider.tracer("clinch");
    super::tracer::export_with(&tracer);
    let layer = tracing_opentelemetry::layer()
        .with_tracer(tracer)
        .with_location(false)
        .with_threads(false)
        .with_tracked_inactivity(false)
        .with_filter(Targets::new().with_target(SPANS, LevelFilter::DEBUG));
    let export = Export {
        spans,
        exporter,
        endpoint: text::without_credentials(&endpoint),
        stop: CancellationToken::new(),
        failing: false,
    };
    Ok(Some((layer, export)))
}

/// The queue of ended spans. The SDK's `BatchSpanProcessor` would not tell how many it drops.
#[derive(Debug)]
struct Queue(mpsc::Sender<SpanData>);

impl Queue {
    fn new(max: usize) -> (Self, mpsc::Receiver<SpanData>) {
        let (sender, receiver) = mpsc::channel(max);
        (Self(sender), receiver)
    }
}

impl SpanProcessor for Queue {
    fn on_start(&self, _span: &mut Span, _context: &Context) {}

    fn on_end(&self, span: SpanData) {
        if self.0.try_send(span).is_err() {
            counter!(SPANS_DROPPED).increment(1);
        }
    }

    fn force_flush(&self) -> OTelSdkResult {
        Ok(())
    }

    fn shutdown_with_timeout(&self, _timeout: Duration) -> OTelSdkResult {
        Ok(())
    }
}

impl Export {
    /// A token to stop [`Export::run`]. It sends the queued spans before it ends.
    pub fn stop(&self) -> CancellationToken {
        self.stop.clone()
    }

    /// Sends spans until [`Export::stop`] is cancelled.
    pub async fn run(mut self) {
        let mut batch = Vec::new();
        while let Some(first) = self.next().await {
            batch.push(first);
            let full = async {
                while batch.len() < BATCH_MAX
                    && let Some(span) = self.next().await
                {
                    batch.push(span);
                }
            };
            // The batch is sent when it is full or the time is over.
            let _ = tokio::time::timeout(BATCH_TIME, full).await;
            self.send(std::mem::take(&mut batch)).await;
        }
    }

    /// The next span. After the stop, only spans that are already queued.
    async fn next(&mut self) -> Option<SpanData> {
        tokio::select! {
            biased;
            () = self.stop.cancelled() => {
                self.spans.close();
                self.spans.try_recv().ok()
            }
            span = self.spans.recv() => span,
        }
    }

    async fn send(&mut self, batch: Vec<SpanData>) {
        let count = batch.len() as u64;
        let limit = if self.stop.is_cancelled() {
            FLUSH_MAX
        } else {
            REQUEST_MAX
        };
        let failure = match tokio::time::timeout(limit, self.exporter.export(batch)).await {
            Ok(Ok(())) => None,
            Ok(Err(error)) => Some(error.to_string()),
            Err(_) => Some(format!("no answer within {} s", limit.as_secs())),
        };
        let endpoint = &self.endpoint;
        match failure {
            Some(error) => {
                counter!(SPANS_DROPPED).increment(count);
                // Logged once for each outage; a metric counts the dropped spans.
                if !std::mem::replace(&mut self.failing, true) {
                    crate::warn!(
                        endpoint,
                        error,
                        "the collector takes no spans: they are dropped until it does"
                    );
                }
            }
            None if std::mem::take(&mut self.failing) => {
                crate::warn!(endpoint, "the collector takes spans again");
            }
            None => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use opentelemetry::trace::{Span as _, Tracer as _};

    use super::*;

    #[test]
    fn a_full_queue_drops_spans_and_no_caller_waits() {
        let (queue, mut spans) = Queue::new(2);
        let provider = SdkTracerProvider::builder().with_span_processor(queue).build();
        let tracer = provider.tracer("test");
        for name in ["first", "second", "third"] {
            tracer.start(name).end();
        }
        let mut kept = || spans.try_recv().ok().map(|span| span.name);
        assert_eq!((kept(), kept()), (Some("first".into()), Some("second".into())));
        assert_eq!(kept(), None, "the third was dropped");
    }
}
