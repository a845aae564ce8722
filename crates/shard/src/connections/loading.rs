//! Loads the connections that earlier owners of the shard left, with the events that may have to be delivered again.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use clinch_actor::Audience;
use clinch_types::{ActorId, codec, planted};
use tokio::time::Instant;

use super::TOO_SLOW;
use super::delivery::{AGAIN, LOST};
use super::records::{self, ConnRecord};
use super::subscribers::{Phase, Subscriber};
use crate::connections::Connections;
use crate::store::commit::Commit;
use crate::store::kinds::RecordKind;
use crate::store::records::Prefix;

/// The records of this kind: those of one actor, or at the take-over those of all.
pub(super) fn stored(
    commit: &Commit,
    kind: RecordKind,
    only: Option<ActorId>,
) -> std::io::Result<Vec<(Bytes, Bytes)>> {
    let Some(actor) = only else {
        return commit.scan_all(kind);
    };
    let range = Prefix::of_actor(kind, actor);
    commit.scan(range.start(), range.end(), usize::MAX)
}

impl Connections<'_> {
    /// Loads the connections that earlier owners left, or only those of an actor that has come from another region. Leaves out
    /// those of actors that another region serves.
    pub(crate) fn load(
        &mut self,
        only: Option<ActorId>,
        is_elsewhere: impl Fn(&Commit, ActorId) -> std::io::Result<bool>,
    ) -> std::io::Result<()> {
        let bad = |what: &str| std::io::Error::new(std::io::ErrorKind::InvalidData, what.to_owned());
        let due = Instant::now() + LOST;
        let mut closing = Vec::new();
        let mut left = BTreeSet::new();
        for (key, _) in stored(self.commit, RecordKind::DisconnectMark, only)? {
            let mark = records::parse_conn(&key);
            left.insert(mark.ok_or_else(|| bad("mark of an ended connection"))?.1);
        }
        for (key, value) in stored(self.commit, RecordKind::Connection, only)? {
            let (actor, conn) = records::parse_conn(&key).ok_or_else(|| bad("key of a connection"))?;
            if is_elsewhere(self.commit, actor)? {
                // Its gateway learns with the next poll that it has ended.
                continue;
            }
            let record: ConnRecord =
                codec::decode(&value).map_err(|e| bad(&format!("record of connection {conn}: {e}")))?;
            let mut subscriber = Subscriber::new(actor, Arc::new(record.seat(conn)), record.opened, due);
            subscriber.awaits_gateway = true;
            for (event, mark) in record.subscriptions {
                subscriber.subscriptions.entry(event).or_default().push(mark);
            }
            match record.closing {
                Some((code, reason)) => {
                    // Some events of this connection are missing, so no event after the gap may be delivered.
                    if matches!(code, TOO_SLOW | AGAIN) || self.may_have_lost(actor) {
                        subscriber.phase = Phase::Closing(code, reason.clone());
                    }
                    closing.push((conn, code, reason));
                    if !left.contains(&conn) {
                        self.table.closing.push(conn);
                    }
                }
                None => self.seats.put(actor, subscriber.seat.clone()),
            }
            self.table.insert(conn, subscriber);
        }
        if !self.table.subscribers.is_empty() && !planted!("told-forgotten") {
            self.load_events(only)?;
        }
        // The events from before the close are delivered, and then the close.
        for (conn, code, reason) in closing {
            if let Some(subscriber) = self.table.subscribers.get_mut(&conn) {
                subscriber.phase = if left.contains(&conn) {
                    Phase::Gone
                } else {
                    Phase::Closing(code, reason.clone())
                };
                subscriber.push_close(self.table.places.draw(), code, reason);
            }
        }
        Ok(())
    }

    /// Adds the events of earlier owners to the queues of their connections.
    fn load_events(&mut self, only: Option<ActorId>) -> std::io::Result<()> {
        let bad = |what: &str| std::io::Error::new(std::io::ErrorKind::InvalidData, what.to_owned());
        for (key, value) in stored(self.commit, RecordKind::Events, only)? {
            let (actor, version) = records::parse_events(&key).ok_or_else(|| bad("key of an event"))?;
            let Some(of_actor) = self.table.by_actor.get_mut(&actor) else {
                continue;
            };
            let items = records::read_events(&value).map_err(|e| bad(&format!("events of {actor}: {e}")))?;
            of_actor.stored.push_back((version, value.len()));
            of_actor.stored_bytes += value.len();
            of_actor.delivered = version;
            for emitted in items {
                let (to, place, item) = (emitted.to(), self.table.places.draw(), Arc::new(emitted.item));
                let conns = match to {
                    Audience::One(conn) => of_actor.conns.range(conn..=conn),
                    Audience::Everyone | Audience::EveryoneBut(_) => of_actor.conns.range(..),
                };
                for conn in conns {
                    if let Some(subscriber) = self.table.subscribers.get_mut(conn)
                        && subscriber.hears(to, &item, version)
                    {
                        subscriber.push(version, place, item.clone());
                    }
                }
            }
        }
        Ok(())
    }
}
