//! Counts and watches the calls of clients to hosted actors, for operators. They go to a runner, so no shard sees them.
//!
//! Invariant: nothing here changes or holds back a request, a response or a frame, apart from the headers of a trace.
//! Not here: the counters (the backend); calls from Rust, which the shard of the storage actor counts.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::time::Duration;

use clinch_runner::{Headers, ON_QUEUE_SEND, ON_REQUEST, Response, Source, Watch};
use clinch_types::{ActorError, ActorId, CallError};
use http::HeaderMap;
use tokio::time::Instant;
use tokio_util::task::task_tracker::TaskTrackerToken;

use super::Hosted;
use crate::backend::HostedCall;
use crate::codec::cbor::Writer;
use crate::codec::frames::{Dialect, Encoding, Incoming};
use crate::codec::{answers, percent};
use crate::http::address::Address;
use crate::http::error::HttpError;
use crate::state::Gateway;

/// Unanswered actions of one socket that are remembered. With more, those with the lowest ids are not counted.
const PENDING_MAX: usize = 1024;
/// The status with which RivetKit answers for a raw handler that takes too long.
const TIMED_OUT: u16 = 408;
/// Bytes that are remembered of the name of an action.
const NAME_MAX: usize = 64;

pub(crate) fn encoding_named(name: Option<&str>) -> Encoding {
    match name {
        Some("cbor") => Encoding::Cbor,
        Some("bare") => Encoding::Bare,
        _ => Encoding::Json,
    }
}

fn action_of(address: &Address) -> Cow<'_, str> {
    let name = address.path.strip_prefix("/action/").unwrap_or_default();
    percent::path(name).unwrap_or(name.into())
}

/// Begins to watch an HTTP request, if [`request`] counts it. `headers` are those for the runner.
pub(super) fn watch<'a>(hosted: &Hosted<'a>, address: &Address, headers: &mut Headers) -> Option<Watch<'a>> {
    let what = match address.kind() {
        "action" => action_of(address),
        "queue" => ON_QUEUE_SEND.into(),
        "request" => ON_REQUEST.into(),
        _ => return None,
    };
    let watch = hosted.runners.watch(
        &hosted.actor,
        &what,
        Watch::source_in(headers),
        Watch::state_in(headers),
    );
    watch.pass_trace(headers);
    Some(watch)
}

/// Counts an HTTP request, if it is an action, a queue message or a raw request.
pub(super) fn request(
    gateway: &Gateway,
    (hosted, watch): (&Hosted<'_>, Option<Watch<'_>>),
    (address, headers): (&Address, &HeaderMap),
    took: Duration,
    answered: &Result<Response, HttpError>,
) {
    let (what, fails_from) = match address.kind() {
        "action" => (action_of(address), 400),
        "queue" => ("queue message".into(), 400),
        // A status such as 404 is an ordinary answer of a raw handler.
        "request" => ("raw request".into(), 500),
        _ => return,
    };
    let error = match answered {
        Ok(response) if response.status < fails_from && response.status != TIMED_OUT => None,
        Ok(Response { status, body, .. }) => {
            let name = headers
                .get("x-rivet-encoding")
                .and_then(|name| name.to_str().ok());
            let said = answers::of_body(encoding_named(name), body);
            Some(said.unwrap_or_else(|| ActorError::new("http", status.to_string(), "")))
        }
        Err(error) => Some(error.error().clone()),
    };
    let actor = answered.as_ref().ok().map(|response| response.actor);
    if let Some(watch) = watch {
        watch.end(actor, error.as_ref());
    }
    gateway.backend.count_hosted(HostedCall {
        name: hosted.actor.name(),
        actor,
        what: &what,
        took,
        error: error.as_ref(),
    });
}

/// An action on a WebSocket that has no answer yet.
struct Pending<'a> {
    what: String,
    began: Instant,
    watch: Watch<'a>,
    _delays_stop: Option<TaskTrackerToken>,
}

/// Counts the actions on one WebSocket.
pub(crate) struct SocketCalls<'a> {
    gateway: &'a Gateway,
    hosted: &'a Hosted<'a>,
    actor: ActorId,
    /// The span that has opened the socket.
    source: Option<Source>,
    /// Its `tracestate`.
    state: Option<Box<str>>,
    /// `None` if the socket carries no actions.
    dialect: Option<Dialect>,
    pending: BTreeMap<u64, Pending<'a>>,
}

impl<'a> SocketCalls<'a> {
    /// For a socket to this address, whose client has named this encoding.
    pub(crate) fn of(
        gateway: &'a Gateway,
        hosted: &'a Hosted<'a>,
        (actor, source, state): (ActorId, Option<Source>, Option<Box<str>>),
        (address, encoding): (&Address, Option<&str>),
    ) -> Self {
        let dialect = Dialect::new(encoding_named(encoding), true, Writer::JavaScript);
        Self {
            gateway,
            hosted,
            actor,
            source,
            state,
            dialect: (address.kind() == "connect").then_some(dialect),
            pending: BTreeMap::new(),
        }
    }

    /// Whether the frames of the client are actions in JSON.
    pub(crate) fn is_json(&self) -> bool {
        self.dialect
            .is_some_and(|dialect| dialect.encoding == Encoding::Json)
    }

    /// The client has sent a frame.
    pub(crate) fn sent(&mut self, frame: &[u8]) {
        if let Some(Ok(Incoming::Action { id, name, .. })) =
            self.dialect.as_mut().map(|dialect| dialect.read(frame))
        {
            if self.pending.len() == PENDING_MAX {
                self.pending.pop_first();
            }
            let name = name[..name.floor_char_boundary(NAME_MAX)].to_owned();
            let watch =
                self.hosted
                    .runners
                    .watch(&self.hosted.actor, &name, self.source, self.state.as_deref());
            let call = Pending {
                what: name,
                began: Instant::now(),
                watch,
                _delays_stop: self.hosted.runners.delay_stop(),
            };
            self.pending.insert(id, call);
        }
    }

    /// The actor has sent a frame.
    pub(crate) fn received(&mut self, frame: &[u8]) {
        if let Some(dialect) = self.dialect.filter(|_| !self.pending.is_empty())
            && let Some((id, error)) = answers::of_frame(dialect.encoding, frame)
            && let Some(call) = self.pending.remove(&id)
        {
            self.end(call, error.as_ref());
        }
    }

    pub(crate) fn is_waiting(&self) -> bool {
        !self.pending.is_empty()
    }

    /// The socket ends, although its client is still there. The actions without an answer have failed.
    pub(crate) fn cut(&mut self) {
        let reason = "the connection was closed before the actor answered".to_owned();
        let error = CallError::Perhaps { reason }.into_actor_error();
        while let Some((_, call)) = self.pending.pop_first() {
            self.end(call, Some(&error));
        }
    }

    fn end(&self, call: Pending<'_>, error: Option<&ActorError>) {
        call.watch.end(Some(self.actor), error);
        self.gateway.backend.count_hosted(HostedCall {
            name: self.hosted.actor.name(),
            actor: Some(self.actor),
            what: &call.what,
            took: call.began.elapsed(),
            error,
        });
    }
}
