//! Connections of the shard's actors, and what turns do with them: events, messages, changes of their state, closes.
//!
//! Invariant (G6, G8): an event or message goes to a gateway only after its turn is committed, in the order of the actor's
//! versions, and is kept until the gateway acknowledges it. What may have to be delivered again is in the store, so a new owner
//! continues where the old one ended. A connection that cannot get all of its events is closed; none is skipped silently.
//! Connections neither wake their actor nor keep it awake.
//! The folder also has their table in memory (`subscribers`), their records (`records`, `loading`), the polls of gateways (`delivery`, `relays`),
//! their limits (`capacity`, `batches`), their part in a move (`moves`), and the listeners in this process (`events`).
//! Not here: the turns that open, use and end connections (`shard::connection_hooks`), sockets (crate `clinch_gateway`).

mod batches;
mod capacity;
mod delivery;
pub(crate) mod events;
mod loading;
pub(crate) mod moves;
pub(crate) mod records;
mod relays;
pub(crate) mod subscribers;

use std::sync::Arc;

use clinch_actor::{Audience, ConnOp, ConnSeat, EventOut, Registry};
use clinch_types::{
    ActorError, ActorId, CallError, CallReply, ConnId, ConnItem, Version, codec, group, limits, planted,
};
use tokio::time::Instant;

use crate::PendingCall;
use crate::calls::Calls;
use crate::calls::epochs::Epochs;
use crate::connections::delivery::{AGAIN, EVENTS_LOST, LOST};
use crate::connections::records::{ConnRecord, EventItem, EventsRecord};
use crate::connections::subscribers::{ConnectionTable, Deliveries, OpenConnections, Phase, Subscriber};
use crate::runtime::actors::Actors;
use crate::store::commit::Commit;
use crate::store::keys;

/// Most bytes that may wait for a connection when another turn has something for it. With more, the client reads too slowly and
/// is disconnected.
const WAITING_MAX: usize = 4 << 20;
/// Most bytes of an actor's events in the store. Well above [`WAITING_MAX`], because many quick readers may each get their own messages.
const STORED_BYTES_MAX: usize = 32 << 20;
/// Most turns of an actor whose events are kept in the store, so that they can be delivered again. As many small events as fit into
/// [`WAITING_MAX`]: a busy actor has thousands of turns before a quick reader in another region can acknowledge the first.
const STORED_TURNS_MAX: usize = 65_536;
/// Number of stored turns from which it is worth checking which are still needed.
const STORED_TURNS_MIN: usize = 16;
/// Close code for a client that reads too slowly.
const TOO_SLOW: u16 = 1013;

/// The error for a connection that this owner does not know.
pub(crate) fn unknown(conn: ConnId) -> ActorError {
    let message = format!("there is no connection {conn}, it has ended");
    ActorError::new(group::ACTOR, "connection_ended", message)
}

/// The parts of a shard that its connections need.
pub(crate) struct Connections<'a> {
    pub(crate) table: &'a mut ConnectionTable,
    /// The same connections, as turns see them.
    pub(crate) seats: &'a OpenConnections,
    pub(crate) commit: &'a mut Commit,
    pub(crate) calls: &'a mut Calls,
    pub(crate) actors: &'a Actors,
    pub(crate) registry: &'a Registry,
    pub(crate) epochs: Epochs<'a>,
    pub(crate) has_newest_layout: &'a (dyn Fn() -> bool + Send + Sync),
}

impl Connections<'_> {
    /// Answers at once. Only for what does not depend on uncommitted turns.
    fn answer(&mut self, call: PendingCall, result: Result<CallReply, CallError>) {
        self.table
            .send_answer(self.calls, call.request, call.reply, result);
    }

    /// Opens a connection. Its record is written with the turn that is being committed.
    pub(crate) fn open_conn(&mut self, actor: ActorId, seat: ConnSeat) {
        let opened = self
            .actors
            .get(&actor)
            .map_or(0, |activation| activation.version.0 + 1);
        let (conn, due) = (seat.id, Instant::now() + LOST);
        let seat = Arc::new(seat);
        self.seats.put(actor, seat.clone());
        self.table.insert(conn, Subscriber::new(actor, seat, opened, due));
        self.put_conn(conn);
    }

    fn put_conn(&mut self, conn: ConnId) {
        let Some(subscriber) = self.table.subscribers.get(&conn) else {
            return;
        };
        let (actor, record) = (subscriber.actor, subscriber.record());
        self.table.unwritten.remove(&conn);
        self.put_conn_record(actor, conn, record);
    }

    fn put_conn_record(&mut self, actor: ActorId, conn: ConnId, mut record: ConnRecord) {
        if record.subject.0.is_some() && !(self.has_newest_layout)() {
            record.subject.0 = None;
        }
        match codec::encode(&record) {
            Ok(bytes) => self.commit.put_once(records::conn(actor, conn), bytes.into()),
            Err(error) => self
                .commit
                .fail(format!("a connection cannot be encoded: {error}")),
        }
    }

    /// Finds the recipients of the events and messages of an executed turn. Writes them to the store now, and returns them for
    /// delivery after the commit. `is_durable`: the turn is written. `is_last`: the actor is deleted in the same batch.
    pub(crate) fn prepare_deliveries(
        &mut self,
        actor: ActorId,
        version: Version,
        events: &[EventOut],
        ops: Vec<ConnOp>,
        is_durable: bool,
        is_last: bool,
    ) -> Option<Deliveries> {
        if !self.table.by_actor.contains_key(&actor) || (events.is_empty() && ops.is_empty()) {
            return None;
        }
        let mut emitted: Vec<EventItem> = events
            .iter()
            .map(|event| {
                let (name, args) = (event.name.clone(), event.args.to_vec());
                EventItem::new(event.to, ConnItem::Event { name, args })
            })
            .collect();
        let mut closed = Vec::new();
        for op in ops {
            match op {
                ConnOp::State { .. } if is_last => {}
                ConnOp::State { conn, state } => self.set_conn_state(actor, conn, state),
                ConnOp::Message { conn, text, data } => {
                    let data = data.into();
                    emitted.push(EventItem::new(
                        Audience::One(conn),
                        ConnItem::Message { text, data },
                    ));
                }
                ConnOp::Close { conn, code, reason } => closed.push((conn, code, reason)),
            }
        }
        let mut items = self.addressed(actor, version.0, &emitted);
        // What has no recipient is not stored: a subscription applies only to later turns. But a later owner takes a connection
        // whose close is not written as open.
        let mut heard = items.iter().map(|(_, conns)| !conns.is_empty());
        emitted.retain(|_| heard.next().unwrap_or(false) || !self.table.unwritten.is_empty());
        items.retain(|(_, conns)| !conns.is_empty());
        if is_durable && !emitted.is_empty() {
            self.store_events(actor, version.0, emitted);
        }
        for (conn, code, reason) in closed {
            if let Some(subscriber) = self.table.subscribers.get_mut(&conn) {
                subscriber.unsubscribe_all(version.0);
            }
            if self.begin_close(conn, code, &reason) {
                // The close commits with its turn. After the last turn, `drop_conns_of` writes it.
                if !is_last && self.table.unwritten.contains(&conn) {
                    self.put_conn(conn);
                }
                items.push((Arc::new(ConnItem::Close { code, reason }), vec![conn]));
            }
        }
        let version = version.0;
        (!items.is_empty()).then_some(Deliveries {
            actor,
            version,
            items,
        })
    }

    fn set_conn_state(&mut self, actor: ActorId, conn: ConnId, state: bytes::Bytes) {
        // A call without a socket has a connection that is not stored.
        let Some(subscriber) = self
            .table
            .subscribers
            .get_mut(&conn)
            .filter(|subscriber| subscriber.actor == actor)
        else {
            return;
        };
        subscriber.seat = Arc::new(ConnSeat {
            state,
            ..ConnSeat::clone(&subscriber.seat)
        });
        if subscriber.phase == Phase::Open {
            self.seats.put(actor, subscriber.seat.clone());
            self.put_conn(conn);
        }
    }

    /// The recipients of each item. They depend on the subscriptions at the version of the turn.
    fn addressed(
        &self,
        actor: ActorId,
        version: u64,
        emitted: &[EventItem],
    ) -> Vec<(Arc<ConnItem>, Vec<ConnId>)> {
        let Some(of_actor) = self.table.by_actor.get(&actor) else {
            return Vec::new();
        };
        let hears = |conn: &ConnId, to, item: &ConnItem| {
            let subscriber = self.table.subscribers.get(conn);
            subscriber.is_some_and(|subscriber| subscriber.hears(to, item, version))
        };
        emitted
            .iter()
            .map(|emitted| {
                let item = Arc::new(emitted.item.clone());
                let to = emitted.to();
                let heard = match to {
                    Audience::One(conn) => {
                        let subscriber = self.table.subscribers.get(&conn);
                        let is_open = subscriber
                            .is_some_and(|subscriber| subscriber.actor == actor && subscriber.is_open());
                        Vec::from_iter(is_open.then_some(conn))
                    }
                    Audience::Everyone | Audience::EveryoneBut(_) => of_actor
                        .conns
                        .iter()
                        .copied()
                        .filter(|conn| hears(conn, to, &item))
                        .collect(),
                };
                (item, heard)
            })
            .collect()
    }

    /// Stores the events of a turn, and deletes those that no connection needs any more.
    fn store_events(&mut self, actor: ActorId, version: u64, items: Vec<EventItem>) {
        let bytes = match codec::encode(&EventsRecord { items }) {
            Ok(bytes) => bytes,
            Err(error) => return self.commit.fail(format!("events cannot be encoded: {error}")),
        };
        let Some(of_actor) = self.table.by_actor.get_mut(&actor) else {
            return;
        };
        of_actor.stored.push_back((version, bytes.len()));
        of_actor.stored_bytes += bytes.len();
        self.commit.put(records::events(actor, version), bytes.into());
        let Some(of_actor) = self.table.by_actor.get(&actor) else {
            return;
        };
        if of_actor.stored.len() < STORED_TURNS_MIN && of_actor.stored_bytes < WAITING_MAX {
            return;
        }
        let needed = |conn: &ConnId| {
            self.table
                .subscribers
                .get(conn)?
                .waiting
                .front()
                .map(|(v, ..)| *v)
        };
        let needed = of_actor.conns.iter().filter_map(needed).min().unwrap_or(u64::MAX);
        while let Some(of_actor) = self.table.by_actor.get(&actor) {
            let Some(&(oldest, len)) = of_actor.stored.front() else {
                break;
            };
            let full = of_actor.stored.len() > STORED_TURNS_MAX || of_actor.stored_bytes > STORED_BYTES_MAX;
            // These are not in the queues yet, so a later owner may have to deliver them.
            if oldest > of_actor.delivered || (oldest >= needed && !full) {
                break;
            }
            if oldest >= needed {
                let behind = |conn: &&ConnId| {
                    let subscriber = self.table.subscribers.get(conn);
                    subscriber
                        .and_then(|subscriber| subscriber.waiting.front())
                        .is_some_and(|(v, ..)| *v <= oldest)
                };
                let slow: Vec<ConnId> = of_actor.conns.iter().filter(behind).copied().collect();
                for conn in slow {
                    self.close_slow(conn);
                }
            }
            // A gap must not be committed before the closes that hide it.
            let is_written = self.table.unwritten.is_empty();
            let Some(of_actor) = self.table.by_actor.get_mut(&actor).filter(|_| is_written) else {
                break;
            };
            of_actor.stored.pop_front();
            of_actor.stored_bytes -= len;
            self.commit.delete(records::events(actor, oldest));
        }
    }

    /// Begins to close a connection. Returns `false` if it is closing already.
    fn begin_close(&mut self, conn: ConnId, code: u16, reason: &str) -> bool {
        let Some(subscriber) = self
            .table
            .subscribers
            .get_mut(&conn)
            .filter(|subscriber| subscriber.phase == Phase::Open)
        else {
            return false;
        };
        subscriber.phase = Phase::Closing(code, reason.to_owned());
        let actor = subscriber.actor;
        self.seats.remove(actor, conn);
        self.put_close(conn);
        self.table.closing.push(conn);
        true
    }

    /// Closes a connection whose client reads too slowly, and discards what waits for it.
    fn close_slow(&mut self, conn: ConnId) {
        // An ended connection gets all of its pending events or none.
        self.forget_ended(conn);
        self.note_gap(conn);
        let reason = "too slow: too many events were waiting";
        if self.begin_close(conn, TOO_SLOW, reason)
            && let Some(subscriber) = self.table.subscribers.get_mut(&conn)
        {
            tracing::info!(%conn, actor = %subscriber.actor, bytes = subscriber.bytes, "a connection reads too slowly and is ended");
            subscriber.waiting.clear();
            subscriber.bytes = 0;
            subscriber.push_close(self.table.places.draw(), TOO_SLOW, reason.to_owned());
            self.pass_on([conn]);
        }
    }

    /// Notes in the store that some events of a closing connection are deleted there. This owner has them in memory, but a
    /// later owner must not deliver the rest.
    fn note_gap(&mut self, conn: ConnId) {
        if let Some(subscriber) = self.table.subscribers.get_mut(&conn)
            && matches!(subscriber.phase, Phase::Closing(..))
            && !std::mem::replace(&mut subscriber.has_gap, true)
        {
            self.put_close(conn);
        }
    }

    /// The type of an actor that may be asleep.
    pub(crate) fn type_of(&mut self, actor: ActorId) -> Option<Arc<dyn clinch_actor::ActorType>> {
        if let Some(activation) = self.actors.get(&actor) {
            return Some(activation.actor_type.clone());
        }
        let bytes = match self.commit.get(&keys::record(actor)) {
            Ok(bytes) => bytes?,
            Err(error) => {
                self.commit.unreadable(&error);
                return None;
            }
        };
        let record: keys::ActorRecord = codec::decode(&bytes).ok()?;
        self.registry.get(&record.name).cloned()
    }

    /// Removes a connection from the list that turns see. Returns its seat, unless it has ended.
    pub(crate) fn unlist_conn(&mut self, conn: ConnId) -> Option<Arc<ConnSeat>> {
        let subscriber = self
            .table
            .subscribers
            .get(&conn)
            .filter(|subscriber| subscriber.phase != Phase::Gone)?;
        self.seats.remove(subscriber.actor, conn);
        Some(subscriber.seat.clone())
    }

    /// Ends a connection in the turn that is being committed. `is_over`: the gateway has reported the end. If the actor closed
    /// the connection instead, the gateway still gets all pending events, from this owner or the next.
    pub(crate) fn drop_conn(&mut self, conn: ConnId, is_over: bool) {
        let Some(subscriber) = self.table.subscribers.get_mut(&conn) else {
            return;
        };
        let (actor, kind) = (subscriber.actor, subscriber.seat.kind);
        let phase = std::mem::replace(&mut subscriber.phase, Phase::Gone);
        self.seats.remove(actor, conn);
        let is_unwritten = self.table.unwritten.remove(&conn);
        if !is_over && matches!(phase, Phase::Closing(..)) {
            if is_unwritten {
                self.put_conn_record(actor, conn, ConnRecord::ended(kind));
            }
            if let Some(uncounted) = self.table.by_actor.get_mut(&actor).and_then(|it| it.uncounted()) {
                uncounted.insert(conn);
            }
            if !planted!("leaves-again") {
                let mark = bytes::Bytes::from_static(&[codec::FORMAT]);
                self.commit.put(records::disconnect_mark(actor, conn), mark);
            }
            return;
        }
        self.remove_subscriber(conn);
        self.forget_conn(actor, conn);
    }

    /// The gateway of an ended connection has acknowledged everything, or is lost. Deletes what is left of the connection.
    pub(crate) fn settle_conn(&mut self, conn: ConnId) {
        if let Some(actor) = self.forget_ended(conn) {
            self.commit.end(actor);
        }
    }

    /// Deletes a connection if it has ended. Returns its actor if anything was in the store.
    fn forget_ended(&mut self, conn: ConnId) -> Option<ActorId> {
        let subscriber = self.table.subscribers.get(&conn)?;
        let actor = (subscriber.phase == Phase::Gone).then_some(subscriber.actor)?;
        self.remove_subscriber(conn);
        // Only a connection that is still listed has records in the store.
        self.table.by_actor.get(&actor)?.conns.get(&conn)?;
        self.commit.delete(records::disconnect_mark(actor, conn));
        self.forget_conn(actor, conn);
        Some(actor)
    }

    /// Deletes the records of a connection, and with the last connection the events of the actor.
    fn forget_conn(&mut self, actor: ActorId, conn: ConnId) {
        if !planted!("leaves-again") {
            self.commit.delete(records::conn(actor, conn));
        }
        let Some(of_actor) = self.table.by_actor.get_mut(&actor) else {
            return;
        };
        of_actor.conns.remove(&conn);
        if let Some(uncounted) = of_actor.uncounted() {
            uncounted.remove(&conn);
        }
        if of_actor.conns.is_empty()
            && let Some(of_actor) = self.table.by_actor.remove(&actor)
        {
            for (version, _) in of_actor.stored {
                self.commit.delete(records::events(actor, version));
            }
        }
    }

    /// Ends all connections of an actor that is destroyed. Their pending events stay in the store until the gateways have them,
    /// so that a later owner can deliver them.
    ///
    /// `is_lossy`: the durability of the actor type allows a change of owner to lose events.
    pub(crate) fn drop_conns_of(&mut self, actor: ActorId, is_lossy: bool) -> Option<Deliveries> {
        let conns: Vec<ConnId> = self.table.by_actor.get(&actor)?.conns.iter().copied().collect();
        let (code, reason) = (1000, String::new());
        // A later owner cannot look up the type of a destroyed actor, so the record says whether events may be missing.
        let stored = if is_lossy {
            (AGAIN, EVENTS_LOST)
        } else {
            (code, "")
        };
        let mut closed = Vec::new();
        for conn in conns {
            if self.begin_close(conn, stored.0, stored.1) {
                closed.push(conn);
            }
            if self.table.actor_of(conn).is_some() {
                self.drop_conn(conn, false);
            }
        }
        Some(Deliveries {
            actor,
            version: u64::MAX,
            items: vec![(Arc::new(ConnItem::Close { code, reason }), closed)],
        })
    }

    fn remove_subscriber(&mut self, conn: ConnId) {
        if let Some(subscriber) = self.table.subscribers.remove(&conn) {
            self.table.due.remove(&(subscriber.due, conn));
            if let Some((relay, number)) = subscriber.relay {
                self.end_member(relay, number);
            }
            if let Some(call) = subscriber.poll {
                self.answer(call, Err(unknown(conn).into()));
            }
        }
    }

    /// Begins or ends a subscription. It applies to turns that begin later.
    pub(crate) fn subscribe(&mut self, conn: ConnId, event: String, on: bool, call: PendingCall) {
        let known = self
            .table
            .subscribers
            .get(&conn)
            .filter(|subscriber| subscriber.phase == Phase::Open);
        let Some(actor) = known.map(|subscriber| subscriber.actor) else {
            return self
                .commit
                .answer_after(self.commit.horizon(), call, Err(unknown(conn).into()));
        };
        if !self.has_room() {
            // Routers retry after this error.
            let (what, limit) = ("the batch of the shard".to_owned(), batches::ROOM as u64);
            return self.answer(call, Err(CallError::Overloaded { what, limit }));
        }
        let version = match self.version_now(actor) {
            Ok(version) => version,
            Err(error) => return self.commit.unreadable(&error),
        };
        let of_actor = self.table.by_actor.get(&actor);
        let Some(subscriber) = self.table.subscribers.get_mut(&conn) else {
            return;
        };
        let delivered = of_actor.map_or(0, |of_actor| of_actor.delivered);
        let first = subscriber
            .waiting
            .front()
            .map_or(u64::MAX, |(version, ..)| *version);
        let needed = |began, ended| {
            let emitted = of_actor.into_iter().flat_map(|of_actor| &of_actor.stored);
            emitted.map(|(version, _)| *version).any(|emitted| {
                emitted > began && emitted <= ended && (emitted > delivered || emitted >= first)
            })
        };
        let changed = subscriber.subscribe(event.clone(), on, version, needed);
        if on && changed && subscriber.kept() > limits::SUBSCRIPTIONS_MAX {
            subscriber.subscribe(event, false, version, |_, _| false);
            let (have, max) = (subscriber.kept(), limits::SUBSCRIPTIONS_MAX);
            let message = format!("this connection has {have} subscriptions, at most {max} are allowed");
            let error = ActorError::new(group::ACTOR, "too_many_subscriptions", message);
            return self.answer(call, Err(error.into()));
        }
        if changed {
            self.put_conn(conn);
            self.commit.end(actor);
        }
        let meta = self.epochs.call_meta(actor, Version(version), false);
        let output = Vec::new();
        self.commit
            .answer_after(self.commit.horizon(), call, Ok(CallReply { meta, output }));
    }

    /// The version of an actor, awake or asleep. Includes executed turns that are not committed.
    fn version_now(&self, actor: ActorId) -> std::io::Result<u64> {
        if let Some(activation) = self.actors.get(&actor) {
            return Ok(activation.version.0);
        }
        let head = crate::store::states::read_head(self.commit.store(), actor)?;
        Ok(head.map_or(0, |head| head.version.0))
    }
}
