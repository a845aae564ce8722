//! The steps of an owner in a split of its shard: it gives the slots away, and deletes what is left of their actors.
//!
//! Not here: the copy itself and the order of the steps (`clinch`).

use std::io;

use clinch_storage::GroupReader;
use clinch_types::{ActorId, codec, limit, planted};

use crate::Context;
use crate::split::slots::Given;
use crate::store::commit::{Commit, Write};
use crate::store::keys;
use crate::store::slot_set::SlotSet;

/// Records that one tick looks at, and about how many bytes.
const CLEAR_MAX: usize = 2048;
const CLEAR_BYTES: usize = 1 << 20;

/// What the splits of a shard have left to one ownership.
pub(crate) struct SplitState {
    /// The slots that have left this shard.
    given: Given,
    /// The last key of which [`Splitter::clear_given`] has looked at the record.
    cleared_upto: Vec<u8>,
}

impl SplitState {
    pub(crate) fn load(reader: &GroupReader) -> io::Result<Self> {
        Ok(Self {
            given: Given::load(reader)?,
            cleared_upto: Vec::new(),
        })
    }

    pub(crate) fn given(&self) -> &Given {
        &self.given
    }
}

/// The parts of a shard that a split needs.
pub(crate) struct Splitter<'a> {
    pub(crate) state: &'a mut SplitState,
    pub(crate) commit: &'a mut Commit,
    pub(crate) context: &'a Context,
}

impl Splitter<'_> {
    /// Gives slots to another shard. The ownership must end when the batch is committed.
    pub(crate) fn give_away(&mut self, slots: &SlotSet) {
        let mut given = Given {
            slots: slots.clone(),
            is_cleared: planted!("split-fires-twice"),
            epoch_offset: self.state.given.epoch_offset + 1,
        };
        given.slots.unite(&self.state.given.slots);
        self.write_given(given);
    }

    fn write_given(&mut self, given: Given) {
        let record = codec::encode(&given);
        self.commit
            .put_encoded(keys::given_slots(), record, "the slots given away");
        self.commit.end(ActorId::default());
        self.state.given = given;
    }

    /// Deletes records of actors whose slots have left, some with each tick.
    pub(crate) fn clear_given(&mut self) {
        if self.state.given.is_cleared || self.state.given.slots.is_empty() || self.commit.full() {
            return;
        }
        let page = self.context.reader.page(
            &self.state.cleared_upto,
            limit!("split.clear", CLEAR_MAX),
            CLEAR_BYTES,
        );
        let rows = match page {
            Ok(rows) => rows,
            Err(error) => return self.commit.unreadable(&error),
        };
        let is_last = rows.is_empty();
        if let Some((key, _)) = rows.last() {
            self.state.cleared_upto = key.to_vec();
        }
        for (key, value) in rows {
            if self.state.given.slots.has(&key, &value) {
                self.commit.write(key.to_vec(), Write::Delete);
            }
        }
        if is_last {
            let given = self.state.given.clone();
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
