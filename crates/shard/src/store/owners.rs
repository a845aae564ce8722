//! Finds the actor or the slot that a record belongs to, from its key and value alone.
//!
//! Not here: the actor with a key (the directory), the shard with a slot (crate `clinch`).

use clinch_types::{ActorId, Slot, codec};

use super::keyed::KeyedRecord;
use super::keys::{self, DedupRecord};
use super::kinds::{Owner, RecordKind};

/// Whose a record is. A letter that this release does not know is taken for that of an actor's record.
fn owner(key: &[u8]) -> Owner {
    RecordKind::of(key).map_or(Owner::Actor, RecordKind::owner)
}

/// The slot of the actor or key that a record belongs to. `None` for records that belong to a caller or to the shard.
pub(crate) fn slot_of(key: &[u8], value: &[u8]) -> Option<Slot> {
    match owner(key) {
        Owner::Key => keys::slot_in_key(key),
        // The answers of copied actors are nowhere else, so they have to be deleted with the actors.
        Owner::Original if RecordKind::Answer.has(&key[1..]) => answered_by(value).map(|id| id.slot()),
        Owner::Original => slot_of(&key[1..], value),
        Owner::Actor | Owner::ActorAfterTime | Owner::ActorInValue => {
            actor_of(key, value).map(|id| id.slot())
        }
        Owner::Caller | Owner::Shard => None,
    }
}

/// The actor that a record belongs to. `None` for copies, and for records that belong to a caller, to the shard or to a key.
fn actor_of(key: &[u8], value: &[u8]) -> Option<ActorId> {
    let id = match owner(key) {
        Owner::Actor => key.get(1..17)?,
        Owner::ActorAfterTime => key.get(9..25)?,
        Owner::ActorInValue => value,
        Owner::Key | Owner::Caller | Owner::Original | Owner::Shard => return None,
    };
    ActorId::from_bytes(id.try_into().ok()?).ok()
}

/// The actor that has given a recorded answer.
pub(crate) fn answered_by(record: &[u8]) -> Option<ActorId> {
    let record = codec::decode::<DedupRecord>(record).ok()?;
    Some(record.reply.meta.actor)
}

/// The actor that a copied record belongs to.
pub(crate) fn owner_of(key: &[u8], value: &[u8]) -> Option<ActorId> {
    if RecordKind::Answer.has(key) {
        answered_by(value)
    } else if RecordKind::KeyedAnswer.has(key) {
        KeyedRecord::read(value).ok().map(|record| record.meta.actor)
    } else {
        actor_of(key, value)
    }
}
