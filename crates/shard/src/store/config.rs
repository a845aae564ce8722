//! Limits of the batches that a shard makes.
//!
//! Not here: applying the limits (`commit`).

use serde::{Deserialize, Serialize};

/// How effects are packed into log entries.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "kebab-case")]
pub struct ProposerConfig {
    /// Most turns in one entry. Default: 512.
    pub batch_turns_max: usize,
    /// Bytes at which an entry is full. One large turn may exceed it. More than 1 MiB counts as 1 MiB. Default: 256 KiB.
    pub batch_bytes_max: usize,
    /// Most calls that may wait for a shard. Default: 16,384.
    pub queue_max: usize,
}

impl Default for ProposerConfig {
    fn default() -> Self {
        Self {
            batch_turns_max: 512,
            batch_bytes_max: 256 << 10,
            queue_max: 16_384,
        }
    }
}
