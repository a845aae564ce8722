//! A shard as a step of a feed sees it: its log, its records, and the reader of a search.
//!
//! Invariant: each turn that writes also writes the head of its actor, so heads and actor records name all changes.
//! Not here: the step itself (`clinch_types::feed`).

use std::io;
use std::ops::Range;
use std::time::Duration;

use ciborium::Value;
use clinch_storage::raft::term_of;
use clinch_storage::{Mutation, Write};
use clinch_types::feed::{
    self, Entry, Event, Look, Mark, Records, Reply, Request, Source, Span, Spot, Task, other_cluster,
};
use clinch_types::find::Found;
use clinch_types::{CallError, ShardId, Slot, codec};

use super::walk::Walk;
use crate::split::slots::Given;
use crate::store::kinds::RecordKind;
use crate::store::{keys, states};
use crate::{Context, Provisional, given_slots};

/// Whether a step is a search, with its threads and its pauses.
pub(super) fn walks(request: &Request) -> bool {
    matches!(request.task, Task::Step) && request.part.is_walking()
}

/// The reply to a request, as CBOR.
pub(super) fn reply(context: &Context, namespace: &str, mut request: Request) -> Result<Vec<u8>, CallError> {
    if request.cluster != context.own_cluster {
        return Err(other_cluster().into());
    }
    request.query.is_repeatable = true;
    let mut walk = Walk::new(context, namespace, &request.query, walks(&request))?;
    let answer = feed::step(&mut walk, &request).map_err(|error| CallError::Unavailable {
        shard: context.id,
        reason: format!("its changes cannot be read: {error}"),
    })?;
    let regions = (context.regions)().regions_of(namespace);
    Ok(crate::stored::to_cbor(&Reply { answer, regions }))
}

/// `first` is the first slot of the shard, and `term` that of the entry.
fn event_of(mutation: &Mutation, first: u16, term: u64) -> io::Result<Option<Event>> {
    let spot = || keys::parse_actor(&mutation.key).map(Spot::of);
    let value = match &mutation.write {
        Write::Put(value) | Write::PutFresh(value) => Some(value),
        Write::Delete => None,
    };
    Ok(match (RecordKind::of(&mutation.key), value) {
        (Some(RecordKind::Actor | RecordKind::State), Some(_)) => Some(Event::Wrote(spot()?)),
        (Some(RecordKind::Actor), None) => Some(Event::Deleted(spot()?)),
        // A restore keeps its progress under this key.
        (Some(RecordKind::GivenSlots), Some(value)) => codec::decode(value).ok().and_then(|given: Given| {
            if given.slots.is_empty() {
                return Some(Event::Began(given.epoch_offset));
            }
            let first = (first..Slot::COUNT).find(|slot| given.slots.contains(Slot(*slot)))?;
            // Giving raises the offset by one, and the new shard has got the epoch before that.
            let epoch = (term + given.epoch_offset).checked_sub(1)?;
            Some(Event::Gave(first, epoch))
        }),
        _ => None,
    })
}

impl Source for Walk<'_> {
    type Record = bytes::Bytes;
    type Actor = Found<Value>;

    fn shard(&self) -> ShardId {
        self.context.id
    }

    fn applied(&self) -> u64 {
        self.context.reader.applied().map_or(0, |id| id.index)
    }

    fn has_given(&self, slots: &Range<u16>) -> io::Result<bool> {
        let given = given_slots(&self.context.reader)?;
        Ok(slots.clone().any(|slot| given.contains(Slot(slot))))
    }

    fn mark(&self, index: u64) -> io::Result<Option<Mark>> {
        Ok(self.context.log.identify(index)?.map(|(term, digest)| Mark {
            shard: self.context.id,
            index,
            term,
            digest,
        }))
    }

    fn entries(&self, first: u16, after: u64, upto: u64) -> io::Result<Vec<Entry>> {
        let mut entries = Vec::new();
        for (id, batch) in self.context.log.writes(after, upto)? {
            let mut events = Vec::new();
            for mutation in batch.mutations() {
                let mutation = mutation.map_err(io::Error::other)?;
                events.extend(event_of(&mutation, first, term_of(&id))?);
            }
            entries.push((id.index, events));
        }
        Ok(entries)
    }

    fn keep(&self, after: u64) {
        self.context.log.keep(after);
    }

    fn records(&mut self, span: Span) -> io::Result<Records<Self::Record>> {
        self.records_in(span)
    }

    fn look(&mut self, spot: Spot, record: Self::Record) -> io::Result<Look<Self::Actor>> {
        if !self.look_at(spot.id(), &record)? {
            return Ok(Look::Foreign);
        }
        let (bytes, mut page) = (self.matches.bytes as u32, self.matches.take());
        let Some(actor) = page.actors.pop().or_else(|| page.unreadable.pop()) else {
            return Ok(Look::Unmatched);
        };
        let version = match self.matches.version {
            Some(version) => version.0,
            None => states::read_head(&Provisional::new(self.context.reader.clone()), spot.id())?
                .map_or(0, |head| head.version.0),
        };
        Ok(Look::Shown(version, actor, bytes))
    }

    fn worked(&mut self) -> Duration {
        self.work_time()
    }
}
