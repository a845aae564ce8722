//! Counts the namespaces that have a limit, in the shards that this node owns.
//!
//! Not here: the sums over all shards, and refusing turns (`health`).

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use clinch_raft::Group;
use clinch_shard::space::UsageCount;
use tokio::time::Instant;

use super::LocalReplicas;

/// Pause between two rounds.
const PAUSE: Duration = Duration::from_secs(2);
/// After each page, the count pauses this many times longer than the page took.
const PAUSE_PER_WORK: u32 = 19;

/// Runs until the node stops.
pub(super) async fn run(replicas: Arc<LocalReplicas>) {
    // What each shard had written, and the version of the cluster state, before its last count.
    let mut counted = BTreeMap::new();
    loop {
        tokio::time::sleep(PAUSE).await;
        let Some(state) = replicas
            .control
            .state()
            .filter(|state| !state.namespace_limits.is_empty())
        else {
            continue;
        };
        for (shard, group) in replicas.open_groups() {
            let now = (group.reader.written(), state.version);
            if replicas.owners.of(shard) != Some(replicas.config.node)
                || !state.has_slots(shard)
                || counted.get(&shard) == Some(&now)
            {
                continue;
            }
            match count(&group, UsageCount::of(state.namespace_limits.keys().cloned())).await {
                Ok(used) => {
                    replicas.dispatcher.health.usage.set_counted(shard, used);
                    counted.insert(shard, now);
                }
                Err(error) => {
                    crate::warn!(%shard, %error, "the namespaces of a shard could not be counted: their limits use the last count")
                }
            }
        }
    }
}

async fn count(group: &Group, mut count: UsageCount) -> io::Result<BTreeMap<String, u64>> {
    loop {
        let begun = Instant::now();
        if let Some(used) = count.step(&group.reader)? {
            return Ok(used);
        }
        tokio::time::sleep(begun.elapsed() * PAUSE_PER_WORK).await;
    }
}
