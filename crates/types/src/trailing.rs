//! A field that a later layout has added at the end of a stored record.
//!
//! Invariant: without a value it has no bytes, so the record is that of earlier releases.

use bincode::de::{BorrowDecoder, Decoder};
use bincode::enc::Encoder;
use bincode::error::{DecodeError, EncodeError};
use bincode::{BorrowDecode, Decode, Encode};

/// See the module. Nothing may follow it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Trailing<T>(pub Option<T>);

impl<T: Encode> Encode for Trailing<T> {
    fn encode<E: Encoder>(&self, encoder: &mut E) -> Result<(), EncodeError> {
        self.0.iter().try_for_each(|value| (1_u8, value).encode(encoder))
    }
}

impl<C, T: Decode<C>> Decode<C> for Trailing<T> {
    fn decode<D: Decoder<Context = C>>(decoder: &mut D) -> Result<Self, DecodeError> {
        match u8::decode(decoder) {
            Ok(1) => Ok(Self(Some(T::decode(decoder)?))),
            Ok(_) => Err(DecodeError::Other("the record has an unknown field at its end")),
            Err(DecodeError::UnexpectedEnd { .. }) => Ok(Self(None)),
            Err(error) => Err(error),
        }
    }
}

impl<'de, C, T: Decode<C>> BorrowDecode<'de, C> for Trailing<T> {
    fn borrow_decode<D: BorrowDecoder<'de, Context = C>>(decoder: &mut D) -> Result<Self, DecodeError> {
        Self::decode(decoder)
    }
}
