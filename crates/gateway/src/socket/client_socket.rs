//! The socket of a client, with a queue for the frames to it.
//!
//! Invariant: adding a frame never waits for the client to read, so every frame counts as unread at once. Frames are
//! sent in the order in which they were added. Nothing is read while a frame waits, so a client that does not read
//! cannot request more. Pings are answered even while the gateway does not want the next frame, until that frame comes.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use futures_util::{SinkExt, StreamExt};
use tokio_tungstenite::tungstenite::{Error as SocketError, Message};
use tokio_util::sync::{CancellationToken, WaitForCancellationFutureOwned};

use super::handshake::{CLOSE_MAX, Ending, Socket, close};
use crate::limits::backlog::{Backlog, Unread};

/// An incomplete message is counted from twice this size on, in bytes. A connection needs more than this for itself.
const INCOMPLETE_MIN: usize = 16 << 10;

/// A frame to the client, counted as unread.
pub(super) struct Frame {
    message: Message,
    unread: Unread,
}

/// What has happened on a socket.
pub(super) enum Event {
    /// All queued frames have been sent.
    Sent,
    /// A frame of the client; `None` when the client has closed the connection.
    Read(Option<Result<Message, SocketError>>),
    /// The client cannot be reached any more, or has too many unread bytes.
    Gone,
}

pub(super) struct ClientSocket {
    socket: Socket,
    backlog: Backlog,
    full: Pin<Box<WaitForCancellationFutureOwned>>,
    queue: VecDeque<Frame>,
    /// Counts the frame that is being written.
    writing: Option<Unread>,
    /// Counts the incomplete message of the client, with the size that is counted.
    incomplete: Option<(usize, Unread)>,
    /// What was read while the gateway did not want a frame: the next frame, or the end of the connection.
    ahead: Option<Option<Result<Message, SocketError>>>,
}

impl ClientSocket {
    pub(super) fn new(socket: Socket, backlog: Backlog) -> Self {
        Self {
            full: Box::pin(backlog.full().clone().cancelled_owned()),
            socket,
            backlog,
            queue: VecDeque::new(),
            writing: None,
            incomplete: None,
            ahead: None,
        }
    }

    /// Makes a frame that is sent later, and counts it from now on.
    pub(super) fn frame(&self, message: Message) -> Frame {
        Frame {
            unread: self.backlog.hold(message.len()),
            message,
        }
    }

    /// Counts bytes of the client that wait elsewhere.
    pub(super) fn hold(&self, bytes: usize) -> Unread {
        self.backlog.hold(bytes)
    }

    /// Adds a frame to the queue.
    pub(super) fn push(&mut self, frame: Frame) {
        self.queue.push_back(frame);
    }

    pub(super) fn send(&mut self, message: Message) {
        let frame = self.frame(message);
        self.push(frame);
    }

    /// Whether all frames have been sent.
    pub(super) fn is_idle(&self) -> bool {
        self.queue.is_empty() && self.writing.is_none()
    }

    /// Sends all frames, then reads if `reads`. Cancel safe.
    pub(super) async fn next(&mut self, reads: bool) -> Event {
        poll_fn(|cx| {
            if self.full.as_mut().poll(cx).is_ready() {
                return Poll::Ready(Event::Gone);
            }
            if !self.is_idle() {
                return self.poll_write(cx).map(|written| match written {
                    Ok(()) => Event::Sent,
                    Err(_) => Event::Gone,
                });
            }
            loop {
                if self.ahead.is_none() {
                    let Poll::Ready(read) = self.socket.poll_next_unpin(cx) else {
                        self.count_incomplete();
                        return Poll::Pending;
                    };
                    // The library has queued the answer to a ping, and writes it with the next read.
                    if let Some(Ok(Message::Ping(payload) | Message::Pong(payload))) = &read {
                        self.socket.get_mut().received_control(payload.len());
                    } else {
                        self.incomplete = None;
                        self.socket.get_mut().completed();
                        self.ahead = Some(read);
                    }
                } else if reads {
                    return Poll::Ready(Event::Read(self.ahead.take().flatten()));
                } else {
                    return Poll::Pending;
                }
            }
        })
        .await
    }

    /// Counts the received part of a long message: a client that never completes one holds memory, too.
    fn count_incomplete(&mut self) {
        let len = self.socket.get_ref().incomplete();
        let counted = self
            .incomplete
            .as_ref()
            .map_or(INCOMPLETE_MIN, |(counted, _)| *counted);
        if len >= 2 * counted {
            self.incomplete = None;
            self.incomplete = Some((len, self.backlog.hold(len)));
        }
    }

    fn poll_write(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), SocketError>> {
        while !self.queue.is_empty() {
            ready!(self.socket.poll_ready_unpin(cx))?;
            if let Some(Frame { message, unread }) = self.queue.pop_front() {
                self.writing = Some(unread);
                self.socket.start_send_unpin(message)?;
            }
        }
        ready!(self.socket.poll_flush_unpin(cx))?;
        self.writing = None;
        Poll::Ready(Ok(()))
    }

    /// Whether the client was active since the last call of this.
    pub(super) fn was_active(&mut self) -> bool {
        self.socket.get_mut().take_seen()
    }

    /// Closes the socket after all frames have been sent, for as long as the client goes on reading them: the last
    /// frames of an actor may be long. When the gateway stops, it waits for [`CLOSE_MAX`] only.
    pub(super) async fn close(mut self, ending: Ending, stop: &CancellationToken) {
        let rest = async { while !self.is_idle() && !matches!(self.next(false).await, Event::Gone) {} };
        let too_late = async {
            stop.cancelled().await;
            tokio::time::sleep(CLOSE_MAX).await;
        };
        tokio::select! {
            () = rest => close(self.socket, ending).await,
            () = too_late => {}
        }
    }
}
