//! One call of a hosted actor at the node of its caller: its entry in the log, and its span.

use std::time::Duration;

use clinch_actor::trace::{HostedSpan, Source};
use clinch_actor::trouble::Kind;
use clinch_types::{ActorError, ActorId, TraceContext, code, group};
use tokio::time::Instant;

use super::log::Call;
use super::{FailedCall, NAME_MAX, ON_QUEUE_SEND, cut};
use crate::callers::HostedActor;
use crate::protocol::Headers;
use crate::runners::Runners;

const TRACEPARENT: &str = "traceparent";
/// An action does not get the headers of its request, so the preload finds its trace by this one.
const RAY_ID: &str = "x-rivet-ray-id";
/// RivetKit's error for a hook that takes too long.
const HOOK_TIMED_OUT: &str = "callback_timed_out";
/// The error of a call that was dropped before its answer.
const CALLER_LEFT: &str = "guard.caller_left";

/// The trace context among the headers of a request.
pub(crate) fn trace_in(headers: &Headers) -> Option<TraceContext> {
    let (_, text) = headers.iter().find(|(name, _)| name == TRACEPARENT)?;
    TraceContext::parse(text)
}

/// The kind of a call's failure with this group and code.
pub(super) fn kind_of(error: &str) -> Kind {
    match error.strip_prefix("actor.") {
        Some(code::ACTION_TIMED_OUT | HOOK_TIMED_OUT) => Kind::Timeout,
        _ => Kind::Call,
    }
}

/// What the node itself can say of a failure of the code. `None` if the error is an answer, or not the fault of the code.
fn cause_of(error: &ActorError, what: &str, took: Duration) -> Option<String> {
    let ms = took.as_millis();
    Some(match (&*error.group, &*error.code, what) {
        // A sender may wait for longer than its timeout.
        ("user", ..) | (_, code::ACTION_TIMED_OUT, ON_QUEUE_SEND) => return None,
        (_, code::INTERNAL_ERROR, _) => {
            "it has thrown an exception, which is in the log of its runner".to_owned()
        }
        (group::ACTOR, code::ACTION_TIMED_OUT, _) => format!("it has not ended within {ms} ms"),
        (group::ACTOR, HOOK_TIMED_OUT, _) => format!("a hook of its connection has not ended within {ms} ms"),
        (group::MESSAGE, code::OUTGOING_TOO_LONG, _) => "its answer is too long".to_owned(),
        _ => return None,
    })
}

/// A running call. It ends when it is dropped.
pub struct Watch<'a> {
    runners: &'a Runners,
    number: u64,
    span: HostedSpan,
    has_ended: bool,
}

impl Runners {
    /// Notes that a call of this action or hook begins. `state` is as from [`Watch::state_in`].
    pub fn watch(
        &self,
        actor: &HostedActor,
        what: &str,
        source: Option<Source>,
        state: Option<&str>,
    ) -> Watch<'_> {
        let (subject, what) = (actor.subject(), cut(what, NAME_MAX));
        let id = subject.id.or_else(|| self.last_id_of(actor));
        let span = HostedSpan::begin(id, &subject.name, &subject.key, &what, source, state);
        let began = Instant::now();
        let number = self.calls.log.lock().begin(Call { subject, what, began });
        self.calls.has_work.notify_one();
        Watch {
            runners: self,
            number,
            span,
            has_ended: false,
        }
    }
}

impl Watch<'_> {
    /// The caller's span, if these headers name one.
    pub fn source_in(headers: &Headers) -> Option<Source> {
        trace_in(headers).map(Source::Parent)
    }

    /// The `tracestate` among these headers.
    pub fn state_in(headers: &Headers) -> Option<&str> {
        let (_, state) = headers.iter().find(|(name, _)| name == "tracestate")?;
        Some(state.as_str())
    }

    /// Makes the span of this call the parent of what the runner does for a request with these headers.
    pub fn pass_trace(&self, headers: &mut Headers) {
        let Some(context) = self.span.context() else {
            return;
        };
        headers.retain(|(name, _)| name != TRACEPARENT);
        headers.push((TRACEPARENT.to_owned(), context.to_string()));
        if !headers.iter().any(|(name, _)| name == RAY_ID) {
            headers.push((RAY_ID.to_owned(), format!("clinch-{:016x}", context.span_id())));
        }
    }

    /// The call has its answer, from this actor if that is known.
    pub fn end(mut self, actor: Option<ActorId>, error: Option<&ActorError>) {
        let (calls, now) = (&self.runners.calls, Instant::now());
        self.has_ended = true;
        self.span.answered_by(actor);
        let shown = error.map(|error| {
            self.span.fail(&error.group, &error.code);
            cut(&format!("{}.{}", error.group, error.code), NAME_MAX)
        });
        let mut log = calls.log.lock();
        let Some(call) = log.end(self.number, shown.clone(), now) else {
            return;
        };
        call.subject.id = call.subject.id.or(actor);
        let cause = error.and_then(|error| cause_of(error, &call.what, now - call.began));
        let Some((error, cause)) = shown.zip(cause) else {
            return;
        };
        let (subject, what) = (call.subject.clone(), call.what.clone());
        drop(log);
        let failed = FailedCall {
            what,
            error,
            cause,
            ..FailedCall::default()
        };
        let may_be_reported = self.runners.directory.any(|runner| {
            runner.is_durable && *runner.namespace == *subject.namespace && runner.runs(&subject.name)
        });
        match may_be_reported {
            true => calls.log.lock().add_unexplained(subject, failed, now),
            false => calls.fail(subject, kind_of(&failed.error), failed, 1),
        }
        calls.has_work.notify_one();
    }
}

impl Drop for Watch<'_> {
    fn drop(&mut self) {
        if !self.has_ended {
            let error = Some(CALLER_LEFT.to_owned());
            self.runners
                .calls
                .log
                .lock()
                .end(self.number, error, Instant::now());
        }
    }
}
