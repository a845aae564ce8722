//! A send as it is stored, while it is on its way and after it has failed.
//!
//! Invariant: an ordinary send has the bytes of a [`SendRecord`].

use std::io;

use bincode::{Decode, Encode};
use clinch_actor::SEND_FAILED;
use clinch_types::codec::{self, CodecError};
use clinch_types::keyed::KeyedOp;
use clinch_types::sends::SendId;
use clinch_types::{
    ActorError, ActorId, BatchedSend, CallOp, Key, RequestId, SessionId, Target, Trailing, WallMs, hash_128,
    hosted, keyed,
};

use crate::store::commit::Commit;
use crate::store::keys;
use crate::store::kinds::RecordKind;
use crate::store::records::{self, SendRecord};

/// The value of a record [`RecordKind::Send`].
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub(crate) struct StoredSend {
    pub(crate) record: SendRecord,
    /// How often an operator has retried it.
    pub(super) retries: u32,
    /// The request id that its target shows. Unlike the number of the send, no restore changes it or gives it out again.
    pub(crate) cause: Trailing<RequestId>,
    /// Only after a cause: the namespace of the sender, if the target is an id.
    pub(crate) namespace: Trailing<String>,
    /// Only after a namespace, and from layout 10.
    pub(super) mark: Trailing<Mark>,
}

/// What sets a send apart. It is stored: add cases only at the end.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub(super) enum Mark {
    /// It has failed, and its sender's `on_send_failed` has committed.
    Told,
    /// It stands for a single schedule that has failed, or for failed work of a TypeScript actor.
    /// Its sender has sent nothing, so the hook never gets it.
    Schedule,
}

/// The value of a record [`RecordKind::FailedSend`].
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub(crate) struct FailedRecord {
    pub(crate) at: WallMs,
    pub(crate) error: ActorError,
    pub(crate) send: StoredSend,
}

impl StoredSend {
    pub(crate) fn from_bytes(bytes: &[u8]) -> Result<Self, CodecError> {
        let ordinary = codec::decode(bytes).map(|record| Self {
            record,
            retries: 0,
            cause: Trailing(None),
            namespace: Trailing(None),
            mark: Trailing(None),
        });
        ordinary.or_else(|_| codec::decode(bytes))
    }

    pub(crate) fn to_bytes(&self) -> Result<Vec<u8>, CodecError> {
        match (self.retries, self.cause.0) {
            (0, None) => codec::encode(&self.record),
            _ => codec::encode(self),
        }
    }

    /// The namespace that it belongs to, also after its sender is destroyed. `None` for a send by id from before layout 8.
    pub(crate) fn namespace(&self) -> Option<&str> {
        match &self.record.target {
            Target::Key { namespace, .. } => Some(namespace),
            Target::Id(_) => self.namespace.0.as_deref(),
        }
    }

    /// Stores the namespace, unless the target names it.
    pub(crate) fn set_namespace(&mut self, id: SendId, namespace: &str) {
        if matches!(self.record.target, Target::Id(_)) {
            self.ensure_cause(id);
            self.namespace.0 = Some(namespace.to_owned());
        }
    }

    /// Stores a mark, and the fields before it.
    pub(super) fn set_mark(&mut self, id: SendId, namespace: &str, mark: Mark) {
        self.ensure_cause(id);
        (self.namespace.0, self.mark.0) = (Some(namespace.to_owned()), Some(mark));
    }

    /// A send without a cause gets the request id of its number as that.
    pub(crate) fn ensure_cause(&mut self, SendId { source, number }: SendId) {
        if self.cause.0.is_none() {
            let session = session_of(source, self.queue(number));
            self.cause.0 = Some(RequestId { session, seq: number });
        }
    }

    /// `None` if it has arrived or was dropped. A record that cannot be read ends the ownership.
    pub(super) fn read(commit: &mut Commit, id: SendId) -> Option<Self> {
        let read = commit
            .get(&records::send(id.source, id.number))
            .and_then(|bytes| {
                let send = bytes.as_deref().map(Self::from_bytes).transpose();
                send.map_err(|error| io::Error::other(format!("send {id}: {error}")))
            });
        read.inspect_err(|error| commit.unreadable(error)).ok()?
    }

    pub(super) fn write(&self, commit: &mut Commit, id: SendId) {
        commit.put_encoded(records::send(id.source, id.number), self.to_bytes(), "a send");
    }

    /// Whether it is the call of `on_send_failed`, which has taken the place of a failed send.
    pub(super) fn is_notice(&self) -> bool {
        matches!(&self.record.op, CallOp::Action { name, .. } if name == SEND_FAILED)
    }

    /// Whether it is neither such a call, nor stands for other work that has failed.
    pub(crate) fn is_sent_by_actor(&self) -> bool {
        !self.is_notice() && self.mark.0 != Some(Mark::Schedule)
    }

    /// Whether it may share a call with other sends. A send to a TypeScript actor needs commits of its own before it runs.
    pub(super) fn may_be_batched(&self) -> bool {
        let action = match &self.record.op {
            CallOp::Action { name, .. } => name,
            CallOp::Keyed(call) => match &call.op {
                KeyedOp::Action { name, .. } => name,
                KeyedOp::Push { .. } | KeyedOp::Step(_) => "",
            },
            _ => "",
        };
        self.retries == 0 && action != SEND_FAILED && action != hosted::CALL
    }

    /// Makes it a question whether it has arrived. No actor has this action, so only a recorded answer is a success.
    pub(super) fn make_inquiry(&mut self) {
        let (name, args) = ("$hasArrived".to_owned(), Vec::new());
        match &mut self.record.op {
            CallOp::Keyed(call) => call.op = KeyedOp::Action { name, args },
            op => *op = CallOp::Action { name, args },
        }
    }

    /// Its target, and the rest of its call.
    pub(super) fn into_call(self, number: u64) -> (Target, BatchedSend) {
        let SendRecord { target, op, .. } = self.record;
        let cause = self.cause.0.filter(|_| !matches!(op, CallOp::Keyed(_)));
        (
            target,
            BatchedSend {
                number,
                op,
                cause: cause.map(Box::new),
            },
        )
    }

    /// The name of its queue, whose sends arrive in order. A retry and a notice are alone in theirs: they have an old number, which the
    /// target would refuse after a later one.
    pub(crate) fn queue(&self, number: u64) -> u128 {
        match self.retries > 0 || self.is_notice() {
            true => own_queue(number, self.retries, self.is_notice()),
            false => queue_to(&self.record.target),
        }
    }

    /// The name of the queue of its `on_send_failed`.
    pub(crate) fn queue_of_notice(&self, number: u64) -> u128 {
        own_queue(number, self.retries, true)
    }
}

/// Whether this output of `on_send_failed` dismisses its send.
pub(crate) fn is_dismissal(output: &[u8]) -> bool {
    clinch_actor::decode("the reply", output).unwrap_or(false)
}

/// Gives a send to a TypeScript actor an idempotency key, unless the application has. Its request id alone cannot tell the next owner
/// whether it has reached a runner. Each retry of an operator has a new key.
pub(super) fn with_own_key(op: CallOp, id: SendId, retries: u32) -> CallOp {
    const PREFIX: &str = "$send-";
    let needs_one = match &op {
        CallOp::Action { name, .. } => name == hosted::CALL,
        CallOp::Keyed(keyed) => keyed.key.text.starts_with(PREFIX),
        _ => false,
    };
    match needs_one {
        true => keyed::wrap(keyed::unwrap(op), Some(&format!("{PREFIX}{id}-{retries}"))),
        false => op,
    }
}

pub(super) fn own_queue(number: u64, retries: u32, is_notice: bool) -> u128 {
    hash_128(&[&number.to_be_bytes(), &retries.to_be_bytes(), &[is_notice.into()]])
}

pub(super) fn queue_by_id(target: ActorId) -> u128 {
    hash_128(&[b"id", target.as_bytes()])
}

pub(super) fn queue_by_key(namespace: &str, name: &str, key: &Key) -> u128 {
    let mut parts: Vec<&[u8]> = vec![b"key", namespace.as_bytes(), name.as_bytes()];
    parts.extend(key.components().iter().map(|c| c.as_bytes()));
    hash_128(&parts)
}

pub(super) fn queue_to(target: &Target) -> u128 {
    match target {
        Target::Id(id) => queue_by_id(*id),
        Target::Key {
            namespace, name, key, ..
        } => queue_by_key(namespace, name, key),
    }
}

/// The session of the requests of a queue.
pub(crate) fn session_of(source: ActorId, queue: u128) -> SessionId {
    SessionId(hash_128(&[b"outbox", source.as_bytes(), &queue.to_be_bytes()]))
}

/// The key of a send, or of a failed one.
pub(super) fn key_of(kind: RecordKind, id: SendId) -> Vec<u8> {
    keys::with_id(kind, id.source, &id.number.to_be_bytes())
}

/// The send that such a key names.
pub(super) fn id_in(key: &[u8]) -> io::Result<SendId> {
    Ok(SendId {
        number: records::number(key).map_err(io::Error::other)?,
        source: keys::parse_actor(key.get(..17).unwrap_or(key))?,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retried_and_failed_sends_keep_their_bytes() {
        let record = SendRecord {
            at: WallMs(5),
            target: Target::Id(ActorId::default()),
            op: CallOp::Resolve,
        };
        let released = codec::encode(&record).unwrap();
        let mut send = StoredSend {
            record,
            retries: 0,
            cause: Trailing(None),
            namespace: Trailing(None),
            mark: Trailing(None),
        };
        for (retries, rest) in [(0, &[][..]), (2, &[2])] {
            send.retries = retries;
            let bytes = [&released, rest].concat();
            assert_eq!(send.to_bytes().unwrap(), bytes);
            assert_eq!(StoredSend::from_bytes(&bytes).unwrap(), send);
        }
        let mut named = send.clone();
        named.cause.0 = Some(RequestId {
            session: SessionId(3),
            seq: 4,
        });
        let bytes = [&named.to_bytes().unwrap()[..], b"\x01\x04shop"].concat();
        named.namespace.0 = Some("shop".into());
        assert_eq!(named.to_bytes().unwrap(), bytes);
        assert_eq!(StoredSend::from_bytes(&bytes).unwrap(), named);
        for (mark, rest) in [(Mark::Told, [1, 0]), (Mark::Schedule, [1, 1])] {
            named.mark.0 = Some(mark);
            let bytes = [&bytes[..], &rest].concat();
            assert_eq!(named.to_bytes().unwrap(), bytes);
            assert_eq!(StoredSend::from_bytes(&bytes).unwrap(), named);
        }
        let failed = FailedRecord {
            at: WallMs(7),
            error: ActorError::new("g", "c", "m"),
            send,
        };
        let bytes = [&released[..1], b"\x07\x01g\x01c\x01m\0", &released[1..], &[2]].concat();
        assert_eq!(codec::encode(&failed).unwrap(), bytes);
    }
}
