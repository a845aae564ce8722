//! The connections of an actor that moves to another region. Their records move with the actor, and the new region loads them as a
//! new owner does. The sockets stay at their gateways.
//!
//! Invariant: while the records are under way, no subscription changes and no connection ends here.
//! Not here: the move itself (`shard::regions::move_out`), loading the records (`loading`).

use std::io;
use std::sync::Arc;

use clinch_types::{ActorId, ConnId, ConnItem, Grant, wire};

use super::delivery::AGAIN;
use super::loading::stored;
use super::subscribers::{Deliveries, Subscriber};
use crate::connections::Connections;
use crate::store::commit::Commit;
use crate::store::kinds::{OnMove, RecordKind};

/// The records of the connections of an actor, and of their events.
pub(crate) fn conn_rows(commit: &Commit, actor: ActorId) -> io::Result<Vec<(Vec<u8>, Vec<u8>)>> {
    let mut rows = Vec::new();
    for kind in RecordKind::all().filter(|kind| kind.on_move() == OnMove::SendWithConnections) {
        let found = stored(commit, kind, Some(actor))?;
        rows.extend(found.into_iter().map(|(key, value)| (key.into(), value.into())));
    }
    Ok(rows)
}

impl Connections<'_> {
    /// Deletes the connections of an actor that leaves with this batch. After its commit, the gateways poll in the new region.
    pub(crate) fn move_conns_out(&mut self, actor: ActorId, grant: Grant) -> io::Result<()> {
        for (key, _) in conn_rows(self.commit, actor)? {
            self.commit.delete(key);
        }
        for conn in self.table.by_actor.remove(&actor).unwrap_or_default().conns {
            self.seats.remove(actor, conn);
            let poll = match self.table.subscribers.get_mut(&conn) {
                Some(&mut Subscriber {
                    relay: Some((relay, _)),
                    due,
                    ..
                }) => self.remove_relay(relay, due),
                subscriber => subscriber.and_then(|subscriber| subscriber.poll.take()),
            };
            if let Some(poll) = poll {
                self.commit
                    .answer_after(self.commit.horizon(), poll, Err(wire::redirect_error(grant)));
            }
            self.remove_subscriber(conn);
        }
        Ok(())
    }

    /// Ends connections that cannot move. Clients connect again, and then reach the region that has the actor.
    pub(crate) fn close_conns_of(&mut self, actor: ActorId, reason: &str) {
        let conns: Vec<ConnId> = match self.table.by_actor.get(&actor) {
            Some(of_actor) => of_actor.conns.iter().copied().collect(),
            None => return,
        };
        let closed: Vec<ConnId> = conns
            .into_iter()
            .filter(|conn| self.begin_close(*conn, AGAIN, reason))
            .collect();
        if closed.is_empty() {
            return;
        }
        let reason = reason.to_owned();
        let items = vec![(Arc::new(ConnItem::Close { code: AGAIN, reason }), closed)];
        let version = u64::MAX;
        self.commit.end_with(
            actor,
            crate::Release::Deliver(Deliveries {
                actor,
                version,
                items,
            }),
        );
    }
}
