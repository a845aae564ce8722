//! The transfer of a raw HTTP request to its actor, with the bodies of the request and of the response.
//!
//! Each request uses its own exchange. The client sends the body only after the other side has started to read it.
//! Until then the body is unused, and the request can be sent to another node. The response arrives in frames: `GO`
//! (start sending the body), `HEAD` or `HEAD_ALONE` (the outcome of the call), `DATA` (a piece of the response body).
//! Invariant: a truncated body is an error, never a short body.
//! Not here: choosing the node, and retries (`router`).

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll};

use bytes::{Buf, BufMut, Bytes, BytesMut};
use clinch_actor::{Answered, Body, Error};
use clinch_transport::{FAR_STREAM, InStream, OutStream};
use clinch_types::{CallError, CallReply, codec, limits};
use http_body::{Body as HttpBody, Frame as BodyFrame, SizeHint};
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// A frame sent by the owner's node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Frame {
    /// The actor has started to read the request body.
    Go,
    /// The outcome of the call, encoded with [`codec`]. The response body follows.
    Head(Bytes),
    /// The outcome of the call, encoded with [`codec`]. No body follows.
    HeadAlone(Bytes),
    /// A piece of the response body.
    Data(Bytes),
}

/// Bytes of tag and length.
const FRAME_HEAD: usize = 5;
/// Maximum length of an outcome, in bytes.
const HEAD_MAX: usize = 8 << 20;

impl Frame {
    fn tag(&self) -> (u8, &[u8]) {
        match self {
            Self::Go => (1, &[]),
            Self::Head(bytes) => (2, bytes),
            Self::HeadAlone(bytes) => (3, bytes),
            Self::Data(bytes) => (4, bytes),
        }
    }

    /// The frame's bytes on the wire.
    pub fn encode(&self) -> Bytes {
        let (tag, content) = self.tag();
        let mut bytes = BytesMut::with_capacity(FRAME_HEAD + content.len());
        bytes.put_u8(tag);
        bytes.put_u32_le(content.len() as u32);
        bytes.put_slice(content);
        bytes.freeze()
    }

    /// Removes the first frame from the buffer, if it is complete.
    ///
    /// # Errors
    /// A description of the invalid bytes.
    fn take(buffer: &mut BytesMut) -> Result<Option<Self>, String> {
        let Some([tag, length @ ..]) = buffer.first_chunk::<FRAME_HEAD>() else {
            return Ok(None);
        };
        let (tag, len) = (*tag, u32::from_le_bytes(*length) as usize);
        let max = match tag {
            1 => 0,
            2 | 3 => HEAD_MAX,
            4 => limits::HTTP_PIECE_MAX,
            other => return Err(format!("frame of unknown kind {other}")),
        };
        if len > max {
            return Err(format!("frame of {len} bytes, at most {max} are allowed"));
        }
        if buffer.len() < FRAME_HEAD + len {
            return Ok(None);
        }
        buffer.advance(FRAME_HEAD);
        let content = buffer.split_to(len).freeze();
        Ok(Some(match tag {
            1 => Self::Go,
            2 => Self::Head(content),
            3 => Self::HeadAlone(content),
            _ => Self::Data(content),
        }))
    }
}

/// A request body that is offered to one node after the other until one starts to read it.
#[derive(Clone)]
pub(crate) struct Offer {
    body: Arc<Mutex<Body>>,
    touched: Arc<AtomicBool>,
}

impl Offer {
    pub(crate) fn new(body: Body) -> Self {
        Self {
            body: Arc::new(Mutex::new(body)),
            touched: Arc::default(),
        }
    }

    /// Whether a node has read from the body. It can then not be offered again.
    pub(crate) fn is_touched(&self) -> bool {
        self.touched.load(Ordering::Acquire)
    }

    /// The body for one attempt.
    pub(crate) fn body(&self) -> Body {
        Body::new(self.clone())
    }
}

impl HttpBody for Offer {
    type Data = Bytes;
    type Error = Error;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<BodyFrame<Bytes>, Error>>> {
        self.touched.store(true, Ordering::Release);
        Pin::new(&mut *self.body.lock()).poll_frame(cx)
    }

    fn size_hint(&self) -> SizeHint {
        self.body.lock().size_hint()
    }
}

/// Limits the bytes that uploads to other regions may leave unread at their actors' nodes. A stream to another region has a large window,
/// and the receiver has no limit for the sum.
#[derive(Debug, Clone)]
pub(crate) struct FarUploads(Arc<Semaphore>);

impl FarUploads {
    /// The limit for all uploads, in bytes.
    const UNREAD_MAX: usize = 256 << 20;
    /// An upload sends this much without room, as any upload inside a region may.
    const FREE: u64 = 256 << 10;

    pub(crate) fn new() -> Self {
        Self(Arc::new(Semaphore::new(Self::UNREAD_MAX)))
    }

    /// Waits for room for a body of this length. It is taken at once, so that no two uploads wait for each other.
    async fn room(self, length: Option<u64>) -> Option<OwnedSemaphorePermit> {
        let bytes = length.and_then(|length| u32::try_from(length).ok());
        let bytes = bytes.map_or(FAR_STREAM, |bytes| bytes.min(FAR_STREAM));
        self.0.acquire_many_owned(bytes).await.ok()
    }
}

/// The state of the request body's transfer.
enum Upload {
    /// The other side has not asked for the body yet.
    Offered(OutStream, Option<Offer>, Option<FarUploads>),
    Flowing(Pin<Box<dyn Future<Output = Option<OwnedSemaphorePermit>> + Send>>),
    /// The actor may not have read all of the body yet, so its room stays taken.
    Over {
        _room: Option<OwnedSemaphorePermit>,
    },
}

/// The client's side of an exchange whose request header has been sent.
pub(crate) struct Wire {
    input: InStream,
    buffer: BytesMut,
    upload: Upload,
}

impl Wire {
    /// `far` is given if the other side is in another region.
    pub(crate) fn new(
        out: OutStream,
        input: InStream,
        offer: Option<Offer>,
        far: Option<FarUploads>,
    ) -> Self {
        Self {
            input,
            buffer: BytesMut::new(),
            upload: Upload::Offered(out, offer, far),
        }
    }

    /// Waits for the outcome of the call. Meanwhile sends the request body, if the other side asks for it.
    ///
    /// # Errors
    /// Why there is no outcome.
    pub(crate) async fn head(mut self) -> Result<Result<Answered, CallError>, String> {
        loop {
            let (bytes, more) = match self.frame().await? {
                Some(Frame::Head(bytes)) => (bytes, true),
                Some(Frame::HeadAlone(bytes)) => (bytes, false),
                Some(Frame::Go) => {
                    self.go();
                    continue;
                }
                Some(Frame::Data(_)) => return Err("a body arrived before its head".into()),
                None => return Err("the stream ended before the answer".into()),
            };
            let outcome: Result<CallReply, CallError> =
                codec::decode(&bytes).map_err(|error| format!("the answer cannot be decoded: {error}"))?;
            return Ok(outcome.map(|reply| (reply, more.then(|| self.into_body()))));
        }
    }

    /// The response body that follows the head.
    fn into_body(self) -> Body {
        Body::from_stream(futures_util::stream::unfold(Some(self), |wire| async {
            let mut wire = wire?;
            match wire.piece().await {
                Ok(Some(piece)) => Some((Ok(piece), Some(wire))),
                Ok(None) => None,
                Err(reason) => Some((Err(reason), None)),
            }
        }))
    }

    async fn piece(&mut self) -> Result<Option<Bytes>, String> {
        loop {
            match self.frame().await? {
                Some(Frame::Data(piece)) => return Ok(Some(piece)),
                Some(Frame::Go) => self.go(),
                Some(Frame::Head(_) | Frame::HeadAlone(_)) => return Err("a second head".into()),
                None => return Ok(None),
            }
        }
    }

    /// Reads the next frame; `None` at the end of the response.
    async fn frame(&mut self) -> Result<Option<Frame>, String> {
        loop {
            if let Some(frame) = Frame::take(&mut self.buffer)? {
                return Ok(Some(frame));
            }
            let read = tokio::select! {
                biased;
                read = self.input.read() => read,
                () = flow(&mut self.upload) => continue,
            };
            match read.map_err(|error| error.to_string())? {
                Some(bytes) => self.buffer.extend_from_slice(&bytes),
                None if self.buffer.is_empty() => return Ok(None),
                None => return Err("the stream ended inside a frame".into()),
            }
        }
    }

    fn go(&mut self) {
        self.upload = match std::mem::replace(&mut self.upload, Upload::Over { _room: None }) {
            Upload::Offered(out, offer, far) => Upload::Flowing(Box::pin(upload(out, offer, far))),
            other => other,
        };
    }
}

/// Continues the upload of the request body. Returns when it has ended; never returns if no upload is running.
async fn flow(upload: &mut Upload) {
    let room = match upload {
        Upload::Offered(..) | Upload::Over { .. } => std::future::pending().await,
        Upload::Flowing(flowing) => flowing.await,
    };
    *upload = Upload::Over { _room: room };
}

/// Sends a body, and returns the room that it has taken. If the body breaks off, the stream is reset. The reader may stop early without an
/// error.
async fn upload(
    mut out: OutStream,
    offer: Option<Offer>,
    mut far: Option<FarUploads>,
) -> Option<OwnedSemaphorePermit> {
    let mut room = None;
    if let Some(offer) = offer {
        let mut body = offer.body();
        let (length, mut sent) = (body.length(), 0);
        while let Some(piece) = body.next().await {
            let mut piece = piece.ok()?;
            sent += piece.len() as u64;
            if let Some(far) = far.take_if(|_| sent > FarUploads::FREE) {
                room = far.room(length).await;
            }
            while !piece.is_empty() {
                let next = piece.split_to(piece.len().min(limits::HTTP_PIECE_MAX));
                out.write(next).await.ok()?;
            }
        }
    }
    // The other side notices the end of the stream. If the body was lost, the response reports it.
    let _ended = out.finish().await;
    room
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn frames_keep_their_bytes_and_wrong_ones_are_refused() {
        let frames = [
            Frame::Go,
            Frame::Head(Bytes::from_static(b"h")),
            Frame::HeadAlone(Bytes::from_static(b"")),
            Frame::Data(Bytes::from_static(b"data")),
        ];
        let mut buffer = BytesMut::new();
        for frame in &frames {
            buffer.extend_from_slice(&frame.encode());
        }
        assert_eq!(
            &buffer[..],
            b"\x01\0\0\0\0\x02\x01\0\0\0h\x03\0\0\0\0\x04\x04\0\0\0data"
        );
        let cut = buffer.len() - 1;
        let mut part = buffer.clone();
        part.truncate(cut);
        for frame in &frames {
            assert_eq!(Frame::take(&mut buffer), Ok(Some(frame.clone())));
        }
        assert_eq!(Frame::take(&mut buffer), Ok(None));
        for _ in 0..3 {
            assert!(Frame::take(&mut part).unwrap().is_some());
        }
        assert_eq!(Frame::take(&mut part), Ok(None), "the last frame is incomplete");
        let mut unknown = BytesMut::from(&b"\x09\0\0\0\0"[..]);
        assert!(Frame::take(&mut unknown).unwrap_err().contains("unknown kind 9"));
        let long = (limits::HTTP_PIECE_MAX as u32 + 1).to_le_bytes();
        let mut long = BytesMut::from(&[&[4], &long[..]].concat()[..]);
        let error = Frame::take(&mut long).unwrap_err();
        assert!(error.contains("65537 bytes, at most 65536"), "{error}");
    }

    #[tokio::test]
    async fn offered_body_is_reusable_until_its_first_read() {
        let offer = Offer::new(Body::from("ab"));
        assert_eq!(offer.body().length(), Some(2));
        assert!(!offer.is_touched());
        assert_eq!(offer.body().next().await.unwrap().unwrap(), "ab");
        assert!(offer.is_touched());
    }
}
