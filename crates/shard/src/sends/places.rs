//! The places for sends in flight. Queues that wait for an unreachable region have their own, so they delay no other send.
//!
//! Invariant: a queue changes between the two kinds only while it is neither ready nor in flight.
//! Not here: sharing the places of one kind among senders and targets (`ready`).

use std::collections::BTreeSet;

use clinch_types::ActorId;

use super::outbox::QueueId;
use super::ready::Ready;

/// The queues with a send that may leave, or is in flight.
#[derive(Default)]
pub(super) struct Places {
    usual: Ready,
    of_cut_off: Ready,
    /// The queues whose first send has found its region unreachable.
    cut_off: BTreeSet<QueueId>,
}

impl Places {
    /// The places that a queue uses.
    pub(super) fn of(&mut self, queue: QueueId) -> &mut Ready {
        match self.is_cut_off(queue) {
            true => &mut self.of_cut_off,
            false => &mut self.usual,
        }
    }

    /// The next queue, if so many sends of each kind may be in flight.
    pub(super) fn pop(&mut self, places: usize) -> Option<QueueId> {
        self.usual.pop(places).or_else(|| self.of_cut_off.pop(places))
    }

    pub(super) fn is_cut_off(&self, queue: QueueId) -> bool {
        self.cut_off.contains(&queue)
    }

    pub(super) fn set_cut_off(&mut self, queue: QueueId, is_cut_off: bool) {
        match is_cut_off {
            true => self.cut_off.insert(queue),
            false => self.cut_off.remove(&queue),
        };
    }

    /// The queues of a sender that wait for a region.
    pub(super) fn cut_off_of(&self, source: ActorId) -> impl Iterator<Item = &QueueId> {
        self.cut_off.range((source, 0)..=(source, u128::MAX))
    }
}
