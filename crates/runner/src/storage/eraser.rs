//! Erases deleted rows from the pages of a commit, and names the stored pages that still have some. It works for the SQLite of any runner.
//!
//! Invariant: only bytes that SQLite never reads are changed, so the runner may keep its own pages.
//! Not here: writing those stored pages, and the dictionary (`patches`).

use std::collections::{BTreeMap, BTreeSet};

use clinch_actor::database::erasing::{Survey, wipe};

use crate::protocol::Page;

/// Free pages that are remembered, and that a commit empties by itself: those of about two lists.
const FREE_MAX: usize = 2048;

/// The eraser of one generation.
#[derive(Default)]
pub(super) struct Eraser {
    /// The pages of the commit under way.
    survey: Survey,
    written: BTreeSet<u32>,
    /// Some pages that were free and erased before it.
    free: BTreeSet<u32>,
}

/// What a commit leaves to be erased before the next one.
pub(super) struct Leftovers {
    /// Stored pages, each with the end of its bytes that count.
    pub(super) ends: BTreeMap<u32, usize>,
    /// The pages that it may have freed.
    pub(super) freed: BTreeSet<u32>,
}

impl Eraser {
    /// Forgets the pages of the last commit, which is done or given up.
    pub(super) fn forget_commit(&mut self) {
        (self.survey, self.written) = Default::default();
    }

    /// Takes some pages of the commit, or all. Returns further pages that the commit must write as zeros.
    pub(super) fn erase(&mut self, pages: &mut [Page], is_whole_commit: bool) -> Vec<u32> {
        for (number, page) in &mut *pages {
            wipe(page);
            self.survey.note(*number, page);
            self.written.insert(*number);
        }
        if !is_whole_commit {
            return Vec::new();
        }
        let mut ends = self.ends();
        for (number, page) in pages {
            if let Some(end) = ends.remove(number) {
                page[end..].fill(0);
                self.survey.note(*number, page);
            }
        }
        let emptied = Vec::from_iter(ends.into_keys().take(FREE_MAX));
        emptied.iter().for_each(|number| self.survey.note(*number, &[]));
        emptied
    }

    fn ends(&self) -> BTreeMap<u32, usize> {
        let mut ends = self.survey.ends();
        ends.retain(|number, _| self.written.contains(number) || !self.free.contains(number));
        ends
    }

    /// The commit is done, and the database has so many pages.
    pub(super) fn end_commit(&mut self, size: u32) -> Leftovers {
        let (mut ends, free) = (self.ends(), BTreeSet::from_iter(self.survey.free().into_keys()));
        ends.retain(|number, _| *number <= size);
        let freed = &free - &self.free;
        match free.is_empty() {
            true => self.free.retain(|number| !self.written.contains(number)),
            false => self.free = free.into_iter().take(FREE_MAX).collect(),
        }
        self.forget_commit();
        Leftovers { ends, freed }
    }
}
