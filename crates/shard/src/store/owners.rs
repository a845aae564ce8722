//! Finds the actor or the slot that a record belongs to, from its key and value alone.
//!
//! Not here: the actor with a key (the directory), the shard with a slot (crate `clinch`).

use clinch_types::{ActorId, Slot, codec};

use super::keys::{self, COPIED, DedupRecord};

/// The slot of the actor that a record belongs to. `None` for records that belong to a caller or to the shard.
pub(crate) fn slot_of(key: &[u8], value: &[u8]) -> Option<Slot> {
    match key.first()? {
        b'P' | b'Z' => keys::slot_in_key(key),
        // The answers of copied actors are nowhere else, so they have to be deleted with the actors.
        &COPIED if key.get(1) == Some(&b'D') => answered_by(value).map(|id| id.slot()),
        &COPIED => slot_of(key.get(1..)?, value),
        _ => actor_of(key, value).map(|id| id.slot()),
    }
}

/// The actor that a record belongs to. `None` for records that belong to a caller, to the shard or to a key.
pub(crate) fn actor_of(key: &[u8], value: &[u8]) -> Option<ActorId> {
    let id = match key.first()? {
        b'D' | b'R' | b'F' | b'G' | b'P' | b'Z' | b'y' | b'x' => return None,
        b'K' => value,
        b'T' => key.get(9..25)?,
        _ => key.get(1..17)?,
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
    match key.first() {
        Some(b'D') => answered_by(value),
        _ => actor_of(key, value),
    }
}
