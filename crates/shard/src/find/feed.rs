//! A shard as a step of a feed sees it: its log, its records, and the reader of a search.
//!
//! Invariant: each turn that writes also writes the head of its actor, so heads and actor records name all changes.
//! Not here: the step itself (`clinch_types::feed`).

use std::io;
use std::ops::{Bound, Range};
use std::time::Duration;

use ciborium::Value;
use clinch_storage::raft::term_of;
use clinch_storage::{Mutation, Write};
use clinch_types::feed::{
    self, Entry, Event, Look, Mark, Records, Reply, Request, Source, Span, Spot, Task, other_cluster,
};
use clinch_types::find::{self, Found, invalid};
use clinch_types::{ActorId, CallError, RegionId, ShardId, Slot, codec};
use tokio::time::Instant;

use super::pace::Pace;
use super::walk::{ROWS_AT_ONCE, Walk};
use crate::split::slots::Given;
use crate::store::keys;
use crate::store::kinds::RecordKind;
use crate::{Context, given_slots};

pub(super) fn request_in(bytes: &[u8]) -> Result<Request, CallError> {
    // The buffer must hold the longest text.
    let request = ciborium::de::from_reader_with_buffer(bytes, &mut vec![0; bytes.len()]);
    request.map_err(|error| invalid(format!("the step of a feed cannot be read: {error}")).into())
}

/// Whether a step is a search, with its threads and its pauses.
pub(super) fn walks(request: &Request) -> bool {
    matches!(request.task, Task::Step) && request.part.is_walking()
}

/// The reply to a request, as CBOR.
pub(super) fn reply(context: &Context, namespace: &str, request: &Request) -> Result<Vec<u8>, CallError> {
    if request.cluster != context.own_cluster {
        return Err(other_cluster().into());
    }
    let search = find::Request {
        query: find::Query {
            is_repeatable: true,
            ..request.query.clone()
        },
        from: ActorId::default(),
        shard: context.id,
        last: Slot(0),
    };
    let mut store = Store {
        context,
        search: Walk::new(context, namespace, &search)?,
        origins: None,
        pace: walks(request).then(|| Pace::new(&context.reader)),
        began: Instant::now(),
    };
    let answer = feed::step(&mut store, request).map_err(|error| CallError::Unavailable {
        shard: context.id,
        reason: format!("its changes cannot be read: {error}"),
    })?;
    let regions = (context.regions)().regions_of(namespace);
    Ok(crate::stored::to_cbor(&Reply { answer, regions }))
}

struct Store<'a> {
    context: &'a Context,
    search: Walk<'a>,
    /// The regions in which the actors here were created. An actor of a further one is in a later entry.
    origins: Option<Vec<RegionId>>,
    pace: Option<Pace<'a>>,
    /// Moves on with each pause.
    began: Instant,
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
            Some(Event::Gave { first, epoch })
        }),
        _ => None,
    })
}

impl Source for Store<'_> {
    type Record = bytes::Bytes;
    type Actor = Found<Value>;
    type Error = io::Error;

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
        let (store, mut found) = (&self.context.reader, Vec::new());
        if span.first == span.last {
            let record = store.get(&keys::record(span.first.id()))?;
            found.extend(record.map(|record| (span.first, record)));
            return Ok(Records {
                found,
                upto: span.last,
            });
        }
        if self.origins.is_none() {
            self.origins = Some(self.search.origins()?);
        }
        for slot in (span.first.id().slot().0..=span.last.id().slot().0).map(Slot) {
            for &origin in self.origins.iter().flatten() {
                let [first, last] = [0, u128::MAX].map(|unique| Spot::of(ActorId::new(origin, slot, unique)));
                let Some(Span { first, last }) = span.common(Span { first, last }) else {
                    continue;
                };
                let (start, end) = (keys::record(first.id()), keys::record(last.id()));
                let (start, end) = (Bound::Included(&start[..]), Bound::Included(&end[..]));
                for (key, record) in store.scan(start, end, ROWS_AT_ONCE, false)? {
                    found.push((Spot::of(keys::parse_actor(&key)?), record));
                }
                if !found.is_empty() {
                    let upto = found.get(ROWS_AT_ONCE - 1).map_or(last, |(spot, _)| *spot);
                    return Ok(Records { found, upto });
                }
            }
        }
        Ok(Records {
            found,
            upto: span.last,
        })
    }

    fn look(&mut self, spot: Spot, record: Self::Record) -> io::Result<Look<Self::Actor>> {
        let record = codec::decode(&record).map_err(io::Error::other)?;
        self.search.look_at_one(spot.id(), record)
    }

    fn worked(&mut self) -> Duration {
        self.began += self.pace.as_mut().map_or(Duration::ZERO, Pace::pause);
        self.began.elapsed()
    }
}
