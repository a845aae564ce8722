//! All metrics of this crate.

/// Seconds that one write and sync of the log took.
pub(crate) const LOG_SYNC_SECONDS: &str = "clinch_storage_log_sync_duration_seconds";
/// Bytes in one write of the log.
pub(crate) const LOG_BATCH_BYTES: &str = "clinch_storage_log_batch_bytes";
/// Keys written to the state store by checkpoints.
pub(crate) const CHECKPOINT_KEYS: &str = "clinch_storage_checkpoint_keys_total";
/// How often the storage was poisoned (0 or 1 per process).
pub(crate) const POISONED: &str = "clinch_storage_failures_total";
/// Snapshots installed.
pub(crate) const SNAPSHOT_INSTALLS: &str = "clinch_storage_snapshot_installs_total";
/// Counter: damaged state stores and logs that were set aside at the start.
pub(crate) const REPAIRS: &str = "clinch_storage_repairs_total";
