//! Several sends of one queue, as one call.
//!
//! The call has the request id of its first send. Its output is the number of sends that have arrived, and its error is that of the
//! first send. Only a cluster with layout 8 uses it.
//! Not here: which sends share a call (`outbox`), running them (`incoming`).

use bincode::{Decode, Encode};
use clinch_types::codec::{self, CodecError};
use clinch_types::{CallOp, CallRequest, RequestId};

use super::outbox::id_of_send;

/// The name of the call. Its arguments are not CBOR, so no send of an actor looks like it.
const ACTION: &str = "$sends";

/// What differs among the sends of a batch.
#[derive(Debug, PartialEq, Eq, Encode, Decode)]
pub(crate) struct BatchedSend {
    pub(super) number: u64,
    pub(crate) op: CallOp,
    pub(super) params: Option<Vec<u8>>,
}

impl BatchedSend {
    /// The request that this send would be if it came alone.
    pub(super) fn into_request(self, batch: &CallRequest) -> CallRequest {
        CallRequest {
            request: RequestId {
                session: batch.request.session,
                seq: self.number,
            },
            acked_below: self.number,
            op: self.op,
            params: self.params,
            ..batch.clone()
        }
    }
}

/// The operation and the parameters of the call. A single send stays an ordinary call, which all releases read.
pub(super) fn pack(sends: Vec<BatchedSend>) -> Result<(CallOp, Option<Vec<u8>>), CodecError> {
    match <[_; 1]>::try_from(sends) {
        Ok([only]) => Ok((only.op, only.params)),
        Err(sends) => {
            let (name, args) = (ACTION.to_owned(), codec::encode(&sends)?);
            Ok((CallOp::Action { name, args }, None))
        }
    }
}

/// `None` for any other call.
pub(crate) fn unpack(request: &CallRequest) -> Option<Vec<BatchedSend>> {
    match &request.op {
        CallOp::Action { name, args } if name == ACTION && id_of_send(request).is_some() => {
            codec::decode(args).ok()
        }
        _ => None,
    }
}

/// The output of a batch of which so many sends have arrived.
pub(super) fn output_of(arrived: u32) -> Vec<u8> {
    arrived.to_be_bytes().into()
}

/// The reverse of [`output_of`].
pub(super) fn arrived_in(output: &[u8]) -> usize {
    output
        .first_chunk()
        .map_or(0, |count| u32::from_be_bytes(*count) as usize)
}

/// Whether a call, or a send in it, has an idempotency key.
pub fn has_keys(request: &CallRequest) -> bool {
    let is_keyed = |op: &CallOp| matches!(op, CallOp::Keyed(_));
    is_keyed(&request.op) || unpack(request).iter().flatten().any(|send| is_keyed(&send.op))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn batch_keeps_its_bytes_and_a_single_send_is_an_ordinary_call() {
        let send = |number| BatchedSend {
            number,
            op: CallOp::Resolve,
            params: Some(vec![9]),
        };
        assert_eq!(pack(vec![send(5)]).unwrap(), (CallOp::Resolve, Some(vec![9])));
        let (name, args) = ("$sends".to_owned(), vec![1, 2, 5, 1, 1, 1, 9, 6, 1, 1, 1, 9]);
        assert_eq!(
            pack(vec![send(5), send(6)]).unwrap(),
            (CallOp::Action { name, args }, None)
        );
        assert_eq!(output_of(256), [0, 0, 1, 0]);
    }
}
