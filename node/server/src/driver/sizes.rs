//! The sizes of the shards that this node owns, as last counted.
//!
//! Not here: counting (`replicas::sizes`), asking for the sizes (`control::split`).

use std::collections::BTreeMap;
use std::sync::Arc;

use clinch_membership::size::ShardSize;
use clinch_types::ShardId;
use parking_lot::Mutex;
use tokio::sync::watch;

/// A shard is not counted again before this part of the limit has been written to it.
const WRITTEN_MIN: u64 = 8;

/// The sizes of the shards that this node owns. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Sizes {
    pub(crate) counts: Arc<Mutex<BTreeMap<ShardId, Count>>>,
    /// The limit that the control leader has named last.
    pub(crate) limit: watch::Sender<u64>,
}

/// The size of a shard, and the bytes that had been written to it when the count began.
#[derive(Clone, Copy)]
pub(crate) struct Count {
    pub(crate) size: ShardSize,
    pub(crate) written: u64,
}

impl Default for Sizes {
    fn default() -> Self {
        Self {
            counts: Arc::default(),
            limit: watch::channel(u64::MAX).0,
        }
    }
}

impl Sizes {
    /// The sizes known so far. Shards that may have more than `limit` bytes are counted from now on.
    pub(crate) fn ask(&self, limit: u64) -> BTreeMap<ShardId, ShardSize> {
        self.limit.send_replace(limit);
        let counts = self.counts.lock();
        counts.iter().map(|(shard, count)| (*shard, count.size)).collect()
    }
}

impl Count {
    /// Whether the shard may have passed the limit since.
    pub(crate) fn is_outdated(&self, slots: u16, written: u64, limit: u64) -> bool {
        let since = written.saturating_sub(self.written);
        self.size.slots != slots || since >= limit / WRITTEN_MIN && self.size.bytes + since > limit
    }
}
