//! Which page of a list to ask for next. Pure.
//!
//! The cursor of Rivet 2 is the creation time of the last item, and its next page has only older items. That would leave out the others
//! of the same millisecond, so pages are made to overlap.

use std::collections::BTreeSet;

/// The most that Rivet 3 allows.
const LIMIT: usize = 100;

pub(super) struct Paging {
    pub(super) cursor: Option<String>,
    pub(super) limit: usize,
    is_by_time: bool,
    /// The ids of the last page.
    seen: BTreeSet<String>,
}

impl Paging {
    pub(super) fn new(is_by_time: bool) -> Self {
        Self {
            cursor: None,
            limit: LIMIT,
            is_by_time,
            seen: BTreeSet::new(),
        }
    }

    pub(super) fn is_new(&self, id: &str) -> bool {
        !self.seen.contains(id)
    }

    /// Takes the ids and the cursor of a page. Returns whether to ask for another one.
    pub(super) fn advance(&mut self, ids: BTreeSet<String>, cursor: Option<&str>) -> bool {
        let Some(cursor) = cursor else { return false };
        let (has_new, is_full) = (!ids.is_subset(&self.seen), ids.len() >= self.limit);
        self.seen = ids;
        match cursor.parse::<u64>().ok().filter(|_| self.is_by_time) {
            Some(time) if has_new => self.cursor = Some(time.saturating_add(1).to_string()),
            Some(_) if is_full => self.limit *= 2,
            _ => return self.cursor.replace(cursor.to_owned()).as_deref() != Some(cursor),
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paging_by_time_finds_each_item_once_however_many_share_a_millisecond() {
        for sharing in [1, 7, LIMIT, 3 * LIMIT] {
            let (mut paging, mut found) = (Paging::new(true), Vec::new());
            loop {
                let before = paging
                    .cursor
                    .as_ref()
                    .map_or(usize::MAX, |cursor| cursor.parse().unwrap());
                let page = Vec::from_iter(
                    (0..1000)
                        .rev()
                        .filter(|id| id / sharing < before)
                        .take(paging.limit),
                );
                found.extend(page.iter().copied().filter(|id| paging.is_new(&id.to_string())));
                let cursor = page.last().map(|id| (id / sharing).to_string());
                if !paging.advance(page.iter().map(usize::to_string).collect(), cursor.as_deref()) {
                    break;
                }
            }
            assert!(found.into_iter().eq((0..1000).rev()), "{sharing}");
        }
    }
}
