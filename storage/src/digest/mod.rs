//! The digest of a group: the sum of the hashes of all its records. Unlike a checksum of each value, it also shows a record that is missing
//! or old. See decision 090.
//!
//! Invariant: the digest is computed from what was written, and compared with what is read. It is stored ahead of the
//! writes that it covers, so it matches after a crash at any write.

mod at_index;
pub(crate) mod startup;
pub(crate) mod verification;

use std::collections::BTreeMap;
use std::io;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use bincode::{Decode, Encode};
use bytes::Bytes;
use parking_lot::Mutex;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use crate::machine::applied::Applied;
use crate::machine::cell::Cell;
use crate::machine::keys::{self, PREFIX};
use crate::store::KeyWrite;

/// Writes that one [`StoredDigest`] covers. With more, it would be a large value for sled.
const WRITES_PER_RECORD: usize = 96;

/// The digest of some records, in any order. The hash is on disk: never change it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Encode, Decode)]
pub struct Digest {
    /// The sum of their hashes.
    pub hash: u64,
    /// Their number.
    pub records: u64,
    /// The size of their keys and values.
    pub bytes: u64,
}

impl Digest {
    /// The digest of one key, which may have no value.
    pub(crate) fn of(key: &[u8], value: Option<&[u8]>) -> Self {
        value.map_or_else(Self::default, |value| Self {
            hash: xxh3_64_with_seed(value, xxh3_64(key)),
            records: 1,
            bytes: (key.len() + value.len()) as u64,
        })
    }

    pub(crate) fn add(&mut self, key: &[u8], value: &[u8]) {
        self.replace(Self::default(), Self::of(key, Some(value)));
    }

    fn replace(&mut self, old: Self, new: Self) {
        self.hash = self.hash.wrapping_sub(old.hash).wrapping_add(new.hash);
        self.records = self.records.wrapping_sub(old.records).wrapping_add(new.records);
        self.bytes = self.bytes.wrapping_sub(old.bytes).wrapping_add(new.bytes);
    }

    fn short(self) -> [u8; 4] {
        (self.hash as u32).to_le_bytes()
    }
}

/// What is stored with the applied index of a group.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub(crate) struct StoredDigest {
    hash: u64,
    /// The low 32 bits of the hash after each of the following writes, because a crash may keep any prefix of them. An atomic batch of
    /// sled would block all readers.
    next: Vec<[u8; 4]>,
}

impl StoredDigest {
    fn of(digest: Digest) -> Self {
        Self {
            hash: digest.hash,
            next: Vec::new(),
        }
    }

    fn matches(&self, found: Digest) -> bool {
        self.hash == found.hash || self.next.contains(&found.short())
    }
}

/// The digest of one group in the state store.
#[derive(Debug, Default)]
pub(crate) struct GroupDigest {
    is_stored: AtomicBool,
    /// [`Digest::bytes`], for readers that must not wait.
    bytes: AtomicU64,
    /// Held while the store is written, or a walk reads it.
    sums: Mutex<Sums>,
}

#[derive(Debug, Default)]
struct Sums {
    /// `None` if the store was opened without verification.
    all: Option<Digest>,
    /// For each walk by its number: its last key, and the digest of the records up to there.
    walks: BTreeMap<u64, (Bytes, Digest)>,
    last_walk: u64,
}

impl GroupDigest {
    pub(crate) fn new(digest: Option<Digest>, is_stored: bool) -> Self {
        let new = Self {
            is_stored: is_stored.into(),
            ..Self::default()
        };
        new.set(digest);
        new
    }

    pub(crate) fn get(&self) -> Option<Digest> {
        self.sums.lock().all
    }

    /// Sets the digest after all records were replaced.
    pub(crate) fn set(&self, digest: Option<Digest>) {
        self.sums.lock().all = digest;
        self.bytes
            .store(digest.unwrap_or_default().bytes, Ordering::Relaxed);
    }

    pub(crate) fn bytes(&self) -> u64 {
        self.bytes.load(Ordering::Relaxed)
    }

    /// Whether the store could have the digest, and does not.
    pub(crate) fn is_missing(&self) -> bool {
        !self.is_stored.load(Ordering::Relaxed) && self.get().is_some()
    }

    fn stored(&self, digest: Option<Digest>) -> Option<StoredDigest> {
        let stored = digest.map(StoredDigest::of);
        self.is_stored.store(stored.is_some(), Ordering::Relaxed);
        stored
    }

    /// Reads the next page of a walk, which gets its number here. Returns `None` instead of the empty page at the end if the records do
    /// not match the digest.
    pub(crate) fn read_page(
        &self,
        walk: &mut Option<u64>,
        read: impl FnOnce() -> io::Result<Vec<(Bytes, Bytes)>>,
    ) -> io::Result<Option<Vec<(Bytes, Bytes)>>> {
        let mut sums = self.sums.lock();
        let Sums {
            all,
            walks,
            last_walk,
        } = &mut *sums;
        let number = walk.get_or_insert_with(|| {
            *last_walk += 1;
            *last_walk
        });
        let (last, found) = walks.entry(*number).or_default();
        let page = read()?;
        let is_sound =
            add_page(found, last, &page) && (!page.is_empty() || all.is_none_or(|all| all == *found));
        // A waiting checkpoint goes first.
        parking_lot::MutexGuard::unlock_fair(sums);
        Ok(is_sound.then_some(page))
    }

    pub(crate) fn end_walk(&self, walk: u64) {
        self.sums.lock().walks.remove(&walk);
    }
}

/// Adds pairs of the store that follow the key `last`. Returns whether they are in order.
fn add_page(digest: &mut Digest, last: &mut Bytes, page: &[(Bytes, Bytes)]) -> bool {
    let keys = page.iter().map(|(key, _)| key);
    let is_sorted = std::iter::once(&*last).chain(keys).is_sorted_by(|a, b| a < b);
    for (key, value) in page {
        digest.add(key.get(PREFIX..).unwrap_or_default(), value);
    }
    if let Some((key, _)) = page.last() {
        last.clone_from(key);
    }
    is_sorted
}

fn record_with(cell: &Cell, applied: &Applied, digest: Option<&StoredDigest>) -> io::Result<KeyWrite> {
    let bytes = applied.encode_with(digest).map_err(io::Error::other)?;
    Ok((keys::applied(cell.group), Some(bytes.into())))
}

/// The write that records how far the group is applied, with its present digest.
pub(crate) fn record(cell: &Cell, applied: &Applied) -> io::Result<KeyWrite> {
    record_with(cell, applied, cell.digest.stored(cell.digest.get()).as_ref())
}

/// Records `applied`, and then writes data of the group. No key may occur twice.
pub(crate) fn write(cell: &Cell, applied: &Applied, writes: &[KeyWrite]) -> io::Result<()> {
    let mut sums = cell.digest.sums.lock();
    let Sums { all, walks, .. } = &mut *sums;
    let mut with_records = Vec::with_capacity(writes.len() + writes.len().div_ceil(WRITES_PER_RECORD));
    for part in writes.chunks(WRITES_PER_RECORD) {
        let mut stored = cell.digest.stored(*all);
        for (key, value) in part {
            let Some(all) = all else { break };
            let old = Digest::of(&key[PREFIX..], cell.store.get(key)?.as_deref());
            let new = Digest::of(&key[PREFIX..], value.as_deref());
            all.replace(old, new);
            for (_, found) in walks.values_mut().filter(|(last, _)| key <= last) {
                found.replace(old, new);
            }
            if let Some(stored) = &mut stored {
                stored.next.push(all.short());
            }
        }
        with_records.push(record_with(cell, applied, stored.as_ref())?);
        with_records.extend_from_slice(part);
    }
    cell.digest
        .bytes
        .store(all.unwrap_or_default().bytes, Ordering::Relaxed);
    cell.store.apply(with_records)?;
    parking_lot::MutexGuard::unlock_fair(sums);
    Ok(())
}
