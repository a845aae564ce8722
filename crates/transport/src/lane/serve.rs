//! The acceptor's end of a class: receives requests and sends answers.
//!
//! Invariant: a peer can use only bounded memory: at most `inbound_max` requests without an answer. Reading stops while
//! [`REPLY_BYTES`] of answers wait to be written.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use clinch_types::limits::FRAME_MAX;
use metrics::Counter;
use parking_lot::Mutex;
use std::future::poll_fn;
use tokio::time::Instant;

use super::gone::Gone;
use super::outbox::Outbox;
use super::{Class, write_all};
use crate::frame::{self, Decoder, Frame, FrameType};
use crate::inbound::{Handler, Inbound, Responder};
use crate::{PeerId, Refusal, RefusalCode};

/// Bytes of pending answers above which no more requests are read. A peer that reads slowly then sees a full queue.
const REPLY_BYTES: usize = 1 << 20;
/// Maximum chunks (about one packet each) per read.
const READ_CHUNKS: usize = 32;

/// The acceptor's end of one stream.
pub(crate) struct ServeLane {
    peer: PeerId,
    class: Class,
    outbox: Outbox,
    /// Requests that the handler has not answered yet.
    open: AtomicUsize,
    open_max: usize,
    gone: Mutex<Gone>,
    received: Counter,
}

impl std::fmt::Debug for ServeLane {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ServeLane")
            .field("peer", &self.peer)
            .field("class", &self.class)
            .finish_non_exhaustive()
    }
}

impl ServeLane {
    pub(crate) fn new(peer: PeerId, class: Class, open_max: usize, received: Counter) -> Self {
        Self {
            peer,
            class,
            outbox: Outbox::default(),
            open: AtomicUsize::new(0),
            open_max,
            gone: Mutex::default(),
            received,
        }
    }

    /// Whether nobody waits for the answer of this request any more.
    pub(crate) fn is_caller_gone(&self, correlation: u64) -> bool {
        self.outbox.is_closed() || self.gone.lock().has(correlation)
    }

    /// Queues the answer of one request from the handler.
    pub(crate) fn answer(&self, correlation: u64, service: u8, answer: Result<Bytes, Refusal>) {
        self.open.fetch_sub(1, Ordering::Relaxed);
        self.push_answer(correlation, service, answer);
    }

    fn push_answer(&self, correlation: u64, service: u8, answer: Result<Bytes, Refusal>) {
        let answer = answer.and_then(|body| match body.len() {
            0..=FRAME_MAX => Ok(body),
            len => {
                let message = format!("the reply has {len} bytes, at most {FRAME_MAX} are allowed");
                Err(Refusal::new(RefusalCode::ReplyTooLarge, message))
            }
        });
        let (kind, body) = match answer {
            Ok(body) => (FrameType::Reply, body),
            Err(refusal) => (FrameType::Refusal, frame::encode_refusal(&refusal)),
        };
        // A closed outbox means that the connection is lost, which the caller has noticed.
        let _ = self.outbox.push(Frame {
            kind,
            service,
            correlation,
            deadline_ms: 0,
            trace: None,
            body,
        });
    }

    /// Ends the writer and frees pending answers.
    pub(crate) fn close(&self) {
        self.outbox.close();
    }

    /// Writes answers until the lane is closed, except those that `sends_apart` takes.
    ///
    /// # Errors
    /// When the stream broke. The caller closes the connection.
    pub(crate) async fn run_writer(
        &self,
        mut stream: quinn::SendStream,
        sends_apart: impl Fn(&Frame) -> bool,
    ) -> Result<(), quinn::WriteError> {
        // If the stream is already closed, the first write fails.
        let _ = stream.set_priority(self.class.priority());
        // Answers need no gathering: a shard adds those of a batch without a pause.
        write_all(
            &self.outbox,
            &mut stream,
            || false,
            |frames| frames.retain(|frame| !sends_apart(frame)),
        )
        .await
    }

    /// Passes requests to the handler until the stream ends. `Ok` means that the peer ended it properly.
    ///
    /// # Errors
    /// Why the stream failed. The caller closes the connection with this reason.
    pub(crate) async fn run_reader(
        self: &Arc<Self>,
        mut stream: quinn::RecvStream,
        handler: &dyn Handler,
    ) -> Result<(), ReadEnd> {
        let mut chunks = vec![Bytes::new(); READ_CHUNKS];
        let mut decoder = Decoder::default();
        loop {
            let Some(count) = stream.read_chunks(&mut chunks).await.map_err(|_| ReadEnd::Lost)? else {
                return Ok(());
            };
            let now = Instant::now();
            for chunk in &mut chunks[..count] {
                decoder.push(std::mem::take(chunk));
                while let Some(frame) = decoder.next().map_err(|e| ReadEnd::Malformed(e.to_string()))? {
                    self.take(frame, now, handler)?;
                }
            }
            poll_fn(|cx| self.outbox.poll_room(cx, REPLY_BYTES)).await;
            // QUIC streams do not count towards tokio's task budget, so a busy stream would block its worker thread.
            tokio::task::consume_budget().await;
        }
    }

    fn take(self: &Arc<Self>, frame: Frame, now: Instant, handler: &dyn Handler) -> Result<(), ReadEnd> {
        match frame.kind {
            FrameType::Request => {}
            FrameType::Gone => {
                self.gone.lock().add(frame.correlation, self.open_max);
                return Ok(());
            }
            FrameType::Reply | FrameType::Refusal => {
                return Err(ReadEnd::Malformed(
                    "an answer came where only requests may".to_owned(),
                ));
            }
            FrameType::Unknown(kind) => {
                let refusal = Refusal::new(
                    RefusalCode::UnknownKind,
                    format!("no frame type {kind} in this release"),
                );
                self.push_answer(frame.correlation, frame.service, Err(refusal));
                return Ok(());
            }
        }
        self.received.increment(1);
        if self.open.fetch_add(1, Ordering::Relaxed) >= self.open_max {
            let message = format!("{} requests wait for an answer", self.open_max);
            self.answer(
                frame.correlation,
                frame.service,
                Err(Refusal::new(RefusalCode::Overloaded, message)),
            );
            return Ok(());
        }
        let deadline =
            (frame.deadline_ms > 0).then(|| now + Duration::from_millis(u64::from(frame.deadline_ms)));
        handler.request(Inbound {
            from: self.peer.clone(),
            class: self.class,
            kind: frame.service,
            body: frame.body,
            deadline,
            trace: frame.trace,
            responder: Responder::wire(self.clone(), frame.correlation, frame.service),
        });
        Ok(())
    }
}

/// Why a stream of requests ended with an error.
#[derive(Debug)]
pub(crate) enum ReadEnd {
    /// The stream or its connection was lost.
    Lost,
    /// The peer broke the protocol.
    Malformed(String),
}
