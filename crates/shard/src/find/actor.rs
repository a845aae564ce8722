//! Reads the state, the runs and the SQL rows of one actor from the applied store, while its turns go on.
//!
//! Invariant: a state and its rows are those of one commit. Without SQL, a first attempt remembers nothing: a Rust state has a checksum
//! over its parts, and the pages of a hosted actor count if the head of its storage actor is the same before and after. All other reads
//! are rounds of a [`Moment`], which end however often the actor commits.

use std::any::TypeId;
use std::io;
use std::ops::Bound;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use clinch_actor::database::{select, unpack};
use clinch_actor::stored::{HostedReader, Selected, StoredKv, StoredPages, Surroundings, stored_runs};
use clinch_actor::{Error, KvEntry};
use clinch_storage::{GroupReader, Moment};
use clinch_types::find::Run;
use clinch_types::{ActorId, Version, hosted};
use tokio::time::Instant;

use super::item::{Item, Malformed};
use super::matches::Matches;
use crate::Provisional;
use crate::durable::pages;
use crate::store::keys::{self, KV_PREFIX};
use crate::store::records::Prefix;
use crate::store::states::{self, StateError};

/// The time for one actor, with all attempts.
const TIME_MAX: Duration = Duration::from_secs(5);
/// KV entries that are read at once. Each may have 128 KiB.
const ENTRIES_AT_ONCE: usize = 16;
/// Bytes of a reason. It may quote a tenant's data.
const REASON_MAX: usize = 512;

/// What was asked for. The rest is empty.
#[derive(Default)]
pub(super) struct Contents {
    pub(super) state: Bytes,
    pub(super) version: Option<Version>,
    pub(super) has_markers: bool,
    pub(super) runs: Vec<Run>,
    /// `None` also if the actor does not meet the rest of the query.
    pub(super) selected: Option<Selected>,
}

/// Why an actor was not read.
pub(super) enum Unread {
    /// It was destroyed, has moved, or is not created yet.
    Gone,
    /// The reason concerns only this actor.
    Actor(String),
    Store(io::Error),
}

impl From<io::Error> for Unread {
    fn from(error: io::Error) -> Self {
        Self::Store(error)
    }
}

impl From<Error> for Unread {
    fn from(error: Error) -> Self {
        let mut reason = error
            .internal_cause()
            .map_or_else(|| error.message().to_owned(), ToString::to_string);
        reason.truncate(reason.floor_char_boundary(REASON_MAX));
        Self::Actor(reason)
    }
}

impl From<Malformed> for Unread {
    fn from(_: Malformed) -> Self {
        Self::Actor("its state is not valid CBOR, or is nested too deeply".into())
    }
}

pub(super) enum Source<'a> {
    Shard(&'a GroupReader),
    /// The records of the actor in a backup, which nothing changes.
    Cut(Arc<Provisional>),
}

/// Reads an actor of the type with this stored name.
pub(super) struct Reader<'a> {
    pub(super) search: &'a Matches,
    pub(super) name: &'a str,
}

impl Reader<'_> {
    pub(super) fn read(&self, source: Source<'_>, id: ActorId) -> Result<Contents, Unread> {
        let (filter, has_sql) = (&self.search.filter, self.search.filter.query.sql.is_some());
        if !filter.needs_state() && filter.query.workflows.is_none() && !has_sql {
            return Ok(Contents::default());
        }
        let (is_hosted, deadline) = (hosted::is_hosted(self.name), Instant::now() + TIME_MAX);
        let entries = |store: Arc<Provisional>| Entries { store, id, deadline };
        let attempt = if is_hosted { Self::of_hosted } else { Self::of_rust };
        let store = match source {
            Source::Shard(store) => store,
            Source::Cut(records) => return attempt(self, &entries(records)),
        };
        if !has_sql {
            let kv = entries(Arc::new(Provisional::new(store.clone())));
            if is_hosted {
                let before = store.get(&keys::state(id))?;
                let contents = self.of_hosted(&kv);
                if store.get(&keys::state(id))? == before {
                    return contents;
                }
            } else if let Ok(contents) = self.of_rust(&kv) {
                return Ok(contents);
            }
        }
        let is_own = move |key: &[u8]| key.get(1..KV_PREFIX) == Some(&id.as_bytes()[..]);
        let moment = Arc::new(Moment::new(store, is_own));
        let kv = entries(Arc::new(Provisional::apart(moment.clone())));
        loop {
            let contents = attempt(self, &kv);
            if moment.is_exact()? {
                return contents;
            }
            kv.in_time()?;
            moment.advance();
        }
    }

    fn of_rust(&self, kv: &Entries) -> Result<Contents, Unread> {
        let (filter, mut contents) = (&self.search.filter, Contents::default());
        // Only the state tells that the pages are being replaced or deleted.
        if filter.needs_state() || filter.query.sql.is_some() {
            (contents.state, contents.version) = kv.state()?;
        }
        if let Some(wanted) = &filter.query.workflows {
            contents.runs = stored_runs(kv, self.search.registry.get(self.name).map(Arc::as_ref), wanted)?;
        }
        self.with_rows(contents, kv, || kv.pages())
    }

    fn of_hosted(&self, kv: &Entries) -> Result<Contents, Unread> {
        let reader = self.search.registry.data_of(TypeId::of::<HostedReader>());
        let reader = reader
            .and_then(|reader| reader.downcast::<HostedReader>().ok())
            .ok_or_else(|| Unread::Actor("its node cannot read TypeScript actors".into()))?;
        let (mut contents, (record, version)) = (Contents::default(), kv.state()?);
        contents.version = version;
        if self.search.filter.needs_state() || self.search.filter.query.sql.is_some() {
            // RivetKit stores a state, even an empty one, at the end of the creation.
            let (state, has_markers) = (reader.state)(&record, Arc::new(kv.clone()))?.ok_or(Unread::Gone)?;
            (contents.state, contents.has_markers) = (state.into(), has_markers);
        }
        if let Some(wanted) = &self.search.filter.query.workflows {
            let run = (reader.run)(&record, Arc::new(kv.clone()))?;
            contents.runs.extend(run.filter(|run| wanted.has(run)));
        }
        self.with_rows(contents, kv, || (reader.pages)(&record, Arc::new(kv.clone())))
    }

    /// Runs the SQL only for an actor that meets the rest of the query. Others need not have its tables.
    fn with_rows(
        &self,
        mut contents: Contents,
        kv: &Entries,
        pages: impl FnOnce() -> Result<StoredPages, Error>,
    ) -> Result<Contents, Unread> {
        let (filter, query) = (&self.search.filter, &self.search.filter.query);
        if query.sql.is_some()
            && filter.matches(Item::of_state(&contents.state, contents.has_markers)?)?
            && (query.workflows.is_none() || !contents.runs.is_empty())
        {
            let ((now, rng), kv) = (self.search.around.clone(), kv.clone());
            let around = Surroundings {
                now,
                random: Box::new(move || rng.u128()),
                goes_on: Box::new(move || kv.goes_on()),
            };
            contents.selected = Some(select(query, pages()?, around)?);
        }
        Ok(contents)
    }
}

#[derive(Clone)]
struct Entries {
    store: Arc<Provisional>,
    id: ActorId,
    deadline: Instant,
}

impl Entries {
    fn in_time(&self) -> Result<&Provisional, Error> {
        let late = || Error::internal(format!("reading it takes more than {TIME_MAX:?}"));
        self.goes_on().then_some(&*self.store).ok_or_else(late)
    }

    fn state(&self) -> Result<(Bytes, Option<Version>), Unread> {
        match states::read(&self.store, self.id) {
            Ok(Some(stored)) => Ok((stored.state, Some(stored.version))),
            Ok(None) if self.store.get(&keys::record(self.id))?.is_none() => Err(Unread::Gone),
            Ok(None) | Err(StateError::Damaged(_)) => {
                Err(Unread::Actor("its stored state is incomplete or damaged".into()))
            }
            Err(StateError::Store(error)) => Err(error.into()),
        }
    }

    /// The database of a Rust actor.
    fn pages(&self) -> Result<StoredPages, Error> {
        let (head, entries) = (pages::Head::read(&self.store, self.id)?.shown(), self.clone());
        let page = move |number: u32| -> Result<Vec<u8>, Error> {
            let packed = pages::read(entries.in_time()?, entries.id, &head, number)?;
            let page = packed.and_then(|packed| unpack(&packed));
            page.ok_or_else(|| {
                Error::internal(format!("page {number} of its database is missing or damaged"))
            })
        };
        Ok(StoredPages {
            count: head.count,
            page: Box::new(page),
        })
    }
}

impl StoredKv for Entries {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, Error> {
        Ok(self.in_time()?.get(&keys::kv(self.id, key))?)
    }

    fn scan(
        &self,
        prefix: &[u8],
        take: &mut dyn FnMut(&[KvEntry]) -> Result<(), Error>,
    ) -> Result<(), Error> {
        let (range, mut after) = (Prefix::of(keys::kv(self.id, prefix)), None::<Bytes>);
        loop {
            let start = after.as_deref().map_or(range.start(), Bound::Excluded);
            let rows = self.in_time()?.scan(start, range.end(), ENTRIES_AT_ONCE, false)?;
            after = rows.get(ENTRIES_AT_ONCE - 1).map(|(key, _)| key.clone());
            let entries = rows.into_iter().map(|(key, value)| KvEntry {
                key: key[KV_PREFIX..].to_vec(),
                value,
            });
            take(&Vec::from_iter(entries))?;
            if after.is_none() {
                return Ok(());
            }
        }
    }

    fn goes_on(&self) -> bool {
        Instant::now() < self.deadline
    }
}
