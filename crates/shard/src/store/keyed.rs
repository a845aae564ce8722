//! The records of idempotency keys.
//!
//! Invariant: a record is under the key of its actor, not under its id. So calls by key and by id find the same one, and it outlives the
//! actor.
//! Not here: when they are read and written (`calls::keyed`).

use std::io;

use bincode::{Decode, Encode};
use clinch_types::keyed::Progress;
use clinch_types::{ActorId, CallMeta, Key, RequestId, Slot, WallMs, codec};

use super::commit::Commit;
use super::keys::KeyHash;
use super::kinds::RecordKind;

/// The value of a [`RecordKind::KeyedAnswer`].
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub(crate) struct KeyedRecord {
    /// When it was written, by the clock of the owner.
    pub(crate) at: WallMs,
    /// The removal of a namespace also finds the records of destroyed actors by it.
    pub(crate) namespace: String,
    /// The actor, and the place of the answer in its history.
    pub(crate) meta: CallMeta,
    pub(crate) content: Content,
}

#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub(crate) enum Content {
    Call {
        fingerprint: u128,
        progress: Progress,
    },
    /// Leads calls by id to the records of a destroyed actor.
    Destroyed {
        name: String,
        key: Key,
    },
}

impl KeyedRecord {
    pub(crate) fn read(value: &[u8]) -> io::Result<Self> {
        codec::decode(value).map_err(|error| {
            io::Error::new(
                io::ErrorKind::InvalidData,
                format!("record of an idempotency key: {error}"),
            )
        })
    }

    pub(crate) fn get(commit: &Commit, key: &[u8]) -> io::Result<Option<Self>> {
        commit.get(key)?.map(|value| Self::read(&value)).transpose()
    }

    pub(crate) fn put(&self, commit: &mut Commit, key: Vec<u8>) {
        commit.put_encoded(key, codec::encode(self), "the record of an idempotency key");
    }
}

/// The beginning of the keys of an actor's calls.
pub(crate) fn prefix(slot: Slot, actor: KeyHash) -> Vec<u8> {
    [
        RecordKind::KeyedAnswer.prefix(),
        &slot.0.to_be_bytes(),
        &actor.0.to_be_bytes(),
    ]
    .concat()
}

/// The key of a [`Content::Call`].
pub(crate) fn of_call(slot: Slot, actor: KeyHash, request: RequestId) -> Vec<u8> {
    [&prefix(slot, actor)[..], &request.session.0.to_be_bytes()].concat()
}

/// The key of a [`Content::Destroyed`].
pub(crate) fn of_destroyed(id: ActorId) -> Vec<u8> {
    prefix(id.slot(), KeyHash(u128::from_be_bytes(*id.as_bytes())))
}
