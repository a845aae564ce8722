//! Counts the data of the shards that this node owns. The control leader asks for it, and splits a shard that has too much.
//!
//! Counting reads a whole shard, at the rate of a moving one. So a shard is counted only when it may have passed the limit: when all
//! shards together take that much of the disk, and later when it has been written enough since the last count.
//! Not here: what follows from the sizes (`clinch_membership::size`).

use clinch_membership::ClusterState;
use clinch_membership::size::ShardSize;
use clinch_raft::Group;
use clinch_shard::{SlotSet, given_slots};
use clinch_types::ShardId;

use super::LocalReplicas;
use crate::driver::sizes::Count;

impl LocalReplicas {
    /// Counts shards whenever the control leader asks for their sizes.
    pub(crate) async fn count_sizes(&self) {
        let sizes = self.control.sizes();
        let mut limits = sizes.limit.subscribe();
        while limits.changed().await.is_ok() {
            let limit = *limits.borrow_and_update();
            let Some(state) = self.control.state() else {
                continue;
            };
            let owned = |shard: &ShardId| self.owners.of(*shard) == Some(self.config.node);
            sizes.counts.lock().retain(|shard, _| owned(shard));
            // During a split, some data are in two shards.
            if state.split.is_some() || !self.parts.storage.state_bytes().is_ok_and(|bytes| bytes > limit) {
                continue;
            }
            for (shard, group) in self.open_groups() {
                let (known, written) = (sizes.counts.lock().get(&shard).copied(), group.reader.written());
                let is_due =
                    known.is_none_or(|count| count.is_outdated(state.slots_of(shard), written, limit));
                if !owned(&shard) || !is_due {
                    continue;
                }
                match self.size_of(shard, &group, &state).await {
                    Ok(size) => {
                        if size.bytes > limit && !size.can_be_halved() {
                            crate::info!(
                                %shard, bytes = size.bytes,
                                "a shard is larger than `cluster.split-above-mib`, but a split would not help: few actors have most of its data"
                            );
                        }
                        sizes.counts.lock().insert(shard, Count { size, written });
                    }
                    Err(error) => crate::debug!(%shard, %error, "the data of a shard could not be counted"),
                }
            }
        }
    }

    async fn size_of(
        &self,
        shard: ShardId,
        group: &Group,
        state: &ClusterState,
    ) -> anyhow::Result<ShardSize> {
        let given = given_slots(&group.reader)?;
        let leaving: SlotSet = state.leaving_slots(shard).into_iter().collect();
        let mut size = ShardSize {
            bytes: 0,
            leaving: 0,
            slots: state.slots_of(shard),
        };
        let mut walk = group.reader.walk();
        loop {
            let page = walk.page()?;
            if page.is_empty() {
                return Ok(size);
            }
            let mut read = 0;
            for (key, value) in page {
                let bytes = key.len() + value.len();
                read += bytes;
                // What an earlier split has moved is still being deleted here.
                if given.has(&key, &value) {
                    continue;
                }
                size.bytes += bytes as u64;
                if leaving.has(&key, &value) {
                    size.leaving += bytes as u64;
                }
            }
            self.parts.dispatcher.pace().sent(read).await;
        }
    }
}
