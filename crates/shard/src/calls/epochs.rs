//! The epochs of the actors of a shard, as answers name them.
//!
//! Invariant: the epoch of an actor grows with each of its owners, also when it comes from another region.
//! Not here: how an actor gets its offset (`shard::regions::move_in`, `regions::copies::promote`).

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use clinch_types::{ActorId, CallMeta, Epoch, ShardId, Version, codec};
use parking_lot::Mutex;

use crate::Provisional;
use crate::store::commit::Commit;
use crate::store::keys;
use crate::store::kinds::RecordKind;
use crate::store::records::Prefix;

/// Most offsets that are kept in memory.
const KNOWN_MAX: usize = 1 << 16;

/// For actors from other regions: the actor's epoch minus the shard's.
///
/// After a promotion each actor has one. So they are read when they are needed, and a new owner does not wait for all of them.
#[derive(Default)]
pub(crate) struct EpochOffsets {
    /// `None` while no actor of the shard has one.
    store: Option<Arc<Provisional>>,
    known: Mutex<BTreeMap<ActorId, u64>>,
}

impl EpochOffsets {
    pub(crate) fn load(commit: &Commit) -> io::Result<Self> {
        let all = Prefix::of_kind(RecordKind::EpochOffset);
        let has_some =
            commit.store().inheritance().is_some() || !commit.scan(all.start(), all.end(), 1)?.is_empty();
        Ok(Self {
            store: has_some.then(|| commit.shared_store()),
            known: Mutex::default(),
        })
    }

    pub(crate) fn of(&self, id: ActorId) -> u64 {
        let Some(store) = &self.store else { return 0 };
        let mut known = self.known.lock();
        if let Some(offset) = known.get(&id) {
            return *offset;
        }
        // A store that cannot be read wakes no actor either, and ends the ownership.
        let Ok(stored) = store.get(&keys::epoch_offset(id)) else {
            return 0;
        };
        let offset = stored.and_then(|bytes| codec::decode::<u64>(&bytes).ok());
        if known.len() >= KNOWN_MAX {
            known.clear();
        }
        *known.entry(id).or_insert(offset.unwrap_or(0))
    }

    /// Stores the offset of an actor that has arrived.
    pub(crate) fn set(&mut self, commit: &mut Commit, id: ActorId, offset: u64) {
        commit.put_encoded(keys::epoch_offset(id), codec::encode(&offset), "an epoch");
        self.store = Some(commit.shared_store());
        self.known.get_mut().remove(&id);
    }

    /// The actor leaves, or is destroyed.
    pub(crate) fn forget(&mut self, commit: &mut Commit, id: ActorId) {
        if self.of(id) > 0 {
            commit.delete(keys::epoch_offset(id));
            self.known.get_mut().remove(&id);
        }
    }
}

/// The epoch of an ownership, and the epoch offsets of its actors.
#[derive(Clone, Copy)]
pub(crate) struct Epochs<'a> {
    pub(crate) shard: ShardId,
    pub(crate) epoch: Epoch,
    pub(crate) offsets: &'a EpochOffsets,
}

impl Epochs<'_> {
    /// The epoch of an actor.
    pub(crate) fn of(self, id: ActorId) -> Epoch {
        Epoch(self.epoch.0 + self.offsets.of(id))
    }

    pub(crate) fn call_meta(self, id: ActorId, version: Version, created: bool) -> CallMeta {
        CallMeta {
            actor: id,
            shard: self.shard,
            epoch: self.of(id),
            version,
            created,
        }
    }
}
