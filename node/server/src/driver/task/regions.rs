//! Changes that other regions cause: the records of copies, and what this region has of a namespace that another one has taken over.
//!
//! Not here: the changes themselves (`clinch-shard`), who asks for them (`crate::replicas::copies`).

use clinch_shard::{CopyPart, DiscardStep, Shard, SwitchStep};

use super::{Role, ShardTask};
use crate::driver::Stored;

impl ShardTask {
    pub(super) fn store_copy(&mut self, part: CopyPart, done: Stored) {
        if let Some(owner) = self.free_owner() {
            owner.store_copy(part, done);
        }
    }

    pub(super) fn discard(&mut self, step: DiscardStep, done: Stored) {
        if let Some(owner) = self.free_owner() {
            owner.discard(step, done);
        }
    }

    pub(super) fn switch(&mut self, step: &SwitchStep, done: Stored) {
        if let Some(owner) = self.free_owner() {
            step.take(owner, done);
        }
    }

    /// The owner, unless it is about to give actors or the shard away.
    pub(super) fn free_owner(&mut self) -> Option<&mut Shard> {
        let is_free = self.hand_over.is_none() && self.giving.is_none();
        match &mut self.role {
            Role::Owner { owner, .. } if is_free => Some(owner),
            _ => None,
        }
    }
}
