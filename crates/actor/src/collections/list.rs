//! A list beside the state. An item is stored under its index (8 bytes, big-endian).
//!
//! Invariant: an index is never used twice. Items that were dropped are invisible at once, and are deleted in steps.

use std::marker::PhantomData;
use std::ops::{Bound, Range, RangeBounds};

use clinch_types::{group, limit};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::{Entries, Items};
use crate::{Error, Spawn};

/// Most dropped items that one turn deletes.
const DELETE_MAX: usize = 256;

/// A list of an actor: see [`Ctx::list`](crate::Ctx::list). Its changes commit with the turn. The first item ever pushed has index 0, and
/// an item keeps its index when earlier ones are dropped.
pub struct List<T> {
    entries: Entries,
    item: PhantomData<fn() -> T>,
}

/// The entry of the length: the first index that is still stored, the first that is visible, and the next.
#[derive(Default, Serialize, Deserialize)]
struct Indexes(u64, u64, u64);

impl<T> List<T> {
    pub(super) fn new(entries: Entries) -> Self {
        let item = PhantomData;
        Self { entries, item }
    }

    /// The indexes of the items. The end is the index of the next push.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub fn indexes(&self) -> Result<Range<u64>, Error> {
        let Indexes(_, first, next) = self.entries.length()?;
        Ok(first..next)
    }

    /// The number of items.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub fn len(&self) -> Result<u64, Error> {
        self.indexes().map(|indexes| indexes.end - indexes.start)
    }

    /// Whether there are no items.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub fn is_empty(&self) -> Result<bool, Error> {
        self.indexes().map(|indexes| indexes.is_empty())
    }

    /// Drops all items but the last `count`. The turn deletes the first 256 of them, and background work the others.
    ///
    /// # Errors
    /// In an action without `self`, or when the turn's effects exceed their limit.
    pub fn keep_last(&self, count: u64) -> Result<(), Error> {
        if drop_items(&self.entries, count)? {
            self.entries.turn.spawn(delete_dropped(self.entries.name.clone()));
        }
        Ok(())
    }
}

impl<T: Serialize + DeserializeOwned> List<T> {
    /// Appends an item. Returns its index.
    ///
    /// # Errors
    /// In an action without `self`, or when the item or the turn's effects exceed their limit.
    pub fn push(&self, item: &T) -> Result<u64, Error> {
        let (list, Indexes(stored, first, next)) = (&self.entries, self.entries.length()?);
        let indexes = Indexes(stored, first, next + 1);
        list.write(vec![
            list.put(&next.to_be_bytes(), item)?,
            list.put(&[], &indexes)?,
        ])?;
        Ok(next)
    }

    /// The item with this index.
    ///
    /// # Errors
    /// When the store cannot be read, or the item does not fit `T`.
    pub fn get(&self, index: u64) -> Result<Option<T>, Error> {
        if !self.indexes()?.contains(&index) {
            return Ok(None);
        }
        let bytes = self.entries.get(&index.to_be_bytes())?;
        bytes
            .map(|bytes| self.entries.decode(format_args!("item {index}"), &bytes))
            .transpose()
    }

    /// Replaces the item with this index.
    ///
    /// # Errors
    /// `kv.no_such_index` when there is no such item. Otherwise as [`List::push`].
    pub fn set(&self, index: u64, item: &T) -> Result<(), Error> {
        let (list, indexes) = (&self.entries, self.indexes()?);
        if !indexes.contains(&index) {
            let message =
                format!("{list} has no item {index}, its indexes are {indexes:?}: `push` adds an item");
            return Err(Error::new(group::KV, "no_such_index", message));
        }
        list.write(vec![list.put(&index.to_be_bytes(), item)?])
    }

    /// All items, oldest first.
    pub fn iter(&self) -> Items<T> {
        self.range(..)
    }

    /// The items whose indexes are in the range, oldest first.
    pub fn range(&self, range: impl RangeBounds<u64>) -> Items<T> {
        let start = match range.start_bound() {
            Bound::Included(start) => *start,
            Bound::Excluded(start) => start.saturating_add(1),
            Bound::Unbounded => 0,
        };
        let end = match range.end_bound() {
            Bound::Included(end) => end.saturating_add(1),
            Bound::Excluded(end) => *end,
            Bound::Unbounded => u64::MAX,
        };
        let key = |index: u64| index.to_be_bytes().to_vec();
        let bounds = self
            .indexes()
            .map(|all| (key(start.max(all.start)), Some(key(end.min(all.end)))));
        self.entries.items(bounds, |list, entry| {
            let index = entry.key.try_into().map_or(0, u64::from_be_bytes);
            list.decode(format_args!("item {index}"), &entry.value)
        })
    }
}

/// Hides all items but the last `keep`, and deletes some hidden ones. Returns whether hidden ones are left.
fn drop_items(list: &Entries, keep: u64) -> Result<bool, Error> {
    let Indexes(stored, first, next) = list.length()?;
    let first = first.max(next.saturating_sub(keep));
    if stored == first {
        return Ok(false);
    }
    let until = first.min(stored + limit!(DELETE_MAX) as u64);
    let deletions = (stored..until).map(|index| list.delete(&index.to_be_bytes()));
    let effects = deletions.chain([list.put(&[], &Indexes(until, first, next))]);
    list.write(effects.collect::<Result<_, _>>()?)?;
    Ok(until < first)
}

/// Deletes the hidden items of a list, in as many turns as it takes. If the actor stops before, the next `keep_last` goes on.
fn delete_dropped(name: String) -> Spawn {
    Spawn {
        keep_awake: true,
        workflow: None,
        start: Box::new(|beside| {
            Box::pin(async move {
                while !beside.life.stop().is_cancelled() {
                    let name = name.clone();
                    let step = beside
                        .commit_without_state(|turn| drop_items(&Entries::new(turn, "list", name), u64::MAX));
                    if !matches!(step.await, Ok(true)) {
                        break;
                    }
                }
            })
        }),
    }
}
