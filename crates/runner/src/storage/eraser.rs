//! Erases deleted rows from the pages of a commit, and names the stored pages that still have some. It works for the SQLite of any runner.
//!
//! Invariant: only bytes that SQLite never reads are changed, so the runner may keep its own pages.
//! A commit can have pages that are no longer in use, such as those of a rolled-back savepoint, so a link in it proves nothing. The last
//! page of a row is cut only if the true link to it must be among the known ones, and then at the furthest end that any of them gives.
//! The runner may write such a page again, with the erased bytes and without the row's other pages. So the links to it are kept.
//! Not here: writing those stored pages, and the dictionary (`patches`).

use std::collections::{BTreeMap, BTreeSet};

use clinch_actor::database::erasing::{Survey, wipe};

use crate::protocol::Page;

/// Free pages that are remembered, and that a commit empties by itself: those of about two lists.
const FREE_MAX: usize = 2048;
/// Pages whose links are kept between commits.
const KEPT_MAX: usize = 1024;

/// The eraser of one generation.
#[derive(Default)]
pub(super) struct Eraser {
    /// The pages of the commit under way.
    survey: Survey,
    written: BTreeSet<u32>,
    /// The pages whose ends it has erased.
    cut: Vec<u32>,
    /// Some pages that were free and erased before it.
    free: BTreeSet<u32>,
    /// The links to the last pages of rows whose ends were erased before it, and those pages, the latest first.
    kept: (Survey, Vec<u32>),
    /// The number of pages before it, from the second commit on.
    size: Option<u32>,
}

/// What a commit leaves to be erased before the next one.
pub(super) struct Leftovers {
    /// Stored pages, each with the end of its bytes that count.
    pub(super) ends: BTreeMap<u32, usize>,
    /// The pages that it may have freed.
    pub(super) freed: BTreeSet<u32>,
}

impl Eraser {
    /// Begins a commit, and forgets one that was given up.
    pub(super) fn begin_commit(&mut self) {
        (self.survey, self.written, self.cut) = (self.kept.0.clone(), BTreeSet::new(), Vec::new());
    }

    /// Whether a page is known to have had no rows before the commit.
    pub(super) fn was_unused(&self, number: u32) -> bool {
        self.free.contains(&number) || self.size.is_some_and(|size| number > size)
    }

    /// Takes some pages of the commit, or all. Returns further pages that the commit must write as zeros.
    pub(super) fn erase(&mut self, pages: &mut [Page], is_whole: bool) -> Vec<u32> {
        for (number, page) in &mut *pages {
            wipe(page);
            self.survey.note(*number, page);
            self.written.insert(*number);
        }
        if !is_whole {
            return Vec::new();
        }
        let mut ends = self.ends();
        for (number, page) in pages {
            if let Some(end) = ends.remove(number) {
                page[end..].fill(0);
                self.cut.push(*number);
                self.survey.note(*number, page);
            }
        }
        let emptied = Vec::from_iter(ends.into_keys().take(FREE_MAX));
        emptied.iter().for_each(|number| self.survey.note(*number, &[]));
        emptied
    }

    /// Whether the survey has the true link to this page, if it is the last one of a row. SQLite writes all pages of a new row and its
    /// cell in one transaction. Only `auto_vacuum` gives a page to a row that exists.
    fn knows_link_to(&self, number: u32) -> bool {
        !self.survey.has_auto_vacuum() && (self.was_unused(number) || self.kept.1.contains(&number))
    }

    fn ends(&self) -> BTreeMap<u32, usize> {
        let (mut ends, free) = (self.survey.ends(), self.survey.free());
        ends.retain(|number, end| match self.written.contains(number) {
            true => free.contains_key(number) || self.knows_link_to(*number),
            false => *end == 0 && !self.free.contains(number),
        });
        ends
    }

    /// The commit is done, and the database has so many pages.
    pub(super) fn end_commit(&mut self, size: u32) -> Leftovers {
        let (mut ends, free) = (self.ends(), BTreeSet::from_iter(self.survey.free().into_keys()));
        ends.retain(|number, _| *number <= size);
        let mut lasts = Vec::from_iter(self.cut.iter().chain(ends.keys()).copied());
        lasts.retain(|number| !free.contains(number));
        if !self.survey.has_auto_vacuum() {
            lasts.extend(&self.kept.1);
        }
        let freed = &free - &self.free;
        match free.is_empty() {
            true => self.free.retain(|number| !self.written.contains(number)),
            false => self.free = free.into_iter().take(FREE_MAX).collect(),
        }
        (self.kept, self.size) = (self.survey.chains(&lasts, KEPT_MAX), Some(size));
        (self.survey, self.written, self.cut) = Default::default();
        Leftovers { ends, freed }
    }
}
