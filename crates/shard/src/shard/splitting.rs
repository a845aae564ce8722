//! The part of an owner in a split of its shard: it records what changes during the copy, gives the slots away, and deletes what
//! is left of their actors.
//!
//! Not here: the copy itself and the order of the steps (`clinch`).

use std::sync::Arc;

use clinch_types::{ActorId, codec, limit, planted};
use tokio::sync::oneshot;

use super::Shard;
use crate::split::slots::Given;
use crate::store::changes::Changes;
use crate::store::commit::Write;
use crate::store::keys;
use crate::store::slot_set::SlotSet;

/// Records that one tick looks at, and about how many bytes.
const CLEAR_MAX: usize = 2048;
const CLEAR_BYTES: usize = 1 << 20;

impl Shard {
    /// Records from now on which keys are written. `begun` gets the record when all earlier writes are applied: then the store can be
    /// copied.
    pub fn begin_copy(&mut self, begun: oneshot::Sender<Arc<Changes>>) {
        self.commit.record_changes(begun);
    }

    /// The slots that have left this shard. Calls for them must not be admitted.
    pub fn given(&self) -> &SlotSet {
        &self.given.slots
    }

    /// Gives slots to another shard, which must have all records of their actors. When the batch is committed, this ownership must
    /// end: the next one does not see the actors.
    pub fn give_away(&mut self, slots: &SlotSet) {
        let mut given = Given {
            slots: slots.clone(),
            is_cleared: planted!("split-fires-twice"),
            ahead: self.given.ahead + 1,
        };
        given.slots.unite(&self.given.slots);
        self.write_given(given);
    }

    fn write_given(&mut self, given: Given) {
        let record = codec::encode(&given);
        self.commit
            .put_encoded(keys::given(), record, "the slots given away");
        self.commit.end(ActorId::default());
        self.given = given;
    }

    /// Deletes records of actors whose slots have left, some with each tick.
    pub(super) fn clear_given(&mut self) {
        if self.given.is_cleared || self.given.slots.is_empty() || self.commit.full() {
            return;
        }
        let page = self
            .context
            .reader
            .page(&self.cleared_upto, limit!(CLEAR_MAX), CLEAR_BYTES);
        let rows = match page {
            Ok(rows) => rows,
            Err(error) => return self.commit.unreadable(&error),
        };
        let is_last = rows.is_empty();
        if let Some((key, _)) = rows.last() {
            self.cleared_upto = key.to_vec();
        }
        for (key, value) in rows {
            if self.given.slots.has(&key, &value) {
                self.commit.write(key.to_vec(), Write::Delete);
            }
        }
        if is_last {
            let given = self.given.clone();
            tracing::info!(shard = %self.context.id, "the records that a split has moved are deleted here");
            self.write_given(Given {
                is_cleared: true,
                ..given
            });
        } else if self.commit.has_pending() {
            self.commit.end(ActorId::default());
        }
    }
}
