//! The free space that no page shows by itself: free pages, and the rest of the last overflow page of a row.
//!
//! The pages are those of a whole database, or all that one transaction has written. SQLite adds a freed page to the first list of free
//! pages, so a transaction writes each list between page 1 and the pages that it has freed.
//! A transaction's survey may begin with some [chains](Survey::chains) of the one before it.
//! Invariant: only links between noted pages count, and each note is of the current content of its page.

use std::collections::BTreeMap;

use super::tree::{MAGIC, OVERFLOW_BYTES, Tree};
use super::{PAGE, number_at};

/// What a page may be. Which it is, only the links to it tell.
#[derive(Clone)]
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

/// The overflow pages of a row, all of which are noted.
struct Chain {
    /// The page of its cell, and the link there.
    tree: u32,
    overflow: (u32, usize),
    pages: Vec<u32>,
    /// The last page, and the end of the row in it.
    last: u32,
    end: usize,
}

/// See the module.
#[derive(Default, Clone)]
pub struct Survey {
    first_list: u32,
    has_auto_vacuum: bool,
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
            self.has_auto_vacuum = number_at::<4>(page, 52) != Some(0);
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
        for chain in self.all_chains(&free) {
            let known = ends.entry(chain.last).or_default();
            *known = chain.end.max(*known);
        }
        ends.retain(
            |number, end| !matches!(self.pages.get(number), Some(Noted::Other { len, .. }) if *len <= *end),
        );
        ends
    }

    /// Whether page 1 is noted, and says that SQLite moves pages to shrink the file.
    pub fn has_auto_vacuum(&self) -> bool {
        self.has_auto_vacuum
    }

    /// A survey with only the links that lead to these last pages of rows, and those of them that it has. Of the pages in their order, it
    /// takes each whose links still fit into so many notes. It has all known links to a page, or none.
    pub fn chains(&self, lasts: &[u32], notes_max: usize) -> (Self, Vec<u32>) {
        let (mut kept, mut found) = (Self::default(), Vec::new());
        if lasts.is_empty() {
            return (kept, found);
        }
        let (free, mut by_last) = (self.free(), BTreeMap::<_, Vec<_>>::new());
        for chain in self.all_chains(&free) {
            by_last.entry(chain.last).or_default().push(chain);
        }
        for last in lasts {
            let Some(chains) = by_last.remove(last) else {
                continue;
            };
            let pages = Vec::from_iter(chains.iter().flat_map(|chain| &chain.pages));
            if kept.pages.len() + chains.len() + pages.len() > notes_max
                || pages.iter().any(|number| free.contains_key(number))
            {
                continue;
            }
            for number in pages {
                if let Some(&Noted::Other { next, len, .. }) = self.pages.get(number) {
                    kept.pages.insert(
                        *number,
                        Noted::Other {
                            next,
                            len,
                            listed: None,
                        },
                    );
                }
            }
            for chain in chains {
                if let Noted::Tree(overflows) =
                    kept.pages.entry(chain.tree).or_insert(Noted::Tree(Vec::new()))
                {
                    overflows.push(chain.overflow);
                }
            }
            found.push(*last);
        }
        (kept, found)
    }

    fn all_chains(&self, free: &BTreeMap<u32, usize>) -> Vec<Chain> {
        let mut chains = Vec::new();
        for (number, page) in &self.pages {
            if let Noted::Tree(overflows) = page
                && !free.contains_key(number)
            {
                chains.extend(
                    overflows
                        .iter()
                        .filter_map(|overflow| self.chain(*number, *overflow)),
                );
            }
        }
        chains
    }

    fn chain(&self, tree: u32, overflow: (u32, usize)) -> Option<Chain> {
        let ((mut page, mut bytes), mut pages) = (overflow, Vec::new());
        loop {
            let Noted::Other { next, .. } = self.pages.get(&page)? else {
                return None;
            };
            pages.push(page);
            if bytes <= OVERFLOW_BYTES {
                return (*next == 0).then_some(Chain {
                    tree,
                    overflow,
                    pages,
                    last: page,
                    end: 4 + bytes,
                });
            }
            (page, bytes) = (*next, bytes - OVERFLOW_BYTES);
        }
    }
}
