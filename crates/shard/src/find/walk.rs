//! Reads one page of a search.
//!
//! Invariant: a page covers only slots that the shard still has after the last read, and always advances the position.
//! An id begins with the region in which its actor was created, its *origin*. So a span has one range of records for each origin.

use std::io;
use std::ops::Bound;
use std::time::Duration;

use bytes::Bytes;
use ciborium::Value;
use clinch_types::feed::{Records, Span, Spot};
use clinch_types::find::{Page, Query, Request};
use clinch_types::{ActorError, ActorId, RegionId, Slot, codec};
use tokio::time::Instant;

use super::actor::Source;
use super::matches::Matches;
use super::order;
use super::pace::Pace;
use crate::images::Name;
use crate::store::keys;
use crate::store::kinds::RecordKind;
use crate::store::records::Prefix;
use crate::{Context, given_slots};

/// The time of work after which a page ends, so that other searches get the thread.
const TIME_MAX: Duration = Duration::from_millis(20);

pub(super) struct Walk<'a> {
    pub(super) context: &'a Context,
    namespace: &'a str,
    pub(super) matches: Matches,
    /// Read when they are first needed. An actor of a further origin is in a later entry.
    origins: Option<Vec<RegionId>>,
    pace: Option<Pace<'a>>,
    /// Moves on with each pause.
    began: Instant,
}

impl<'a> Walk<'a> {
    pub(super) fn new(
        context: &'a Context,
        namespace: &'a str,
        query: &Query,
        pauses: bool,
    ) -> Result<Self, ActorError> {
        let around = (context.clock.wall(), context.rng.clone());
        Ok(Self {
            context,
            namespace,
            matches: Matches::new(query, context.registry.clone(), around)?,
            origins: None,
            pace: pauses.then(|| Pace::new(&context.reader)),
            began: Instant::now(),
        })
    }

    /// The page, and where the next one begins.
    pub(super) fn page(mut self, request: &Request) -> io::Result<(Page<Value>, Option<ActorId>)> {
        let (given, first) = (given_slots(&self.context.reader)?, request.from.slot());
        let last = if request.shard == self.context.id {
            request.last
        } else {
            first
        };
        let end = (first.0 + 1..Slot::COUNT)
            .map(Slot)
            .find(|slot| *slot > last || given.contains(*slot));
        let slots = Span::of_slots(&(first.0..end.map_or(Slot::COUNT, |slot| slot.0)));
        let stopped_at = self.read(Spot::of(request.from), slots)?;
        // After a split, this shard deletes what it has given away.
        if given.contains(first) || given != given_slots(&self.context.reader)? {
            return Err(io::Error::other("the shard is being split"));
        }
        Ok((
            self.matches.page,
            stopped_at.or(end.map(|slot| ActorId::new(RegionId(0), slot, 0))),
        ))
    }

    /// Reads a span from `first` on. Returns the next actor if the page is full earlier.
    fn read(&mut self, mut first: Spot, span: Span) -> io::Result<Option<ActorId>> {
        let mut has_advanced = false;
        while first <= span.last {
            let (found, upto) = self.records_in(Span { first, ..span })?;
            for (spot, record) in found {
                if (self.work_time() >= TIME_MAX || self.matches.is_full()) && has_advanced {
                    return Ok(Some(spot.id()));
                }
                self.look_at(spot.id(), &record)?;
                has_advanced = true;
            }
            first = upto.next();
        }
        Ok(None)
    }

    fn origins(&self) -> io::Result<Vec<RegionId>> {
        let (all, mut origins) = (Prefix::of_kind(RecordKind::Actor), Vec::new());
        loop {
            let after = origins
                .last()
                .map(|origin| keys::record(ActorId::new(*origin, Slot(Slot::COUNT - 1), u128::MAX)));
            let start = after.as_deref().map_or(all.start(), Bound::Excluded);
            match self.context.reader.scan(start, all.end(), 1, false)?.pop() {
                Some((key, _)) => origins.push(keys::parse_actor(&key)?.region()),
                None => return Ok(origins),
            }
        }
    }

    pub(super) fn records_in(&mut self, span: Span) -> io::Result<Records<Bytes>> {
        let store = &self.context.reader;
        if span.first == span.last {
            let record = store.get(&keys::record(span.first.id()))?;
            return Ok((
                Vec::from_iter(record.map(|record| (span.first, record))),
                span.last,
            ));
        }
        if self.origins.is_none() {
            self.origins = Some(self.origins()?);
        }
        order::first_in(
            span,
            self.origins.as_deref().unwrap_or_default(),
            |(start, end)| {
                let (start, end) = (start.map(keys::record), end.map(keys::record));
                let (start, end) = (start.as_ref().map(Vec::as_slice), end.as_ref().map(Vec::as_slice));
                let rows = store.scan(start, end, order::ROWS_AT_ONCE, false)?.into_iter();
                rows.map(|(key, record)| Ok((Spot::of(keys::parse_actor(&key)?), record)))
                    .collect()
            },
        )
    }

    /// Pauses if that is due, and returns the time without the pauses.
    pub(super) fn work_time(&mut self) -> Duration {
        self.began += self.pace.as_mut().map_or(Duration::ZERO, Pace::pause);
        self.began.elapsed()
    }

    /// Returns whether its namespace, type and key are wanted.
    pub(super) fn look_at(&mut self, id: ActorId, record: &[u8]) -> io::Result<bool> {
        let name = Name::of(codec::decode(record).map_err(io::Error::other)?);
        let source = Source::Shard(&self.context.reader);
        Ok(name.namespace == self.namespace && self.matches.look_at(source, id, name)?)
    }
}
