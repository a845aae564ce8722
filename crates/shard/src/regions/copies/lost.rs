//! Reads what a lost region has, and what its copy had when it was promoted, so that an operator sees the difference.
//!
//! Invariant: memory is bounded by one page, however many actors there are and however much they have.
//! Not here: comparing both (`clinch`), deleting the old records (`discard`).

use std::io;
use std::ops::Bound;

use bincode::{Decode, Encode};
use bytes::Bytes;
use clinch_storage::GroupReader;
use clinch_types::{ActorId, Key, codec};

use super::CopyMark;
use super::contents::contents;
use super::summary::{PromotedActor, Summary};
use crate::Provisional;
use crate::split::slots::given_slots;
use crate::store::keys::{self, ActorRecord, KV_PREFIX};
use crate::store::kinds::{OnCompare, Owner, RecordKind};
use crate::store::records::Prefix;
use crate::store::slot_set::SlotSet;
use crate::store::states;

/// Actors that one page looks at.
const LOOK_MAX: usize = 512;
/// Bytes of contents with which a page ends.
const CONTENTS_ENOUGH: usize = 1 << 20;
/// Records that are read at once. Each may have some KiB.
const ROWS_AT_ONCE: usize = 64;

/// The two sides of a promotion.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub enum Side {
    /// The region that was lost: what it has.
    Lost,
    /// The region whose copy was promoted: what the copy had at that moment.
    Copy,
}

/// The actors that are asked for.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum Which {
    /// The next ones after this id.
    After(Option<ActorId>),
    /// Those with these ids.
    These(Vec<ActorId>),
}

/// The request for a page of actors of one shard.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct LostQuery {
    /// The namespace whose copy was promoted.
    pub namespace: String,
    /// What the shard is asked for.
    pub side: Side,
    /// The actors.
    pub which: Which,
    /// The slots that the shard should have.
    pub slots: SlotSet,
    /// Whether the contents of the actors are wanted. Only the lost side has them.
    pub with_contents: bool,
}

/// An actor on one side of a promotion.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct LostActor {
    /// Its id.
    pub id: ActorId,
    /// The name of its type.
    pub name: String,
    /// Its key.
    pub key: Key,
    /// What the side has of it.
    pub summary: Summary,
    /// A CBOR map of all that the side has of it, if it was asked for.
    pub contents: Option<Vec<u8>>,
}

/// A page of actors.
#[derive(Debug, Clone, PartialEq, Eq, Default, Encode, Decode)]
pub struct LostActors {
    /// The actors, in order of their ids.
    pub actors: Vec<LostActor>,
    /// The last id that was looked at, if there may be more.
    pub next: Option<ActorId>,
}

impl LostQuery {
    /// Reads the page in the owner of a shard. The inner result is the reason why the shard cannot answer now.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub fn read(&self, reader: &GroupReader) -> io::Result<Result<LostActors, String>> {
        if let Some(reason) = self.refusal(reader)? {
            return Ok(Err(reason));
        }
        let rows = match &self.which {
            Which::After(after) => self.next_rows(reader, *after)?,
            Which::These(ids) => {
                let mut rows = Vec::new();
                for &id in ids {
                    let key = keys::with_id(self.kind(), id, &[]);
                    rows.extend(reader.get(&key)?.map(|value| (key.into(), value)));
                }
                rows
            }
        };
        let is_full = matches!(self.which, Which::After(_)) && rows.len() == LOOK_MAX;
        let (mut page, mut bytes) = (LostActors::default(), 0);
        let last = rows.len();
        for (number, (key, value)) in (1..).zip(rows) {
            let id = keys::parse_actor(&key)?;
            if self.slots.contains(id.slot())
                && let Some(actor) = self.actor(reader, id, &value)?
            {
                bytes += actor.contents.as_ref().map_or(0, Vec::len);
                page.actors.push(actor);
            }
            if bytes >= CONTENTS_ENOUGH && number < last || is_full && number == last {
                page.next = Some(id);
                break;
            }
        }
        Ok(Ok(page))
    }

    /// Why the shard cannot answer now.
    fn refusal(&self, reader: &GroupReader) -> io::Result<Option<String>> {
        if !given_slots(reader)?.common(&self.slots).is_empty() {
            return Ok(Some("it is being split, try again".to_owned()));
        }
        let namespace = &self.namespace;
        Ok(match self.side {
            Side::Lost if reader.get(&keys::discarded(namespace))?.is_some() => Some(format!(
                "the old records of {namespace} are being deleted: repeat `clinch regions discard` with --data-is-not-needed to finish that"
            )),
            Side::Copy
                if CopyMark::all(reader)?
                    .values()
                    .any(|mark| mark.namespaces.contains(namespace)) =>
            {
                Some(format!("the region is still taking {namespace} over, try again"))
            }
            _ => None,
        })
    }

    /// The kind of the records that name the actors.
    fn kind(&self) -> RecordKind {
        match self.side {
            Side::Lost => RecordKind::Actor,
            Side::Copy => RecordKind::Promoted,
        }
    }

    fn next_rows(&self, reader: &GroupReader, after: Option<ActorId>) -> io::Result<Vec<(Bytes, Bytes)>> {
        let all = Prefix::of_kind(self.kind());
        let after = after.map(|id| keys::with_id(self.kind(), id, &[]));
        let start = after
            .as_ref()
            .map_or(all.start(), |key| Bound::Excluded(&key[..]));
        reader.scan(start, all.end(), LOOK_MAX, false)
    }

    /// An actor of the namespace, from the record that names it.
    fn actor(&self, reader: &GroupReader, id: ActorId, value: &[u8]) -> io::Result<Option<LostActor>> {
        if self.side == Side::Copy {
            let promoted: PromotedActor = codec::decode(value).map_err(io::Error::other)?;
            let PromotedActor {
                namespace,
                name,
                key,
                summary,
            } = promoted;
            let actor = LostActor {
                id,
                name,
                key,
                summary,
                contents: None,
            };
            return Ok((namespace == self.namespace).then_some(actor));
        }
        let record: ActorRecord = codec::decode(value).map_err(io::Error::other)?;
        if record.namespace != self.namespace {
            return Ok(None);
        }
        let store = Provisional::new(reader.clone());
        let state = self.with_contents.then(|| states::read(&store, id));
        let state = state
            .transpose()
            .map_err(|error| io::Error::other(error.to_string()))?;
        let contents = state
            .flatten()
            .map(|read| contents(reader, id, &read.state))
            .transpose()?;
        Ok(Some(LostActor {
            id,
            name: record.name,
            key: record.key,
            summary: summary_of(&store, id)?,
            contents,
        }))
    }
}

/// What a region has of an actor.
pub(super) fn summary_of(store: &Provisional, id: ActorId) -> io::Result<Summary> {
    let mut summary = Summary::default();
    if let Some(state) = store.get(&keys::state(id))? {
        summary.add(&keys::state(id), &state)?;
    }
    let is_hashed = |kind: &RecordKind| kind.on_compare() == OnCompare::Hash && kind.owner() == Owner::Actor;
    for kind in RecordKind::all().rev().filter(is_hashed) {
        each_row(store, keys::with_id(kind, id, &[]), |key, value| {
            summary.add(key, value)?;
            if kind != RecordKind::ScheduleIndex {
                return Ok(());
            }
            // The schedule itself is not under the id of its actor.
            let schedule =
                keys::schedule_in_list(key, value).ok_or_else(|| io::Error::other("a malformed schedule"))?;
            match store.get(&schedule)? {
                Some(value) => summary.add(&schedule, &value),
                None => Ok(()),
            }
        })?;
    }
    match store.get(&keys::kv_bytes(id))? {
        Some(total) => summary.kv_bytes = codec::decode(&total).map_err(io::Error::other)?,
        // An earlier release has written the entries, or there are none.
        None => each_row(store, keys::kv(id, &[]), |key, value| {
            summary.kv_bytes += (key.len() - KV_PREFIX + value.len()) as u64;
            Ok(())
        })?,
    }
    Ok(summary)
}

/// Calls `then` for each record under a prefix.
fn each_row(
    store: &Provisional,
    prefix: Vec<u8>,
    mut then: impl FnMut(&[u8], &Bytes) -> io::Result<()>,
) -> io::Result<()> {
    let range = Prefix::of(prefix);
    let mut last: Option<Bytes> = None;
    loop {
        let start = last
            .as_ref()
            .map_or(range.start(), |key| Bound::Excluded(&key[..]));
        let rows = store.scan(start, range.end(), ROWS_AT_ONCE, false)?;
        for (key, value) in &rows {
            then(key, value)?;
        }
        match rows.into_iter().nth(ROWS_AT_ONCE - 1) {
            Some((key, _)) => last = Some(key),
            None => return Ok(()),
        }
    }
}
