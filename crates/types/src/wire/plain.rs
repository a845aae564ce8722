//! The most frequent call: an action without options. It is encoded without a [`CallRequest`](crate::CallRequest), whose target
//! would take four allocations.
//!
//! Invariant: its bytes are those of the same call as a `CallRequest`, and that request is within all limits.

use bincode::enc::write::Writer;
use bincode::enc::{Encode, Encoder};
use bincode::error::EncodeError;

use super::request::ACTION;
use crate::{CallOp, RequestId, Slot, Target, codec, limits};

/// Maximum length of an encoded target: enough for a key of two UUIDs.
const TARGET_MAX: usize = 101;
/// The fields of a request behind its operation, all with their defaults.
const NO_OPTIONS: [u8; 30] = [0; 30];

/// A target that is checked, hashed and encoded once for all its calls.
#[derive(Debug, Clone, Copy)]
#[repr(C)] // Most targets end within the first cache line.
pub struct EncodedTarget {
    slot: Slot,
    len: u8,
    bytes: [u8; TARGET_MAX],
}

impl EncodedTarget {
    /// `None` if the target is long, or over a limit.
    pub fn new(target: &Target) -> Option<Self> {
        target.check().ok()?;
        let mut bytes = [0; TARGET_MAX];
        let len = codec::encode_into_slice(target, &mut bytes)?.try_into().ok()?;
        let slot = target.slot();
        Some(Self { slot, len, bytes })
    }

    fn bytes(&self) -> &[u8] {
        &self.bytes[..usize::from(self.len)]
    }
}

/// A call of an action without options.
#[derive(Debug)]
pub struct PlainCall {
    target: EncodedTarget,
    name: String,
    args: Vec<u8>,
}

impl PlainCall {
    /// The call of an action.
    ///
    /// # Errors
    /// Returns the operation if it is no action, or over a limit.
    pub fn new(target: &EncodedTarget, op: CallOp) -> Result<Self, CallOp> {
        match op {
            CallOp::Action { name, args }
                if name.len() <= limits::ACTION_NAME_MAX && args.len() <= limits::ARGS_MAX =>
            {
                Ok(Self {
                    target: *target,
                    name,
                    args,
                })
            }
            other => Err(other),
        }
    }

    /// The slot of the actor.
    pub fn slot(&self) -> Slot {
        self.target.slot
    }

    /// The request with this id, as a value for [`codec::encode`]. All requests of its session below `acked_below` are settled.
    pub fn request(&self, id: RequestId, acked_below: u64) -> impl Encode {
        let long_dedup = false;
        let op = (ACTION, &self.name, &self.args);
        (
            id,
            acked_below,
            long_dedup,
            Encoded(self.target.bytes()),
            op,
            NO_OPTIONS,
        )
    }

    /// The target and the operation.
    pub fn into_parts(self) -> (Target, CallOp) {
        let target = codec::decode_body(self.target.bytes()).expect("these bytes were encoded from a target");
        let Self { name, args, .. } = self;
        (target, CallOp::Action { name, args })
    }
}

/// Bytes that are written as they are.
struct Encoded<'a>(&'a [u8]);

impl Encode for Encoded<'_> {
    fn encode<E: Encoder>(&self, encoder: &mut E) -> Result<(), EncodeError> {
        encoder.writer().write(self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{ActorId, CallRequest, CreateSpec, Dedup, Key, RegionId, SessionId};

    fn by_key(name: &str, key: &[&str], create: Option<CreateSpec>) -> Target {
        Target::Key {
            namespace: "default".into(),
            name: name.into(),
            key: Key::new(key.iter().copied()).unwrap(),
            create,
        }
    }

    fn action(name_len: usize, args_len: usize) -> CallOp {
        CallOp::Action {
            name: "n".repeat(name_len),
            args: vec![7; args_len],
        }
    }

    #[test]
    fn a_plain_call_has_the_bytes_and_the_slot_of_its_request() {
        let uuid = "3f2b8c1e-5a47-4d09-b6e3-91c0d7a4f852";
        let targets = [
            Target::Id(ActorId::new(RegionId(3), Slot(1000), u128::MAX)),
            by_key("counter", &[], None),
            by_key("zähler", &["a/b", ""], Some(CreateSpec::default())),
            by_key("counter", &[uuid, uuid], Some(CreateSpec::default())),
        ];
        for target in targets {
            for (seq, op) in [
                (1, action(1, 0)),
                (300, action(20, 300)),
                (u64::MAX, action(9, limits::ARGS_MAX)),
            ] {
                let request = CallRequest {
                    id: RequestId {
                        session: SessionId(u128::from(seq) << 40),
                        seq,
                    },
                    dedup: Dedup::Session { acked_below: seq - 1 },
                    ..CallRequest::new(target.clone(), op.clone())
                };
                let plain = PlainCall::new(&EncodedTarget::new(&target).unwrap(), op).unwrap();
                assert_eq!(
                    codec::encode(&plain.request(request.id, seq - 1)),
                    codec::encode(&request)
                );
                assert_eq!(plain.slot(), target.slot());
                assert_eq!(plain.into_parts(), (request.target, request.op));
            }
        }
    }

    #[test]
    fn plain_call_excludes_long_calls_and_other_operations() {
        assert!(EncodedTarget::new(&by_key("counter", &[&"k".repeat(TARGET_MAX)], None)).is_none());
        assert!(EncodedTarget::new(&by_key(&"n".repeat(limits::ACTOR_NAME_MAX + 1), &[], None)).is_none());
        let target = EncodedTarget::new(&by_key("counter", &["k"], None)).unwrap();
        for op in [
            action(limits::ACTION_NAME_MAX + 1, 0),
            action(1, limits::ARGS_MAX + 1),
            CallOp::Destroy,
        ] {
            assert_eq!(PlainCall::new(&target, op.clone()).unwrap_err(), op);
        }
    }
}
