//! Names of this crate's metrics.

/// Counter: turns seen blocking their shard's thread.
pub(crate) const TURNS_BLOCKING: &str = "node.turns.blocking.count";
/// Gauge: sends that have not arrived, by `status` (waiting | failed), `target` (an actor type), `action` and `cause`.
pub(crate) const SENDS_UNDELIVERED: &str = "node.sends.undelivered.count";
