//! Delivery of events and messages from committed turns to the gateways that poll for them.
//!
//! Invariant: a gateway gets only items of committed turns, in the order of the actor's versions, and gets them again until it
//! acknowledges them.
//! Not here: which connections get an item (`connections`).

use std::collections::BTreeSet;
use std::sync::Arc;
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
const HOLD: Duration = Duration::from_secs(10);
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
        if let Some(room) = self.table.rooms.get_mut(&actor)
            && version < u64::MAX
        {
            room.delivered = room.delivered.max(version);
        }
        let (mut touched, mut slow) = (BTreeSet::new(), BTreeSet::new());
        for (item, conns) in items {
            for conn in conns {
                let Some(line) = self.table.lines.get_mut(&conn) else {
                    continue;
                };
                if line.is_told_its_end() {
                    continue;
                }
                if !touched.contains(&conn) && line.bytes > WAITING_MAX && line.phase == Phase::Open {
                    slow.insert(conn);
                }
                touched.insert(conn);
                line.push(version, item.clone());
            }
        }
        for conn in touched {
            if slow.contains(&conn) {
                self.cut(conn);
                self.commit.end(actor);
            } else {
                self.answer_poll(conn)
            }
        }
    }

    /// Answers the waiting poll of a connection, if there are items for it.
    pub(super) fn answer_poll(&mut self, conn: ConnId) {
        let Some(line) = self.table.lines.get_mut(&conn).filter(|line| line.poll.is_some()) else {
            return;
        };
        let (actor, items) = (line.actor, line.page());
        if items.is_empty() {
            return;
        }
        let Some(open) = line.poll.take() else { return };
        if planted!("told-once") {
            line.forget(items.last().map_or(0, |(version, _)| *version));
        }
        self.set_due(conn, Instant::now() + LOST);
        self.answer_polled(actor, open, items);
    }

    fn answer_polled(&mut self, actor: ActorId, open: PendingCall, items: Vec<(u64, ConnItem)>) {
        let epoch = self.epochs.of(actor);
        match codec::encode(&Polled { epoch, items }) {
            Ok(output) => {
                let meta = self.epochs.call_meta(actor, Version::default(), false);
                self.answer(open, Ok(CallReply { meta, output }));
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
        open: PendingCall,
    ) {
        let Some(line) = self.table.lines.get(&conn) else {
            // The answer waits for a check of the lease: a deposed owner does not know newer connections.
            let error = unknown(conn).into();
            return self.commit.answer_after(self.commit.horizon(), open, Err(error));
        };
        let (actor, gone) = (line.actor, line.phase == Phase::Gone);
        let is_new = epoch != Epoch(0) && epoch != self.epochs.of(actor);
        if is_new
            && line.phase == Phase::Open
            && self.may_have_lost(actor)
            && self.begin_close(conn, AGAIN, EVENTS_LOST)
            && let Some(line) = self.table.lines.get_mut(&conn)
        {
            line.waiting.clear();
            let (code, reason) = (AGAIN, EVENTS_LOST.to_owned());
            line.push(u64::MAX, Arc::new(ConnItem::Close { code, reason }));
            self.commit.end(actor);
        }
        let Some(line) = self.table.lines.get_mut(&conn) else {
            return;
        };
        if !(planted!("told-again") && is_new) {
            line.forget(seen);
        }
        // If the turn that ended the connection is not committed, the client must wait for the reason of the close.
        if gone && line.has_end && line.waiting.is_empty() {
            self.settle_conn(conn);
            return self.answer(open, Err(unknown(conn).into()));
        }
        // The gateway waits for one poll at a time, so the older one ends. A feed would repeat that poll after an answer, and two feeds
        // would replace each other's polls for ever. Without an answer, the older feed gives up.
        let was_fed = std::mem::replace(&mut line.sent, sent).is_some();
        let older = line.poll.replace(open);
        if let Some(older) = older.filter(|_| !was_fed) {
            self.answer_polled(actor, older, Vec::new());
        }
        self.set_due(conn, Instant::now() + HOLD);
        self.answer_poll(conn);
    }

    /// Whether events of the last owner may be lost: the durability of the actor type allows it.
    pub(crate) fn may_have_lost(&mut self, actor: ActorId) -> bool {
        let kind = self.type_of(actor);
        kind.is_some_and(|kind| kind.options().durability != Durability::Replicated)
    }

    fn set_due(&mut self, conn: ConnId, at: Instant) {
        let Some(line) = self.table.lines.get_mut(&conn) else {
            return;
        };
        self.table.due.remove(&(line.due, conn));
        line.due = at;
        self.table.due.insert((at, conn));
    }

    /// Answers polls that have waited for long, and ends connections whose gateway is silent.
    pub(crate) fn tick_conns(&mut self) {
        let now = Instant::now();
        while let Some(&(at, conn)) = self.table.due.first()
            && at <= now
        {
            // Due again later, in case the connection cannot be ended now.
            self.set_due(conn, now + LOST);
            let Some(line) = self.table.lines.get_mut(&conn) else {
                self.table.due.pop_first();
                continue;
            };
            let actor = line.actor;
            match (line.poll.take(), &line.phase) {
                (Some(open), _) => {
                    // A gateway that is alive polls again at once.
                    self.set_due(conn, now + LOST.saturating_sub(HOLD));
                    self.answer_polled(actor, open, Vec::new());
                }
                (None, Phase::Gone) => self.settle_conn(conn),
                (None, Phase::Open | Phase::Closing(..)) => {
                    tracing::info!(%conn, %actor, "the gateway of a connection is silent; the connection is ended");
                    self.table.leaving.push(conn);
                }
            }
        }
    }
}

impl ConnectionTable {
    /// Takes all waiting polls, because this owner can no longer answer them.
    pub(crate) fn take_polls(&mut self) -> Vec<PendingCall> {
        self.lines
            .values_mut()
            .filter_map(|line| line.poll.take())
            .collect()
    }

    /// Sends the answer of a request to its caller, and to the retries that have joined it.
    pub(crate) fn send_answer(
        &self,
        calls: &mut Calls,
        request: RequestId,
        reply: ReplyTo,
        result: Result<CallReply, CallError>,
    ) {
        for other in calls.answered(request) {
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
        let line = self.lines.get(&conn);
        // The limit keeps the answer from waiting for a close, which is delivered after all answers.
        let after = line.map_or(0, |line| line.last).min(meta.version.0);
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
