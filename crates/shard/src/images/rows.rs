//! Records as the rows of an image: the key of a row is that of its record without the actor.
//!
//! Invariant: a row that passes [`check`] cannot end the ownership of the shard that stores it.

use std::io;
use std::ops::Bound;

use bytes::Bytes;
use clinch_types::{ActorId, codec, limits};

use super::sends::{self, SendRow};
use super::{Name, hosted};
use crate::Provisional;
use crate::durable::pages;
use crate::store::keyed::{self, Content, KeyedRecord};
use crate::store::keys::{self, KeyHash};
use crate::store::kinds::{OnImage, RecordKind};
use crate::store::records::{self, MessageRecord, Prefix};
use crate::store::states::{Body, Head};

/// Versions from here on are refused. The numbers of sends have room for twice as much.
pub(super) const VERSION_END: u64 = 1 << 51;
/// More than a packed page of SQL has.
const PAGE_MAX: usize = 8 << 10;
/// Records that are read at once. Each may have a MiB.
const AT_ONCE: usize = 16;

/// The bytes of a key that name the actor.
fn place_of_actor(key: &[u8]) -> std::ops::Range<usize> {
    match RecordKind::of(key) {
        Some(RecordKind::Schedule) => 9..25,
        Some(RecordKind::KeyedAnswer) => 1..19,
        _ => 1..17,
    }
}

/// The part of a record's key that names the actor, and the key of its row.
pub(super) fn split(key: &[u8]) -> Option<(&[u8], Vec<u8>)> {
    let place = place_of_actor(key);
    Some((
        key.get(place.clone())?,
        [&key[..place.start], &key[place.end..]].concat(),
    ))
}

/// The key of the record for a row.
pub(super) fn record_key(row: &[u8], id: ActorId, hash: KeyHash) -> Vec<u8> {
    let (before, after) = row.split_at(place_of_actor(row).start.min(row.len()));
    match RecordKind::KeyedAnswer.has(row) {
        true => [&keyed::prefix(id.slot(), hash), after].concat(),
        false => [before, id.as_bytes(), after].concat(),
    }
}

/// The prefixes of an actor's records of some kinds, in order. Schedules have none: their index leads to them.
pub(super) fn prefixes(id: ActorId, hash: KeyHash, is_wanted: impl Fn(RecordKind) -> bool) -> Vec<Vec<u8>> {
    RecordKind::in_key_order()
        .filter(|kind| *kind != RecordKind::Schedule && is_wanted(*kind))
        .map(|kind| record_key(kind.prefix(), id, hash))
        .collect()
}

/// The next few records after a key that have one of the prefixes. Empty at the end.
pub(super) fn next(
    store: &Provisional,
    prefixes: &[Vec<u8>],
    after: &[u8],
) -> io::Result<Vec<(Bytes, Bytes)>> {
    for prefix in prefixes {
        let range = Prefix::of(prefix.clone());
        let start = match after.starts_with(prefix) {
            true => Bound::Excluded(after),
            false if after < &prefix[..] => range.start(),
            false => continue,
        };
        let found = store.scan(start, range.end(), AT_ONCE, false)?;
        if !found.is_empty() {
            return Ok(found);
        }
    }
    Ok(Vec::new())
}

/// Whether this is the key of the row that has the state.
pub fn is_state(row: &[u8]) -> bool {
    RecordKind::State.has(row)
}

/// The head in the row of a state, and the state.
pub(super) fn state_in(value: &[u8]) -> Option<(Head, Bytes)> {
    let head = Head::read(&Bytes::copy_from_slice(value)).ok()?;
    match head.body.clone() {
        Body::Whole(state) => Some((head, state)),
        Body::Patched(_) => None,
    }
}

/// Decodes a row of the actor with this name, and returns its kind. `before` is the key of the row before it.
pub(super) fn check(name: &Name, before: &[u8], row: &[u8], value: &[u8]) -> Result<RecordKind, String> {
    let kind = RecordKind::of(row).filter(|kind| matches!(kind.on_image(), OnImage::Replace | OnImage::List));
    let kind = kind.ok_or_else(|| {
        format!("{name} has a kind of record that this release does not know: use the release that has exported it")
    })?;
    if row <= before {
        return Err(format!("the records of {name} are not in order"));
    }
    let (key, rest) = (record_key(row, ActorId::default(), KeyHash(0)), row.len() - 1);
    let is_sound = match kind {
        _ if name.actor_type.is_empty() && !sends::KINDS.contains(&kind) => false,
        RecordKind::State => state_in(value).is_some_and(|(head, state)| {
            rest == 0
                && head.version.0 < VERSION_END
                && state.len() <= limits::STATE_MAX
                && (!name.is_hosted() || hosted::State::read(&state).is_some())
        }),
        RecordKind::AwakeMark | RecordKind::PauseMark => rest == 0 && value.len() == 1,
        // Collections and workflows put a prefix before their keys, so the limits of `c.kv` are not exact here.
        RecordKind::Kv => rest <= 2 * limits::KV_KEY_MAX,
        RecordKind::PageHead => rest == 0 && codec::decode::<pages::Head>(value).is_ok(),
        RecordKind::Page => rest == 4 && value.len() <= PAGE_MAX,
        RecordKind::StagedPage => rest == 12 && value.len() <= PAGE_MAX,
        RecordKind::Schedule => keys::parse_schedule(&key)
            .is_some_and(|(due, _, id)| records::read_schedule(due, id, value).is_ok()),
        RecordKind::ScheduleRun => rest == 24 && records::read_run(&key, value).is_ok(),
        RecordKind::QueueMessage => {
            records::parse_message(&key).is_some() && codec::decode::<MessageRecord>(value).is_ok()
        }
        RecordKind::KeyedAnswer => KeyedRecord::read(value).is_ok_and(|record| {
            rest == 16 && record.namespace == name.namespace && matches!(record.content, Content::Call { .. })
        }),
        RecordKind::Send | RecordKind::FailedSend => SendRow::read(row, value).is_some(),
        _ => false,
    };
    match is_sound && (kind == RecordKind::State || value.len() <= limits::STATE_MAX) {
        true => Ok(kind),
        false => Err(format!("a record of {name} cannot be read (kind {kind:?})")),
    }
}
