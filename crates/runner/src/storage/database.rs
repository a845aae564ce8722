//! The pages of an actor's SQLite database, in the turns of its storage actor.
//!
//! A commit that is too large for one turn is *staged* in several. `finish` makes it count, and `tidy` then moves its pages to their
//! places. Invariant: no page is read or committed between these two, and a stage that was not finished is never seen.

use bytes::Bytes;
use clinch_actor::{Error, Kv};
use clinch_types::{limit, planted};
use serde::{Deserialize, Serialize};

use super::keys::{Numbered, number_of};
use super::messages::{Committed, Pages};
use super::page_entries::PageEntries;
use super::{ERRORS, REPLACED};
use crate::protocol::Page;

/// Pages that one turn moves or deletes: 2 MiB.
const TIDY_PAGES: usize = 512;

/// The part of the record that describes the pages.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Database {
    /// The number of commits.
    head: u64,
    /// The number of pages.
    size: u32,
    #[serde(skip_serializing_if = "Stage::is_empty")]
    stage: Stage,
    /// Whether pages beyond the size may be stored.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    has_shrunk: bool,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
enum Stage {
    #[default]
    Empty,
    Open,
    Finished,
}

impl Stage {
    fn is_empty(&self) -> bool {
        *self == Self::Empty
    }
}

impl Database {
    pub(super) fn head(&self) -> u64 {
        self.head
    }

    pub(super) fn size(&self) -> u32 {
        self.size
    }

    pub(super) fn has_finished_stage(&self) -> bool {
        self.stage == Stage::Finished
    }

    /// All pages are replaced by so many others.
    pub(super) fn replace(&mut self, size: u32) {
        *self = Self {
            head: self.head + 1,
            size,
            ..Self::default()
        };
    }

    /// A page of the last commit in its stored form, also before it is in its place.
    pub(super) fn stored(
        &self,
        get: impl Fn(&[u8]) -> Result<Option<Bytes>, Error>,
        number: u32,
    ) -> Result<Option<Bytes>, Error> {
        if self.stage == Stage::Finished
            && let Some(page) = get(&Numbered::Staged.key(number))?
        {
            return Ok(Some(page));
        }
        PageEntries(number).read(get)
    }

    /// Whether [`Database::tidy`] must run before the next commit or stage.
    pub(super) fn is_untidy(&self) -> bool {
        !self.stage.is_empty() || self.has_shrunk
    }

    fn check(&self, head: Option<u64>) -> Result<(), Error> {
        if self.stage == Stage::Finished {
            return Err(Error::new(
                ERRORS,
                REPLACED,
                "the pages of the last commit are not in their places yet",
            ));
        }
        match head {
            Some(head) if head != self.head => {
                let message = format!(
                    "the runner expects {head} commits, and the database has {}",
                    self.head
                );
                Err(Error::new(ERRORS, REPLACED, message))
            }
            _ => Ok(()),
        }
    }

    /// The pages that were ever written among these.
    pub(super) fn read(&self, kv: &Kv<'_>, head: Option<u64>, numbers: Vec<u32>) -> Result<Pages, Error> {
        if !planted!("runner-read-while-folding") {
            self.check(head)?;
        }
        let mut pages = Vec::new();
        for number in numbers.into_iter().filter(|number| *number <= self.size) {
            let page = PageEntries(number).read(|key| kv.get_bytes(key))?;
            pages.extend(page.map(|page| (number, page.to_vec())));
        }
        let Self { head, size, .. } = *self;
        Ok(Pages { pages, head, size })
    }

    pub(super) fn commit(
        &mut self,
        kv: &Kv<'_>,
        head: Option<u64>,
        pages: Vec<Page>,
        size: u32,
    ) -> Result<Committed, Error> {
        self.check(head)?;
        for (number, page) in pages.into_iter().filter(|(number, _)| *number <= size) {
            PageEntries(number).change(kv, page)?;
        }
        Ok(self.advance(size))
    }

    pub(super) fn stage(&mut self, kv: &Kv<'_>, head: Option<u64>, pages: Vec<Page>) -> Result<(), Error> {
        self.check(head)?;
        self.stage = Stage::Open;
        let put = |(number, page)| kv.put_bytes(Numbered::Staged.key(number), page);
        pages.into_iter().try_for_each(put)
    }

    pub(super) fn finish(&mut self, head: Option<u64>, size: u32) -> Result<Committed, Error> {
        self.check(head)?;
        self.stage = Stage::Finished;
        Ok(self.advance(size))
    }

    fn advance(&mut self, size: u32) -> Committed {
        self.has_shrunk |= size < self.size;
        (self.head, self.size) = (self.head + 1, size);
        Committed {
            head: self.head,
            is_untidy: self.is_untidy(),
        }
    }

    /// Moves some pages of a finished stage, or deletes some that do not count.
    pub(super) fn tidy(&mut self, kv: &Kv<'_>) -> Result<(), Error> {
        let (kind, first) = match self.stage {
            Stage::Empty => (Numbered::Page, self.size.saturating_add(1)),
            Stage::Open | Stage::Finished => (Numbered::Staged, 0),
        };
        let most = limit!("runner.tidy_pages", TIDY_PAGES);
        let entries = kv.list_range(kind.key(first), kind.end(), most, false)?;
        let counts =
            self.stage == Stage::Finished || (self.stage == Stage::Open && planted!("runner-old-stage"));
        for entry in &entries {
            let number = number_of(&entry.key);
            if counts && number <= self.size {
                PageEntries(number).put_whole(kv, entry.value.clone())?;
            }
            match PageEntries::of(&entry.key) {
                Some(page) => page.delete(kv)?,
                None => kv.delete(&entry.key)?,
            }
        }
        if entries.len() < most && std::mem::take(&mut self.stage).is_empty() {
            self.has_shrunk = false;
        }
        Ok(())
    }
}
