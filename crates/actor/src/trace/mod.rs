//! The spans of actor code, and the trace context that connects them across actors and nodes.
//!
//! Invariant: tracing changes nothing that a turn does or stores. Without a subscriber for [`SPANS`], no span is made, and the context of a
//! caller is passed on as it is.
//! Not here: exporting spans (`clinch-server`), the spans of turns and steps (`turn`).

mod turn;

use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use clinch_types::{ActorId, Key, TraceContext};
use tracing::Span;
use tracing::field::{Empty, display};

pub(crate) use self::turn::CodeSpan;
pub use self::turn::TurnSpans;
use crate::{Actor, Ctx};

/// The tracing target of the spans of actor code.
pub const SPANS: &str = "clinch::turn";

/// The span that has caused some work.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Source {
    /// It waits for the work, as a caller does. The work belongs to its trace.
    Parent(TraceContext),
    /// It does not wait, as the sender of a send. The work begins a trace with a link to it.
    Link(TraceContext),
}

impl Source {
    fn context(self) -> TraceContext {
        let (Self::Parent(context) | Self::Link(context)) = self;
        context
    }

    fn parent(self) -> Option<TraceContext> {
        matches!(self, Self::Parent(_)).then(|| self.context())
    }
}

/// A wait before or after the code of an actor.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Phase {
    /// For the actor: for its start, and for earlier calls.
    Queued,
    /// For the commit of what the code has changed.
    Commit,
}

/// What `tracing` cannot express of OpenTelemetry.
pub trait Tracer: Send + Sync {
    /// Connects a new span with its sources, and returns its context if it is exported. `state` is the header `tracestate`.
    fn begin(&self, span: &Span, sources: &[Source], state: Option<&str>) -> Option<TraceContext>;

    /// Exports a span that has already ended.
    fn add_child(&self, parent: TraceContext, name: &'static str, ended_ago: Duration, took: Duration);
}

/// It belongs to the process, as the subscriber does.
static TRACER: OnceLock<&'static dyn Tracer> = OnceLock::new();

/// Sets the tracer of this process, unless it has one.
pub fn set_tracer(tracer: &'static dyn Tracer) {
    TRACER.get_or_init(|| tracer);
}

static HAS_KEYS: AtomicBool = AtomicBool::new(false);

/// Sets whether the spans of this process have the keys of actors. Keys are often personal data, such as e-mail addresses.
pub fn show_keys(are_shown: bool) {
    HAS_KEYS.store(are_shown, Ordering::Relaxed);
}

/// The key of an actor, if spans may have it.
pub(crate) fn shown_key(key: &Key) -> Option<String> {
    HAS_KEYS.load(Ordering::Relaxed).then(|| key.escaped())
}

fn begin(span: &Span, sources: &[Source], state: Option<&str>) -> Option<TraceContext> {
    TRACER
        .get()
        .filter(|_| !span.is_disabled())?
        .begin(span, sources, state)
}

fn record_failure(span: &Span, group: &str, code: &str) {
    span.record("otel.status_code", "ERROR");
    span.record("error.type", display(format_args!("{group}.{code}")));
}

/// Adds a wait that has ended to the span of the code that has waited.
pub fn phase(span: TraceContext, phase: Phase, ended_ago: Duration, took: Duration) {
    let name = match phase {
        Phase::Queued => "queue",
        Phase::Commit => "commit",
    };
    if let Some(tracer) = TRACER.get().filter(|_| span.is_sampled()) {
        tracer.add_child(span, name, ended_ago, took);
    }
}

/// The caller or the sender of a running action.
pub fn source_of<A: Actor>(c: &Ctx<A>) -> Option<Source> {
    c.turn().spans.source()
}

/// The one context that a batch of sends carries: that of its only sender, or of a new span with links to all of them.
pub fn of_batch(senders: &[TraceContext]) -> Option<TraceContext> {
    let [_, _, ..] = senders else {
        return senders.first().copied();
    };
    let span = tracing::debug_span!(target: SPANS, parent: None, "sends", otel.kind = "producer");
    begin(
        &span,
        &Vec::from_iter(senders.iter().copied().map(Source::Link)),
        None,
    )
}

/// The span of one call of a TypeScript actor. It ends when it is dropped.
#[derive(Debug)]
pub struct HostedSpan {
    span: Span,
    context: Option<TraceContext>,
    has_id: bool,
}

impl HostedSpan {
    /// Begins the span. The id of an actor may not be known before its first answer. `state` is the header `tracestate`.
    pub fn begin(
        id: Option<ActorId>,
        name: &str,
        key: &Key,
        action: &str,
        source: Option<Source>,
        state: Option<&str>,
    ) -> Self {
        let span = tracing::debug_span!(
            target: SPANS,
            parent: None,
            "call",
            otel.name = %format_args!("{name}.{action}"),
            otel.kind = "server",
            otel.status_code = Empty,
            error.type = Empty,
            actor.id = id.map(|id| id.to_string()),
            actor.name = name,
            actor.key = shown_key(key),
            code = action,
        );
        let context = begin(&span, source.as_slice(), state).or_else(|| source?.parent());
        Self {
            span,
            context,
            has_id: id.is_some(),
        }
    }

    /// Names the actor that has answered, unless the span has an id.
    pub fn answered_by(&self, actor: Option<ActorId>) {
        if let Some(id) = actor.filter(|_| !self.has_id) {
            self.span.record("actor.id", display(id));
        }
    }

    /// The parent for what the call does.
    pub fn context(&self) -> Option<TraceContext> {
        self.context
    }

    /// Marks the call as failed.
    pub fn fail(&self, group: &str, code: &str) {
        record_failure(&self.span, group, code);
    }
}
