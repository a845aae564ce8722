//! How far a namespace is in changing its regions while they all run: it switches to its copy, or is unpinned.
//!
//! Not here: the order of the stages (`clinch-membership`), what a shard does in each (`clinch-shard`).

use bincode::{Decode, Encode};

use crate::RegionId;

/// The last change of a namespace's regions. The format is on disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub struct Switch {
    /// The step with which it has begun.
    pub id: u64,
    /// Grows with each stage, over all switches of the namespace. Unlike the version of the cluster state, it survives a restore.
    pub step: u64,
    /// How far it is.
    pub stage: SwitchStage,
    /// The region that gives its actors away, or to which the namespace was pinned.
    pub from: RegionId,
    /// The region that gets them. `None` if the namespace is unpinned.
    pub to: Option<RegionId>,
}

/// A switch to the copy has the first three stages, and unpinning the next two.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub enum SwitchStage {
    /// Moves of single actors end, and the copy catches up.
    Preparing,
    /// The old home stops serving, and the copy gets its last writes.
    Closing,
    /// The copy is promoted, and then the old home deletes its records.
    Clearing,
    /// The other regions learn which keys the home has.
    Granting,
    /// The same for the last keys, while calls for unknown keys wait.
    Sealing,
    /// It has ended as planned.
    Done,
    /// It has ended early.
    Cancelled,
}

impl Switch {
    /// Whether it has not ended.
    pub fn is_under_way(&self) -> bool {
        !matches!(self.stage, SwitchStage::Done | SwitchStage::Cancelled)
    }

    /// The generation of the grants that unpinning gives. The id is a time in milliseconds, so no earlier grant has reached it.
    pub fn generation(&self) -> u64 {
        self.id << 16
    }
}
