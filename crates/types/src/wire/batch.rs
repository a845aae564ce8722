//! The bytes of a [`SendBatch`], and of its output.
//!
//! Invariant: only a whole request can be a batch. So no batch is stored, and none contains another.

use bincode::de::Decoder;
use bincode::enc::Encoder;
use bincode::error::{DecodeError, EncodeError};
use bincode::{Decode, Encode};

use super::request::{ACTION, Nested, cause_as_params, take_cause};
use crate::{BatchedSend, CallOp, SendBatch, codec, limits};

/// The arguments of this action are not a CBOR array, so no send of an actor looks like it.
const NAME: &str = "$sends";

pub(super) fn as_action(batch: &SendBatch) -> impl Encode {
    (ACTION, NAME, Nested((codec::FORMAT, &batch.0)))
}

/// `None` for any other operation, and for arguments over their limit.
pub(super) fn in_action(op: &CallOp) -> Option<SendBatch> {
    match op {
        CallOp::Action { name, args } if name == NAME && args.len() <= limits::ARGS_MAX => {
            codec::decode(args).ok().map(SendBatch)
        }
        _ => None,
    }
}

/// The output of a batch of which so many sends have arrived.
pub fn output_of_batch(arrived: u32) -> Vec<u8> {
    arrived.to_be_bytes().into()
}

/// The reverse of [`output_of_batch`].
pub fn arrived_in(output: &[u8]) -> usize {
    output
        .first_chunk()
        .map_or(0, |count| u32::from_be_bytes(*count) as usize)
}

impl Encode for BatchedSend {
    fn encode<E: Encoder>(&self, encoder: &mut E) -> Result<(), EncodeError> {
        (self.number, &self.op, cause_as_params(self.cause.as_deref())).encode(encoder)
    }
}

impl<C> Decode<C> for BatchedSend {
    fn decode<D: Decoder<Context = C>>(decoder: &mut D) -> Result<Self, DecodeError> {
        let (number, op, mut params) = Decode::decode(decoder)?;
        let cause = take_cause(&mut params);
        Ok(Self { number, op, cause })
    }
}

/// Always fails, so that the derived encoding of [`CallOp`] has no number for a batch.
impl Encode for SendBatch {
    fn encode<E: Encoder>(&self, _: &mut E) -> Result<(), EncodeError> {
        Err(EncodeError::Other("only a whole request can be a batch of sends"))
    }
}

/// Always fails: a later release may give that number to a new operation.
impl<C> Decode<C> for SendBatch {
    fn decode<D: Decoder<Context = C>>(_: &mut D) -> Result<Self, DecodeError> {
        Err(DecodeError::Other("unknown operation"))
    }
}

bincode::impl_borrow_decode!(SendBatch);
