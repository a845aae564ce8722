//! The timeout of writes to a client.
//!
//! Invariant: a write fails when the client takes no byte for [`WRITE_TIMEOUT`], whatever the protocol on the stream. A
//! slow client that takes a byte now and then is kept.

use std::future::Future;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio::time::{Instant, Sleep};

/// Longest time in which a client may take nothing.
pub(crate) const WRITE_TIMEOUT: Duration = Duration::from_secs(15);
/// The same after a streamed response, or behind a proxy. A client's system takes nothing until some 100 KB are read.
pub(crate) const LONG_TIMEOUT: Duration = Duration::from_secs(300);
/// The same with both. A proxy takes nothing until its client has read a megabyte or more, and has a timeout of its own.
pub(crate) const PROXY_STREAM_TIMEOUT: Duration = Duration::from_secs(1800);
/// Time between two looks at a write that waits.
const LOOK: Duration = Duration::from_secs(1);

/// What the protocols on a stream know about its reader.
#[derive(Debug, Default)]
pub(crate) struct Reading {
    has_read: AtomicBool,
    /// A longer timeout, in seconds.
    allowed: AtomicU64,
}

impl Reading {
    /// The client has shown that it reads.
    pub(crate) fn note(&self) {
        self.has_read.store(true, Ordering::Relaxed);
    }

    pub(crate) fn allow(&self, timeout: Duration) {
        self.allowed.fetch_max(timeout.as_secs(), Ordering::Relaxed);
    }
}

/// A stream whose writes time out. It lies below TLS, so that it sees each byte and has nothing to flush.
#[derive(Debug)]
pub(crate) struct WriteTimeout<S> {
    stream: S,
    reading: Arc<Reading>,
    /// Writes to a stream that is not reported as writable, if it has room.
    force: fn(&S, &[IoSlice<'_>]) -> Option<usize>,
    /// The next look at the pending write, and for how long the client has taken nothing.
    waiting: Option<(Pin<Box<Sleep>>, Duration)>,
}

impl WriteTimeout<TcpStream> {
    /// Linux reports a socket as writable only when a third of its buffer is free. A slow client needs minutes for that.
    pub(crate) fn of_tcp(stream: TcpStream, reading: Arc<Reading>) -> Self {
        Self {
            force: |stream, bytes| rustix::io::writev(stream, bytes).ok(),
            ..Self::new(stream, reading)
        }
    }
}

impl<S> WriteTimeout<S> {
    pub(crate) fn new(stream: S, reading: Arc<Reading>) -> Self {
        Self {
            stream,
            reading,
            force: |_, _| None,
            waiting: None,
        }
    }

    pub(crate) fn get_ref(&self) -> &S {
        &self.stream
    }

    fn bounded(
        &mut self,
        cx: &mut Context<'_>,
        bytes: &[IoSlice<'_>],
        polled: Poll<io::Result<usize>>,
    ) -> Poll<io::Result<usize>> {
        while polled.is_pending() {
            // Once a write has waited, the next ones fill all room. So any later room is new.
            if let Some(len) = self
                .waiting
                .as_ref()
                .and_then(|_| (self.force)(&self.stream, bytes))
            {
                self.reading.note();
                return Poll::Ready(Ok(len));
            }
            let (look, waited) = self
                .waiting
                .get_or_insert_with(|| (Box::pin(tokio::time::sleep(LOOK)), Duration::ZERO));
            ready!(look.as_mut().poll(cx));
            look.as_mut().reset(Instant::now() + LOOK);
            let has_read = self.reading.has_read.swap(false, Ordering::Relaxed);
            *waited = if has_read { Duration::ZERO } else { *waited + LOOK };
            let max = WRITE_TIMEOUT.max(Duration::from_secs(self.reading.allowed.load(Ordering::Relaxed)));
            if *waited >= max {
                let text = format!("the client has read nothing for {} s", max.as_secs());
                look.as_mut().reset(Instant::now());
                return Poll::Ready(Err(io::Error::new(io::ErrorKind::TimedOut, text)));
            }
        }
        self.waiting = None;
        polled
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for WriteTimeout<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(cx, buf)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for WriteTimeout<S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        let polled = Pin::new(&mut self.stream).poll_write(cx, buf);
        self.bounded(cx, &[IoSlice::new(buf)], polled)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let polled = Pin::new(&mut self.stream).poll_write_vectored(cx, bufs);
        self.bounded(cx, bufs, polled)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}
