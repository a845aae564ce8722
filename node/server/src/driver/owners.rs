//! The owner of each shard, as far as the replicas on this node know.
//!
//! Not here: the owners that other nodes know (`clinch-client`, the routes).

use std::collections::BTreeMap;
use std::sync::Arc;

use clinch_types::{Epoch, NodeId, ShardId};
use parking_lot::Mutex;
use tokio::sync::watch;

/// The owners by shard, and a signal for each change. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Owners {
    known: Arc<Mutex<BTreeMap<ShardId, (NodeId, Epoch)>>>,
    changes: watch::Sender<u64>,
}

impl Default for Owners {
    fn default() -> Self {
        Self {
            known: Arc::default(),
            changes: watch::channel(0).0,
        }
    }
}

impl Owners {
    /// The known owners.
    pub(crate) fn all(&self) -> BTreeMap<ShardId, (NodeId, Epoch)> {
        self.known.lock().clone()
    }

    /// The known owner of a shard.
    pub(crate) fn of(&self, shard: ShardId) -> Option<NodeId> {
        self.known.lock().get(&shard).map(|(node, _)| *node)
    }

    /// Counts the changes.
    pub(crate) fn changes(&self) -> watch::Receiver<u64> {
        self.changes.subscribe()
    }

    /// Records what a replica has learned: the owner of its shard, or that there is none.
    pub(crate) fn set(&self, shard: ShardId, owner: Option<(NodeId, Epoch)>) {
        let before = {
            let mut known = self.known.lock();
            match owner {
                Some(owner) => known.insert(shard, owner),
                None => known.remove(&shard),
            }
        };
        if before != owner {
            self.changes.send_modify(|count| *count += 1);
        }
    }
}
