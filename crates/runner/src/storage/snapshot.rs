//! The committed database of a hosted actor, as a read turn of its storage actor sees it, for any version of RivetKit.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use clinch_actor::database::{ExportStep, Exported, PAGE, Watch};
use clinch_actor::{Ctx, Error};
use clinch_types::WallMs;
use parking_lot::Mutex;

use super::keys::{Numbered, number_of};
use super::messages::FencedChange;
use super::upgrade::{self, File};
use super::{Record, patches};
use crate::runners::Runners;

/// See the module.
pub(crate) struct Snapshot<'a> {
    pub(crate) c: &'a Ctx<Record>,
    pub(super) record: &'a Record,
}

impl Snapshot<'_> {
    /// The number of commits. It is 0 while all data are KV entries, as up to RivetKit 2.2.1.
    pub(crate) fn head(&self) -> u64 {
        self.record.database.head()
    }

    /// The entry in which such an actor has its state and its schedules.
    pub(crate) fn old_entry(&self) -> Result<Option<Bytes>, Error> {
        self.c.kv().get_bytes(upgrade::STATE)
    }

    /// The number of pages.
    pub(crate) fn size(&self) -> Result<u32, Error> {
        let kv = self.c.kv();
        self.record.size_in_any_version(|key| kv.get_bytes(key))
    }

    pub(crate) fn page(&self, number: u32) -> Result<Vec<u8>, Error> {
        let kv = self.c.kv();
        self.record.page_in_any_version(number, |key| kv.get_bytes(key))
    }

    /// Answers a step of an export.
    pub(crate) fn export(&self, step: &ExportStep) -> Result<Vec<u8>, Error> {
        if !clinch_actor::stored::has_vars(self.c) {
            return Err(Error::new(
                "actor",
                "paused",
                "the actor is paused: `clinch actors sql --export` reads its database",
            ));
        }
        let Exports { watch, generation } = &self.c.vars().exports;
        let now = Exported {
            watch,
            generation: generation.load(Ordering::Relaxed),
            count: self.size()?,
            time: self.c.now(),
        };
        let random = || Runners::of(self.c).map_or(0, |runners| runners.rng.u128());
        step.answer(&now, random, |number| self.page(number))
    }
}

impl Record {
    /// Whether the actor has committed pages, as from RivetKit 2.3 on.
    pub(crate) fn has_pages(&self) -> bool {
        self.database.head() > 0
    }

    pub(crate) fn page_count(&self) -> u32 {
        self.database.size()
    }

    /// The number of pages, also of a database that is in KV entries. `get` reads one.
    pub(crate) fn size_in_any_version(
        &self,
        get: impl Fn(&[u8]) -> Result<Option<Bytes>, Error>,
    ) -> Result<u32, Error> {
        if self.has_pages() {
            return Ok(self.page_count());
        }
        let pages_of = |file: File| match get(&file.size_key())? {
            Some(entry) => upgrade::pages_in(&entry).ok_or_else(|| unreadable("its format is not known")),
            None => Ok(0),
        };
        for file in [File::Journal, File::WriteAheadLog] {
            let header = get(&file.chunk_key(0))?.unwrap_or_default();
            if header.first().is_some_and(|byte| *byte != 0) && pages_of(file)? > 0 {
                return Err(unreadable(
                    "it has an unfinished transaction, which its runner must end first",
                ));
            }
        }
        pages_of(File::Main)
    }

    /// As [`Record::page`], also for a database that is in KV entries.
    pub(crate) fn page_in_any_version(
        &self,
        number: u32,
        get: impl Fn(&[u8]) -> Result<Option<Bytes>, Error>,
    ) -> Result<Vec<u8>, Error> {
        if self.has_pages() {
            return self.page(number, get);
        }
        let key = File::Main.chunk_key(number - 1);
        let chunk = get(&key)?.unwrap_or_default();
        Ok(upgrade::page_of((key, chunk.into())).1)
    }

    /// A page of the last commit. `get` reads a KV entry.
    pub(crate) fn page(
        &self,
        number: u32,
        get: impl Fn(&[u8]) -> Result<Option<Bytes>, Error>,
    ) -> Result<Vec<u8>, Error> {
        // SQLite does not write each free page.
        let Some(stored) = self.database.stored(&get, number)? else {
            return Ok(vec![0; PAGE]);
        };
        let mut dictionary = BTreeMap::new();
        for source in patches::sources(&stored) {
            dictionary.extend(get(&Numbered::Dictionary.key(source))?.map(|page| (source, page.into())));
        }
        patches::restore(number, &stored, &dictionary).map_err(unreadable)
    }
}

fn unreadable(reason: impl std::fmt::Display) -> Error {
    Error::new(
        "sql",
        "storage",
        format!("the database of the actor cannot be read: {reason}"),
    )
}

/// The changes of a database while it is exported.
#[derive(Default)]
pub(super) struct Exports {
    watch: Mutex<Option<Watch>>,
    generation: AtomicU64,
}

impl Exports {
    pub(super) fn note(&self, change: &FencedChange, now: WallMs) {
        let mut current = self.watch.lock();
        let Some(watch) = &mut *current else { return };
        match change {
            _ if watch.has_expired(now) => return *current = None,
            // Its pages may have been staged before the export began, so that begins again.
            FencedChange::Finish { .. } => return *current = None,
            FencedChange::Commit { pages, .. } => watch.note(pages.iter().map(|(number, _)| *number)),
            FencedChange::KvPut(pairs) => {
                let chunks = pairs
                    .iter()
                    .filter(|(key, _)| *key == File::Main.chunk_key(number_of(key)));
                watch.note(chunks.map(|(key, _)| number_of(key).saturating_add(1)));
            }
            _ => return,
        }
        watch.advance(self.generation.fetch_add(1, Ordering::Relaxed) + 1);
    }
}
