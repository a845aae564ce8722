//! Reads the state and the runs of one actor from the applied store, while its turns go on.
//!
//! Invariant: a state is that of one commit. A Rust state has a checksum over its parts. The pages of a hosted actor have none, so they
//! count only if the head of its storage actor is the same before and after.

use std::any::TypeId;
use std::io;
use std::ops::Bound;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use clinch_actor::stored::{HostedReader, StoredKv, stored_runs};
use clinch_actor::{Error, KvEntry};
use clinch_storage::GroupReader;
use clinch_types::find::{Run, RunFilter};
use clinch_types::{ActorId, hosted};
use tokio::time::Instant;

use super::item::Malformed;
use crate::store::keys::{self, KV_PREFIX};
use crate::store::records::Prefix;
use crate::store::states::{self, StateError};
use crate::{Context, Provisional};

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
    pub(super) has_markers: bool,
    pub(super) runs: Vec<Run>,
}

/// Why an actor was not read.
pub(super) enum Unread {
    /// It was destroyed or has moved.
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

pub(super) struct Reader<'a> {
    pub(super) context: &'a Context,
    pub(super) id: ActorId,
    pub(super) stored_name: &'a str,
    pub(super) wants_state: bool,
    pub(super) wanted_runs: Option<&'a RunFilter>,
}

impl Reader<'_> {
    pub(super) fn read(&self) -> Result<Contents, Unread> {
        if !self.wants_state && self.wanted_runs.is_none() {
            return Ok(Contents::default());
        }
        let (store, is_hosted) = (&self.context.reader, hosted::is_hosted(self.stored_name));
        let kv = Entries {
            store: store.clone(),
            id: self.id,
            deadline: Instant::now() + TIME_MAX,
        };
        if !is_hosted && let Ok(contents) = self.of_rust(&kv) {
            return Ok(contents);
        }
        let head = || store.get(&keys::state(self.id));
        while kv.goes_on() {
            let before = head()?;
            let contents = if is_hosted {
                self.of_hosted(&kv)
            } else {
                self.of_rust(&kv)
            };
            if (!is_hosted && contents.is_ok()) || head()? == before {
                return contents;
            }
        }
        Err(Unread::Actor(format!(
            "it changed during each attempt to read it, for {TIME_MAX:?}: search again"
        )))
    }

    fn state(&self) -> Result<Bytes, Unread> {
        let store = Provisional::new(self.context.reader.clone());
        match states::read(&store, self.id) {
            Ok(Some(stored)) => Ok(stored.state),
            Ok(None) if store.get(&keys::record(self.id))?.is_none() => Err(Unread::Gone),
            Ok(None) | Err(StateError::Damaged(_)) => {
                Err(Unread::Actor("its stored state is incomplete or damaged".into()))
            }
            Err(StateError::Store(error)) => Err(error.into()),
        }
    }

    fn of_rust(&self, kv: &Entries) -> Result<Contents, Unread> {
        let mut contents = Contents::default();
        if self.wants_state {
            contents.state = self.state()?;
        }
        if let Some(wanted) = self.wanted_runs {
            let actor_type = self.context.registry.get(self.stored_name);
            contents.runs = stored_runs(kv, actor_type.map(Arc::as_ref), wanted)?;
        }
        Ok(contents)
    }

    fn of_hosted(&self, kv: &Entries) -> Result<Contents, Unread> {
        let reader = self.context.registry.data_of(TypeId::of::<HostedReader>());
        let reader = reader
            .and_then(|reader| reader.downcast::<HostedReader>().ok())
            .ok_or_else(|| Unread::Actor("its node cannot read TypeScript actors".into()))?;
        let (record, mut contents) = (self.state()?, Contents::default());
        if self.wants_state {
            let (state, has_markers) = (reader.state)(&record, Arc::new(kv.clone()))?.unwrap_or_default();
            (contents.state, contents.has_markers) = (state.into(), has_markers);
        }
        if let Some(wanted) = self.wanted_runs {
            contents
                .runs
                .extend((reader.run)(&record, Arc::new(kv.clone()))?.filter(|run| wanted.has(run)));
        }
        Ok(contents)
    }
}

#[derive(Clone)]
struct Entries {
    store: GroupReader,
    id: ActorId,
    deadline: Instant,
}

impl Entries {
    fn in_time(&self) -> Result<&GroupReader, Error> {
        let late = || Error::internal(format!("reading it takes more than {TIME_MAX:?}"));
        self.goes_on().then_some(&self.store).ok_or_else(late)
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
