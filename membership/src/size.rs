//! Which shard has so much data that it should be split.
//!
//! Not here: counting the data (`clinch`, `sizes`), the split itself (`split`).

use std::collections::BTreeMap;

use bincode::{Decode, Encode};
use clinch_types::ShardId;

use crate::state::{ClusterState, ShardPlacement};

/// The data of a shard, as its owner has counted them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub struct ShardSize {
    /// Bytes of all keys and values.
    pub bytes: u64,
    /// Bytes of them that would go to the new shard of a split.
    pub leaving: u64,
    /// The number of slots that the shard had. After a split the count is out of date.
    pub slots: u16,
}

impl ShardSize {
    /// Whether a split gives each shard at least a quarter of the data. It does not if a few actors have most of them.
    pub fn can_be_halved(&self) -> bool {
        self.leaving.min(self.bytes.saturating_sub(self.leaving)) >= self.bytes.div_ceil(4)
    }
}

impl ClusterState {
    /// The number of slots of a shard.
    pub fn slots_of(&self, shard: ShardId) -> u16 {
        let slots = self.table(shard).1.iter();
        u16::try_from(slots.filter(|at| **at == shard).count()).unwrap_or(u16::MAX)
    }

    /// The shard to split because it has more than `limit` bytes: the largest one for which a split helps. `None` while a shard is being
    /// split or replicas move. The cluster state accepts [`Command::BeginSplit`](crate::Command::BeginSplit) for it.
    pub fn shard_too_large(&self, sizes: &BTreeMap<ShardId, ShardSize>, limit: u64) -> Option<ShardId> {
        let is_settled = |at: &ShardPlacement| at.actual == at.desired;
        if self.split.is_some() || !self.shards.values().all(is_settled) {
            return None;
        }
        let is_due = |(shard, size): &(&ShardId, &ShardSize)| {
            size.bytes > limit
                && size.can_be_halved()
                && size.slots == self.slots_of(**shard)
                && self.clone().begin_split(**shard).is_ok()
        };
        let due = sizes.iter().filter(is_due);
        due.max_by_key(|(_, size)| size.bytes).map(|(shard, _)| *shard)
    }
}
