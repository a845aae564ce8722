//! The bytes of a [`CallRequest`].
//!
//! Invariant: encoding borrows the request, and allocates nothing.

use bincode::de::Decoder;
use bincode::enc::Encoder;
use bincode::error::{DecodeError, EncodeError};
use bincode::{Decode, Encode};

use super::batch;
use crate::codec::{self, CodecError};
use crate::{
    ActorId, CallNames, CallOp, CallRequest, ClientContext, ConnId, Consistency, Dedup, RegionHint,
    RequestId, Target, Trailing, limits,
};

/// The number of [`CallOp::Action`].
pub(super) const ACTION: u32 = 0;
/// The name of a header that no HTTP request can have.
const TRUSTED: &str = ":trusted";
/// No CBOR begins with this byte.
const CAUSE: u8 = 0xff;

/// The fields of the first release, in their order, and the one that only the newest layout allows.
#[derive(Decode)]
struct Released {
    id: RequestId,
    acked_below: u64,
    long_dedup: bool,
    target: Target,
    op: CallOp,
    if_active: bool,
    consistency: Consistency,
    chain: Vec<ActorId>,
    params: Option<Vec<u8>>,
    trace: [u8; 25],
    client: Option<Box<ClientContext>>,
    names: Trailing<Box<CallNames>>,
}

/// Leaves out the region hint: see [`with_hint`].
impl Encode for CallRequest {
    fn encode<E: Encoder>(&self, encoder: &mut E) -> Result<(), EncodeError> {
        (self.id, self.acked_below(), self.dedup.is_long(), &self.target).encode(encoder)?;
        match &self.op {
            CallOp::SendBatch(sends) => batch::as_action(sends).encode(encoder)?,
            op => op.encode(encoder)?,
        }
        (self.if_active, self.consistency).encode(encoder)?;
        match self.has_unblocked_caller && self.chain.is_empty() {
            true => [ActorId::default()][..].encode(encoder)?,
            false => self.chain.encode(encoder)?,
        }
        match (&self.params, &self.client) {
            (None, None) => cause_as_params(self.cause.as_deref()).encode(encoder)?,
            (params, _) => params.encode(encoder)?,
        }
        (self.trace, &self.client, Trailing(self.names.as_deref())).encode(encoder)
    }
}

impl<C> Decode<C> for CallRequest {
    fn decode<D: Decoder<Context = C>>(decoder: &mut D) -> Result<Self, DecodeError> {
        let mut released = Released::decode(decoder)?;
        let (acked_below, seq) = (released.acked_below, released.id.seq);
        let dedup = match released.long_dedup {
            true if seq > 0 && acked_below == seq => Dedup::Send,
            true => Dedup::OwnId { acked_below },
            false if seq > 0 && acked_below == 0 => Dedup::UncertainRetry,
            false => Dedup::Session { acked_below },
        };
        if dedup == Dedup::Send
            && let Some(sends) = batch::in_action(&released.op)
        {
            released.op = CallOp::SendBatch(sends);
        }
        let is_awaited = !released.chain.is_empty();
        // A longer chain stays as it is, so that `check` refuses it.
        if released.chain.len() <= limits::CHAIN_MAX {
            released.chain.retain(|id| *id != ActorId::default());
        }
        Ok(Self {
            id: released.id,
            dedup,
            target: released.target,
            op: released.op,
            if_active: released.if_active,
            consistency: released.consistency,
            has_unblocked_caller: is_awaited && released.chain.is_empty(),
            chain: released.chain,
            cause: match released.client {
                Some(_) => None,
                None => take_cause(&mut released.params),
            },
            client: released.client,
            params: released.params,
            trace: released.trace,
            region_hint: None,
            names: released.names.0,
        })
    }
}

/// A request with its region hint, as [`kind::AIMED`](crate::kind::AIMED) has it.
pub fn with_hint(request: &CallRequest) -> impl Encode {
    (request.region_hint, request)
}

/// The reverse of [`with_hint`].
///
/// # Errors
/// See [`CodecError`].
pub fn decode_with_hint(bytes: &[u8]) -> Result<CallRequest, CodecError> {
    let (region_hint, request): (Option<RegionHint>, CallRequest) = codec::decode(bytes)?;
    Ok(CallRequest {
        region_hint,
        ..request
    })
}

impl Encode for ClientContext {
    fn encode<E: Encoder>(&self, encoder: &mut E) -> Result<(), EncodeError> {
        (
            self.conn,
            self.headers.len() + usize::from(self.may_call_internal),
        )
            .encode(encoder)?;
        for header in &self.headers {
            header.encode(encoder)?;
        }
        if self.may_call_internal {
            (TRUSTED, "").encode(encoder)?;
        }
        Ok(())
    }
}

impl<C> Decode<C> for ClientContext {
    fn decode<D: Decoder<Context = C>>(decoder: &mut D) -> Result<Self, DecodeError> {
        let (conn, mut headers): (Option<ConnId>, Vec<(String, String)>) = Decode::decode(decoder)?;
        let may_call_internal = headers.pop_if(|(name, _)| name == TRUSTED).is_some();
        Ok(Self {
            conn,
            headers,
            may_call_internal,
        })
    }
}

bincode::impl_borrow_decode!(ClientContext);

pub(super) fn cause_as_params(cause: Option<&RequestId>) -> impl Encode {
    cause.map(|cause| Nested((CAUSE, codec::FORMAT, cause)))
}

pub(super) fn take_cause(params: &mut Option<Vec<u8>>) -> Option<Box<RequestId>> {
    let cause = params.take_if(|params| params.first() == Some(&CAUSE))?;
    codec::decode(&cause[1..]).ok()
}

/// Has the bytes of a `Vec<u8>` that holds the encoded value.
pub(super) struct Nested<T>(pub(super) T);

impl<T: Encode> Encode for Nested<T> {
    fn encode<E: Encoder>(&self, encoder: &mut E) -> Result<(), EncodeError> {
        (codec::encoded_len(&self.0)?, &self.0).encode(encoder)
    }
}
