//! Where answers go, and what waits for a commit before it may leave.
//!
//! Not here: when that commit has happened (`store::commit`), sending over the network (crate `clinch`).

use std::sync::Arc;

use clinch_actor::{Answered, Body, Error, Spawn, Turn};
use clinch_types::keyed::Idempotency;
use clinch_types::{CallError, CallReply, CallRequest, CallResponse, ConnId, RequestId};
use tokio::sync::oneshot;
use tokio::time::Instant;

use crate::PendingCall;
use crate::overview::Mark;
use crate::sends::incoming::BatchReply;

/// A caller that is connected over the network.
pub trait RemoteCaller: Send {
    /// Sends the answer.
    fn answer(self: Box<Self>, response: CallResponse);

    /// Whether it is known not to wait any more.
    fn is_gone(&self) -> bool {
        false
    }
}

/// Where a call's answer goes.
pub enum ReplyTo {
    /// Over the network.
    Remote(Box<dyn RemoteCaller>),
    /// To a caller in this process.
    Local(oneshot::Sender<CallResponse>),
    /// To a gateway, which passes it on over a connection.
    Conn(ConnId, Box<ReplyTo>),
    /// To a gateway, which tells its client what became of the idempotency key. Or to a turn, which learns it of its names.
    Keyed(Idempotency, Box<ReplyTo>),
    /// To the sender of a raw HTTP request. Bodies are streamed beside the answer.
    Exchange(Box<HttpSeat>),
    /// To the batch in which a send has come.
    Batched(BatchReply),
}

/// The caller's side of a raw HTTP request: it has the body of the request, and receives the answer with its body.
pub struct HttpSeat {
    body: Option<Body>,
    answer: Option<Body>,
    reply: oneshot::Sender<Result<Answered, CallError>>,
}

impl HttpSeat {
    /// Creates the seat for a request with this streamed body, and the receiver of its answer.
    pub fn new(body: Option<Body>) -> (Self, oneshot::Receiver<Result<Answered, CallError>>) {
        let (reply, outcome) = oneshot::channel();
        let seat = Self {
            body,
            answer: None,
            reply,
        };
        (seat, outcome)
    }
}

impl ReplyTo {
    /// Remembers the connection over which the call came, if there is one.
    pub(crate) fn over(self, request: &CallRequest) -> Self {
        match request.client.as_ref().and_then(|client| client.conn) {
            Some(conn) => Self::Conn(conn, Box::new(self)),
            None => self,
        }
    }

    /// Sends the answer.
    pub fn send(self, result: Result<CallReply, CallError>) {
        self.respond(result.into());
    }

    /// As [`ReplyTo::send`], for a whole response.
    pub fn respond(self, response: CallResponse) {
        match self {
            Self::Remote(caller) => caller.answer(response),
            // The caller may have gone. What is committed stays committed.
            Self::Local(sender) => drop(sender.send(response)),
            Self::Batched(mut batch) => batch.report(response.into_result().map(drop)),
            Self::Conn(_, inner) => inner.respond(response),
            Self::Keyed(idempotency, inner) => inner.respond(response.with_idempotency(Some(idempotency))),
            Self::Exchange(seat) => {
                let HttpSeat { answer, reply, .. } = *seat;
                drop(reply.send(response.into_result().map(|result| (result, answer))));
            }
        }
    }

    /// Whether the caller of a plain call has stopped waiting for it.
    pub fn is_caller_gone(&self) -> bool {
        match self {
            Self::Remote(caller) => caller.is_gone(),
            Self::Local(sender) => sender.is_closed(),
            Self::Conn(..) | Self::Keyed(..) | Self::Exchange(_) | Self::Batched(_) => false,
        }
    }

    /// Tells the caller of a named call that its answer is stored.
    pub(super) fn mark_stored(&mut self) {
        if let Self::Keyed(idempotency, _) = self {
            *idempotency = Idempotency::First;
        }
    }

    /// Takes the streamed body of a raw request. Returns it only once.
    pub(crate) fn take_body(&mut self) -> Option<Body> {
        match self {
            Self::Exchange(seat) => seat.body.take(),
            Self::Remote(_) | Self::Local(_) | Self::Conn(..) | Self::Keyed(..) | Self::Batched(_) => None,
        }
    }

    /// Stores the streamed body of the answer. Without an exchange the body is dropped.
    pub(crate) fn put_answer(&mut self, body: Option<Body>) {
        if let Self::Exchange(seat) = self {
            seat.answer = body;
        }
    }
}

/// Something that may leave only after a commit.
pub(crate) enum Release {
    /// An answer to a caller.
    Call {
        request: RequestId,
        reply: ReplyTo,
        result: Result<CallReply, CallError>,
        /// With the arrival of the call, if it counts for the overview.
        mark: Option<(Mark, Instant)>,
    },
    /// The result of a state change, for the interleaved action that made it.
    Update {
        done: oneshot::Sender<Result<Box<dyn std::any::Any + Send>, Error>>,
        value: Box<dyn std::any::Any + Send>,
    },
    /// Background work that a turn has spawned.
    Spawn { turn: Arc<Turn>, spawns: Vec<Spawn> },
    /// Events and messages of a turn for connections of its actor.
    Deliver(crate::connections::subscribers::Deliveries),
    /// One-way sends of an actor.
    Sends {
        source: clinch_types::ActorId,
        numbers: Vec<u64>,
    },
    /// The next send of a queue whose first send has failed.
    NextSend(crate::sends::outbox::QueueId),
}

impl Release {
    /// The answer to this call.
    pub(crate) fn answer(call: PendingCall, result: Result<CallReply, CallError>) -> Self {
        let mark = call.mark.map(|mark| (mark, call.arrived));
        Self::call(call.request, call.reply, result, mark)
    }

    /// An answer whose effects are in a batch. The next send of its queue need not wait for their commit.
    pub(crate) fn call(
        request: RequestId,
        mut reply: ReplyTo,
        result: Result<CallReply, CallError>,
        mark: Option<(Mark, Instant)>,
    ) -> Self {
        if let ReplyTo::Batched(batch) = &mut reply {
            batch.executed(&result);
        }
        Self::Call {
            request,
            reply,
            result,
            mark,
        }
    }
}
