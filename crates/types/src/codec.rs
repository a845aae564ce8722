//! The only place that encodes and decodes Clinch's own wire and log types.
//!
//! Format byte 1 is bincode 2 "standard". Decoding is bounded, refuses trailing bytes, and never panics on bytes from
//! outside. Wire types must not contain `Vec<()>` or other zero-sized elements: a claimed length of 2^32 would take
//! seconds to decode.

use bincode::config::{Configuration, Limit, LittleEndian, Varint};
use bincode::enc::write::SizeWriter;
pub use bincode::{Decode, Encode};

use crate::limits::FRAME_MAX;

/// The format that this release writes.
pub const FORMAT: u8 = 1;

/// Messages up to this length are encoded in one pass. Longer ones are measured first.
const SHORT: usize = 512;

const CONFIG: Configuration<LittleEndian, Varint, Limit<FRAME_MAX>> =
    bincode::config::standard().with_limit::<FRAME_MAX>();

/// Why bytes cannot be decoded, or a value cannot be encoded.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CodecError {
    /// The input is empty.
    #[error("empty message")]
    Empty,
    /// The format is unknown to this release.
    #[error("unknown format {format}, this release reads {FORMAT}")]
    Format {
        /// The format byte.
        format: u8,
    },
    /// Bytes are left after the value.
    #[error("{extra} bytes after the end of the message")]
    Trailing {
        /// The number of bytes.
        extra: usize,
    },
    /// The bytes are not a value of the expected type, or exceed the limit.
    #[error("malformed message: {reason}")]
    Malformed {
        /// The decoder's error.
        reason: String,
    },
}

/// Encodes a value after its format byte.
///
/// # Errors
/// Only when the value is larger than [`FRAME_MAX`].
pub fn encode<T: Encode>(value: &T) -> Result<Vec<u8>, CodecError> {
    // With the exact size, the vector never grows, and it becomes `Bytes` without another allocation.
    let mut short = [FORMAT; SHORT];
    if let Some(len) = encode_into_slice(value, &mut short[1..]) {
        return Ok(short[..=len].to_vec());
    }
    let len = encoded_len(value).map_err(malformed)?;
    let mut out = Vec::with_capacity(1 + len);
    out.push(FORMAT);
    encode_into(value, &mut out)?;
    Ok(out)
}

/// The length of a value without the format byte.
pub(crate) fn encoded_len<T: Encode>(value: &T) -> Result<usize, bincode::error::EncodeError> {
    let mut size = SizeWriter::default();
    bincode::encode_into_writer(value, &mut size, CONFIG)?;
    Ok(size.bytes_written)
}

/// Encodes without the format byte, and returns the length. `None` if the value does not fit.
pub(crate) fn encode_into_slice<T: Encode>(value: &T, out: &mut [u8]) -> Option<usize> {
    bincode::encode_into_slice(value, out, CONFIG).ok()
}

/// Encodes a value at the end of `out`, without a format byte.
///
/// # Errors
/// Only when the value is larger than [`FRAME_MAX`]. `out` may then end with a part of it.
pub fn encode_into<T: Encode>(value: &T, out: &mut Vec<u8>) -> Result<(), CodecError> {
    bincode::encode_into_std_write(value, out, CONFIG).map_err(malformed)?;
    Ok(())
}

/// Decodes what [`encode`] wrote.
///
/// # Errors
/// See [`CodecError`].
pub fn decode<T: Decode<()>>(bytes: &[u8]) -> Result<T, CodecError> {
    match bytes.split_first() {
        None => Err(CodecError::Empty),
        Some((&FORMAT, body)) => decode_body(body),
        Some((&format, _)) => Err(CodecError::Format { format }),
    }
}

/// Decodes what [`encode_into`] wrote: a value without a format byte.
///
/// # Errors
/// See [`CodecError`].
pub fn decode_body<T: Decode<()>>(body: &[u8]) -> Result<T, CodecError> {
    if body.len() > FRAME_MAX {
        return Err(CodecError::Malformed {
            reason: format!("{} bytes, at most {FRAME_MAX} are allowed", body.len()),
        });
    }
    let (value, read) = bincode::decode_from_slice(body, CONFIG).map_err(malformed)?;
    check_end(body, read).map(|()| value)
}

/// Encodes a value of an external type through serde, without a format byte.
///
/// # Errors
/// Only when the value is larger than [`FRAME_MAX`].
pub fn encode_serde<T: serde::Serialize>(value: &T) -> Result<Vec<u8>, CodecError> {
    bincode::serde::encode_to_vec(value, CONFIG).map_err(malformed)
}

/// Decodes what [`encode_serde`] wrote.
///
/// # Errors
/// See [`CodecError`].
pub fn decode_serde<T: serde::de::DeserializeOwned>(body: &[u8]) -> Result<T, CodecError> {
    let (value, read) = bincode::serde::decode_from_slice(body, CONFIG).map_err(malformed)?;
    check_end(body, read).map(|()| value)
}

fn malformed(error: impl std::fmt::Display) -> CodecError {
    let reason = error.to_string();
    CodecError::Malformed { reason }
}

fn check_end(body: &[u8], read: usize) -> Result<(), CodecError> {
    match body.len().saturating_sub(read) {
        0 => Ok(()),
        extra => Err(CodecError::Trailing { extra }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn trailing_bytes_and_foreign_formats_are_refused() {
        let bytes = encode(&7u64).unwrap();
        assert_eq!(bytes, [1, 7]);
        assert_eq!(decode::<u64>(&[1, 7, 0]), Err(CodecError::Trailing { extra: 1 }));
        assert_eq!(decode::<u64>(&[9, 7]), Err(CodecError::Format { format: 9 }));
        assert_eq!(decode::<u64>(&[]), Err(CodecError::Empty));
    }

    #[test]
    fn a_claimed_length_beyond_the_limit_is_refused_without_allocating() {
        let mut hostile = vec![FORMAT, 253];
        hostile.extend_from_slice(&(1u64 << 40).to_le_bytes());
        assert!(matches!(
            decode::<Vec<u8>>(&hostile),
            Err(CodecError::Malformed { .. })
        ));
    }

    proptest! {
        #[test]
        fn arbitrary_bytes_never_panic(bytes in prop::collection::vec(any::<u8>(), 0..200)) {
            let _ = decode::<crate::CallRequest>(&bytes);
            let _ = decode::<Result<crate::CallReply, crate::CallError>>(&bytes);
            let _ = decode::<crate::RouteMap>(&bytes);
        }
    }
}
