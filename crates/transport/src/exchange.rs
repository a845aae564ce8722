//! Exchanges: bidirectional streams for one request with a body of any length, and its response.
//!
//! The request is in a header. After it, each half is a byte stream with QUIC's own flow control. A slow reader blocks
//! its sender after [`TransportConfig::stream_window`](crate::TransportConfig::stream_window) bytes, and does not
//! affect other streams. If a half is dropped before its end, the other side gets an error.
//! Not here: the content of the halves (`client` sends requests, `node` answers them).

use std::sync::Arc;
use std::time::Duration;

use bytes::{BufMut, Bytes, BytesMut};
use tokio::time::Instant;

use crate::lane::STREAM_VERSION;
use crate::link::Link;
use crate::stream::broke;
use crate::{InStream, OutStream, PeerId, StreamError};

/// Maximum length of an exchange's header, in bytes: the input of a new actor and its envelope.
pub const EXCHANGE_HEADER_MAX: usize = 8 << 20;

/// Second byte of the stream. Streams of a class have the index of the class there.
pub(crate) const EXCHANGE: u8 = 16;
/// Bytes for kind, deadline in ms, and length of the header.
const PREAMBLE_BYTES: usize = 9;

/// The dialler's end of an exchange.
#[derive(Debug)]
pub struct Exchange {
    /// The stream to the peer.
    pub out: OutStream,
    /// The stream from the peer.
    pub input: InStream,
    link: Arc<Link>,
}

impl Exchange {
    pub(crate) fn new(out: OutStream, input: InStream, link: Arc<Link>) -> Self {
        Self { out, input, link }
    }

    /// Returns when the peer has shown no sign of life for too long, as with a call
    /// ([`TransportConfig::silence_max`](crate::TransportConfig::silence_max)). A caller that still waits for the start of
    /// the response may then retry at another node. Cancel-safe.
    pub fn silence(&self) -> impl Future<Output = ()> + Send + 'static {
        let link = self.link.clone();
        async move { link.until_silent().await }
    }

    /// Returns a function that says for how long the peer has shown no sign of life, if that is too long for a call. Call it regularly.
    pub fn silent_for(&self) -> impl Fn() -> Option<std::time::Duration> + Send + 'static + use<> {
        let link = self.link.clone();
        move || Some(link.silent_for()).filter(|time| *time >= link.silence_max())
    }

    /// Returns the two halves.
    pub fn split(self) -> (OutStream, InStream) {
        (self.out, self.input)
    }
}

/// An exchange that a peer has started.
#[derive(Debug)]
pub struct InboundExchange {
    /// The peer that sent the request.
    pub from: PeerId,
    /// The requested service.
    pub kind: u8,
    /// The request.
    pub header: Bytes,
    /// When the caller stops waiting for the start of the response.
    pub deadline: Instant,
    /// The stream to the caller. If it is dropped before its end, the caller gets an error.
    pub out: OutStream,
    /// The stream from the caller. If it is dropped before its end, the caller stops sending.
    pub input: InStream,
}

/// Encodes the part before the bodies.
pub(crate) fn preamble(kind: u8, deadline: Duration, header: &[u8]) -> Bytes {
    let mut bytes = BytesMut::with_capacity(2 + PREAMBLE_BYTES + header.len());
    bytes.put_slice(&[STREAM_VERSION, EXCHANGE, kind]);
    bytes.put_u32_le(u32::try_from(deadline.as_millis()).unwrap_or(u32::MAX));
    bytes.put_u32_le(header.len() as u32);
    bytes.put_slice(header);
    bytes.freeze()
}

/// Reads the output of [`preamble`], after its first two bytes.
pub(crate) async fn accept(
    send: quinn::SendStream,
    receive: quinn::RecvStream,
    from: PeerId,
) -> Result<InboundExchange, StreamError> {
    let out = OutStream::over(send, from.clone());
    let mut input = InStream::over(receive, from.clone());
    let mut preamble = [0; PREAMBLE_BYTES];
    input.read_exact(&mut preamble).await?;
    let [kind, rest @ ..] = preamble;
    let [d0, d1, d2, d3, length @ ..] = rest;
    let len = u32::from_le_bytes(length) as usize;
    if len > EXCHANGE_HEADER_MAX {
        let reason = format!("exchange header of {len} bytes, at most {EXCHANGE_HEADER_MAX} are allowed");
        return Err(broke(&from, reason));
    }
    let header = input.read_header(len).await?;
    let left = Duration::from_millis(u64::from(u32::from_le_bytes([d0, d1, d2, d3])));
    Ok(InboundExchange {
        from,
        kind,
        header,
        deadline: Instant::now() + left,
        out,
        input,
    })
}
