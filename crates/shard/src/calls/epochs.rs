//! The epochs of the actors of a shard, as answers name them.
//!
//! Invariant: the epoch of an actor grows with each of its owners, also when it comes from another region.
//! Not here: how an actor gets its offset (`shard::regions::move_in`, `regions::copies::promote`).

use std::collections::BTreeMap;

use clinch_types::{ActorId, CallMeta, Epoch, ShardId, Version};

/// The epoch of an ownership, and the epoch offsets of its actors.
#[derive(Clone, Copy)]
pub(crate) struct Epochs<'a> {
    pub(crate) shard: ShardId,
    pub(crate) epoch: Epoch,
    pub(crate) offsets: &'a BTreeMap<ActorId, u64>,
}

impl Epochs<'_> {
    /// The epoch of an actor.
    pub(crate) fn of(self, id: ActorId) -> Epoch {
        Epoch(self.epoch.0 + self.offsets.get(&id).copied().unwrap_or(0))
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
