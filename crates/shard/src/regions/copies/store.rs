//! Writes the next records of a copy into the store of the shard that keeps it.

use std::collections::BTreeSet;
use std::io;
use std::ops::Bound;

use bytes::Bytes;
use clinch_types::{ActorId, ShardId, codec, limit, planted};

use super::outliving::{SENDS, is_send, namespace_in};
use super::{CopyMark, CopyPart, Page};
use crate::images::imports::{Mark, is_of_import};
use crate::store::commit::Commit;
use crate::store::keys::{self, ActorRecord, KeyHash, copied};
use crate::store::kinds::RecordKind;
use crate::store::owners::{owner_of, slot_of};
use crate::store::records::Prefix;

/// Copied records in the range of one page. With more, the page ends earlier.
const PAGE_MAX: usize = 4096;

/// The store of a copy.
pub(crate) trait CopyStore {
    fn get(&self, key: &[u8]) -> io::Result<Option<Bytes>>;
    fn scan(&self, start: Bound<&[u8]>, end: Bound<&[u8]>, limit: usize) -> io::Result<Vec<(Bytes, Bytes)>>;
    fn put(&mut self, key: Vec<u8>, value: Bytes);
    fn delete(&mut self, key: Vec<u8>);
}

impl CopyStore for Commit {
    fn get(&self, key: &[u8]) -> io::Result<Option<Bytes>> {
        self.get(key)
    }

    fn scan(&self, start: Bound<&[u8]>, end: Bound<&[u8]>, limit: usize) -> io::Result<Vec<(Bytes, Bytes)>> {
        self.scan(start, end, limit)
    }

    fn put(&mut self, key: Vec<u8>, value: Bytes) {
        self.put(key, value);
    }

    fn delete(&mut self, key: Vec<u8>) {
        self.delete(key);
    }
}

/// Stores the next records, and how far the copy is with them.
pub(crate) fn store_part(part: CopyPart, store: &mut impl CopyStore) -> io::Result<()> {
    let CopyPart {
        source,
        rows,
        page,
        mut mark,
    } = part;
    let mut new = BTreeSet::new();
    for (key, value) in rows {
        let copy = copied(&key);
        match value {
            Some(value) if is_copied(store, (&key, &value), &mark.namespaces, &mut new)? => {
                store.put(copy, value.into())
            }
            None if is_deleted(store, &key)? => {
                if RecordKind::Actor.has(&key) {
                    // The answer to the call that destroys it follows.
                    new.insert(keys::parse_actor(&key)?);
                }
                store.delete(copy);
            }
            Some(_) | None => {}
        }
    }
    if let Some(page) = page {
        let others = of_other_regions(store, source)?;
        mark.walked = store_page(page, store, &mut new, (&mark.namespaces, &others))?;
    }
    if mark.namespaces.is_empty() && mark.walked.is_none() {
        // Nothing is copied any more, and the walk has deleted what was.
        store.delete(keys::copy_mark(source));
    } else {
        let mark = codec::encode(&mark).map_err(io::Error::other)?;
        store.put(keys::copy_mark(source), mark.into());
    }
    Ok(())
}

/// Whether a deletion of the source applies to a copied record.
///
/// After a split, the source deletes the records of the slots that have left. The deletion of a key does not name its slot, so the source
/// sends it. A key is free only after its actor is gone, and the deletion of the actor comes first.
fn is_deleted(store: &impl CopyStore, key: &[u8]) -> io::Result<bool> {
    let Some(value) = store.get(&copied(key))? else {
        return Ok(false);
    };
    match owner_of(key, &value) {
        Some(id) if RecordKind::Directory.has(key) && !planted!("split-deletes-copied-keys") => {
            Ok(store.get(&copied(&keys::record(id)))?.is_none())
        }
        _ => Ok(true),
    }
}

/// The `Directory` record of a copied actor, if the copy has none for its key. Earlier releases deleted some after a split of the source.
pub(crate) fn missing_key(store: &impl CopyStore, record: &ActorRecord) -> io::Result<Option<Vec<u8>>> {
    let key = keys::directory(KeyHash::of(&record.namespace, &record.name, &record.key));
    let is_missing = store.get(&copied(&key))?.is_none() && !planted!("split-deletes-copied-keys");
    Ok(is_missing.then_some(key))
}

/// Whether a record belongs to a copied actor. The source does not know this of an actor that was destroyed since.
fn is_copied(
    store: &impl CopyStore,
    (key, value): (&[u8], &[u8]),
    namespaces: &BTreeSet<String>,
    new: &mut BTreeSet<ActorId>,
) -> io::Result<bool> {
    let Some(id) = owner_of(key, value) else {
        return Ok(false);
    };
    if is_of_import(key) {
        return Ok(RecordKind::ImportMark.has(key) || store.get(&copied(&Mark::key_of(id)))?.is_some());
    }
    if RecordKind::Actor.has(key) {
        new.insert(id);
    }
    if new.contains(&id) || store.get(&copied(&keys::record(id)))?.is_some() {
        return Ok(true);
    }
    // A send that fails, or is retried, gets its new record before it loses the old one.
    for kind in SENDS.into_iter().filter(|_| is_send(key)) {
        if store
            .get(&copied(&[kind.prefix(), &key[1..]].concat()))?
            .is_some()
        {
            return Ok(true);
        }
    }
    Ok(namespace_in(key, value).is_some_and(|name| namespaces.contains(&name)))
}

/// The namespaces that this shard copies from other regions than that of the source. Their slots have the same numbers.
fn of_other_regions(store: &impl CopyStore, source: ShardId) -> io::Result<BTreeSet<String>> {
    let mut names = BTreeSet::new();
    let marks = Prefix::of_kind(RecordKind::CopyMark);

    for (key, value) in store.scan(marks.start(), marks.end(), usize::MAX)? {
        if keys::parse_copy_mark(&key).is_some_and(|other| !other.is_in_region_of(source)) {
            let mark: CopyMark = codec::decode(&value).map_err(io::Error::other)?;
            names.extend(mark.namespaces);
        }
    }
    Ok(names)
}

/// Whether a copied record may belong to an actor of these namespaces.
fn is_in(
    store: &impl CopyStore,
    namespaces: &BTreeSet<String>,
    key: &[u8],
    value: &[u8],
) -> io::Result<bool> {
    let id = owner_of(&key[1..], value).filter(|_| !namespaces.is_empty());
    let Some(id) = id else { return Ok(false) };
    if is_of_import(&key[1..]) {
        let mark = Mark::read(store.get(&copied(&Mark::key_of(id)))?)?;
        return Ok(mark.is_some_and(|mark| namespaces.contains(mark.namespace())));
    }
    let Some(record) = store.get(&copied(&keys::record(id)))? else {
        return Ok(
            namespace_in(&key[1..], value).map_or(is_send(&key[1..]), |name| namespaces.contains(&name))
        );
    };
    let record: ActorRecord = codec::decode(&record).map_err(io::Error::other)?;
    Ok(namespaces.contains(&record.namespace))
}

/// Makes a range of copied keys equal to a page. Returns how far the first copy is. `others` are the namespaces of other regions.
fn store_page(
    page: Page,
    store: &mut impl CopyStore,
    new: &mut BTreeSet<ActorId>,
    (namespaces, others): (&BTreeSet<String>, &BTreeSet<String>),
) -> io::Result<Option<Vec<u8>>> {
    let Page {
        after,
        mut upto,
        slots,
        rows,
    } = page;
    let start = copied(&after);
    let last = upto.as_ref().map(|upto| copied(upto));
    let copies = Prefix::of_kind(RecordKind::Copy);
    let end = last
        .as_ref()
        .map_or(copies.end(), |last| Bound::Included(&last[..]));
    let own = store.scan(Bound::Excluded(&start), end, limit!("copy-store.page", PAGE_MAX))?;
    if own.len() == limit!("copy-store.page", PAGE_MAX) {
        upto = own.last().map(|(key, _)| key[1..].to_vec());
    }
    let kept: BTreeSet<&[u8]> = rows.iter().map(|(key, _)| &key[..]).collect();
    for (key, value) in own {
        let is_of_source = slot_of(&key, &value).is_some_and(|slot| slots.contains(slot));
        if is_of_source && !kept.contains(&key[1..]) && !is_in(store, others, &key, &value)? {
            store.delete(key.to_vec());
        }
    }
    for (key, value) in &rows {
        if upto.as_ref().is_some_and(|upto| key > upto) {
            break;
        }
        // Neither region knows the namespace of a destroyed actor's send to an id from before layout 8.
        let may_be_needed = is_send(key) && namespace_in(key, value).is_none();
        if may_be_needed || is_copied(store, (key, value), namespaces, new)? {
            store.put(copied(key), Bytes::copy_from_slice(value));
        }
    }
    Ok(upto)
}
