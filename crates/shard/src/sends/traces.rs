//! The spans of the turns whose sends are on their way, so that the spans of the targets link to them.
//!
//! Invariant: only in memory, and only for sends in the outbox. After a change of owner, a send arrives without a link.

use std::collections::BTreeMap;

use clinch_types::sends::SendId;
use clinch_types::{ActorId, TraceContext};

/// See the module.
#[derive(Default)]
pub(super) struct SendTraces(BTreeMap<SendId, TraceContext>);

impl SendTraces {
    pub(super) fn add(&mut self, id: SendId, sender: Option<TraceContext>) {
        self.0.extend(sender.map(|sender| (id, sender)));
    }

    /// The context for the call that carries these sends.
    pub(super) fn of(&self, source: ActorId, numbers: impl Iterator<Item = u64>) -> Option<TraceContext> {
        let senders = numbers.filter_map(|number| self.0.get(&SendId { source, number }).copied());
        let mut senders = Vec::from_iter(senders);
        senders.dedup();
        clinch_actor::trace::of_batch(&senders)
    }

    pub(super) fn forget(&mut self, source: ActorId, numbers: impl Iterator<Item = u64>) {
        for number in numbers {
            self.0.remove(&SendId { source, number });
        }
    }
}
