//! Reads one page of a search.
//!
//! Invariant: a page covers only slots that the shard still has after the last read, and always advances the position.
//! An id begins with the region in which its actor was created, its *origin*. So a slot has one range of records for each origin.

use std::io;
use std::ops::Bound;
use std::time::Duration;

use ciborium::Value;
use clinch_types::feed::Look;
use clinch_types::find::{Found, Page, Request};
use clinch_types::{ActorError, ActorId, RegionId, Slot, Version, codec, hosted, limits};
use tokio::time::Instant;

use super::actor::{Contents, Reader, Source, Unread};
use super::filter::Filter;
use super::item::Item;
use super::pace::Pace;
use crate::store::keys::{self, ActorRecord};
use crate::store::kinds::RecordKind;
use crate::store::records::Prefix;
use crate::store::states;
use crate::{Context, Provisional, given_slots};

/// The time of work after which a page ends, so that other searches get the thread.
const TIME_MAX: Duration = Duration::from_millis(20);
/// The bytes after which a page ends. One actor may come on top.
const BYTES_MAX: usize = 512 << 10;
/// Records that are read at once. No entry is applied meanwhile.
pub(super) const ROWS_AT_ONCE: usize = 64;

pub(super) struct Walk<'a> {
    context: &'a Context,
    namespace: &'a str,
    request: &'a Request,
    filter: Filter,
    page: Page<Value>,
    bytes: usize,
    /// That of the last state that was read.
    version: Option<Version>,
    /// `None` before the first record.
    until: Option<Instant>,
    pace: Pace<'a>,
}

impl<'a> Walk<'a> {
    pub(super) fn new(
        context: &'a Context,
        namespace: &'a str,
        request: &'a Request,
    ) -> Result<Self, ActorError> {
        Ok(Self {
            context,
            namespace,
            request,
            filter: Filter::of(&request.query)?,
            page: Page::default(),
            bytes: 0,
            version: None,
            until: None,
            pace: Pace::new(&context.reader),
        })
    }

    /// The page, and where the next one begins.
    pub(super) fn page(mut self) -> io::Result<(Page<Value>, Option<ActorId>)> {
        let (given, first) = (given_slots(&self.context.reader)?, self.request.from.slot());
        let last = if self.request.shard == self.context.id {
            self.request.last
        } else {
            first
        };
        let end = (first.0 + 1..Slot::COUNT)
            .map(Slot)
            .find(|slot| *slot > last || given.contains(*slot));
        let stopped_at = self.read_slots(end.map_or(Slot::COUNT, |slot| slot.0))?;
        // After a split, this shard deletes what it has given away.
        if given.contains(first) || given != given_slots(&self.context.reader)? {
            return Err(io::Error::other("the shard is being split"));
        }
        Ok((
            self.page,
            stopped_at.or(end.map(|slot| ActorId::new(RegionId(0), slot, 0))),
        ))
    }

    /// Reads the slots before `end`. Returns the next actor if the page is full earlier.
    fn read_slots(&mut self, end: u16) -> io::Result<Option<ActorId>> {
        let (from, origins) = (self.request.from, self.origins()?);
        for slot in (from.slot().0..end).map(Slot) {
            for &origin in &origins {
                let (first, last) = (
                    ActorId::new(origin, slot, 0),
                    ActorId::new(origin, slot, u128::MAX),
                );
                let first = if slot == from.slot() {
                    first.max(from)
                } else {
                    first
                };
                if first <= last
                    && let Some(next) = self.read_range(first, last)?
                {
                    return Ok(Some(next));
                }
            }
        }
        Ok(None)
    }

    pub(super) fn origins(&self) -> io::Result<Vec<RegionId>> {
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

    fn read_range(&mut self, first: ActorId, last: ActorId) -> io::Result<Option<ActorId>> {
        let (mut start, end) = (Bound::Included(keys::record(first)), keys::record(last));
        loop {
            let rows = self.context.reader.scan(
                start.as_ref().map(Vec::as_slice),
                Bound::Included(&end),
                ROWS_AT_ONCE,
                false,
            )?;
            for (key, record) in &rows {
                let id = keys::parse_actor(key)?;
                let pause = self.pace.pause();
                self.until = self.until.map(|until| until + pause);
                if self.is_full() {
                    return Ok(Some(id));
                }
                self.look_at(id, codec::decode(record).map_err(io::Error::other)?)?;
            }
            match rows.get(ROWS_AT_ONCE - 1) {
                Some((key, _)) => start = Bound::Excluded(key.to_vec()),
                None => return Ok(None),
            }
        }
    }

    fn is_full(&mut self) -> bool {
        let now = Instant::now();
        now >= *self.until.get_or_insert(now + TIME_MAX)
            || self.bytes >= BYTES_MAX
            || self.page.listed() >= self.request.query.limit.unwrap_or(limits::LIST_MAX)
    }

    /// Reads one actor for a feed, apart from any page.
    pub(super) fn look_at_one(&mut self, id: ActorId, record: ActorRecord) -> io::Result<Look<Found<Value>>> {
        let prefix = &self.request.query.key_prefix;
        if !prefix.is_empty() && !record.key.escaped().starts_with(prefix) {
            return Ok(Look::Foreign);
        }
        (self.page.searched, self.bytes, self.version) = (0, 0, None);
        self.look_at(id, record)?;
        let Some(actor) = self.page.actors.pop().or_else(|| self.page.unreadable.pop()) else {
            return Ok(if self.page.searched == 0 {
                Look::Foreign
            } else {
                Look::Unmatched
            });
        };
        let version = match self.version {
            Some(version) => version,
            None => states::read_head(&Provisional::new(self.context.reader.clone()), id)?
                .map_or(Version(0), |head| head.version),
        };
        Ok(Look::Shown {
            version: version.0,
            actor,
            bytes: self.bytes as u32,
        })
    }

    fn look_at(&mut self, id: ActorId, record: ActorRecord) -> io::Result<()> {
        let (query, name) = (&self.request.query, hosted::shown_name(&record.name));
        let is_of_type = query
            .name
            .as_deref()
            .is_none_or(|only| only == name || only == record.name);
        if record.namespace != self.namespace || hosted::is_built_in(&record.name) || !is_of_type {
            return Ok(());
        }
        self.page.searched += 1;
        let key = record.key.escaped();
        if !key.starts_with(&query.key_prefix) {
            return Ok(());
        }
        let mut found = Found::new(id, record.namespace, name.to_owned(), key);
        let list = match self.fill(&mut found, &record.name) {
            Ok(0) | Err(Unread::Gone) => return Ok(()),
            Ok(matches) => {
                self.page.count += matches as u64;
                if query.count {
                    return Ok(());
                }
                &mut self.page.actors
            }
            Err(Unread::Store(error)) => return Err(error),
            Err(Unread::Actor(reason)) => {
                found.error = Some(reason);
                &mut self.page.unreadable
            }
        };
        self.bytes += crate::stored::to_cbor(&found).len();
        list.push(found);
        Ok(())
    }

    /// Adds what the query asks for. Returns the number of matches.
    fn fill(&mut self, found: &mut Found<Value>, stored_name: &str) -> Result<usize, Unread> {
        let reader = Reader {
            source: Source::Shard(self.context),
            id: found.actor_id,
            stored_name,
            filter: &self.filter,
            wanted_runs: self.request.query.workflows.as_ref(),
        };
        let Contents {
            state,
            version,
            has_markers,
            runs,
            selected,
        } = reader.read()?;
        self.version = version;
        let state = Item::of_state(&state, has_markers)?;
        if !self.filter.fill(state, selected, found, &mut self.page.fits)? {
            return Ok(0);
        }
        found.workflows = runs;
        Ok(reader.wanted_runs.map_or(1, |_| found.workflows.len()))
    }
}
