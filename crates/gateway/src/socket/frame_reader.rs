//! Makes messages of the bytes that a client sends over its WebSocket (RFC 6455).
//!
//! Invariant: between two messages it holds no memory. The library's reader keeps the room for its longest message.

use std::io::Cursor;

use bytes::{Buf as _, BytesMut};
use tokio_tungstenite::tungstenite::error::{CapacityError, ProtocolError};
use tokio_tungstenite::tungstenite::protocol::CloseFrame;
use tokio_tungstenite::tungstenite::protocol::frame::FrameHeader;
use tokio_tungstenite::tungstenite::protocol::frame::coding::{CloseCode, Control, Data, OpCode};
use tokio_tungstenite::tungstenite::{Error as SocketError, Message};

const CONTROL_MAX: usize = 125;

pub(super) struct FrameReader {
    message_max: usize,
    bytes: BytesMut,
    /// The fragments of a message so far, and whether it is text.
    message: Option<(Vec<u8>, bool)>,
}

impl FrameReader {
    pub(super) fn new(message_max: usize) -> Self {
        Self {
            message_max,
            bytes: BytesMut::new(),
            message: None,
        }
    }

    pub(super) fn add(&mut self, bytes: &[u8]) {
        self.bytes.extend_from_slice(bytes);
    }

    /// The bytes that are not returned as a message yet.
    pub(super) fn len(&self) -> usize {
        self.bytes.len() + self.joined()
    }

    fn joined(&self) -> usize {
        self.message.as_ref().map_or(0, |(data, _)| data.len())
    }

    /// The next message, if it is complete. Do not call it again after an error.
    pub(super) fn next(&mut self) -> Result<Option<Message>, SocketError> {
        while let Some((header, payload)) = self.frame()? {
            let (data, is_text) = match header.opcode {
                OpCode::Control(Control::Ping) => return Ok(Some(Message::Ping(payload.into()))),
                OpCode::Control(Control::Pong) => return Ok(Some(Message::Pong(payload.into()))),
                // The parser of headers refuses reserved codes.
                OpCode::Control(_) => return close_frame(&payload).map(|frame| Some(Message::Close(frame))),
                OpCode::Data(kind) => match (kind, self.message.take()) {
                    (Data::Continue, Some((mut data, is_text))) => {
                        data.extend(payload);
                        (data, is_text)
                    }
                    (Data::Continue, None) => return Err(ProtocolError::UnexpectedContinueFrame.into()),
                    (kind, Some(_)) => return Err(ProtocolError::ExpectedFragment(kind).into()),
                    (kind, None) => (payload, kind == Data::Text),
                },
            };
            match (header.is_final, is_text) {
                (true, true) => return Ok(Some(Message::text(String::from_utf8(data)?))),
                (true, false) => return Ok(Some(Message::binary(data))),
                (false, _) => self.message = Some((data, is_text)),
            }
        }
        Ok(None)
    }

    fn frame(&mut self) -> Result<Option<(FrameHeader, Vec<u8>)>, SocketError> {
        let mut cursor = Cursor::new(&self.bytes);
        let Some((header, len)) = FrameHeader::parse(&mut cursor)? else {
            return Ok(None);
        };
        let (start, len) = (
            cursor.position() as usize,
            usize::try_from(len).unwrap_or(usize::MAX),
        );
        let (size, max_size) = (len.saturating_add(self.joined()), self.message_max);
        match header.opcode {
            OpCode::Data(_) if size > max_size => {
                return Err(CapacityError::MessageTooLong { size, max_size }.into());
            }
            OpCode::Control(_) if len > CONTROL_MAX => return Err(ProtocolError::ControlFrameTooBig.into()),
            OpCode::Control(_) if !header.is_final => {
                return Err(ProtocolError::FragmentedControlFrame.into());
            }
            _ if header.rsv1 || header.rsv2 || header.rsv3 => {
                return Err(ProtocolError::NonZeroReservedBits.into());
            }
            _ => {}
        }
        let mask = header.mask.ok_or(ProtocolError::UnmaskedFrameFromClient)?;
        let Some(mut payload) = self.bytes.get(start..start + len).map(<[u8]>::to_vec) else {
            return Ok(None);
        };
        let (words, rest) = payload.as_chunks_mut();
        for word in words {
            *word = (u32::from_ne_bytes(*word) ^ u32::from_ne_bytes(mask)).to_ne_bytes();
        }
        rest.iter_mut().zip(mask).for_each(|(byte, mask)| *byte ^= mask);
        self.bytes.advance(start + len);
        if self.bytes.len() <= len {
            self.bytes = BytesMut::from(&self.bytes[..]);
        }
        Ok(Some((header, payload)))
    }
}

fn close_frame(payload: &[u8]) -> Result<Option<CloseFrame>, SocketError> {
    let code = payload
        .first_chunk()
        .map(|code| CloseCode::from(u16::from_be_bytes(*code)));
    match code {
        Some(code) if code.is_allowed() => Ok(Some(CloseFrame {
            code,
            reason: str::from_utf8(&payload[2..])?.into(),
        })),
        None if payload.is_empty() => Ok(None),
        _ => Err(ProtocolError::InvalidCloseSequence.into()),
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use tokio_tungstenite::tungstenite::WebSocket;
    use tokio_tungstenite::tungstenite::protocol::{Role, WebSocketConfig};

    use super::*;

    const MAX: usize = 200;

    fn frames() -> impl Strategy<Value = Vec<u8>> {
        let first = prop_oneof![20 => prop::sample::select(&[0, 0x80, 1, 2, 0x81, 0x82, 0x89, 0x8a][..]), 1 => 0x89..=0xff_u8, 1 => 3..0x80_u8];
        let frame = (first, any::<[u8; 4]>(), prop::collection::vec(0..0x81_u8, 0..140)).prop_map(
            |(first, mask, data)| {
                let len = data.len() as u8;
                let head = if len < 126 {
                    vec![first, 0x80 | len]
                } else {
                    vec![first, 0xfe, 0, len]
                };
                let masked = data
                    .iter()
                    .zip(mask.iter().cycle())
                    .map(|(byte, mask)| byte ^ mask);
                head.into_iter().chain(mask).chain(masked).collect::<Vec<u8>>()
            },
        );
        prop::collection::vec(frame, 1..8).prop_map(|frames| frames.concat())
    }

    proptest! {
        #[test]
        fn reader_finds_the_messages_that_the_library_finds_and_keeps_no_memory(bytes in frames(), step in 1..300_usize) {
            let config = WebSocketConfig::default().max_message_size(Some(MAX));
            let mut library = WebSocket::from_partially_read(std::io::empty(), bytes.clone(), Role::Server, Some(config));
            let is_data = |message: &Message| message.is_text() || message.is_binary();
            let expected: Vec<_> = std::iter::from_fn(|| library.read().ok()).filter(is_data).collect();
            let (mut reader, mut found) = (FrameReader::new(MAX), Vec::new());
            let read = bytes.chunks(step).try_for_each(|piece| {
                reader.add(piece);
                while let Some(message) = reader.next().ok()? {
                    found.extend(Some(message).filter(is_data));
                }
                Some(())
            });
            prop_assert_eq!(found, expected);
            prop_assert!(read.is_none() || !reader.bytes.try_reclaim(1));
        }
    }
}
