//! Delivery of events and messages from committed turns to the gateways that poll for them.
//!
//! Invariant: a gateway gets only items of committed turns, in the order of the actor's versions, and gets them again until it
//! acknowledges them.
//! Not here: which connections get an item (`connections`).

use std::time::Duration;

use clinch_actor::Durability;
use clinch_types::{
    ActorId, CallError, CallReply, ConnId, ConnItem, ConnReply, Epoch, Polled, RequestId, Version, codec,
    planted,
};
use tokio::time::Instant;

use crate::calls::Calls;
use crate::connections::subscribers::{ConnectionTable, Deliveries, Phase};
use crate::connections::{Connections, WAITING_MAX, unknown};
use crate::{PendingCall, ReplyTo};

/// How long a poll waits for an item before it gets an empty answer.
pub(super) const HOLD: Duration = Duration::from_secs(10);
/// After this time without a poll from its gateway, a connection counts as lost.
pub(super) const LOST: Duration = Duration::from_secs(15);
/// The close code that asks the client to connect again.
pub(super) const AGAIN: u16 = 1012;
/// The reason in that close.
pub(super) const EVENTS_LOST: &str = "events may have been lost";

impl Connections<'_> {
    /// Adds the items of a committed turn to the queues of their connections, and answers the polls that wait for them.
    pub(crate) fn deliver(&mut self, deliveries: Deliveries) {
        let Deliveries {
            actor,
            version,
            items,
        } = deliveries;
        // The highest version is that of a close, not of a turn.
        if let Some(of_actor) = self.table.by_actor.get_mut(&actor)
            && version < u64::MAX
        {
            of_actor.delivered = of_actor.delivered.max(version);
        }
        let (mut touched, mut slow) = (Vec::new(), Vec::new());
        let before = self.table.places.draw();
        for (item, conns) in items {
            let place = self.table.places.draw();
            for conn in conns {
                let Some(subscriber) = self.table.subscribers.get_mut(&conn) else {
                    continue;
                };
                if subscriber.ends_with_close() {
                    continue;
                }
                if subscriber
                    .waiting
                    .back()
                    .is_none_or(|(_, last, _)| *last < before)
                {
                    match subscriber.bytes > WAITING_MAX && subscriber.phase == Phase::Open {
                        true => slow.push(conn),
                        false => touched.push(conn),
                    }
                }
                subscriber.push(version, place, item.clone());
            }
        }
        self.pass_on(touched);
        for conn in slow {
            self.close_slow(conn);
            self.commit.end(actor);
        }
    }

    /// Answers the waiting poll of a connection, if there are items for it.
    pub(super) fn answer_poll(&mut self, conn: ConnId) {
        let Some(subscriber) = self
            .table
            .subscribers
            .get_mut(&conn)
            .filter(|subscriber| subscriber.poll.is_some())
        else {
            return;
        };
        let (actor, items) = (subscriber.actor, subscriber.page());
        if items.is_empty() {
            return;
        }
        let Some(call) = subscriber.poll.take() else {
            return;
        };
        if planted!("told-once") {
            subscriber.forget(items.last().map_or(0, |(version, _)| *version));
        }
        self.set_due(conn, Instant::now() + LOST);
        self.answer_polled(actor, call, items);
    }

    pub(super) fn answer_polled(&mut self, actor: ActorId, call: PendingCall, items: Vec<(u64, ConnItem)>) {
        let epoch = self.epochs.of(actor);
        match codec::encode(&Polled { epoch, items }) {
            Ok(output) => {
                let meta = self.epochs.call_meta(actor, Version::default(), false);
                self.answer(call, Ok(CallReply { meta, output }));
            }
            Err(error) => self
                .commit
                .fail(format!("items of a connection cannot be encoded: {error}")),
        }
    }

    /// Handles a poll: drops the items that the gateway acknowledges, and waits for new ones. `sent`: in a feed, the version up to
    /// which all items are on the way to the gateway.
    pub(crate) fn poll(
        &mut self,
        conn: ConnId,
        (seen, sent): (u64, Option<u64>),
        epoch: Epoch,
        call: PendingCall,
    ) {
        if self.table.relays.has(conn) {
            return self.poll_relay(conn, (seen, sent), epoch, call);
        }
        if !self.table.subscribers.contains_key(&conn) {
            // The answer waits for a check of the lease: a deposed owner does not know newer connections.
            let error = unknown(conn).into();
            return self.commit.answer_after(self.commit.horizon(), call, Err(error));
        }
        self.resume(conn, seen, epoch);
        let Some(subscriber) = self.table.subscribers.get_mut(&conn) else {
            return self.answer(call, Err(unknown(conn).into()));
        };
        (subscriber.poll, subscriber.sent) = (Some(call), sent);
        self.set_due(conn, Instant::now() + HOLD);
        self.answer_poll(conn);
    }

    /// The gateway of a connection has its items up to `seen` from the owner of this epoch, and asks for the rest. That ends its
    /// earlier poll or relay. Returns `false` if nothing is left of the connection.
    pub(super) fn resume(&mut self, conn: ConnId, seen: u64, epoch: Epoch) -> bool {
        if let Some((relay, _)) = self
            .table
            .subscribers
            .get(&conn)
            .and_then(|subscriber| subscriber.relay)
        {
            self.end_relay(relay);
        }
        let Some(subscriber) = self.table.subscribers.get(&conn) else {
            return false;
        };
        let (actor, gone) = (subscriber.actor, subscriber.phase == Phase::Gone);
        let is_new = epoch != Epoch(0) && epoch != self.epochs.of(actor);
        if is_new
            && subscriber.phase == Phase::Open
            && self.may_have_lost(actor)
            && self.begin_close(conn, AGAIN, EVENTS_LOST)
            && let Some(subscriber) = self.table.subscribers.get_mut(&conn)
        {
            subscriber.waiting.clear();
            subscriber.push_close(self.table.places.draw(), AGAIN, EVENTS_LOST.to_owned());
            self.commit.end(actor);
        }
        let Some(subscriber) = self.table.subscribers.get_mut(&conn) else {
            return false;
        };
        subscriber.awaits_gateway = false;
        if !gone && let Some(uncounted) = self.table.by_actor.get_mut(&actor).and_then(|it| it.uncounted()) {
            uncounted.remove(&conn);
        }
        if !(planted!("told-again") && is_new) {
            subscriber.forget(seen);
        }
        // If the turn that ended the connection is not committed, the client must wait for the reason of the close.
        if gone && subscriber.has_end && subscriber.waiting.is_empty() {
            self.settle_conn(conn);
            return false;
        }
        let (older, was_fed) = (subscriber.poll.take(), subscriber.sent.is_some());
        self.end_poll(actor, older, was_fed);
        true
    }

    /// The gateway waits for one poll at a time, so the older one ends. A feed would repeat that poll after an answer, and two feeds
    /// would replace each other's polls for ever. Without an answer, the older feed gives up.
    pub(super) fn end_poll(&mut self, actor: ActorId, older: Option<PendingCall>, was_fed: bool) {
        if let Some(older) = older.filter(|_| !was_fed) {
            self.answer_polled(actor, older, Vec::new());
        }
    }

    /// Whether events of the last owner may be lost: the durability of the actor type allows it.
    pub(crate) fn may_have_lost(&mut self, actor: ActorId) -> bool {
        let kind = self.type_of(actor);
        kind.is_some_and(|kind| kind.options().durability != Durability::Replicated)
    }

    pub(super) fn set_due(&mut self, conn: ConnId, at: Instant) {
        let Some(subscriber) = self.table.subscribers.get_mut(&conn) else {
            return;
        };
        self.table.due.remove(&(subscriber.due, conn));
        subscriber.due = at;
        self.table.due.insert((at, conn));
    }

    /// Answers polls that have waited for long, and ends connections whose gateway is silent.
    pub(crate) fn tick_conns(&mut self) {
        let now = Instant::now();
        self.tick_relays(now);
        while let Some(&(at, conn)) = self.table.due.first()
            && at <= now
        {
            // Due again later, in case the connection cannot be ended now.
            self.set_due(conn, now + LOST);
            let Some(subscriber) = self.table.subscribers.get_mut(&conn) else {
                self.table.due.pop_first();
                continue;
            };
            let actor = subscriber.actor;
            match (subscriber.poll.take(), &subscriber.phase) {
                (Some(call), _) => {
                    // A gateway that is alive polls again at once.
                    self.set_due(conn, now + LOST.saturating_sub(HOLD));
                    self.answer_polled(actor, call, Vec::new());
                }
                (None, _) if subscriber.relay.is_some() => {}
                (None, Phase::Gone) => self.settle_conn(conn),
                (None, _) if self.table.put_off.contains(&conn) => {}
                (None, Phase::Open | Phase::Closing(..)) => {
                    tracing::info!(%conn, %actor, "the gateway of a connection is silent; the connection is ended");
                    self.table.closing.push(conn);
                }
            }
        }
    }
}

impl ConnectionTable {
    /// Takes all waiting polls, because this owner can no longer answer them.
    pub(crate) fn take_polls(&mut self) -> Vec<PendingCall> {
        self.subscribers
            .values_mut()
            .filter_map(|subscriber| subscriber.poll.take())
            .chain(self.relays.take_polls())
            .collect()
    }

    /// Sends the answer of a request to its caller, and to the retries that have joined it.
    pub(crate) fn send_answer(
        &self,
        calls: &mut Calls,
        request: RequestId,
        mut reply: ReplyTo,
        result: Result<CallReply, CallError>,
    ) {
        for other in calls.answered(request, &mut reply) {
            self.hand_out(other, result.clone());
        }
        self.hand_out(reply, result);
    }

    /// Sends an answer to one caller. Over a connection, it says which events the client must get first.
    fn hand_out(&self, to: ReplyTo, result: Result<CallReply, CallError>) {
        match to {
            ReplyTo::Conn(conn, inner) => inner.send(result.map(|reply| self.over_conn(conn, reply))),
            other => other.send(result),
        }
    }

    /// Adds to an answer the version up to which the client must have received events before it.
    fn over_conn(&self, conn: ConnId, reply: CallReply) -> CallReply {
        let CallReply { meta, output } = reply;
        let subscriber = self.subscribers.get(&conn);
        // The limit keeps the answer from waiting for a close, which is delivered after all answers.
        let after = subscriber
            .map_or(0, |subscriber| subscriber.last)
            .min(meta.version.0);
        match codec::encode(&ConnReply { after, output }) {
            Ok(output) => CallReply { meta, output },
            // Cannot happen: outputs are much smaller than a frame.
            Err(error) => {
                tracing::error!(%conn, %error, "an answer cannot be encoded");
                CallReply {
                    meta,
                    output: Vec::new(),
                }
            }
        }
    }
}
