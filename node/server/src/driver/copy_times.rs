//! How fresh the copies are that this node keeps of shards in other regions. Stale reads from a copy depend on it.
//!
//! Not here: keeping the copies (`replicas::copies`).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use clinch_types::ShardId;
use parking_lot::Mutex;
use tokio::time::Instant;

/// A shard of this region, and the shard of another one that it copies.
pub(crate) type Pair = (ShardId, ShardId);

/// When each copy last had everything that its source had acknowledged. Cheap to clone.
#[derive(Debug, Clone, Default)]
pub(crate) struct CopyTimes(Arc<Mutex<BTreeMap<Pair, Instant>>>);

impl CopyTimes {
    /// The age of a copy.
    pub(crate) fn age(&self, to: ShardId, from: ShardId) -> Option<Duration> {
        self.0.lock().get(&(to, from)).map(Instant::elapsed)
    }

    /// Notes that a copy has everything that its source had acknowledged at this time.
    pub(crate) fn note(&self, pair: Pair, at: Instant) {
        self.0.lock().insert(pair, at);
    }

    /// Forgets all other copies.
    pub(crate) fn keep_only(&self, pairs: &BTreeSet<Pair>) {
        self.0.lock().retain(|pair, _| pairs.contains(pair));
    }
}
