//! Reads a range of an actor's key-value store page by page, from both ends.
//!
//! Invariant: the iterator ends only after the last entry of its range, or after it has returned an error.

use std::collections::VecDeque;
use std::ops::Bound;
use std::sync::Arc;

use super::kv::{after_prefix, check_key};
use crate::{Error, Kv, KvEntry, Turn};

/// Entries of the first page. Most readers want few. Each further page is twice as large.
const PAGE_FIRST: usize = 4;
/// Entries of the largest page.
const PAGE_MAX: usize = 256;

/// The entries of a range of keys, in key order. `rev` gives them backwards. A page that is read shows the writes made until then.
pub struct KvIter {
    turn: Arc<Turn>,
    /// The keys that are not read yet, from the first (included) to the second (excluded; `None` is the end of the store).
    unread: Option<(Vec<u8>, Option<Vec<u8>>)>,
    /// Bytes to cut from the start of each key.
    cut: usize,
    front: VecDeque<KvEntry>,
    back: VecDeque<KvEntry>,
    page: usize,
    failure: Option<Error>,
}

impl KvIter {
    /// The entries from `start` (included) to `end` (excluded), without the first `cut` bytes of their keys.
    pub(crate) fn new(turn: Arc<Turn>, start: Vec<u8>, end: Option<Vec<u8>>, cut: usize) -> Self {
        Self {
            turn,
            unread: Some((start, end)),
            cut,
            front: VecDeque::new(),
            back: VecDeque::new(),
            page: PAGE_FIRST,
            failure: None,
        }
    }

    /// The entries whose keys begin with `prefix`, without the prefix.
    pub(crate) fn of_prefix(turn: Arc<Turn>, prefix: &[u8]) -> Self {
        match check_key(prefix) {
            Ok(()) => Self::new(turn, prefix.to_vec(), after_prefix(prefix), prefix.len()),
            Err(error) => Self {
                unread: None,
                failure: Some(error),
                ..Self::new(turn, Vec::new(), None, 0)
            },
        }
    }

    /// Reads the next page at one end.
    fn read(&mut self, is_back: bool) -> Result<(), Error> {
        let Some((mut start, mut end)) = self.unread.take() else {
            return self.failure.take().map_or(Ok(()), Err);
        };
        let until = end.as_deref().map_or(Bound::Unbounded, Bound::Excluded);
        let entries = Kv::new(&self.turn).scan(Bound::Included(&start), until, self.page, is_back)?;
        if let Some(last) = entries.get(self.page - 1) {
            if is_back {
                end = Some(last.key.clone());
            } else {
                start = [&last.key[..], &[0]].concat();
            }
            self.unread = Some((start, end));
        }
        self.page = (self.page * 2).min(PAGE_MAX);
        *self.ends(is_back).0 = entries.into();
        Ok(())
    }

    /// The entries that are read at this end, and those at the other.
    fn ends(&mut self, is_back: bool) -> (&mut VecDeque<KvEntry>, &mut VecDeque<KvEntry>) {
        if is_back {
            (&mut self.back, &mut self.front)
        } else {
            (&mut self.front, &mut self.back)
        }
    }

    fn take_at(&mut self, is_back: bool) -> Option<Result<KvEntry, Error>> {
        if self.ends(is_back).0.is_empty()
            && let Err(error) = self.read(is_back)
        {
            self.ends(is_back).1.clear();
            return Some(Err(error));
        }
        let (near, far) = self.ends(is_back);
        let mut entry = near.pop_front().or_else(|| far.pop_back())?;
        entry.key.drain(..self.cut);
        Some(Ok(entry))
    }
}

impl Iterator for KvIter {
    type Item = Result<KvEntry, Error>;

    fn next(&mut self) -> Option<Self::Item> {
        self.take_at(false)
    }
}

impl DoubleEndedIterator for KvIter {
    fn next_back(&mut self) -> Option<Self::Item> {
        self.take_at(true)
    }
}
