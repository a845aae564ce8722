//! The names of all metrics of this crate.

/// How many times this node, as the leader of the control group, has swapped the leaders of two shards because of their load.
pub(crate) const LEADER_SWAPS: &str = "node.shard.leader.swaps";
/// Replicas that this node has or should have. A drain ends at 0.
pub(crate) const REPLICAS: &str = "node.replicas.count";
/// How many times this node took over a shard.
pub(crate) const OWNER_CHANGES: &str = "node.shard.owner.changes";
/// Seconds since the copy of a shard of another region last had everything that was acknowledged there.
pub(crate) const COPY_AGE: &str = "node.copy.age.seconds";
/// Spans of turns that were dropped, because the collector did not answer or was too slow.
#[cfg(feature = "otlp")]
pub(crate) const SPANS_DROPPED: &str = "node.spans.dropped.count";
/// Turns in one proposed entry.
pub(crate) const SHARD_BATCH_TURNS: &str = "node.shard.batch.turns";
/// Completed passes of the scrub over all replicas of this node.
pub(crate) const SCRUB_PASSES: &str = "node.scrub.passes";
/// The resident memory of the process without the pages of files, and its budget.
pub(crate) const MEMORY_USED: &str = "node.memory.used.bytes";
pub(crate) const MEMORY_BUDGET: &str = "node.memory.budget.bytes";
