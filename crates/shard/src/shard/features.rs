//! Lends each feature the parts of the shard that it needs, and passes the requests of the driver on to it.
//!
//! Invariant: a feature is a type outside this folder, so it can reach nothing but what it gets here.
//! Not here: the rules of the features (`crate::split`).

use std::sync::Arc;

use tokio::sync::oneshot;

use super::Shard;
use crate::split::splitting::Splitter;
use crate::{Changes, SlotSet};

impl Shard {
    pub(super) fn splitter(&mut self) -> Splitter<'_> {
        Splitter {
            state: &mut self.split,
            commit: &mut self.commit,
            context: &self.context,
        }
    }

    /// Records from now on which keys are written. `begun` gets the record when all earlier writes are applied: then the store can be
    /// copied.
    pub fn begin_copy(&mut self, begun: oneshot::Sender<Arc<Changes>>) {
        self.commit.record_changes(begun);
    }

    /// The slots that have left this shard. Calls for them must not be admitted.
    pub fn given(&self) -> &SlotSet {
        &self.split.given().slots
    }

    /// Gives slots to another shard, which must have all records of their actors. When the batch is committed, this ownership must
    /// end: the next one does not see the actors.
    pub fn give_away(&mut self, slots: &SlotSet) {
        self.splitter().give_away(slots);
    }
}
