//! The free space that no page shows by itself: free pages, and the rest of the last overflow page of a row.
//!
//! The pages are those of a whole database, or all that one transaction has written. SQLite adds a freed page to the first list of free
//! pages, so a transaction writes each list between page 1 and the pages that it has freed.
//! Invariant: only links between noted pages count.

use std::collections::BTreeMap;

use super::tree::{MAGIC, OVERFLOW_BYTES, Tree};
use super::{PAGE, number_at};

/// What a page may be. Which it is, only the links to it tell.
enum Noted {
    /// A page of a table or an index, with the overflow of its cells.
    Tree(Vec<(u32, usize)>),
    Other {
        next: u32,
        /// The end of its last byte that is not zero.
        len: usize,
        /// The pages that it names, if it can be a list of free pages.
        listed: Option<Vec<u32>>,
    },
}

/// See the module.
#[derive(Default)]
pub struct Survey {
    first_list: u32,
    pages: BTreeMap<u32, Noted>,
}

fn listed_in(page: &[u8]) -> Option<Vec<u32>> {
    let count = number_at::<4>(page, 4).filter(|count| *count <= PAGE / 4 - 2)?;
    let entry = |index| Some(number_at::<4>(page, 8 + 4 * index).filter(|number| *number > 1)? as u32);
    (0..count).map(entry).collect()
}

impl Survey {
    /// Notes a page, in place of an earlier one with its number.
    pub fn note(&mut self, number: u32, page: &[u8]) {
        let tree = Tree::read(page);
        if number == 1 {
            let is_known = tree.is_some() && page.starts_with(MAGIC);
            self.first_list = number_at::<4>(page, 32).filter(|_| is_known).unwrap_or(0) as u32;
        }
        match tree.map(|tree| Vec::from_iter(tree.cells.iter().filter_map(|cell| cell.overflow))) {
            Some(overflows) if overflows.is_empty() => self.pages.remove(&number),
            Some(overflows) => self.pages.insert(number, Noted::Tree(overflows)),
            None => self.pages.insert(
                number,
                Noted::Other {
                    next: number_at::<4>(page, 0).unwrap_or(0) as u32,
                    len: page
                        .iter()
                        .rposition(|byte| *byte != 0)
                        .map_or(0, |last| last + 1),
                    listed: listed_in(page),
                },
            ),
        };
    }

    /// The free pages, each with the bytes at its start that list others.
    pub fn free(&self) -> BTreeMap<u32, usize> {
        let (mut free, mut list) = (BTreeMap::new(), self.first_list);
        while let Some(Noted::Other {
            next,
            listed: Some(listed),
            ..
        }) = self.pages.get(&list)
            && free.insert(list, 8 + 4 * listed.len()).is_none()
        {
            for page in listed {
                free.entry(*page).or_insert(0);
            }
            list = *next;
        }
        free
    }

    /// The pages that may have other bytes than zeros behind their end, and those ends.
    pub fn ends(&self) -> BTreeMap<u32, usize> {
        let free = self.free();
        let mut ends = free.clone();
        for (number, page) in &self.pages {
            let Noted::Tree(overflows) = page else { continue };
            let lasts = overflows.iter().filter_map(|overflow| self.last_of(*overflow));
            for (last, end) in lasts.filter(|_| !free.contains_key(number)) {
                let known = ends.entry(last).or_default();
                *known = end.max(*known);
            }
        }
        ends.retain(
            |number, end| !matches!(self.pages.get(number), Some(Noted::Other { len, .. }) if *len <= *end),
        );
        ends
    }

    /// The last page of an overflow, and the end of the row in it.
    fn last_of(&self, (mut page, mut bytes): (u32, usize)) -> Option<(u32, usize)> {
        loop {
            let Noted::Other { next, .. } = self.pages.get(&page)? else {
                return None;
            };
            if bytes <= OVERFLOW_BYTES {
                return (*next == 0).then_some((page, 4 + bytes));
            }
            (page, bytes) = (*next, bytes - OVERFLOW_BYTES);
        }
    }
}
