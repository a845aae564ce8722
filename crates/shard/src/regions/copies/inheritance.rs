//! Shows the records of a promoted copy as ordinary ones while they are still in the copy, so that no call waits until they are written.
//!
//! Invariant: a write of a record deletes its copy in the same batch. So a copy that is shown is current, and a reader that looks at the
//! copy first misses nothing that moves meanwhile. The record that names an actor moves before anything of that actor changes.
//! Not here: when this begins and ends (`inheriting`), the walk that moves all records (`promote`).

use std::collections::BTreeMap;
use std::io;
use std::ops::{Bound, Range};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use clinch_storage::GroupReader;
use clinch_types::{ActorId, CallNames, WallMs, codec, planted};

use super::lost::summary_of;
use super::outliving::{namespace_in, outlives_actor};
use super::promote::JUMP;
use super::summary::PromotedActor;
use crate::Provisional;
use crate::images::imports::is_of_import;
use crate::images::versions::above_lost;
use crate::store::commit::Commit;
use crate::store::keys::{self, ActorRecord, KeyHash, copied};
use crate::store::kinds::{OnDestroy, RecordKind};
use crate::store::owners::owner_of;
use crate::store::records::Prefix;

/// The end of the name in the key of a mark. Its value is a [`LostAt`].
const SUFFIX: &str = " inherited";
/// Most copied records that a scan reads at once beyond its limit, after it has met some that are not shown.
const PAGE_MAX: usize = 256;

/// When a copy was promoted without the last writes of its source. `None` after a switch, which loses none.
pub(super) type LostAt = Option<WallMs>;

/// The key of the mark of a namespace that is served from its copy.
pub(crate) fn inherited_mark(namespace: &str) -> Vec<u8> {
    keys::discarded(&format!("{namespace}{SUFFIX}"))
}

/// What the copied records of an actor are to this shard.
enum Standing {
    /// They are the actor's records.
    Inherited(LostAt),
    /// The actor is in another namespace, or has come to this region since it was copied.
    Foreign,
    /// The actor is destroyed, or its key has another actor here.
    Gone,
}

/// The namespaces that one ownership serves from their copies.
pub(crate) struct Inheritance {
    namespaces: BTreeMap<String, LostAt>,
    reader: GroupReader,
    has_ended: AtomicBool,
}

impl Inheritance {
    /// Lets a view show the copies that earlier owners have marked.
    pub(crate) fn attach(store: &Provisional, reader: &GroupReader) -> io::Result<()> {
        let mut namespaces = BTreeMap::new();
        for (key, value) in store.scan_all(RecordKind::DiscardMark.prefix())? {
            let name = str::from_utf8(&key[1..]).ok();
            if let Some(name) = name.and_then(|name| name.strip_suffix(SUFFIX)) {
                let lost_at: LostAt = codec::decode(&value).map_err(io::Error::other)?;
                namespaces.insert(name.to_owned(), lost_at);
            }
        }
        if !namespaces.is_empty() {
            store.inherit(Arc::new(Self {
                namespaces,
                reader: reader.clone(),
                has_ended: AtomicBool::new(false),
            }));
        }
        Ok(())
    }

    pub(super) fn has(&self, namespace: &str) -> bool {
        self.namespaces.contains_key(namespace)
    }

    pub(super) fn namespaces(&self) -> impl Iterator<Item = &String> {
        self.namespaces.keys()
    }

    /// All records have moved, also in the applied store.
    pub(super) fn end(&self) {
        self.has_ended.store(true, Ordering::Release);
    }

    pub(crate) fn has_ended(&self) -> bool {
        self.has_ended.load(Ordering::Acquire)
    }

    /// The value of a record that is still in the copy.
    pub(crate) fn get(&self, store: &Provisional, key: &[u8]) -> io::Result<Option<Bytes>> {
        if RecordKind::EpochOffset.has(key) {
            return self.first_offset(store, keys::parse_actor(key)?);
        }
        if !is_inheritable(key) {
            return Ok(None);
        }
        match store.get_own(&copied(key))? {
            Some(value) => self.shown(store, key, value),
            None => Ok(None),
        }
    }

    /// At least the first `limit` such records of a range within one kind, or the last ones.
    pub(crate) fn scan(
        &self,
        store: &Provisional,
        range: &Range<Vec<u8>>,
        limit: usize,
        reverse: bool,
    ) -> io::Result<BTreeMap<Bytes, Bytes>> {
        let mut found = BTreeMap::new();
        if !is_inheritable(&range.start) {
            return Ok(found);
        }
        let (mut start, mut end, mut page) = (copied(&range.start), copied(&range.end), limit);
        while start < end && found.len() < limit {
            let rows = store.scan_own(
                Bound::Included(&start[..]),
                Bound::Excluded(&end[..]),
                page,
                reverse,
            )?;
            let is_last = rows.len() < page;
            for (key, value) in rows {
                if reverse {
                    end = key.to_vec();
                } else {
                    start = [&key[..], &[0]].concat();
                }
                if let Some(value) = self.shown(store, &key[1..], value)? {
                    found.insert(key.slice(1..), value);
                }
            }
            if is_last {
                break;
            }
            page = limit.max(PAGE_MAX.min(page.saturating_mul(2)));
        }
        Ok(found)
    }

    /// The answers to named calls that are still in the copy, by their contents. It skips all other answers of a session at once.
    pub(crate) fn named_answers(&self, store: &Provisional) -> io::Result<Vec<(u128, Bytes)>> {
        let mut from = copied(RecordKind::Answer.prefix());
        let (all, mut found) = (Prefix::of(from.clone()), Vec::new());
        loop {
            let next = store.scan_own(Bound::Included(&from[..]), all.end(), 1, false)?;
            let Some((key, value)) = next.into_iter().next() else {
                return Ok(found);
            };
            let request =
                keys::parse_dedup(&key[1..]).ok_or_else(|| io::Error::other("a malformed answer"))?;
            if let Some(content) = CallNames::content_in(request) {
                found.extend(self.shown(store, &key[1..], value)?.map(|value| (content, value)));
                from = [&key[..], &[0]].concat();
            } else {
                from = copied(&keys::dedup(CallNames::request_of(request.session.0)));
            }
        }
    }

    /// Prepares the write of a record. Returns the key of its copy, if the write has to delete that.
    pub(crate) fn before_write(&self, commit: &mut Commit, key: &[u8]) -> io::Result<Option<Vec<u8>>> {
        if !RecordKind::of(key).is_some_and(RecordKind::is_copied) {
            return Ok(None);
        }
        let copy = commit.store().get_own(&copied(key))?;
        if !outlives_actor(key)
            && let Some(id) = owner_of(key, copy.as_deref().unwrap_or_default())
        {
            self.settle(commit, id)?;
        }
        let Some(copy) = copy.filter(|_| !RecordKind::Actor.has(key) && !planted!("write-keeps-copy")) else {
            return Ok(None);
        };
        let is_replaced = self.is_left_over(commit.store(), key, &copy)?
            || self.shown(commit.store(), key, copy)?.is_some();
        Ok(is_replaced.then(|| copied(key)))
    }

    /// Moves a record out of the copy. Returns `false` if it is left there, because it does not count.
    pub(crate) fn take(&self, commit: &mut Commit, key: &[u8]) -> io::Result<bool> {
        if RecordKind::Actor.has(key) {
            self.settle(commit, keys::parse_actor(key)?)?;
        }
        let Some(copy) = commit.store().get_own(&copied(key))? else {
            return Ok(true);
        };
        if self.is_left_over(commit.store(), key, &copy)? {
            return Ok(false);
        }
        let Some(value) = self.shown(commit.store(), key, copy)? else {
            return Ok(false);
        };
        commit.put(key.to_vec(), value);
        if planted!("write-keeps-copy") {
            commit.set(copied(key), None);
        }
        Ok(true)
    }

    /// Moves the record that names an actor, and notes what the copy has of it. Deletes that record if the copy is out of date, so that no
    /// later write brings the copy back.
    fn settle(&self, commit: &mut Commit, id: ActorId) -> io::Result<()> {
        let key = keys::record(id);
        let Some(bytes) = commit.store().get_own(&copied(&key))? else {
            return Ok(());
        };
        let record: ActorRecord = codec::decode(&bytes).map_err(io::Error::other)?;
        if !self.has(&record.namespace) || commit.store().hides(id) {
            return Ok(());
        }
        if let Some(offset) = self.first_offset(commit.store(), id)? {
            let copies = Provisional::of_copies(self.reader.clone());
            let promoted = PromotedActor {
                namespace: record.namespace,
                name: record.name,
                key: record.key,
                summary: summary_of(&copies, id)?,
            };
            let promoted = codec::encode(&promoted).map_err(io::Error::other)?;
            // A turn that reads meanwhile must find these two as soon as it finds the actor.
            commit.set(keys::promoted(id), Some(promoted.into()));
            commit.set(keys::epoch_offset(id), Some(offset));
            commit.set(key.clone(), Some(bytes));
            for old in [keys::moved_to(id), copied(&keys::epoch_offset(id))] {
                if commit.store().get_own(&old)?.is_some() {
                    commit.set(old, None);
                }
            }
        }
        commit.set(copied(&key), None);
        Ok(())
    }

    /// The record with the epoch offset of an actor, as long as only the copy names that actor.
    fn first_offset(&self, store: &Provisional, id: ActorId) -> io::Result<Option<Bytes>> {
        if store.get_own(&keys::record(id))?.is_some()
            || !matches!(self.standing(store, id)?, Standing::Inherited(_))
        {
            return Ok(None);
        }
        let before: u64 = match store.get_own(&copied(&keys::epoch_offset(id)))? {
            Some(bytes) => codec::decode(&bytes).map_err(io::Error::other)?,
            None => 0,
        };
        let offset = codec::encode(&(before + JUMP)).map_err(io::Error::other)?;
        Ok(Some(offset.into()))
    }

    /// The value of the record that has this copy. `None` if the copy does not count.
    fn shown(&self, store: &Provisional, key: &[u8], copy: Bytes) -> io::Result<Option<Bytes>> {
        let Some(id) = owner_of(key, &copy).filter(|_| is_inheritable(key)) else {
            return Ok(None);
        };
        Ok(match self.standing(store, id)? {
            Standing::Inherited(Some(at)) if RecordKind::State.has(key) => {
                Some(above_lost(&copy, at)?.into())
            }
            Standing::Inherited(_) => Some(copy),
            Standing::Gone if is_found_by_destruction(key) => Some(copy),
            Standing::Gone
                if outlives_actor(key)
                    && namespace_in(key, &copy).is_none_or(|name| self.has(&name))
                    && store.get_own(key)?.is_none() =>
            {
                Some(copy)
            }
            Standing::Foreign | Standing::Gone => None,
        })
    }

    /// Whether this is the copy of a record that has ended with its actor. The destruction deletes it: the walk may wait for that room.
    fn is_left_over(&self, store: &Provisional, key: &[u8], copy: &[u8]) -> io::Result<bool> {
        match owner_of(key, copy).filter(|_| is_inheritable(key) && !outlives_actor(key)) {
            Some(id) => Ok(matches!(self.standing(store, id)?, Standing::Gone)),
            None => Ok(false),
        }
    }

    fn standing(&self, store: &Provisional, id: ActorId) -> io::Result<Standing> {
        if store.hides(id) {
            return Ok(Standing::Foreign);
        }
        let copy = store.get_own(&copied(&keys::record(id)))?;
        let own = store.get_own(&keys::record(id))?;
        let Some(bytes) = own.as_ref().or(copy.as_ref()) else {
            return Ok(Standing::Gone);
        };
        let record: ActorRecord = codec::decode(bytes).map_err(io::Error::other)?;
        let Some(&lost_at) = self.namespaces.get(&record.namespace) else {
            return Ok(Standing::Foreign);
        };
        if own.is_some() {
            return Ok(match is_from_copy(store, id)? {
                true => Standing::Inherited(lost_at),
                false => Standing::Foreign,
            });
        }
        let hash = KeyHash::of(&record.namespace, &record.name, &record.key);
        Ok(match store.get_own(&keys::directory(hash))? {
            Some(other) if other[..] != id.as_bytes()[..] => Standing::Gone,
            Some(_) | None => Standing::Inherited(lost_at),
        })
    }
}

/// Whether a copy of this record may be shown as it is. A copy with records of an import is not served.
fn is_inheritable(key: &[u8]) -> bool {
    RecordKind::of(key).is_some_and(|kind| kind.is_copied() && kind != RecordKind::EpochOffset)
        && !is_of_import(key)
}

/// Whether a destruction looks for this record after it has deleted the one that names the actor.
fn is_found_by_destruction(key: &[u8]) -> bool {
    RecordKind::of(key)
        .is_some_and(|kind| kind.on_destroy() == OnDestroy::Purge || kind == RecordKind::ScheduleIndex)
}

/// Whether the records of an actor come from a copy.
pub(super) fn is_from_copy(store: &Provisional, id: ActorId) -> io::Result<bool> {
    let Some(epoch_offset) = store.get_own(&keys::epoch_offset(id))? else {
        return Ok(false);
    };
    let epoch_offset: u64 = codec::decode(&epoch_offset).map_err(io::Error::other)?;
    // The offset may be from an earlier promotion, if the namespace was unpinned since.
    Ok(epoch_offset >= JUMP && store.get_own(&keys::promoted(id))?.is_some())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mark_of_an_inherited_namespace_keeps_its_bytes() {
        assert_eq!(inherited_mark("shop"), b"xshop inherited");
        let (switched, lost): (LostAt, LostAt) = (None, Some(WallMs(7)));
        assert_eq!(codec::encode(&switched).unwrap(), [1, 0]);
        assert_eq!(codec::encode(&lost).unwrap(), [1, 1, 7]);
    }
}
