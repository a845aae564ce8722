//! Reads one page of stored actors.
//!
//! Invariant: a page has a bounded number of records and bytes, whatever its actors have. Each page advances the position.
//! A position is the last key that was read: the record of an actor that is complete, or a schedule or KV entry of one that is not.
//! Not here: the types of the answer (`super`).

use std::io;
use std::ops::Bound;

use bytes::Bytes;
use clinch_actor::Registry;
use clinch_types::{ActorError, ActorId, CallError, Version, code, codec, group, hosted, limit, wire};

use super::{
    Blob, DATABASE_PAGES, StoredActor, StoredDatabase, StoredPage, StoredQuery, StoredSchedule, StoredValue,
};
use crate::durable::pages::{self, Head};
use crate::regions::copies::Serving;
use crate::store::commit::Commit;
use crate::store::keys::{self, ActorRecord, KV_PREFIX};
use crate::store::kinds::RecordKind;
use crate::store::records::{self, Prefix};
use crate::store::states::{self, StateError};

/// Actors that a page looks at. This limits the pause of the shard.
const ACTORS_MAX: usize = 256;
/// As [`ACTORS_MAX`], for a page without contents.
const RECORDS_MAX: usize = 4096;
/// Bytes after which a page ends. The last state and one more row may come on top.
const BYTES_MAX: usize = 1 << 20;
/// What a row counts beside its bytes, for the time to read it.
const ROW_COST: usize = 256;
/// Rows that are read at a time.
const ROWS_AT_ONCE: usize = 16;
/// The beginning of the KV keys of workflows.
const WORKFLOWS: &[u8] = &clinch_actor::WORKFLOW_KEYS;

/// The parts of a shard that a page is read from.
pub(crate) struct PageReader<'a> {
    pub(crate) serving: Serving<'a>,
    pub(crate) registry: &'a Registry,
    /// The code version and the state of an awake actor. The store may be behind.
    pub(crate) state_in_memory: &'a dyn Fn(ActorId) -> Option<(u32, Bytes)>,
    /// The version of an awake actor.
    pub(crate) version_in_memory: &'a dyn Fn(ActorId) -> Option<Version>,
}

#[derive(Default)]
struct Gaps {
    schedules: Gap,
    workflows: Gap,
}

/// The next key of a kind of record. Most actors have no such rows, and one look skips all of them up to that key.
#[derive(Default)]
struct Gap(Bytes);

impl Gap {
    /// Whether there are rows under this prefix. Each prefix must be greater than the one before.
    fn has_rows(&mut self, commit: &Commit, prefix: &[u8]) -> io::Result<bool> {
        if self.0 < prefix {
            let end = keys::end_of(&prefix[..1]);
            let next = commit
                .scan(Bound::Included(prefix), Bound::Excluded(&end), 1)?
                .pop();
            self.0 = next.map_or_else(|| end.into(), |(key, _)| key);
        }
        Ok(self.0.starts_with(prefix))
    }
}

impl PageReader<'_> {
    /// The page for a query, which is CBOR.
    pub(crate) fn read(&self, query: &[u8]) -> io::Result<Result<StoredPage, CallError>> {
        let invalid = |text: String| ActorError::new(group::ACTOR, code::INVALID_REQUEST, text).into();
        let query: StoredQuery = match ciborium::from_reader(query) {
            Ok(query) => query,
            Err(error) => return Ok(Err(invalid(format!("the query cannot be read: {error}")))),
        };
        let after = query.after.as_ref().map(|after| &after.0[..]);
        let all = Prefix::of_kind(RecordKind::Actor);
        let first = match after.map(|after| keys::parse_actor(after.get(..KV_PREFIX).unwrap_or(b"?"))) {
            None => Bound::Included(RecordKind::Actor.prefix().to_vec()),
            Some(Ok(id)) if after == Some(&keys::record(id)) => Bound::Excluded(keys::record(id)),
            Some(Ok(id)) => Bound::Included(keys::record(id)),
            Some(Err(_)) => return Ok(Err(invalid("the cursor is not one of this route".into()))),
        };
        let max = if query.without_code {
            limit!("stored.records", RECORDS_MAX)
        } else {
            limit!("stored.actors", ACTORS_MAX)
        };
        let commit = self.serving.commit;
        let rows = match query.database.map(|(id, _)| keys::record(id)) {
            Some(key) => Vec::from_iter(commit.get(&key)?.map(|record| (key.into(), record))),
            None => commit.scan(first.as_ref().map(Vec::as_slice), all.end(), max)?,
        };
        let mut page = StoredPage {
            actors: Vec::new(),
            next: rows.get(max - 1).map(|(key, _)| Blob(key.clone())),
        };
        let (mut room, mut gaps) = (BYTES_MAX, Gaps::default());
        for (key, record) in rows {
            let record: ActorRecord = codec::decode(&record).map_err(io::Error::other)?;
            if !self.is_wanted(&query, &record) {
                continue;
            }
            match self.serving.not_served(&record.namespace) {
                // Another region has taken these actors over, and lists them.
                Some(error) if wire::redirect_in(&error).is_some() => continue,
                Some(error) if crate::regions::copies::is_removal(&error) => continue,
                Some(error) => return Ok(Err(error)),
                None => {}
            }
            let mut actor = StoredActor {
                id: keys::parse_actor(&key)?,
                key: record.key.escaped(),
                namespace: record.namespace,
                name: record.name,
                state: None,
                schedules: Vec::new(),
                workflows: Vec::new(),
                database: None,
            };
            if let Some((_, first)) = query.database {
                actor.database = Some(self.database(actor.id, Some(first))?);
                (page.actors, page.next) = (vec![actor], None);
                break;
            }
            room = room.saturating_sub(ROW_COST + actor.key.len());
            let after = after.filter(|after| after[1..KV_PREFIX] == key[1..]);
            let stopped_at = match query.without_code {
                true => None,
                false => self.fill(&mut actor, after, &mut room, &mut gaps)?,
            };
            page.actors.push(actor);
            if room == 0 {
                page.next = Some(Blob(stopped_at.unwrap_or(key)));
                break;
            }
        }
        Ok(Ok(page))
    }

    fn is_wanted(&self, query: &StoredQuery, record: &ActorRecord) -> bool {
        query
            .namespace
            .as_ref()
            .is_none_or(|only| *only == record.namespace)
            && !record.name.starts_with(hosted::PREFIX)
            && !(query.without_code && self.registry.get(&record.name).is_some())
    }

    /// Adds the contents of an actor that follow the key `after`. Returns the last key if the room is used up first.
    fn fill(
        &self,
        actor: &mut StoredActor,
        after: Option<&[u8]>,
        room: &mut usize,
        gaps: &mut Gaps,
    ) -> io::Result<Option<Bytes>> {
        let id = actor.id;
        if after.is_none() {
            let state = self.state(id)?;
            *room = room.saturating_sub(state.cbor.as_ref().map_or(0, |cbor| cbor.0.len()));
            actor.state = Some(state);
            actor.database = Some(self.database(id, None)?);
        }
        let in_workflows = after.filter(|after| RecordKind::Kv.has(after));
        let (commit, schedules, workflows) = (
            self.serving.commit,
            keys::schedules_of_actor(id),
            keys::kv(id, WORKFLOWS),
        );
        if in_workflows.is_none() && gaps.schedules.has_rows(commit, &schedules)? {
            let stopped_at = self.rows(&schedules, after, room, |key, due| {
                let schedule = self.schedule(key, due)?;
                let len = schedule.as_ref().map_or(0, |schedule| schedule.args.0.len());
                actor.schedules.extend(schedule);
                Ok(len)
            })?;
            if stopped_at.is_some() {
                return Ok(stopped_at);
            }
        }
        if !gaps.workflows.has_rows(commit, &workflows)? {
            return Ok(None);
        }
        self.rows(&workflows, in_workflows, room, |key, value| {
            actor
                .workflows
                .push((Blob(key.slice(KV_PREFIX..)), Blob(value.clone())));
            Ok(key.len() + value.len())
        })
    }

    /// The database of an actor, with pages if `first` is given.
    fn database(&self, id: ActorId, first: Option<u32>) -> io::Result<StoredDatabase> {
        let store = self.serving.commit.store();
        let head = Head::read(store, id)?.shown();
        let mut database = StoredDatabase {
            count: head.count,
            schema: head.schema,
            ..StoredDatabase::default()
        };
        if let Some(first) = first {
            let stored = states::read_head(store, id)?.map(|state| state.version);
            database.version = (self.version_in_memory)(id).or(stored).unwrap_or_default().0;
            for number in (first..=head.count).take(DATABASE_PAGES as usize) {
                database
                    .pages
                    .push(Blob(pages::read(store, id, &head, number)?.unwrap_or_default()));
            }
        }
        Ok(database)
    }

    fn state(&self, id: ActorId) -> io::Result<StoredValue> {
        let (version, state) = match (self.state_in_memory)(id) {
            Some((version, state)) => (version, Some(state)),
            None => match states::read(self.serving.commit.store(), id) {
                Ok(Some(stored)) => (stored.code, Some(stored.state)),
                Ok(None) | Err(StateError::Damaged(_)) => (0, None),
                Err(StateError::Store(error)) => return Err(error),
            },
        };
        let cbor = state.map(Blob);
        Ok(StoredValue { version, cbor })
    }

    /// A schedule, from its entry in the list of its actor.
    fn schedule(&self, key: &[u8], due: &[u8]) -> io::Result<Option<StoredSchedule>> {
        let key = keys::schedule_in_list(key, due).unwrap_or_default();
        let Some((due, _, id)) = keys::parse_schedule(&key) else {
            return Ok(None);
        };
        let Some(stored) = self.serving.commit.get(&key)? else {
            return Ok(None);
        };
        let entry = records::read_schedule(due, id, &stored).map_err(io::Error::other)?;
        let (action, args) = (entry.action, Blob(entry.args));
        Ok(Some(StoredSchedule { action, args }))
    }

    /// Passes the rows under a prefix to `take`, which returns their length. Returns the last key if the room is used up.
    fn rows(
        &self,
        prefix: &[u8],
        after: Option<&[u8]>,
        room: &mut usize,
        mut take: impl FnMut(&Bytes, &Bytes) -> io::Result<usize>,
    ) -> io::Result<Option<Bytes>> {
        let range = Prefix::of(prefix.to_vec());
        // The position comes from a client.
        let mut last = after
            .filter(|after| after.starts_with(prefix))
            .map(Bytes::copy_from_slice);
        loop {
            let start = last.as_deref().map_or(range.start(), Bound::Excluded);
            let rows = self.serving.commit.scan(start, range.end(), ROWS_AT_ONCE)?;
            let is_last = rows.len() < ROWS_AT_ONCE;
            for (key, value) in rows {
                *room = room.saturating_sub(ROW_COST + take(&key, &value)?);
                if *room == 0 {
                    return Ok(Some(key));
                }
                last = Some(key);
            }
            if is_last {
                return Ok(None);
            }
        }
    }
}
