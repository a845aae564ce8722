//! Shows all that a lost region has of an actor: its state, KV entries, queue messages and schedules.
//!
//! Not here: the list of the actors (`super::lost`).

use std::io;
use std::ops::Bound;

use bytes::Bytes;
use ciborium::Value;
use clinch_actor::{Any, decode, encode_around};
use clinch_storage::GroupReader;
use clinch_types::{ActorId, codec};

use crate::diagnostics::display::{map, value};
use crate::store::keys::{self, KV_PREFIX};
use crate::store::kinds::RecordKind;
use crate::store::records::{self, MessageRecord, Prefix};

/// Bytes of KV entries, messages and schedules that are shown of one actor.
const SHOWN_MAX: usize = 1 << 20;
/// Records that are read at once. Each may have some KiB.
const ROWS_AT_ONCE: usize = 64;

/// A CBOR map of what a shard has of an actor. `isCut` is true if the map lacks something because of its length.
pub(super) fn contents(reader: &GroupReader, id: ActorId, state: &[u8]) -> io::Result<Vec<u8>> {
    let mut left = SHOWN_MAX;
    let kv = rows(reader, keys::kv(id, &[]), &mut left)?;
    let kv = kv.iter().map(|(key, stored)| {
        let key = &key[KV_PREFIX..];
        let key = std::str::from_utf8(key).map_or_else(|_| Value::Bytes(key.to_vec()), Value::from);
        // An entry may also have bytes that are no CBOR.
        let stored =
            decode::<Any>("a KV value", stored).map_or_else(|_| Value::Bytes(stored.to_vec()), |any| any.0);
        map([("key", key), ("value", stored)])
    });
    let kv = Value::Array(kv.collect());
    let mut messages = Vec::new();
    for (key, stored) in rows(
        reader,
        keys::with_id(RecordKind::QueueMessage, id, &[]),
        &mut left,
    )? {
        let record: MessageRecord = codec::decode(&stored).map_err(io::Error::other)?;
        let name = records::parse_message(&key).map_or("", |(name, _)| name);
        messages.push(map([("name", name.into()), ("body", value(&record.body))]));
    }
    let mut schedules = Vec::new();
    for (key, due) in rows(reader, keys::schedules_of_actor(id), &mut left)? {
        let Some(key) = keys::schedule_in_list(&key, &due) else {
            continue;
        };
        let (Some((due, _, schedule)), Some(stored)) = (keys::parse_schedule(&key), reader.get(&key)?) else {
            continue;
        };
        let entry = records::read_schedule(due, schedule, &stored).map_err(io::Error::other)?;
        schedules.push(map([
            ("action", entry.action.into()),
            ("args", value(&entry.args)),
            ("dueMs", due.0.into()),
        ]));
    }
    let all = map([
        ("state", value(state)),
        ("kv", kv),
        ("queue", Value::Array(messages)),
        ("schedules", Value::Array(schedules)),
        ("isCut", (left == 0).into()),
    ]);
    encode_around(&all).map_err(io::Error::other)
}

/// The records under a prefix, as long as `left` lasts. It is 0 if some may be missing.
fn rows(reader: &GroupReader, prefix: Vec<u8>, left: &mut usize) -> io::Result<Vec<(Bytes, Bytes)>> {
    let range = Prefix::of(prefix);
    let mut found: Vec<(Bytes, Bytes)> = Vec::new();
    loop {
        let start = found
            .last()
            .map_or(range.start(), |(key, _)| Bound::Excluded(&key[..]));
        let page = reader.scan(start, range.end(), ROWS_AT_ONCE, false)?;
        let is_last = page.len() < ROWS_AT_ONCE;
        for (key, value) in page {
            *left = left.saturating_sub(key.len() + value.len());
            if *left == 0 {
                return Ok(found);
            }
            found.push((key, value));
        }
        if is_last {
            return Ok(found);
        }
    }
}
