//! A list beside the state.
//!
//! Small items share a KV entry, because each entry costs a checkpoint more than a whole turn costs the owner. The newest items are in
//! the list's head, and the others in chunks. A chunk is stored under the index after its last item (8 bytes, big-endian).
//! Invariant: an index is never used twice. Dropped items are invisible at once, and their chunks are deleted in steps.
//! Not here: the bytes of heads and chunks (`chunk`).

use std::marker::PhantomData;
use std::ops::{Bound, Range, RangeBounds};

use bytes::Bytes;
use clinch_types::{group, limit};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::chunk::{Chunk, Head};
use super::{Entries, Items};
use crate::context::turn::Effect;
use crate::{Error, KvEntry, Spawn};

/// Most chunks that one turn deletes.
const DELETE_MAX: usize = 64;

/// A list of an actor: see [`Ctx::list`](crate::Ctx::list). Its changes commit with the turn. The first item ever pushed has index 0, and
/// an item keeps its index when earlier ones are dropped.
///
/// ```
/// # extern crate clinch_actor as clinch;
/// # use clinch::{Ctx, Result};
/// # #[derive(Default, serde::Serialize, serde::Deserialize)]
/// # struct Room;
/// #[clinch::actor]
/// impl Room {
///     #[action]
///     fn say(&mut self, c: &Ctx<Self>, text: String) -> Result<()> {
///         let messages = c.list("messages");
///         messages.push(&text)?;
///         messages.keep_last(100)
///     }
/// }
/// # fn main() {}
/// ```
pub struct List<T> {
    entries: Entries,
    item: PhantomData<fn() -> T>,
}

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
        Ok(head(&self.entries)?.indexes())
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

    /// Drops all items but the last `count`. If they are many, background work deletes most of them.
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
        let (list, mut head) = (&self.entries, head(&self.entries)?);
        let index = head.newest.end;
        head.newest.items.push(list.encode(item)?);
        head.newest.end += 1;
        write(list, head, None).map(|()| index)
    }

    /// The item with this index.
    ///
    /// # Errors
    /// When the store cannot be read, or the item does not fit `T`.
    pub fn get(&self, index: u64) -> Result<Option<T>, Error> {
        let (list, head) = (&self.entries, head(&self.entries)?);
        if !head.indexes().contains(&index) {
            return Ok(None);
        }
        let mut chunk = older_chunk(list, &head, index)?.unwrap_or(head.newest);
        let item = chunk.item(index).ok_or_else(|| damaged(list))?;
        list.read(&index.to_be_bytes(), format_args!("item {index}"), item)
            .map(Some)
    }

    /// Replaces the item with this index.
    ///
    /// # Errors
    /// `kv.no_such_index` when there is no such item. `actor.state_too_new` when this turn has read the stored item, and `T` lacks
    /// one of its fields. Otherwise as [`List::push`].
    pub fn set(&self, index: u64, item: &T) -> Result<(), Error> {
        let (list, mut head) = (&self.entries, head(&self.entries)?);
        let indexes = head.indexes();
        if !indexes.contains(&index) {
            let message =
                format!("{list} has no item {index}, its indexes are {indexes:?}: `push` adds an item");
            return Err(Error::new(group::KV, "no_such_index", message));
        }
        let mut older = older_chunk(list, &head, index)?;
        let chunk = older.as_mut().unwrap_or(&mut head.newest);
        let stored = chunk.item(index).ok_or_else(|| damaged(list))?;
        *stored = list.encode_over(&index.to_be_bytes(), Some(stored), item)?;
        write(list, head, older)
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
        self.entries
            .items(Unread::new(&self.entries, start..end), |list, entry| {
                list.read(
                    &entry.key,
                    format_args!("item {}", index_in(&entry.key)),
                    &entry.value,
                )
            })
    }
}

fn index_in(key: &[u8]) -> u64 {
    key.try_into().map_or(0, u64::from_be_bytes)
}

fn damaged(list: &Entries) -> Error {
    Error::internal(format!("a KV entry of {list} is missing or damaged"))
}

fn head(list: &Entries) -> Result<Head, Error> {
    let head = list.get(&[])?.map_or(Some(Head::default()), Head::read);
    head.ok_or_else(|| damaged(list))
}

/// The chunks whose keys are in the range.
fn chunks(
    list: &Entries,
    ends: Range<u64>,
) -> Result<impl DoubleEndedIterator<Item = Result<Chunk, Error>> + use<>, Error> {
    let entries = list.range(&ends.start.to_be_bytes(), Some(&ends.end.to_be_bytes()))?;
    let list = list.clone();
    Ok(entries.map(move |entry| {
        let KvEntry { key, value } = entry?;
        Chunk::read(index_in(&key), value).ok_or_else(|| damaged(&list))
    }))
}

/// The chunk with an item, unless the item is in the head.
fn older_chunk(list: &Entries, head: &Head, index: u64) -> Result<Option<Chunk>, Error> {
    if index >= head.newest.start() {
        return Ok(None);
    }
    let found = chunks(list, index + 1..u64::MAX)?.next();
    found.ok_or_else(|| damaged(list))?.map(Some)
}

/// Writes the head, and a chunk that has changed. What has become too large is divided.
fn write(list: &Entries, mut head: Head, changed: Option<Chunk>) -> Result<(), Error> {
    let mut chunks = head.newest.take_full();
    if let Some(mut changed) = changed {
        chunks.extend(changed.take_full());
        chunks.extend((!changed.items.is_empty()).then_some(changed));
    }
    let mut effects = Vec::with_capacity(chunks.len() + 1);
    for chunk in chunks {
        head.oldest = Some(head.oldest.map_or(chunk.end, |oldest| oldest.min(chunk.end)));
        effects.push(list.put(&chunk.end.to_be_bytes(), chunk.write())?);
    }
    effects.push(list.put(&[], head.write())?);
    list.write(effects)
}

/// Hides all items but the last `keep`, and deletes some chunks that have only hidden ones. Returns whether such chunks are left.
fn drop_items(list: &Entries, keep: u64) -> Result<bool, Error> {
    let mut head = head(list)?;
    let first = head.first.max(head.newest.end.saturating_sub(keep));
    let is_hidden = |end: &u64| *end <= first;
    let mut effects: Vec<Effect> = Vec::new();
    if let Some(oldest) = head.oldest.take_if(|end| is_hidden(end)) {
        for chunk in chunks(list, oldest..u64::MAX)? {
            let end = chunk?.end;
            if !is_hidden(&end) || effects.len() == limit!("collections.delete", DELETE_MAX) {
                head.oldest = Some(end);
                break;
            }
            effects.push(list.delete(&end.to_be_bytes())?);
        }
    } else if first == head.first {
        return Ok(false);
    }
    head.newest
        .items
        .drain(..first.saturating_sub(head.newest.start()) as usize);
    head.first = first;
    effects.push(list.put(&[], head.write())?);
    list.write(effects)?;
    Ok(head.oldest.as_ref().is_some_and(is_hidden))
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

/// The items of a range of indexes, each with its index as the key.
struct Unread {
    /// Has more: the rest of the first and the last chunk, and items that a `set` has moved to another chunk meanwhile.
    stored: Box<dyn DoubleEndedIterator<Item = Result<(u64, Bytes), Error>> + Send>,
    left: Range<u64>,
}

impl Unread {
    fn new(list: &Entries, wanted: Range<u64>) -> Result<Self, Error> {
        let head = head(list)?;
        let left = wanted.start.max(head.first)..wanted.end.min(head.newest.end);
        let last = match left.is_empty() {
            true => 0,
            false => older_chunk(list, &head, left.end - 1)?.map_or(head.newest.start(), |chunk| chunk.end),
        };
        let chunks = chunks(list, left.start.saturating_add(1)..last + 1)?.chain([Ok(head.newest)]);
        let stored = Box::new(chunks.flat_map(|chunk| match chunk {
            Ok(chunk) => (chunk.start()..).zip(chunk.items).map(Ok).collect(),
            Err(error) => vec![Err(error)],
        }));
        Ok(Self { stored, left })
    }

    fn take_at(&mut self, is_back: bool) -> Option<Result<KvEntry, Error>> {
        while !self.left.is_empty() {
            let next = if is_back {
                self.stored.next_back()
            } else {
                self.stored.next()
            };
            let (index, value) = match next? {
                Ok((index, _)) if !self.left.contains(&index) => continue,
                Ok(item) => item,
                Err(error) => {
                    self.left = 0..0;
                    return Some(Err(error));
                }
            };
            self.left = if is_back {
                self.left.start..index
            } else {
                index + 1..self.left.end
            };
            let key = index.to_be_bytes().to_vec();
            return Some(Ok(KvEntry { key, value }));
        }
        None
    }
}

impl Iterator for Unread {
    type Item = Result<KvEntry, Error>;

    fn next(&mut self) -> Option<Self::Item> {
        self.take_at(false)
    }
}

impl DoubleEndedIterator for Unread {
    fn next_back(&mut self) -> Option<Self::Item> {
        self.take_at(true)
    }
}
