//! The spans of turns and of workflow steps.
//!
//! Invariant: code that ends without a result, as at a timeout, leaves a span with an error.

use clinch_types::{TraceContext, hosted};
use parking_lot::Mutex;
use tracing::field::Empty;
use tracing::{Instrument as _, Span};

use super::{SPANS, Source, begin, record_failure, shown_key};
use crate::{BoxFuture, Error, StateArc, Turn};

/// Where a turn is in a trace.
#[derive(Default)]
pub struct TurnSpans(Mutex<Contexts>);

#[derive(Default, Clone, Copy)]
struct Contexts {
    source: Option<Source>,
    /// Of the code that has begun last in this turn.
    own: Option<TraceContext>,
}

impl TurnSpans {
    /// Sets what has caused the turn, before it runs.
    pub fn set_source(&self, source: Option<Source>) {
        if source.is_some() {
            self.0.lock().source = source;
        }
    }

    /// For a turn that continues the work of another one: an update, or a step.
    pub(crate) fn continue_from(&self, parent: &Self) {
        let contexts = *parent.0.lock();
        *self.0.lock() = contexts;
    }

    pub(super) fn source(&self) -> Option<Source> {
        self.0.lock().source
    }

    /// The context of the turn's span, if it has one.
    pub fn own(&self) -> Option<TraceContext> {
        self.0.lock().own
    }

    /// The parent for the calls that the turn makes.
    pub(crate) fn for_calls(&self) -> Option<TraceContext> {
        let Contexts { source, own } = *self.0.lock();
        own.or_else(|| source?.parent())
    }

    /// What the sends and the background work of the turn link to.
    pub fn for_links(&self) -> Option<TraceContext> {
        let Contexts { source, own } = *self.0.lock();
        own.or(source.map(Source::context))
            .filter(|context| context.is_sampled())
    }
}

/// The span of one piece of actor code that has not ended yet.
pub(crate) struct CodeSpan(Span);

impl CodeSpan {
    /// Begins the span of an action or a hook. Built-in actors have none: the calls of TypeScript actors get theirs from the runner's side.
    pub(crate) fn of(turn: &Turn, code: &str) -> Self {
        if turn.actor.name.starts_with(hosted::PREFIX) {
            return Self(Span::none());
        }
        let visit = turn.visit();
        let span = tracing::debug_span!(
            target: SPANS,
            "turn",
            otel.name = %format_args!("{}.{code}", turn.actor.name),
            otel.kind = if visit.is_some() { "server" } else { "internal" },
            otel.status_code = Empty,
            error.type = Empty,
            actor.id = %turn.actor.id,
            actor.name = %turn.actor.name,
            actor.key = shown_key(&turn.actor.key),
            code,
            request = %turn.request,
            shard = %turn.actor.shard,
            epoch = %turn.host.epoch(),
            node = %turn.host.node(),
            step = Empty,
            attempt = Empty,
        );
        if !span.is_disabled() {
            let header = |name: &str| {
                let found = visit?.headers().iter().find(|(known, _)| known == name);
                found.map(|(_, value)| value.as_str())
            };
            // A call over a connection has only the headers with which that was opened.
            let of_connection = || TraceContext::parse(header("traceparent")?).map(Source::Parent);
            let source = turn.spans.source().or_else(of_connection);
            let own = begin(&span, source.as_slice(), header("tracestate"));
            turn.spans.0.lock().own = own;
        }
        Self(span)
    }

    /// Begins the span of one attempt of a step, in the turn of that attempt.
    pub(crate) fn of_step(turn: &Turn, step: impl FnOnce() -> String, attempt: u64) -> Self {
        let begun = Self::of(turn, turn.what);
        if !begun.0.is_disabled() {
            begun
                .0
                .record("step", step())
                .record("attempt", attempt.cast_signed());
        }
        begun
    }

    /// Runs the code in the span.
    pub(crate) fn around<'a, T: MayFail + 'a>(self, code: BoxFuture<'a, T>) -> BoxFuture<'a, T> {
        if self.0.is_disabled() {
            return code;
        }
        let span = self.0.clone();
        let work = async move {
            let output = code.await;
            self.end(output.error());
            output
        };
        Box::pin(work.instrument(span))
    }

    fn end(mut self, error: Option<&Error>) {
        let span = std::mem::replace(&mut self.0, Span::none());
        if let Some(error) = error {
            record_failure(&span, error.group(), error.code());
        }
    }
}

impl Drop for CodeSpan {
    fn drop(&mut self) {
        if !self.0.is_disabled() {
            record_failure(&self.0, "turn", "interrupted");
        }
    }
}

/// What actor code returns.
pub(crate) trait MayFail {
    fn error(&self) -> Option<&Error>;
}

impl<T> MayFail for Result<T, Error> {
    fn error(&self) -> Option<&Error> {
        self.as_ref().err()
    }
}

impl<T> MayFail for (StateArc, Result<T, Error>) {
    fn error(&self) -> Option<&Error> {
        self.1.error()
    }
}
