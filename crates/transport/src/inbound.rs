//! Incoming requests and streams, and the handler that gets them.
//!
//! Invariant: every request is answered exactly once. If a [`Responder`] is dropped, the caller gets the refusal
//! `Dropped`, so it never waits for a handler that has lost the request.
//! Not here: tasks. The transport calls the handler on the task that reads the stream. A handler that waits or works
//! for long must move the request to another task.

use std::sync::Arc;

use bytes::Bytes;
use tokio::sync::oneshot;
use tokio::time::Instant;

use crate::lane::ServeLane;
use crate::{Class, InStream, InboundExchange, PeerId, Refusal, RefusalCode};

/// W3C trace context in its wire format: trace id, parent span id, flags.
pub type Trace = [u8; 25];

/// Handles incoming requests and streams. Called on the reading task of a stream, so it must not block.
pub trait Handler: Send + Sync + 'static {
    /// Handles a request.
    fn request(&self, inbound: Inbound);

    /// Handles a stream (a snapshot) that a peer opened, after its header has arrived.
    fn stream(&self, inbound: InboundStream);

    /// Handles an exchange that a peer started, after its header has arrived. Dropping it ends both directions with an
    /// error.
    fn exchange(&self, inbound: InboundExchange) {
        drop(inbound);
    }

    /// A connection was opened and verified in both directions.
    fn peer_up(&self, peer: &PeerId, side: Side) {
        let _ = (peer, side);
    }

    /// A connection has ended. A peer may have several connections, so count them.
    fn peer_down(&self, peer: &PeerId, side: Side) {
        let _ = (peer, side);
    }
}

/// Which side opened a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Side {
    /// This process dialled the peer.
    Dialled,
    /// The peer dialled this process.
    Accepted,
}

/// The handler of a process that only sends requests. It refuses everything.
#[derive(Debug, Clone, Copy, Default)]
pub struct RefuseAll;

impl Handler for RefuseAll {
    fn request(&self, inbound: Inbound) {
        let kind = inbound.kind;
        inbound.refuse(Refusal::new(
            RefusalCode::UnknownKind,
            format!("no service for kind {kind}"),
        ));
    }

    fn stream(&self, inbound: InboundStream) {
        // Dropping the stream stops the sender.
        drop(inbound);
    }
}

/// One request from a peer.
#[derive(Debug)]
pub struct Inbound {
    /// The peer that sent the request.
    pub from: PeerId,
    /// The class of the request.
    pub class: Class,
    /// The service kind, agreed between the caller and the handler.
    pub kind: u8,
    /// The body: a slice of a receive buffer of at most 64 KiB (or of the frame's own size). It keeps the whole buffer
    /// in memory.
    pub body: Bytes,
    /// When the caller stops waiting.
    pub deadline: Option<Instant>,
    /// Trace context of the caller.
    pub trace: Option<Trace>,
    /// Sends the answer.
    pub responder: Responder,
}

impl Inbound {
    /// Sends the answer. Never blocks; may be called from any task.
    pub fn respond(self, body: Bytes) {
        self.responder.respond(body);
    }

    /// Refuses the request. Never blocks; may be called from any task.
    pub fn refuse(self, refusal: Refusal) {
        self.responder.refuse(refusal);
    }

    /// Creates a request of a node to itself, without a network, and the receiver of its answer.
    pub fn local(
        from: PeerId,
        class: Class,
        kind: u8,
        body: Bytes,
        deadline: Option<Instant>,
    ) -> (Self, LocalAnswer) {
        let (tx, rx) = oneshot::channel();
        let responder = Responder {
            to: Some(AnswerTo::Local(tx)),
            correlation: 0,
            kind,
        };
        (
            Self {
                from,
                class,
                kind,
                body,
                deadline,
                trace: None,
                responder,
            },
            LocalAnswer(rx),
        )
    }
}

/// The answer to an [`Inbound::local`] request.
#[derive(Debug)]
pub struct LocalAnswer(oneshot::Receiver<Result<Bytes, Refusal>>);

impl LocalAnswer {
    /// Waits for the answer. Cancel-safe: if the future is dropped, the answer is discarded.
    ///
    /// # Errors
    /// The handler's refusal.
    pub async fn wait(self) -> Result<Bytes, Refusal> {
        self.0.await.unwrap_or_else(|_| Err(dropped()))
    }
}

fn dropped() -> Refusal {
    Refusal::new(RefusalCode::Dropped, "the request was dropped without an answer")
}

#[derive(Debug)]
enum AnswerTo {
    Wire(Arc<ServeLane>),
    Local(oneshot::Sender<Result<Bytes, Refusal>>),
}

/// Sends the answer to one request. If it is dropped unused, the request is refused with [`RefusalCode::Dropped`].
#[derive(Debug)]
pub struct Responder {
    /// `None` after the answer was sent.
    to: Option<AnswerTo>,
    correlation: u64,
    kind: u8,
}

impl Responder {
    pub(crate) fn wire(lane: Arc<ServeLane>, correlation: u64, kind: u8) -> Self {
        Self {
            to: Some(AnswerTo::Wire(lane)),
            correlation,
            kind,
        }
    }

    /// Sends the answer. Never blocks; may be called from any task.
    pub fn respond(mut self, body: Bytes) {
        self.answer(Ok(body));
    }

    /// Refuses the request. Never blocks; may be called from any task.
    pub fn refuse(mut self, refusal: Refusal) {
        self.answer(Err(refusal));
    }

    /// Whether the caller has dropped its call of [`Class::Action`], or the connection is lost. It says nothing about the deadline.
    pub fn is_caller_gone(&self) -> bool {
        match &self.to {
            Some(AnswerTo::Wire(lane)) => lane.is_caller_gone(self.correlation),
            Some(AnswerTo::Local(tx)) => tx.is_closed(),
            None => false,
        }
    }

    fn answer(&mut self, answer: Result<Bytes, Refusal>) {
        match self.to.take() {
            Some(AnswerTo::Wire(lane)) => lane.answer(self.correlation, self.kind, answer),
            // The local caller may have stopped waiting. The work is done in any case.
            Some(AnswerTo::Local(tx)) => drop(tx.send(answer)),
            None => {}
        }
    }
}

impl Drop for Responder {
    fn drop(&mut self) {
        if self.to.is_some() {
            self.answer(Err(dropped()));
        }
    }
}

/// A stream that a peer opened.
#[derive(Debug)]
pub struct InboundStream {
    /// The peer that sends.
    pub from: PeerId,
    /// The requested service.
    pub kind: u8,
    /// The sender's description of the stream.
    pub header: Bytes,
    /// The content. If it is dropped before its end, the sender is stopped.
    pub stream: InStream,
}

#[cfg(test)]
mod tests {
    use super::*;
    use clinch_types::NodeId;

    fn local() -> (Inbound, LocalAnswer) {
        Inbound::local(
            PeerId::Node(NodeId(1)),
            Class::Action,
            3,
            Bytes::from_static(b"q"),
            None,
        )
    }

    #[tokio::test]
    async fn a_local_request_gets_its_answer() {
        let (inbound, answer) = local();
        inbound.respond(Bytes::from_static(b"a"));
        assert_eq!(answer.wait().await, Ok(Bytes::from_static(b"a")));
    }

    #[tokio::test]
    async fn a_request_dropped_by_its_handler_is_refused() {
        let (inbound, answer) = local();
        drop(inbound);
        assert_eq!(answer.wait().await.unwrap_err().code, RefusalCode::Dropped);
        let (inbound, answer) = local();
        RefuseAll.request(inbound);
        assert_eq!(answer.wait().await.unwrap_err().code, RefusalCode::UnknownKind);
    }
}
