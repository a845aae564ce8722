//! Names of this crate's metrics.

/// Counter: turns seen blocking their shard's thread.
pub(crate) const TURNS_BLOCKING: &str = "clinch_turns_blocking_total";
/// Gauge: sends that have not arrived, by `status` (waiting | failed), `target` (an actor type), `action` and `cause`.
pub(crate) const SENDS_UNDELIVERED: &str = "clinch_sends_undelivered";
