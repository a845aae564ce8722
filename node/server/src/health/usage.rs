//! The sizes of the namespaces that have a limit, in this region.
//!
//! The owner of each shard counts its part now and then, adds what turns write meanwhile, and reports the result to the other nodes.
//! Not here: counting (`replicas::usage`).

use std::collections::{BTreeMap, BTreeSet};

use arc_swap::ArcSwap;
use clinch_membership::ClusterState;
use clinch_types::ShardId;
use parking_lot::Mutex;

/// Bytes by shard and namespace.
pub(super) type ShardUsage = BTreeMap<ShardId, BTreeMap<String, u64>>;

/// See the module.
#[derive(Default)]
pub(crate) struct Usage {
    limits: ArcSwap<BTreeMap<String, u64>>,
    known: Mutex<Known>,
}

#[derive(Default)]
struct Known {
    shards: ShardUsage,
    owned: BTreeSet<ShardId>,
}

impl Usage {
    /// Takes the limits of a cluster state.
    pub(crate) fn follow(&self, state: &ClusterState) {
        let limits = state.namespace_limits.clone();
        for used in self.known.lock().shards.values_mut() {
            used.retain(|name, _| limits.contains_key(name));
        }
        self.limits.store(limits.into());
    }

    pub(super) fn limit(&self, namespace: &str) -> Option<u64> {
        self.limits.load().get(namespace).copied()
    }

    /// The size of a namespace that has a limit.
    pub(crate) fn of(&self, namespace: &str) -> u64 {
        self.known
            .lock()
            .shards
            .values()
            .filter_map(|used| used.get(namespace))
            .sum()
    }

    pub(super) fn add(&self, shard: ShardId, namespace: &str, bytes: i64) {
        let mut known = self.known.lock();
        let used = known
            .shards
            .entry(shard)
            .or_default()
            .entry(namespace.to_owned())
            .or_default();
        *used = used.saturating_add_signed(bytes);
    }

    /// Sets the shards for which this node reports.
    pub(crate) fn set_owned(&self, owned: BTreeSet<ShardId>) {
        self.known.lock().owned = owned;
    }

    pub(crate) fn set_counted(&self, shard: ShardId, used: BTreeMap<String, u64>) {
        self.known.lock().shards.insert(shard, used);
    }

    pub(super) fn owned(&self) -> ShardUsage {
        let known = self.known.lock();
        known
            .owned
            .iter()
            .filter_map(|shard| Some((*shard, known.shards.get(shard)?.clone())))
            .collect()
    }

    pub(super) fn learn(&self, reported: ShardUsage) {
        let Known { shards, owned } = &mut *self.known.lock();
        shards.extend(reported.into_iter().filter(|(shard, _)| !owned.contains(shard)));
    }
}
