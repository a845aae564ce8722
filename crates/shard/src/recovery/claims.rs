//! Gives a recovered shard the grants that it has lost, from the records of the other regions.
//!
//! Invariant: a region stores a grant before it uses it, and keeps it until it has a newer one. So the newest grant among all other
//! regions names every actor that lives in one of them.

use std::collections::BTreeMap;
use std::io;
use std::ops::Bound;

use bincode::{Decode, Encode};
use bytes::Bytes;
use clinch_storage::{Batch, GroupReader, Write};
use clinch_types::{ActorId, ClusterId, Grant, Homes, RegionId, codec};

use crate::regions::homes::GrantRecord;
use crate::regions::moves;
use crate::sends::admin::actor_record;
use crate::store::commit::Commit;
use crate::store::keys::{self, KeyHash};
use crate::store::kinds::{OnDiscard, RecordKind};
use crate::store::records::Prefix;
use crate::{Provisional, SlotSet, given_slots};

/// Grants in one page.
const PAGE_MAX: usize = 4096;
/// Records of one actor that are read at once. Each may have some KiB.
const ROWS_AT_ONCE: usize = 64;

/// Some grants that a shard knows.
#[derive(Debug, Default, Encode, Decode)]
pub struct ClaimsPage {
    /// Under the keys of [`RecordKind::Home`] and [`RecordKind::MovedTo`].
    grants: Vec<(Vec<u8>, GrantRecord)>,
    /// Where the next page begins.
    pub next: Option<Vec<u8>>,
}

impl ClaimsPage {
    /// The grants in these slots. `after` is empty at first. `unapplied` are the entries that the shard's own recovery will apply.
    ///
    /// # Errors
    /// When the store cannot be read, or a split has taken some of the slots.
    pub fn read(
        reader: &GroupReader,
        unapplied: &[Batch],
        (cluster, region): (ClusterId, RegionId),
        slots: &SlotSet,
        after: &[u8],
    ) -> io::Result<Self> {
        let store = Provisional::new(reader.clone());
        for mutation in unapplied.iter().flat_map(Batch::mutations) {
            let mutation = mutation.map_err(io::Error::other)?;
            let value = match mutation.write {
                Write::Put(value) | Write::PutFresh(value) => Some(value),
                Write::Delete => None,
            };
            store.put(mutation.key.to_vec(), 0, value);
        }
        let (kind, next_kind) = match RecordKind::of(after) {
            Some(RecordKind::Home) => (RecordKind::Home, None),
            Some(RecordKind::MovedTo) => (RecordKind::MovedTo, Some(RecordKind::Home)),
            _ => (RecordKind::Actor, Some(RecordKind::MovedTo)),
        };
        let start = Bound::Excluded(after.max(kind.prefix()));
        let rows = store.scan(start, Prefix::of_kind(kind).end(), PAGE_MAX, false)?;
        let mut grants = Vec::new();
        for (key, value) in rows.iter().filter(|(key, _)| slots.has(key, &[])) {
            if kind == RecordKind::Actor {
                // An import brings an actor to the home of its namespace without a grant for its key.
                let (id, grant) = (
                    keys::parse_actor(key)?,
                    Grant {
                        region,
                        generation: 1,
                    },
                );
                grants.extend(
                    (id.region() != region).then(|| (keys::moved_to(id), GrantRecord { cluster, grant })),
                );
                continue;
            }
            let record: GrantRecord = codec::decode(value).map_err(io::Error::other)?;
            grants.push((key.to_vec(), record));
            if kind == RecordKind::Home
                && record.grant.region == region
                && record.grant.generation > 1
                && let Some(id) = id_in(store.get(&keys::directory(hash_in(key)))?)
            {
                grants.push((keys::moved_to(id), record));
            }
        }
        if !given_slots(reader)?.common(slots).is_empty() {
            return Err(io::Error::other("it is being split"));
        }
        let next = match rows.get(PAGE_MAX - 1) {
            Some((last, _)) => Some(last.to_vec()),
            None => next_kind.map(|kind| kind.prefix().to_vec()),
        };
        Ok(Self { grants, next })
    }
}

fn id_in(value: Option<Bytes>) -> Option<ActorId> {
    ActorId::from_bytes(*value?.first_chunk()?).ok()
}

fn hash_in(home: &[u8]) -> KeyHash {
    KeyHash(home.last_chunk().map_or(0, |hash| u128::from_be_bytes(*hash)))
}

/// The newest grants that the other regions know.
pub struct Claims {
    cluster: ClusterId,
    me: RegionId,
    homes: Homes,
    newest: BTreeMap<Vec<u8>, Grant>,
}

impl Claims {
    /// For a shard of region `me`. Only the grants of this cluster count.
    pub fn new(cluster: ClusterId, me: RegionId, homes: Homes) -> Self {
        Self {
            cluster,
            me,
            homes,
            newest: BTreeMap::new(),
        }
    }

    /// Adds a page of another region.
    pub fn add(&mut self, page: ClaimsPage) {
        for (key, GrantRecord { cluster, grant }) in page.grants {
            let is_newer = self
                .newest
                .get(&key)
                .is_none_or(|known| known.generation < grant.generation);
            if cluster == self.cluster && grant.generation != Grant::PINNED && is_newer {
                self.newest.insert(key, grant);
            }
        }
    }

    /// Stores one grant if it is news. Returns `false` if none is left. Those of keys come first, because they delete actors.
    pub(super) fn apply_next(&mut self, commit: &mut Commit) -> io::Result<bool> {
        let Some((key, grant)) = self.newest.pop_last() else {
            return Ok(false);
        };
        let cluster = self.cluster;
        if let Some(own) = commit.get(&key)? {
            let own: GrantRecord = codec::decode(&own).map_err(io::Error::other)?;
            if own.cluster == cluster && own.grant.generation >= grant.generation {
                return Ok(true);
            }
        }
        let must_store = if RecordKind::Home.has(&key) {
            self.follow_key(commit, &key, grant)?
        } else {
            let id = keys::parse_actor(&key)?;
            // An arrival needs the call to go to the other region for its grant.
            let arrives = grant.region == self.me && commit.get(&keys::move_in(id))?.is_some();
            !arrives && commit.get(&keys::record(id))?.is_none()
        };
        if must_store {
            commit.put_encoded(key, codec::encode(&GrantRecord { cluster, grant }), "a grant");
        }
        Ok(true)
    }

    /// Deletes what a newer grant of a key has made obsolete. Returns whether to store the grant.
    fn follow_key(&self, commit: &mut Commit, key: &[u8], grant: Grant) -> io::Result<bool> {
        let by_key = [RecordKind::MoveInByKey.prefix(), &key[1..]].concat();
        if let Some(id) = id_in(commit.get(&by_key)?)
            && let Some(moved) = moves::moved_records(commit, id)?
            && moved.generation <= grant.generation
        {
            if moved.generation == grant.generation && grant.region == self.me {
                // The actor arrives again. With a stored grant, a call would create another one.
                return Ok(false);
            }
            moves::delete_moved_records(commit, &moved);
        }
        let Some(id) = commit.id_of(hash_in(key))? else {
            return Ok(true);
        };
        // Grants say nothing about a namespace whose copy was promoted.
        if actor_record(commit, id)?.is_none_or(|actor| self.homes.pinned.contains_key(&actor.namespace)) {
            return Ok(false);
        }
        commit.delete(keys::move_out(id));
        if grant.region != self.me {
            delete_actor(commit, id, hash_in(key))?;
        }
        Ok(true)
    }
}

/// Deletes an actor that has moved away, or was destroyed, in the lost writes. Its sends may still have to arrive.
fn delete_actor(commit: &mut Commit, id: ActorId, hash: KeyHash) -> io::Result<()> {
    commit.delete(keys::record(id));
    commit.delete(keys::directory(hash));
    for kind in RecordKind::all()
        .filter(|kind| kind.on_discard() == OnDiscard::DeleteAll && *kind != RecordKind::Send)
    {
        let (range, mut after) = (Prefix::of_actor(kind, id), None::<Bytes>);
        loop {
            let start = after.as_deref().map_or(range.start(), Bound::Excluded);
            let rows = commit.scan(start, range.end(), ROWS_AT_ONCE)?;
            let Some((last, _)) = rows.last() else { break };
            after = Some(last.clone());
            for (key, value) in rows {
                if let Some(schedule) = keys::schedule_in_list(&key, &value) {
                    commit.delete(schedule);
                }
                commit.delete(key.to_vec());
            }
        }
    }
    Ok(())
}
