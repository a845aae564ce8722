//! The copied records that outlive their actor: its sends, and the answers to its calls. No record of the actor tells their namespace.
//!
//! Invariant: one without a known namespace may be promoted with any. An answer stays true, and a target accepts a send only once.

use clinch_types::codec;

use crate::sends::stored::{FailedRecord, StoredSend};
use crate::store::keyed::KeyedRecord;
use crate::store::kinds::{OnDestroy, RecordKind};

pub(super) const SENDS: [RecordKind; 2] = [RecordKind::Send, RecordKind::FailedSend];

pub(super) fn is_send(key: &[u8]) -> bool {
    SENDS.iter().any(|kind| kind.has(key))
}

pub(super) fn outlives_actor(key: &[u8]) -> bool {
    RecordKind::of(key).is_some_and(|kind| kind.on_destroy() == OnDestroy::Keep)
}

/// The namespace that such a record names itself.
pub(super) fn namespace_in(key: &[u8], value: &[u8]) -> Option<String> {
    let send = match RecordKind::of(key)? {
        RecordKind::KeyedAnswer => return Some(KeyedRecord::read(value).ok()?.namespace),
        RecordKind::Send => StoredSend::from_bytes(value).ok()?,
        RecordKind::FailedSend => codec::decode::<FailedRecord>(value).ok()?.send,
        _ => return None,
    };
    send.namespace().map(str::to_owned)
}
