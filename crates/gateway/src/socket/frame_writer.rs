//! The frames that wait for the WebSocket of a client. They are written from where they are, so all clients share the bytes of an event.
//!
//! Invariant: at most [`PING_BYTES`] lie between two pings. The buffers of the system and of proxies hold megabytes, so only the
//! answers to these pings show that a slow client reads. Longer messages are fragmented for that.

use std::collections::VecDeque;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use tokio::io::AsyncWrite;
use tokio_tungstenite::tungstenite::Message;

use crate::limits::backlog::{Backlog, Unread};

const PING_BYTES: usize = 64 << 10;
/// Bytes that a client must read within one timeout: 1.1 KB/s with the default.
const TIMEOUT_BYTES: usize = 16 << 10;
/// Frames in one write.
const WRITE_FRAMES: usize = 64;
/// A single frame up to this size is copied, because a plain write is cheaper than a vectored one.
const COPY_MAX: usize = 512;

/// The first byte of a frame.
const FINAL: u8 = 0x80;
const TEXT: u8 = 1;
const BINARY: u8 = 2;
const CLOSE: u8 = 8;
const PING: u8 = 9;
const PONG: u8 = 10;

/// What messages count until they are written.
#[derive(Clone, Copy, Default)]
pub(super) struct Load {
    /// Towards the limit of unread items.
    pub(super) item_bytes: u64,
    /// The number of messages that may answer one of the client.
    pub(super) answers: u64,
}

impl Load {
    fn add(&mut self, other: Self) {
        self.item_bytes += other.item_bytes;
        self.answers += other.answers;
    }
}

struct Frame {
    head: [u8; 10],
    head_len: u8,
    payload: Bytes,
    load: Load,
    /// From the first write that has to wait.
    unread: Option<Unread>,
}

impl Frame {
    fn new(first: u8, payload: Bytes, load: Load) -> Self {
        let (mut head, len) = ([first; 10], payload.len() as u64);
        let (second, more) = match len {
            ..126 => (len as u8, 0),
            126..=0xffff => (126, 2),
            _ => (127, 8),
        };
        head[1] = second;
        head[2..2 + more].copy_from_slice(&len.to_be_bytes()[8 - more..]);
        Self {
            head,
            head_len: 2 + more as u8,
            payload,
            load,
            unread: None,
        }
    }

    fn parts(&self) -> [&[u8]; 2] {
        [&self.head[..usize::from(self.head_len)], &self.payload]
    }

    fn len(&self) -> usize {
        usize::from(self.head_len) + self.payload.len()
    }
}

#[derive(Default)]
pub(super) struct FrameWriter {
    queue: VecDeque<Frame>,
    /// The written bytes of the first frame.
    offset: usize,
    needs_flush: bool,
    since_ping: usize,
    /// Pings without an answer.
    pub(super) pings: u32,
    /// The bytes before the first of them, and the most between two of them.
    before_ping: usize,
    between_pings: usize,
    /// The sums over all messages so far.
    pub(super) added: Load,
    pub(super) written: Load,
    /// Whether a write waits for the client.
    pub(super) is_blocked: bool,
    /// Set when the client takes bytes after a write has waited.
    pub(super) has_moved: bool,
    /// No frame may follow a close.
    is_closed: bool,
}

impl FrameWriter {
    pub(super) fn is_idle(&self) -> bool {
        self.queue.is_empty() && !self.needs_flush
    }

    pub(super) fn push(&mut self, message: Message, load: Load) {
        let (mut kind, mut payload) = match message {
            _ if self.is_closed => return,
            Message::Ping(_) => return self.ping(),
            Message::Pong(payload) => return self.pong(payload),
            Message::Text(text) => (TEXT, text.into()),
            Message::Close(frame) => {
                self.is_closed = true;
                let payload = frame
                    .map(|frame| [&u16::from(frame.code).to_be_bytes(), frame.reason.as_bytes()].concat());
                (CLOSE, payload.unwrap_or_default().into())
            }
            other => (BINARY, other.into_data()),
        };
        self.added.add(load);
        while payload.len() > PING_BYTES {
            self.append(Frame::new(
                std::mem::take(&mut kind),
                payload.split_to(PING_BYTES),
                Load::default(),
            ));
        }
        self.append(Frame::new(FINAL | kind, payload, load));
    }

    fn append(&mut self, frame: Frame) {
        if self.since_ping > 0 && self.since_ping + frame.len() > PING_BYTES {
            self.ping();
        }
        self.since_ping += frame.len();
        self.queue.push_back(frame);
    }

    /// Notes a pong. Returns `false` if no ping waits for it.
    pub(super) fn answered(&mut self) -> bool {
        let Some(left) = self.pings.checked_sub(1) else {
            return false;
        };
        if left == 0 {
            self.between_pings = 0;
        }
        (self.pings, self.before_ping) = (left, self.between_pings);
        true
    }

    /// How many timeouts the next pong may take, because the client must first read what lies before its ping.
    pub(super) fn timeouts(&self) -> u32 {
        self.before_ping.clamp(1, PING_BYTES).div_ceil(TIMEOUT_BYTES) as u32
    }

    fn ping(&mut self) {
        match self.pings {
            0 => self.before_ping = self.since_ping,
            _ => self.between_pings = self.between_pings.max(self.since_ping),
        }
        (self.since_ping, self.pings) = (0, self.pings.saturating_add(1));
        self.queue
            .push_back(Frame::new(FINAL | PING, Bytes::new(), Load::default()));
    }

    /// A pong overtakes other frames, and replaces one that waits.
    fn pong(&mut self, payload: Bytes) {
        let (pong, at) = (
            Frame::new(FINAL | PONG, payload, Load::default()),
            usize::from(self.offset > 0),
        );
        match self.queue.get_mut(at) {
            Some(next) if next.head[0] == FINAL | PONG => *next = pong,
            _ => self.queue.insert(at, pong),
        }
    }

    /// Writes all frames. Those that have to wait count in the backlog.
    pub(super) fn poll(
        &mut self,
        stream: &mut (impl AsyncWrite + Unpin),
        backlog: &Backlog,
        cx: &mut Context<'_>,
    ) -> Poll<io::Result<()>> {
        let written = self.write_all(stream, cx);
        self.is_blocked = written.is_pending();
        for frame in self
            .queue
            .iter_mut()
            .rev()
            .take_while(|frame| frame.unread.is_none())
        {
            frame.unread = Some(backlog.hold_shared(&frame.payload, size_of::<Frame>()));
        }
        written
    }

    fn write_all(
        &mut self,
        stream: &mut (impl AsyncWrite + Unpin),
        cx: &mut Context<'_>,
    ) -> Poll<io::Result<()>> {
        while !self.queue.is_empty() {
            match ready!(self.write_some(Pin::new(&mut *stream), cx))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                len => self.offset += len,
            }
            self.has_moved |= self.is_blocked;
            self.needs_flush = true;
            while let Some(frame) = self.queue.pop_front_if(|frame| frame.len() <= self.offset) {
                self.offset -= frame.len();
                self.written.add(frame.load);
            }
        }
        self.queue = VecDeque::new();
        ready!(Pin::new(stream).poll_flush(cx))?;
        self.needs_flush = false;
        Poll::Ready(Ok(()))
    }

    fn write_some(&self, stream: Pin<&mut impl AsyncWrite>, cx: &mut Context<'_>) -> Poll<io::Result<usize>> {
        if let ([only], []) = self.queue.as_slices()
            && only.len() <= COPY_MAX
        {
            let (mut bytes, [head, payload]) = ([0; COPY_MAX], only.parts());
            bytes[..head.len()].copy_from_slice(head);
            bytes[head.len()..only.len()].copy_from_slice(payload);
            return stream.poll_write(cx, &bytes[self.offset..only.len()]);
        }
        let mut parts: Vec<_> = self
            .queue
            .iter()
            .take(WRITE_FRAMES)
            .flat_map(Frame::parts)
            .map(IoSlice::new)
            .collect();
        let mut parts = &mut parts[..];
        IoSlice::advance_slices(&mut parts, self.offset);
        stream.poll_write_vectored(cx, parts)
    }
}
