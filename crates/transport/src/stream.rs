//! One-way streams for bodies larger than a frame, such as snapshots.
//!
//! Invariant: a receiver sees the end of a stream only if the sender finished it. If the sender is dropped or lost, the
//! receiver gets an error, never a truncated stream that looks complete.
//! Not here: checksums and resuming (`storage`).

use bytes::{BufMut, Bytes, BytesMut};
use quinn::VarInt;
use tokio::sync::OwnedSemaphorePermit;

use crate::lane::STREAM_VERSION;
use crate::{PeerId, StreamError};

/// Maximum length of a stream's header, in bytes.
pub const STREAM_HEADER_MAX: usize = 64 << 10;

/// The code of a stream that its sender or receiver abandoned.
const ABANDONED: u32 = 1;
/// Bytes before the header: version, kind, length.
const PREAMBLE_BYTES: usize = 6;
/// Maximum bytes returned by one read.
const READ_MAX: usize = 256 << 10;

/// The sending end. If it is dropped before [`OutStream::finish`], the receiver gets an error.
#[derive(Debug)]
pub struct OutStream {
    stream: quinn::SendStream,
    peer: PeerId,
    finished: bool,
    /// Counts an accepted exchange as open.
    pub(crate) counted: Option<std::sync::Arc<()>>,
}

impl OutStream {
    /// Wraps an open stream.
    pub(crate) fn over(stream: quinn::SendStream, peer: PeerId) -> Self {
        // If the stream is already closed, its first write fails.
        let _ = stream.set_priority(crate::lane::STREAM_PRIORITY);
        Self {
            stream,
            peer,
            finished: false,
            counted: None,
        }
    }

    /// Starts a stream with its header of at most [`STREAM_HEADER_MAX`] bytes, which the caller has checked.
    pub(crate) async fn start(
        stream: quinn::SendStream,
        peer: PeerId,
        kind: u8,
        header: &[u8],
    ) -> Result<Self, StreamError> {
        let mut out = Self::over(stream, peer);
        let mut preamble = BytesMut::with_capacity(PREAMBLE_BYTES + header.len());
        preamble.put_u8(STREAM_VERSION);
        preamble.put_u8(kind);
        preamble.put_u32_le(header.len() as u32);
        preamble.put_slice(header);
        out.write(preamble.freeze()).await?;
        Ok(out)
    }

    /// Passes bytes to QUIC. Waits while the receiver is behind.
    ///
    /// # Errors
    /// When the receiver stopped the stream or the connection is lost.
    pub async fn write(&mut self, bytes: Bytes) -> Result<(), StreamError> {
        self.stream
            .write_chunk(bytes)
            .await
            .map_err(|e| broke(&self.peer, e))
    }

    /// Returns when the receiver has stopped the stream or is lost. Cancel-safe.
    pub fn refused(&self) -> impl Future<Output = ()> + Send + 'static {
        let stopped = self.stream.stopped();
        async move {
            // `None` means that everything was received, which happens only after the stream was finished.
            let _why = stopped.await;
        }
    }

    /// Ends the stream. Returns when the receiver's QUIC has every byte, which may be before its application has read
    /// them.
    ///
    /// # Errors
    /// When the receiver stopped the stream or the connection is lost.
    pub async fn finish(mut self) -> Result<(), StreamError> {
        self.stream.finish().map_err(|e| broke(&self.peer, e))?;
        self.finished = true;
        match self.stream.stopped().await {
            Ok(None) => Ok(()),
            Ok(Some(code)) => Err(broke(
                &self.peer,
                format!("the receiver stopped it (code {code})"),
            )),
            Err(error) => Err(broke(&self.peer, error)),
        }
    }
}

impl Drop for OutStream {
    fn drop(&mut self) {
        if !self.finished {
            // Without a reset quinn would finish the stream, and the receiver would take a partial snapshot for a
            // complete one.
            let _ = self.stream.reset(VarInt::from_u32(ABANDONED));
        }
    }
}

/// The receiving end. If it is dropped before the end, the sender is stopped.
#[derive(Debug)]
pub struct InStream {
    stream: quinn::RecvStream,
    peer: PeerId,
    /// For an exchange that this process started: its share of the link's limit.
    room: Option<OwnedSemaphorePermit>,
}

impl InStream {
    /// Wraps an open stream.
    pub(crate) fn over(stream: quinn::RecvStream, peer: PeerId) -> Self {
        Self {
            stream,
            peer,
            room: None,
        }
    }

    /// Holds a permit until the stream is dropped.
    pub(crate) fn keeping(mut self, room: OwnedSemaphorePermit) -> Self {
        self.room = Some(room);
        self
    }

    /// Returns the next bytes in order; `None` at the end that the sender set. Cancel-safe.
    ///
    /// # Errors
    /// When the sender abandoned the stream or the connection is lost.
    pub async fn read(&mut self) -> Result<Option<Bytes>, StreamError> {
        match self.stream.read_chunk(READ_MAX, true).await {
            Ok(chunk) => Ok(chunk.map(|chunk| chunk.bytes)),
            Err(error) => Err(broke(&self.peer, error)),
        }
    }

    /// Reads the output of [`OutStream::start`]: kind and header.
    pub(crate) async fn accept(
        stream: quinn::RecvStream,
        peer: PeerId,
    ) -> Result<(u8, Bytes, Self), StreamError> {
        let mut stream = Self::over(stream, peer);
        let mut preamble = [0; PREAMBLE_BYTES];
        stream.read_exact(&mut preamble).await?;
        let [version, kind, length @ ..] = preamble;
        let len = u32::from_le_bytes(length) as usize;
        if version != STREAM_VERSION {
            return Err(broke(
                &stream.peer,
                format!("stream version {version}, this release reads {STREAM_VERSION}"),
            ));
        }
        if len > STREAM_HEADER_MAX {
            let reason = format!("stream header of {len} bytes, at most {STREAM_HEADER_MAX} are allowed");
            return Err(broke(&stream.peer, reason));
        }
        let header = stream.read_header(len).await?;
        Ok((kind, header, stream))
    }

    /// Fills the buffer. Not cancel-safe.
    pub(crate) async fn read_exact(&mut self, buffer: &mut [u8]) -> Result<(), StreamError> {
        self.stream
            .read_exact(buffer)
            .await
            .map_err(|e| broke(&self.peer, e))
    }

    /// Reads `len` bytes, a length that the caller has checked. Allocates memory as the bytes arrive. Not cancel-safe.
    pub(crate) async fn read_header(&mut self, len: usize) -> Result<Bytes, StreamError> {
        let mut header = BytesMut::new();
        while header.len() < len {
            let chunk = self.stream.read_chunk(len - header.len(), true).await;
            match chunk.map_err(|e| broke(&self.peer, e))? {
                Some(chunk) => header.extend_from_slice(&chunk.bytes),
                None => return Err(broke(&self.peer, "the stream ended inside its header")),
            }
        }
        Ok(header.freeze())
    }
}

pub(crate) fn broke(peer: &PeerId, reason: impl ToString) -> StreamError {
    StreamError {
        peer: peer.to_string(),
        reason: reason.to_string(),
    }
}
