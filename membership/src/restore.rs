//! A cluster that is restored from a backup.

use bincode::{Decode, Encode};
use clinch_types::ClusterId;

/// How far a restore is.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Restore {
    /// The cluster of the backup.
    pub from: ClusterId,
}
