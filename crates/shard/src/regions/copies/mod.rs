//! Copies of namespaces: the records that a shard of another region keeps of actors that do not live there.
//!
//! A copied record has the letter of [`RecordKind::Copy`] before its key, so it is out of sight of everything else. A mark for each
//! source shard says how far the copy is. The writes of a copy are those of the source's log, in their order. They are absolute, so
//! repeating one is harmless.
//! Invariant: once a copy is whole, it shows the source as it was after one entry of its log.
//! This file chooses the records in the source. The region with the copy stores them (`store`, `outliving`, `upkeep`), and promotes them when the
//! source is lost (`promote`, `inheriting`, `inheritance`, `moving_in`, `serving`). Later, both sides can be compared (`summary`, `lost`,
//! `contents`), and the old records discarded (`discard`).
//! Not here: asking for the records (crate `clinch`).

pub(crate) mod closed;
mod contents;
mod discard;
mod inheritance;
mod inheriting;
mod lost;
#[cfg(test)]
mod lost_tests;
mod moving_in;
mod outliving;
mod promote;
mod removed;
mod serving;
mod state;
mod store;
mod summary;
#[cfg(test)]
mod tests;
mod upkeep;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::io;

use bincode::{Decode, Encode};
use bytes::Bytes;
use clinch_storage::{Batch, GroupReader, Write};
use clinch_types::{ActorId, ShardId, WallMs, codec};

use crate::images::imports::{Mark, is_of_import};
use crate::split::slots::given_slots;
use crate::store::keyed::KeyedRecord;
use crate::store::keys::{self, ActorRecord};
use crate::store::kinds::RecordKind;
use crate::store::owners::owner_of;
use crate::store::records::Prefix;
use crate::store::slot_set::SlotSet;

pub use self::discard::{Discard, DiscardStep};
pub(crate) use self::inheritance::{Inheritance, inherited_mark};
pub use self::lost::{LostActor, LostActors, LostQuery, Side, Which};
pub use self::removed::RemovedNamespaces;
pub(crate) use self::removed::is_removal;
pub(crate) use self::serving::Serving;
pub(crate) use self::state::{Copies, CopiesState};
use self::store::{missing_key, store_part};
pub use self::summary::Summary;
use self::summary::{PromotedActor, PromotedSums};

/// A record, or the deletion of one.
pub type Row = (Vec<u8>, Option<Vec<u8>>);

/// How far the copy of a source shard is.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct CopyMark {
    /// The copied namespaces.
    pub namespaces: BTreeSet<String>,
    /// The last entry of the source's log whose writes are here.
    pub index: u64,
    /// The last key that the first copy has reached. `None` when it is done.
    pub walked: Option<Vec<u8>>,
    /// The copy shows one moment when `index` has reached this entry.
    pub whole_at: u64,
    /// When the source had no later entry than `index`, by the clock of this region.
    pub at: WallMs,
}

impl CopyMark {
    /// The mark of a copy that begins.
    pub fn new(namespaces: BTreeSet<String>, index: u64, at: WallMs) -> Self {
        Self {
            namespaces,
            index,
            walked: Some(Vec::new()),
            whole_at: index,
            at,
        }
    }

    /// Whether the copy shows one moment.
    pub fn is_whole(&self) -> bool {
        self.walked.is_none() && self.index >= self.whole_at
    }

    /// The marks of all source shards, as applied.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub fn all(reader: &GroupReader) -> io::Result<BTreeMap<ShardId, Self>> {
        let marks = Prefix::of_kind(RecordKind::CopyMark);
        let rows = reader.scan(marks.start(), marks.end(), usize::MAX, false)?;
        let marks = rows.into_iter().filter_map(|(key, value)| {
            let source = keys::parse_copy_mark(&key)?;
            Some(
                codec::decode(&value)
                    .map(|mark| (source, mark))
                    .map_err(io::Error::other),
            )
        });
        marks.collect()
    }
}

/// The next records for a copy.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CopyPart {
    /// The shard that they come from.
    pub source: ShardId,
    /// Records and deletions, in order.
    pub rows: Vec<Row>,
    /// A part of the first copy: all records of the source after the first key, up to the second one. `None` is the end.
    pub page: Option<Page>,
    /// The mark after these records.
    pub mark: CopyMark,
}

/// A range of keys of which a copy has everything.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Page {
    /// The key before the range.
    pub after: Vec<u8>,
    /// The last key of the range. `None` for all that follow.
    pub upto: Option<Vec<u8>>,
    /// The slots of the source. Copied records of other slots come from other shards.
    pub slots: SlotSet,
    /// The records.
    pub rows: Vec<(Vec<u8>, Vec<u8>)>,
}

/// What another region wants of a shard.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Wanted {
    /// The namespaces.
    pub namespaces: BTreeSet<String>,
    /// The slots that both shards have.
    pub slots: SlotSet,
}

impl Wanted {
    /// Whether a shard still has all wanted slots. After a split, another shard has the newer records of some. While a namespace is
    /// served from a promoted copy, a walk would miss some of its records.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub fn is_in(&self, shard: &GroupReader) -> io::Result<bool> {
        for name in &self.namespaces {
            if shard.get(&inherited_mark(name))?.is_some() {
                return Ok(false);
            }
        }
        Ok(given_slots(shard)?.common(&self.slots).is_empty())
    }

    /// Whether an entry begins or ends the import of one of the namespaces. A copy that has missed the import must begin anew, or it
    /// would count as whole with half of it.
    pub fn is_imported_in(&self, batch: &Batch) -> bool {
        batch.mutations().flatten().any(|mutation| {
            let mark = mutation.key.strip_prefix(RecordKind::DiscardMark.prefix());
            let name = mark.and_then(|mark| str::from_utf8(mark).ok()?.strip_suffix(closed::IMPORTED));
            !matches!(mutation.write, Write::Delete)
                && name.is_some_and(|name| self.namespaces.contains(name))
        })
    }
}

/// Chooses the records of copied namespaces in the owner of a source shard.
pub struct CopyFilter<'a> {
    reader: &'a GroupReader,
    wanted: &'a Wanted,
    /// Whether an actor is in a wanted namespace.
    known: HashMap<ActorId, bool>,
}

impl<'a> CopyFilter<'a> {
    /// A filter for one answer. The answer is valid only if [`Wanted::is_in`] is true afterwards.
    pub fn new(reader: &'a GroupReader, wanted: &'a Wanted) -> Self {
        Self {
            reader,
            wanted,
            known: HashMap::new(),
        }
    }

    /// The writes of an entry that the copy needs.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub fn writes(&mut self, batch: &Batch) -> io::Result<Vec<Row>> {
        let mut rows = Vec::new();
        for mutation in batch.mutations() {
            let mutation = mutation.map_err(io::Error::other)?;
            let value = match &mutation.write {
                Write::Put(value) | Write::PutFresh(value) => Some(value),
                Write::Delete => None,
            };
            if self.wants(&mutation.key, value)? {
                rows.push((mutation.key.to_vec(), value.map(|value| value.to_vec())));
            }
        }
        Ok(rows)
    }

    /// The next records after a key, with about as many bytes.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub fn page(&mut self, after: Vec<u8>, records: usize, bytes: usize) -> io::Result<Page> {
        let found = self.reader.page(&after, records, bytes)?;
        let upto = found.last().map(|(key, _)| key.to_vec());
        let mut rows = Vec::new();
        for (key, value) in found {
            if self.wants(&key, Some(&value))? {
                rows.push((key.to_vec(), value.to_vec()));
            }
        }
        Ok(Page {
            after,
            upto,
            slots: self.wanted.slots.clone(),
            rows,
        })
    }

    /// Whether the copy needs a record. Also true for actors that do not exist any more: the copy knows whether it has them.
    fn wants(&mut self, key: &[u8], value: Option<&Bytes>) -> io::Result<bool> {
        let Some(kind) = RecordKind::of(key).filter(|kind| kind.is_copied()) else {
            return Ok(false);
        };
        let id = match (kind, value) {
            // A deletion does not say whose record it was. The copy knows whether it has it, and forgets old answers by itself.
            (RecordKind::Directory, None) => return Ok(true),
            (RecordKind::Answer, None) => return Ok(false),
            (RecordKind::KeyedAnswer, None) => {
                return Ok(keys::slot_in_key(key).is_some_and(|slot| self.wanted.slots.contains(slot)));
            }
            (RecordKind::KeyedAnswer, Some(value))
                if !self
                    .wanted
                    .namespaces
                    .contains(&KeyedRecord::read(value)?.namespace) =>
            {
                return Ok(false);
            }
            (_, value) => owner_of(key, value.map_or(&[], |value| value)),
        };
        let Some(id) = id.filter(|id| self.wanted.slots.contains(id.slot())) else {
            return Ok(false);
        };
        if is_of_import(key) {
            let mark = match value.filter(|_| kind == RecordKind::ImportMark) {
                Some(mark) => Some(mark.clone()),
                None => self.reader.get(&Mark::key_of(id))?,
            };
            return Ok(Mark::read(mark)?.is_none_or(|mark| self.wanted.namespaces.contains(mark.namespace())));
        }
        if let (RecordKind::Actor, Some(value)) = (kind, value) {
            let is_wanted = self.is_in_wanted(value)?;
            self.known.insert(id, is_wanted);
        }
        if let Some(is_wanted) = self.known.get(&id) {
            return Ok(*is_wanted);
        }
        let Some(record) = self.reader.get(&keys::record(id))? else {
            return Ok(true);
        };
        let is_wanted = self.is_in_wanted(&record)?;
        self.known.insert(id, is_wanted);
        Ok(is_wanted)
    }

    fn is_in_wanted(&self, record: &[u8]) -> io::Result<bool> {
        let record: ActorRecord = codec::decode(record).map_err(io::Error::other)?;
        Ok(self.wanted.namespaces.contains(&record.namespace))
    }
}
