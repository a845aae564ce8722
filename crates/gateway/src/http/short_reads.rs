//! Keeps the read buffer of an HTTP/1 connection small. hyper doubles it after each read that fills it, and an idle connection keeps it.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// Less than hyper's first buffer.
const READ_MAX: usize = (8 << 10) - 1;
/// From this size on, an upload is read at full speed.
const UPLOAD_MIN: usize = 1 << 20;

pub(crate) struct ShortReads<S> {
    stream: S,
    /// Set when the connection speaks HTTP/2, or is a WebSocket.
    is_exempt: Arc<AtomicBool>,
    /// Bytes since the last write.
    read: usize,
}

impl<S> ShortReads<S> {
    pub(crate) fn new(stream: S, is_exempt: Arc<AtomicBool>) -> Self {
        Self {
            stream,
            is_exempt,
            read: 0,
        }
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for ShortReads<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.read >= UPLOAD_MIN || self.is_exempt.load(Ordering::Relaxed) {
            return Pin::new(&mut self.stream).poll_read(cx, buf);
        }
        let mut room = [std::mem::MaybeUninit::uninit(); READ_MAX];
        let mut short = ReadBuf::uninit(&mut room[..READ_MAX.min(buf.remaining())]);
        ready!(Pin::new(&mut self.stream).poll_read(cx, &mut short))?;
        self.read += short.filled().len();
        buf.put_slice(short.filled());
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for ShortReads<S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        self.read = 0;
        Pin::new(&mut self.stream).poll_write(cx, buf)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.read = 0;
        Pin::new(&mut self.stream).poll_write_vectored(cx, bufs)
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
