//! The socket of a client, with a queue for the frames to it.
//!
//! Invariant: adding a frame never waits for the client to read. Frames are sent in the order in which they were added.
//! A message of the client waits for the answers before it, so a client that does not read cannot request more. Pings and
//! pongs are read meanwhile. An idle socket has no buffers.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::mem::MaybeUninit;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, Waker, ready};

use hyper::upgrade::Upgraded;
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, ReadBuf};
use tokio::time::Instant;
use tokio_tungstenite::tungstenite::{Error as SocketError, Message};
use tokio_util::sync::{CancellationToken, WaitForCancellationFutureOwned};

use super::frame_reader::FrameReader;
use super::frame_writer::{FrameWriter, Load};
use super::handshake::{CLOSE_MAX, Ending, Socket};
use super::wakes::{Source, Wakes};
use crate::http::write_timeout::{Reading, WRITE_TIMEOUT};
use crate::limits::backlog::{Backlog, Unread};
use crate::state::ConnectionContext;

/// An incomplete message is counted from about this size on, in bytes.
const INCOMPLETE_MIN: usize = 4 << 10;
const READ_BYTES: usize = 16 << 10;
/// Bytes of messages that are read before the gateway wants them, to find the pongs behind them.
const AHEAD_MAX: usize = 64 << 10;
/// Bytes of unread items with which a client may get further ones. Owners have the same limit.
const ITEMS_MAX: u64 = 4 << 20;

/// A message of the client; `None` when it has closed the connection.
type Read = Option<Result<Message, SocketError>>;

/// What has happened on a socket.
pub(super) enum Event {
    /// All queued frames have been sent.
    Sent,
    Read(Read),
    /// The client cannot be reached any more, or has too many unread bytes.
    Gone,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Input {
    Open,
    /// After an error. The bytes are discarded: otherwise a client that still sends would see a reset, and not the reason.
    Broken,
    Ended,
}

pub(super) struct ClientSocket {
    stream: TokioIo<Upgraded>,
    reader: FrameReader,
    writer: FrameWriter,
    input: Input,
    backlog: Backlog,
    full: Pin<Box<WaitForCancellationFutureOwned>>,
    reading: Arc<Reading>,
    /// Counts the incomplete message of the client, with the size that is counted.
    incomplete: Option<(usize, Unread)>,
    /// What was read before the gateway wanted it, with its size.
    ahead: VecDeque<(Read, usize, Unread)>,
    ahead_bytes: usize,
    /// Whether reading has stopped at [`AHEAD_MAX`].
    is_paused: bool,
    /// The next message waits until so many answers are written.
    waits_for: Option<u64>,
    /// Bytes of unread items beyond [`ITEMS_MAX`] that may be answers to the last messages.
    expected_bytes: u64,
    has_sent: bool,
    pub(super) wakes: Arc<Wakes>,
}

impl ClientSocket {
    /// Nothing may have been read from the socket.
    pub(super) fn new(socket: Socket, context: &ConnectionContext) -> Self {
        let backlog = context.backlogs.enter();
        Self {
            reader: FrameReader::new(socket.get_config().max_message_size.unwrap_or_default()),
            stream: socket.into_inner(),
            writer: FrameWriter::default(),
            input: Input::Open,
            full: Box::pin(backlog.full().clone().cancelled_owned()),
            backlog,
            reading: context.reading.clone(),
            incomplete: None,
            ahead: VecDeque::new(),
            ahead_bytes: 0,
            is_paused: false,
            waits_for: None,
            expected_bytes: 0,
            has_sent: false,
            wakes: Arc::default(),
        }
    }

    /// Counts bytes of the client, or for it, that wait elsewhere.
    pub(super) fn hold(&self, bytes: usize) -> Unread {
        self.backlog.hold(bytes)
    }

    /// Adds a message that may be an answer.
    pub(super) fn send(&mut self, message: Message) {
        self.send_with(
            message,
            Load {
                item_bytes: 0,
                answers: 1,
            },
        );
    }

    pub(super) fn send_with(&mut self, message: Message, load: Load) {
        self.writer.push(message, load);
        self.extend_write_timeout();
    }

    fn extend_write_timeout(&self) {
        if self.timeouts() > 1 {
            self.reading.allow(WRITE_TIMEOUT * self.timeouts());
        }
    }

    /// See [`FrameWriter::timeouts`].
    pub(super) fn timeouts(&self) -> u32 {
        self.writer.timeouts()
    }

    /// Writes what the socket takes now, which saves its task a round. [`ClientSocket::next`] does the rest, and reports errors.
    pub(super) fn write_now(&mut self) {
        let _written = self.writer.poll(
            &mut self.stream,
            &self.backlog,
            &mut Context::from_waker(Waker::noop()),
        );
    }

    /// Whether all frames have been sent.
    pub(super) fn is_idle(&self) -> bool {
        self.writer.is_idle()
    }

    /// Whether too many items wait for the client.
    pub(super) fn is_too_slow(&self) -> bool {
        let unread = self.writer.added.item_bytes - self.writer.written.item_bytes;
        self.writer.is_blocked && unread > ITEMS_MAX + self.expected_bytes
    }

    /// Messages that were taken together may bring so many bytes of items at once. They still count for the memory of the node.
    pub(super) fn expect_answers(&mut self, bytes: usize) {
        self.expected_bytes = bytes as u64;
    }

    /// The next text or binary message, if it has arrived and is no longer than this. Call it only after [`ClientSocket::next`].
    pub(super) fn take_message(&mut self, bytes_max: usize) -> Option<Message> {
        // `Wakes` has the waker of the task.
        let cx = &mut Context::from_waker(Waker::noop());
        while self.ahead.is_empty() && self.input == Input::Open && self.is_idle() {
            if self.poll_read(cx).is_pending() {
                return None;
            }
        }
        let Some((Some(Ok(next)), ..)) = self.ahead.front() else {
            return None;
        };
        if next.is_close() || next.len() > bytes_max {
            return None;
        }
        self.take_ahead()??.ok()
    }

    /// Sends all frames, and returns the next message if `reads`. Cancel safe.
    pub(super) fn next(&mut self, reads: bool) -> impl Future<Output = Event> {
        poll_fn(move |cx| self.poll_next(reads, cx))
    }

    fn poll_next(&mut self, reads: bool, cx: &mut Context<'_>) -> Poll<Event> {
        loop {
            if !self.is_idle()
                && let Poll::Ready(written) = self.writer.poll(&mut self.stream, &self.backlog, cx)
            {
                return Poll::Ready(written.map_or(Event::Gone, |()| Event::Sent));
            }
            if self
                .wakes
                .poll(Source::Backlog, cx, |cx| self.full.as_mut().poll(cx))
                .is_ready()
            {
                return Poll::Ready(Event::Gone);
            }
            if reads && let Some(read) = self.take_ahead() {
                if let Some(Ok(close @ Message::Close(_))) = &read {
                    self.send(close.clone());
                }
                return Poll::Ready(Event::Read(read));
            }
            self.is_paused =
                self.ahead_bytes + self.reader.len() >= AHEAD_MAX && !(reads && self.has_written_answers());
            if self.input == Input::Ended || self.wakes.is_pending(Source::Input) || self.is_paused {
                return Poll::Pending;
            }
            ready!(self.poll_read(cx));
        }
    }

    /// Whether the answers before the next message are written.
    fn has_written_answers(&mut self) -> bool {
        self.writer.written.answers >= *self.waits_for.get_or_insert(self.writer.added.answers)
    }

    fn take_ahead(&mut self) -> Option<Read> {
        self.ahead.front()?;
        if !self.has_written_answers() {
            return None;
        }
        let (read, bytes, _) = self.ahead.pop_front()?;
        (self.waits_for, self.ahead_bytes) = (None, self.ahead_bytes - bytes);
        if self.ahead.is_empty() {
            self.ahead = VecDeque::new();
        }
        Some(read)
    }

    fn put_ahead(&mut self, read: Read) {
        let bytes = size_of::<Read>() + read.iter().flatten().map(Message::len).sum::<usize>();
        self.ahead_bytes += bytes;
        self.ahead.push_back((read, bytes, self.hold(bytes)));
    }

    /// Reads a message, or some bytes.
    fn poll_read(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        match self.reader.next() {
            Ok(None) => return self.poll_bytes(cx),
            Ok(Some(Message::Ping(payload))) => self.send(Message::Pong(payload)),
            Ok(Some(Message::Pong(_))) => {
                if self.writer.answered() {
                    self.extend_write_timeout();
                    self.reading.note();
                }
            }
            Ok(Some(message)) => {
                let is_close = message.is_close();
                self.incomplete = None;
                self.put_ahead(Some(Ok(message)));
                if is_close {
                    self.end_input();
                }
            }
            Err(error) => {
                (self.input, self.reader, self.incomplete) = (Input::Broken, FrameReader::new(0), None);
                self.put_ahead(Some(Err(error)));
            }
        }
        Poll::Ready(())
    }

    fn poll_bytes(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        self.count_incomplete();
        let mut room = [MaybeUninit::uninit(); READ_BYTES];
        let mut bytes = ReadBuf::uninit(&mut room);
        let read = ready!(self.wakes.poll(Source::Input, cx, |cx| {
            Pin::new(&mut self.stream).poll_read(cx, &mut bytes)
        }));
        if read.is_err() || bytes.filled().is_empty() {
            self.end_input();
        } else if self.input == Input::Open {
            // Any byte counts, so a long message on a slow line is no silence.
            self.has_sent = true;
            self.reader.add(bytes.filled());
        }
        Poll::Ready(())
    }

    fn end_input(&mut self) {
        self.input = Input::Ended;
        self.put_ahead(None);
    }

    /// Counts the received part of a long message: a client that never completes one holds memory, too.
    fn count_incomplete(&mut self) {
        let len = self.reader.len();
        let counted = self
            .incomplete
            .as_ref()
            .map_or(INCOMPLETE_MIN, |(counted, _)| *counted);
        if len >= counted + counted / 8 {
            self.incomplete = None;
            self.incomplete = Some((len, self.backlog.hold(len)));
        }
    }

    /// Whether the client has sent or taken bytes since the last call of this, or may have sent some that are not read.
    pub(super) fn was_active(&mut self) -> bool {
        std::mem::take(&mut self.has_sent) | std::mem::take(&mut self.writer.has_moved) | self.is_paused
    }

    /// Closes the socket after all frames, for as long as the client goes on reading them: the last frames of an actor
    /// may be long. When the gateway stops, it waits for [`CLOSE_MAX`] only.
    pub(super) async fn close(mut self, ending: Ending, stop: &CancellationToken) {
        self.send(Message::Close(Some(ending.into())));
        let (mut deadline, mut pings) = (pin!(tokio::time::sleep(CLOSE_MAX)), None);
        let closed = poll_fn(|cx| {
            loop {
                self.waits_for = Some(0);
                match self.poll_next(true, cx) {
                    Poll::Ready(Event::Gone) => return Poll::Ready(()),
                    Poll::Ready(Event::Sent | Event::Read(_)) => {}
                    Poll::Pending if !self.is_idle() => return Poll::Pending,
                    Poll::Pending if self.input == Input::Ended => return Poll::Ready(()),
                    Poll::Pending => break,
                }
            }
            // A pong to a closed socket would reset the connection, and the client would lose what it has not read.
            if pings.replace(self.writer.pings) != Some(self.writer.pings) {
                let patience = if self.writer.pings > 0 {
                    WRITE_TIMEOUT * self.timeouts()
                } else {
                    CLOSE_MAX
                };
                deadline.as_mut().reset(Instant::now() + patience);
            }
            deadline.as_mut().poll(cx)
        });
        let too_late = async {
            stop.cancelled().await;
            tokio::time::sleep(CLOSE_MAX).await;
        };
        tokio::select! {
            biased;
            () = closed => {}
            () = too_late => {}
        }
    }
}
