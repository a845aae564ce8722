//! Keeps the records of connections from making a batch too long. Each change writes a whole record, and an actor may have thousands.
//!
//! A turn that changes too many is refused. A subscription waits for room. A close by the shard applies at once, and its record goes
//! first into the next batches. A destruction cannot wait, so it writes short records where the batch has no room.
//! Invariant: until a close is written, the store has every event that a later owner would deliver to the connection.

use std::collections::BTreeSet;

use clinch_actor::{ConnOp, Error};
use clinch_types::{ConnId, group, limit, limits};

use super::Connections;
use super::subscribers::Subscriber;

/// Size of a batch from which only turns add records to it. Every setting of `batch_bytes_max` counts such a batch as full.
pub(super) const ROOM: usize = 4 << 20;
/// Most bytes of a turn's state and of the records that it changes. With its effects and its answer they fit into a batch.
const TURN_MAX: usize = limits::STATE_MAX + (1 << 20);

impl Connections<'_> {
    pub(crate) fn has_room(&self) -> bool {
        self.commit.pending_bytes() < ROOM
    }

    /// A close waits only behind a full batch, also where a simulation lowers the limit. So no turn begins before it is written.
    fn has_room_for_close(&self) -> bool {
        !self.commit.full() || self.commit.pending_bytes() < limit!("connections.room", ROOM)
    }

    /// Writes the record of a closing connection, in this batch if it has room.
    pub(super) fn put_close(&mut self, conn: ConnId) {
        if self.has_room_for_close() {
            self.put_conn(conn);
        } else {
            self.table.unwritten.insert(conn);
        }
    }

    /// Fills a new batch with the closes that had no room.
    pub(crate) fn put_unwritten(&mut self) {
        while self.has_room_for_close()
            && let Some(conn) = self.table.unwritten.pop_first()
        {
            self.put_conn(conn);
        }
    }

    /// Refuses a turn whose records do not fit into a batch, beside an actor's state of `state` bytes.
    pub(crate) fn check_records(&self, ops: &[ConnOp], state: usize) -> Result<(), Error> {
        let changed = ops.iter().filter_map(|op| match op {
            ConnOp::State { conn, .. } | ConnOp::Close { conn, .. } => Some(conn),
            ConnOp::Message { .. } => None,
        });
        let changed: BTreeSet<_> = changed.collect();
        let stored = changed
            .iter()
            .filter_map(|conn| self.table.subscribers.get(*conn));
        let bytes = state + stored.map(record_bytes).sum::<usize>();
        if bytes <= TURN_MAX {
            return Ok(());
        }
        let message = format!(
            "the state of the actor and the connections that one turn changes or closes have {bytes} bytes, at most {TURN_MAX} are \
             allowed: spread the work over several turns"
        );
        Err(Error::new(group::ACTOR, "turn_too_large", message))
    }
}

/// Most bytes that the record takes in a batch, without a new state or a reason, which count as effects. A close ends each subscription.
fn record_bytes(subscriber: &Subscriber) -> usize {
    let (seat, events) = (&subscriber.seat, subscriber.subscriptions.iter());
    let subscriptions: usize = events
        .map(|(name, marks)| (name.len() + 12) * (marks.len() + 1))
        .sum();
    let params = seat.params.as_ref().map_or(0, bytes::Bytes::len);
    let subject = seat.subject.as_ref().map_or(0, String::len);
    96 + seat.path.len() + params + seat.state.len() + subject + subscriptions
}
