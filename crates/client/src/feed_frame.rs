//! The frames of a feed ([`kind::FEED`](clinch_types::kind::FEED)), in both directions.
//!
//! Not here: what the gateway does with them (`router::regions::feeds`), the owner's side (crate `clinch`).

use bytes::{Buf, BufMut, Bytes, BytesMut};
use clinch_types::{ConnId, limits};

/// Bytes before the body: its length, the connection, the attempt.
const HEAD: usize = 4 + 16 + 8;

/// A poll for the items of one connection, or an answer to it. A poll gets any number of answers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FeedFrame {
    /// The connection.
    pub conn: ConnId,
    /// Grows each time that the gateway begins to follow the connection. Answers to an earlier attempt are void.
    pub attempt: u64,
    /// A poll as in [`kind::AIMED`](clinch_types::kind::AIMED), or its answer.
    pub body: Bytes,
}

impl FeedFrame {
    /// The frame's bytes on the wire.
    pub fn encode(&self) -> Bytes {
        let mut bytes = BytesMut::with_capacity(HEAD + self.body.len());
        bytes.put_u32_le(self.body.len() as u32);
        bytes.put_u128_le(self.conn.0);
        bytes.put_u64_le(self.attempt);
        bytes.put_slice(&self.body);
        bytes.freeze()
    }

    /// Removes the first frame from the buffer, if it is complete.
    ///
    /// # Errors
    /// A description of the invalid bytes.
    pub fn take(buffer: &mut BytesMut) -> Result<Option<Self>, String> {
        let Some(length) = buffer.first_chunk::<4>() else {
            return Ok(None);
        };
        let len = u32::from_le_bytes(*length) as usize;
        if len > limits::FRAME_MAX {
            let max = limits::FRAME_MAX;
            return Err(format!("frame of {len} bytes, at most {max} are allowed"));
        }
        if buffer.len() < HEAD + len {
            return Ok(None);
        }
        buffer.advance(4);
        Ok(Some(Self {
            conn: ConnId(buffer.get_u128_le()),
            attempt: buffer.get_u64_le(),
            body: buffer.split_to(len).freeze(),
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn frames_keep_their_bytes_and_long_ones_are_refused() {
        let frame = FeedFrame {
            conn: ConnId(3),
            attempt: 2,
            body: Bytes::from_static(b"ab"),
        };
        let bytes = frame.encode();
        let head = [&[2, 0, 0, 0, 3][..], &[0; 15], &[2], &[0; 7]].concat();
        assert_eq!(bytes, [&head[..], b"ab"].concat());
        let mut buffer = BytesMut::new();
        for byte in bytes {
            assert_eq!(FeedFrame::take(&mut buffer), Ok(None), "it is incomplete");
            buffer.put_u8(byte);
        }
        buffer.put_u8(9);
        assert_eq!(FeedFrame::take(&mut buffer), Ok(Some(frame)));
        assert_eq!(&buffer[..], [9], "the next frame stays");
        let mut long = BytesMut::from(&(limits::FRAME_MAX as u32 + 1).to_le_bytes()[..]);
        let error = FeedFrame::take(&mut long).unwrap_err();
        assert!(error.contains("16777217 bytes, at most 16777216"), "{error}");
    }
}
