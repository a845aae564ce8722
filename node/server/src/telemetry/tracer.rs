//! Connects the spans of actor code with OpenTelemetry: parents, links, and spans that have already ended.
//!
//! Not here: the spans themselves (`clinch_actor::trace`), sending them to a collector (`otlp`).

use std::sync::{LazyLock, OnceLock};
use std::time::{Duration, SystemTime};

use clinch_actor::trace::{self, Source};
use clinch_client::Recent;
use clinch_types::TraceContext;
use opentelemetry::Context;
use opentelemetry::trace::{
    Span as _, SpanContext, TraceContextExt as _, TraceFlags, TraceState, Tracer as _,
};
use opentelemetry_sdk::trace::SdkTracer;
use tracing_opentelemetry::OpenTelemetrySpanExt as _;

/// It has a tracer if [`layer`](super::otlp::layer) exports the spans. A program's own layer gets parents and links, but no waits.
struct OpenTelemetry(OnceLock<SdkTracer>);

static OF_PROCESS: OpenTelemetry = OpenTelemetry(OnceLock::new());

/// Spans whose `tracestate` is kept for their waits, and the bytes of one.
const STATES_MAX: usize = 8192;
const STATE_BYTES_MAX: usize = 512;

/// By the id of the span. It is not in the context, which each call carries.
static STATES: LazyLock<Recent<u64, Box<str>>> = LazyLock::new(|| Recent::new(STATES_MAX));

/// Connects the spans of this process from now on.
pub(crate) fn install() {
    trace::set_tracer(&OF_PROCESS);
}

/// Exports the waits of turns with this tracer.
pub(super) fn export_with(tracer: &SdkTracer) {
    OF_PROCESS.0.get_or_init(|| tracer.clone());
}

fn remote(context: TraceContext, state: TraceState) -> SpanContext {
    let flags = TraceFlags::new(context.flags()) & TraceFlags::SAMPLED;
    SpanContext::new(
        context.trace_id().into(),
        context.span_id().into(),
        flags,
        true,
        state,
    )
}

impl trace::Tracer for OpenTelemetry {
    fn begin(&self, span: &tracing::Span, sources: &[Source], state: Option<&str>) -> Option<TraceContext> {
        let mut parent = Context::new();
        for source in sources {
            match *source {
                Source::Parent(caller) => {
                    let state = state.and_then(|state| state.parse().ok()).unwrap_or_default();
                    parent = parent.with_remote_span_context(remote(caller, state));
                }
                Source::Link(sender) => span.add_link(remote(sender, TraceState::default())),
            }
        }
        // Fails if only the log has asked for the span.
        span.set_parent(parent).ok()?;
        let own = span.context().span().span_context().clone();
        let span_id = u64::from_be_bytes(own.span_id().to_bytes());
        if state.is_some() && own.is_sampled() {
            let state = own.trace_state().header();
            if state.len() <= STATE_BYTES_MAX {
                STATES.insert(span_id, state.into());
            }
        }
        TraceContext::new(
            u128::from_be_bytes(own.trace_id().to_bytes()),
            span_id,
            own.trace_flags().to_u8(),
        )
    }

    fn add_child(&self, parent: TraceContext, name: &'static str, ended_ago: Duration, took: Duration) {
        let Some(tracer) = self.0.get() else { return };
        #[expect(
            clippy::disallowed_methods,
            reason = "OpenTelemetry times all other spans by this clock"
        )]
        let ended = SystemTime::now().checked_sub(ended_ago);
        let Some((began, ended)) = ended.and_then(|ended| Some((ended.checked_sub(took)?, ended))) else {
            return;
        };
        let state = STATES.get(&parent.span_id()).and_then(|state| state.parse().ok());
        let parent = Context::new().with_remote_span_context(remote(parent, state.unwrap_or_default()));
        let builder = tracer.span_builder(name).with_start_time(began);
        builder
            .start_with_context(tracer, &parent)
            .end_with_timestamp(ended);
    }
}
