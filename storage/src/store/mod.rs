//! The state store interface: an ordered map that survives a crash, except for the last moments before it.
//!
//! Invariant, checked by one test suite for all implementations: writes happen one after the other, and do not block
//! readers. After [`StateStore::flush`] everything applied before survives a power loss. Without it, the state after
//! some earlier write survives, possibly one in the middle of a call.
//! Not here: the layout of keys (`machine::keys`). The store is a checkpoint of the log, and never authoritative.

#[cfg(any(test, feature = "test-util"))]
mod disk;
mod files;
mod mem;

use std::collections::BTreeSet;
use std::fmt;
use std::io;
use std::ops::Bound;
use std::time::Duration;

use bytes::Bytes;
use clinch_types::limit;

#[cfg(any(test, feature = "test-util"))]
pub use self::disk::DiskStore;
pub use self::files::{Engine, FileStore};
pub use self::mem::MemStore;
use crate::GroupId;
use crate::digest::startup::add_stored_groups;
use crate::machine::keys;
use crate::snapshot::BATCH_KEYS;

/// One write: a key with its new value, or with `None` to delete it.
pub type KeyWrite = (Bytes, Option<Bytes>);

/// An ordered map of bytes. All calls may block. After an error the store must not be used again.
pub trait StateStore: Send + Sync + fmt::Debug + 'static {
    /// The value of a key.
    fn get(&self, key: &[u8]) -> io::Result<Option<Bytes>>;
    /// The first `limit` pairs of a range in ascending order of keys, or the last ones in descending order.
    fn scan(
        &self,
        start: Bound<&[u8]>,
        end: Bound<&[u8]>,
        limit: usize,
        reverse: bool,
    ) -> io::Result<Vec<(Bytes, Bytes)>>;
    /// As [`Self::scan`], but ends with the pair that reaches `bytes_max`, counting keys and values.
    fn scan_bytes(
        &self,
        (start, end): (Bound<&[u8]>, Bound<&[u8]>),
        limit: usize,
        bytes_max: usize,
        reverse: bool,
    ) -> io::Result<Vec<(Bytes, Bytes)>> {
        let (mut pairs, mut bytes) = (self.scan(start, end, limit, reverse)?, 0);
        pairs.retain(|(key, value)| {
            let has_room = bytes < bytes_max;
            bytes += key.len() + value.len();
            has_room
        });
        Ok(pairs)
    }
    /// Applies writes in order. Each write is atomic by itself.
    fn apply(&self, writes: Vec<KeyWrite>) -> io::Result<()>;
    /// Makes everything applied so far durable.
    fn flush(&self) -> io::Result<()>;
    /// Bytes that the store takes on the disk: at least those of all keys and values, apart from prefixes that keys share.
    fn bytes(&self) -> io::Result<u64>;
    /// Works for about this time on giving the disk space of deleted pairs back, if there is enough of it. Call it regularly.
    fn shrink(&self, _time: Duration) -> io::Result<()> {
        Ok(())
    }
    /// Makes the space that so many recent writes have freed available for the next ones. It is slow, so call it only on a disk that is
    /// nearly full.
    fn collect_garbage(&self, _writes: usize) -> io::Result<()> {
        Ok(())
    }
    /// Looks for damage in the files that reads would not find, because the engine answers them from its cache.
    fn check_files(&self) -> io::Result<()> {
        Ok(())
    }
    /// The database under the store, if it has one.
    fn engine(&self) -> Option<Engine> {
        None
    }
    /// Remembers an error for the next start if it shows damage. Returns it, with the remedy.
    fn note_damage(&self, error: io::Error) -> io::Error {
        error
    }
    /// Whether damage was noted, and [`Self::keep_only`] has not followed.
    fn is_damaged(&self) -> bool {
        false
    }
    /// Removes everything but these groups from a damaged store. Durable on return.
    fn keep_only(&self, groups: &BTreeSet<GroupId>) -> io::Result<()> {
        let mut all = BTreeSet::new();
        add_stored_groups(self, &mut all)?;
        all.difference(groups)
            .try_for_each(|group| delete_group(self, *group))
    }
}

/// Orders writes of ascending keys for the store, by moving the last few to the front.
///
/// When sled splits a page, the last 8 pairs stay together. Ascending new keys would therefore stay in the page of the pairs after them.
/// If one of those is large, sled would write and sync a file for every few keys. The moved keys separate them from it.
pub(crate) fn reorder(writes: &mut [KeyWrite]) {
    const KEPT_BY_SPLIT: usize = 8;
    writes.rotate_right(KEPT_BY_SPLIT.min(writes.len()));
}

/// Bytes after which one step of a deletion ends. It reads the values, and checkpoints wait for it.
const DELETED_BYTES: usize = 1 << 20;

/// Deletes some of a group's keys. Returns whether none is left.
pub(crate) fn delete_some<S: StateStore + ?Sized>(store: &S, group: GroupId) -> io::Result<bool> {
    // The applied index is the first key. Without it, a partly deleted state cannot be taken for a complete one.
    let ((low, high), most) = (
        keys::group_range(group),
        limit!("snapshot.batch_keys", BATCH_KEYS),
    );
    let range = (keys::as_slice(&low), keys::as_slice(&high));
    let found = store.scan_bytes(range, most, DELETED_BYTES, false)?;
    let bytes: usize = found.iter().map(|(key, value)| key.len() + value.len()).sum();
    let is_done = found.len() < most && bytes < DELETED_BYTES;
    store.apply(found.into_iter().map(|(key, _)| (key, None)).collect())?;
    Ok(is_done)
}

/// Deletes the whole state of a group. Durable on return.
pub(crate) fn delete_group<S: StateStore + ?Sized>(store: &S, group: GroupId) -> io::Result<()> {
    while !delete_some(store, group)? {}
    store.flush()
}

/// Whether a range cannot contain any key. Ordered maps panic on ranges that end before they start.
pub(crate) fn is_empty_range(start: Bound<&[u8]>, end: Bound<&[u8]>) -> bool {
    match (start, end) {
        (Bound::Included(s), Bound::Included(e)) => s > e,
        (Bound::Included(s), Bound::Excluded(e))
        | (Bound::Excluded(s), Bound::Included(e))
        | (Bound::Excluded(s), Bound::Excluded(e)) => s >= e,
        (Bound::Unbounded, _) | (_, Bound::Unbounded) => false,
    }
}
