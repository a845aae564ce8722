//! The names of all metrics of this crate.

/// How many times this node, as the leader of the control group, has swapped the leaders of two shards because of their load.
pub(crate) const LEADER_SWAPS: &str = "clinch_shard_leader_swaps_total";
/// Replicas that this node has or should have. A drain ends at 0.
pub(crate) const REPLICAS: &str = "clinch_replicas";
/// How many times this node took over a shard.
pub(crate) const OWNER_CHANGES: &str = "clinch_shard_owner_changes_total";
/// Seconds since the copy of a shard of another region last had everything that was acknowledged there.
pub(crate) const COPY_AGE: &str = "clinch_copy_age_seconds";
/// Spans of turns that were dropped, because the collector did not answer, was too slow or rejected them.
#[cfg(feature = "otlp")]
pub(crate) const SPANS_DROPPED: &str = "clinch_spans_dropped_total";
/// Lines of the log that were dropped, by `kind`: audit | other.
pub(crate) const LOG_LINES_DROPPED: &str = "clinch_log_lines_dropped_total";
/// Turns in one proposed entry.
pub(crate) const SHARD_BATCH_TURNS: &str = "clinch_shard_batch_turns";
/// Completed passes of the scrub over all replicas of this node.
pub(crate) const SCRUB_PASSES: &str = "clinch_scrub_passes_total";
/// The resident memory of the process without the pages of files, and its budget.
pub(crate) const MEMORY_USED: &str = "clinch_memory_used_bytes";
pub(crate) const MEMORY_BUDGET: &str = "clinch_memory_budget_bytes";
