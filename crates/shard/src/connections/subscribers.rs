//! What an owner keeps in memory about each connection, and about the connections of each actor.
//!
//! Invariant: the queue of a connection is in the order of the actor's versions.
//! Not here: how turns use it (`connections`), how gateways poll it (`connections::delivery`).

use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};
use std::sync::Arc;

use clinch_actor::{Audience, ConnSeat};
use clinch_types::{ActorId, ConnId, ConnItem, Trailing, limit};
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::PendingCall;
use crate::connections::capacity::GatewayCheck;
use crate::connections::delivery::{AGAIN, EVENTS_LOST};
use crate::connections::records::ConnRecord;
use crate::connections::relays::Relays;

/// What an item counts besides its content.
pub(super) const ITEM_BYTES: usize = 64;
/// Bytes in one answer to a poll. A turn with more is sent alone.
const ANSWER_BYTES: usize = 256 << 10;

/// The open connections of each actor, as turns see them.
#[derive(Default)]
pub(crate) struct OpenConnections(Mutex<HashMap<ActorId, BTreeMap<ConnId, Arc<ConnSeat>>>>);

impl OpenConnections {
    pub(crate) fn of(&self, actor: ActorId) -> Vec<Arc<ConnSeat>> {
        let table = self.0.lock();
        table
            .get(&actor)
            .map_or_else(Vec::new, |seats| seats.values().cloned().collect())
    }

    pub(crate) fn get(&self, actor: ActorId, conn: ConnId) -> Option<Arc<ConnSeat>> {
        self.0.lock().get(&actor)?.get(&conn).cloned()
    }

    pub(super) fn put(&self, actor: ActorId, seat: Arc<ConnSeat>) {
        self.0.lock().entry(actor).or_default().insert(seat.id, seat);
    }

    pub(super) fn remove(&self, actor: ActorId, conn: ConnId) {
        let mut table = self.0.lock();
        if let Some(seats) = table.get_mut(&actor) {
            seats.remove(&conn);
            if seats.is_empty() {
                table.remove(&actor);
            }
        }
    }
}

/// All connections of a shard.
#[derive(Default)]
pub(crate) struct ConnectionTable {
    pub(super) subscribers: BTreeMap<ConnId, Subscriber>,
    pub(super) by_actor: HashMap<ActorId, ActorConnections>,
    /// When a connection needs attention: its poll must be answered, or its gateway counts as lost.
    pub(super) due: BTreeSet<(Instant, ConnId)>,
    /// Connections whose end still needs its turn.
    pub(super) closing: Vec<ConnId>,
    /// Closing connections whose record has not had room in a batch yet.
    pub(super) unwritten: BTreeSet<ConnId>,
    /// Connections whose end is left to a later ownership.
    pub(super) put_off: BTreeSet<ConnId>,
    pub(super) relays: Relays,
    pub(super) places: Places,
}

/// Numbers the items in the order in which they are queued. An item has the same place in the queues of all its connections.
#[derive(Default)]
pub(super) struct Places(u64);

impl Places {
    pub(super) fn draw(&mut self) -> u64 {
        self.0 += 1;
        self.0
    }
}

impl ConnectionTable {
    /// The actors with connections.
    pub(crate) fn actors(&self) -> BTreeSet<ActorId> {
        self.by_actor.keys().copied().collect()
    }

    /// Leaves the end of all present connections to a later ownership, unless their clients close them.
    pub(crate) fn put_off_ends(&mut self) {
        self.put_off = self.subscribers.keys().copied().collect();
    }

    /// Adds a connection, or replaces the one with its id. `due` keeps one entry for it: a second one would stay due for ever, and a
    /// tick would never end.
    pub(super) fn insert(&mut self, conn: ConnId, subscriber: Subscriber) {
        let (actor, due) = (subscriber.actor, subscriber.due);
        self.by_actor.entry(actor).or_default().conns.insert(conn);
        if let Some(replaced) = self.subscribers.insert(conn, subscriber) {
            self.due.remove(&(replaced.due, conn));
        }
        self.due.insert((due, conn));
    }

    /// The open connections of an actor.
    pub(crate) fn of(&self, actor: ActorId) -> impl Iterator<Item = &Subscriber> {
        let conns = self
            .by_actor
            .get(&actor)
            .into_iter()
            .flat_map(|of_actor| &of_actor.conns);
        conns
            .filter_map(|conn| self.subscribers.get(conn))
            .filter(|subscriber| subscriber.is_open())
    }

    /// Whether the actor has connections that are not settled, so that the store still needs its events.
    pub(crate) fn has(&self, actor: ActorId) -> bool {
        self.by_actor.contains_key(&actor)
    }

    /// Bytes of the items that the gateway of a connection has not acknowledged.
    pub(crate) fn waiting_bytes(&self, conn: ConnId) -> usize {
        self.subscribers
            .get(&conn)
            .map_or(0, |subscriber| subscriber.bytes)
    }

    /// The actor of a connection that has not ended.
    pub(crate) fn actor_of(&self, conn: ConnId) -> Option<ActorId> {
        let subscriber = self.subscribers.get(&conn);
        subscriber
            .filter(|subscriber| subscriber.phase != Phase::Gone)
            .map(|subscriber| subscriber.actor)
    }

    /// Gives back a connection from [`ConnectionTable::take_closing`].
    pub(crate) fn end_later(&mut self, conn: ConnId) {
        self.closing.push(conn);
    }

    /// Takes the connections whose end still needs its turn. Those of actors that move stay until the move has ended.
    pub(crate) fn take_closing(&mut self, is_moving: impl Fn(ActorId) -> bool) -> Vec<ConnId> {
        let all = std::mem::take(&mut self.closing).into_iter();
        let all = all.filter(|conn| !self.put_off.contains(conn));
        let (later, now) = all.partition(|conn| self.actor_of(*conn).is_some_and(&is_moving));
        self.closing = later;
        now
    }
}

/// One connection.
pub(crate) struct Subscriber {
    pub(super) actor: ActorId,
    pub(crate) seat: Arc<ConnSeat>,
    /// The version of the actor when the connection was opened.
    pub(super) opened: u64,
    /// By event: versions of the actor after which the client subscribed, unsubscribed, subscribed again, and so on.
    pub(super) subscriptions: BTreeMap<String, Vec<u64>>,
    /// Items that the gateway has not acknowledged, with their versions and places.
    pub(super) waiting: VecDeque<(u64, u64, Arc<ConnItem>)>,
    /// Its relay, and its number there.
    pub(super) relay: Option<(ConnId, u64)>,
    /// The place of the last item that this relay has.
    pub(super) relayed: u64,
    pub(super) bytes: usize,
    /// The version of the newest item.
    pub(super) last: u64,
    /// The poll of the gateway that waits for items.
    pub(super) poll: Option<PendingCall>,
    /// Items up to this version are on the way to the gateway. `None` if the gateway does not use a feed.
    pub(super) sent: Option<u64>,
    pub(super) due: Instant,
    pub(super) phase: Phase,
    /// Whether the close is queued, or was. Until then, a connection that a turn has ended still waits for its close.
    pub(super) has_end: bool,
    /// Whether it is closing, and the store may lack some of its events.
    pub(super) has_gap: bool,
    /// Whether an earlier owner has opened it, and its gateway has not asked this one for its items yet.
    pub(super) awaits_gateway: bool,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Phase {
    Open,
    /// The close is decided. The turn that ends the connection is still to come.
    Closing(u16, String),
    /// Ended. Kept until the gateway has acknowledged everything.
    Gone,
}

/// The connections of one actor.
#[derive(Default)]
pub(super) struct ActorConnections {
    pub(super) conns: BTreeSet<ConnId>,
    /// Versions whose items are in the store, with their size.
    pub(super) stored: VecDeque<(u64, usize)>,
    pub(super) stored_bytes: usize,
    /// Items up to this version have been added to the queues of the connections.
    pub(super) delivered: u64,
    pub(super) check: Option<GatewayCheck>,
}

/// Items of a turn and their recipients, to be delivered after the commit.
pub(crate) struct Deliveries {
    pub(super) actor: ActorId,
    pub(super) version: u64,
    pub(super) items: Vec<(Arc<ConnItem>, Vec<ConnId>)>,
}

impl Subscriber {
    /// Whether the queue ends with a final close, because the connection was cut or its actor destroyed. Nothing may follow it.
    pub(super) fn ends_with_close(&self) -> bool {
        self.waiting
            .back()
            .is_some_and(|(version, ..)| *version == u64::MAX)
    }

    /// Whether the connection is open, so that turns see it.
    pub(super) fn is_open(&self) -> bool {
        self.phase == Phase::Open
    }

    pub(super) fn new(actor: ActorId, seat: Arc<ConnSeat>, opened: u64, due: Instant) -> Self {
        Self {
            actor,
            seat,
            opened,
            subscriptions: BTreeMap::new(),
            waiting: VecDeque::new(),
            relay: None,
            relayed: 0,
            bytes: 0,
            last: 0,
            poll: None,
            sent: None,
            due,
            phase: Phase::Open,
            has_end: false,
            has_gap: false,
            awaits_gateway: false,
        }
    }

    pub(super) fn push(&mut self, version: u64, place: u64, item: Arc<ConnItem>) {
        self.bytes += size_of_item(&item);
        self.last = self.last.max(version);
        self.has_end |= matches!(*item, ConnItem::Close { .. });
        self.waiting.push_back((version, place, item));
    }

    /// Adds the close, which follows all versions.
    pub(super) fn push_close(&mut self, place: u64, code: u16, reason: String) {
        self.push(u64::MAX, place, Arc::new(ConnItem::Close { code, reason }));
    }

    /// The gateway has acknowledged everything up to `seen`.
    pub(super) fn forget(&mut self, seen: u64) {
        while self.waiting.front().is_some_and(|(version, ..)| *version <= seen) {
            if let Some((.., item)) = self.waiting.pop_front() {
                self.bytes = self.bytes.saturating_sub(size_of_item(&item));
            }
        }
        if self.waiting.is_empty() {
            self.waiting.shrink_to(8);
        }
    }

    pub(super) fn hears(&self, to: Audience, item: &ConnItem, version: u64) -> bool {
        if self.phase != Phase::Open {
            return false;
        }
        let listens = || match item {
            ConnItem::Event { name, .. } => {
                let marks = self.subscriptions.get(name);
                marks.is_some_and(|marks| is_on(marks.iter().filter(|mark| version > **mark).count()))
            }
            ConnItem::Message { .. } | ConnItem::Close { .. } => false,
        };
        match to {
            Audience::One(conn) => conn == self.seat.id && version >= self.opened,
            Audience::Everyone => listens(),
            Audience::EveryoneBut(conn) => conn != self.seat.id && listens(),
        }
    }

    /// Begins or ends a subscription after `version`. Returns `false` if nothing changes. An ended subscription is kept while
    /// `needed` is true for the versions in which it applied, because a later owner may have to deliver their events again.
    pub(super) fn subscribe(
        &mut self,
        event: String,
        on: bool,
        version: u64,
        needed: impl Fn(u64, u64) -> bool,
    ) -> bool {
        let marks = self.subscriptions.entry(event.clone()).or_default();
        let changes = is_on(marks.len()) != on;
        if changes {
            marks.push(version);
        }
        let mut kept = Vec::new();
        for pair in marks.chunks(2) {
            match pair {
                [began, ended] if !needed(*began, *ended) => {}
                pair => kept.extend_from_slice(pair),
            }
        }
        *marks = kept;
        if marks.is_empty() {
            self.subscriptions.remove(&event);
        }
        changes
    }

    /// Ends all subscriptions after `version`, so that a later owner delivers no event from after the close.
    pub(super) fn unsubscribe_all(&mut self, version: u64) {
        let on = self.subscriptions.values_mut().filter(|marks| is_on(marks.len()));
        on.for_each(|marks| marks.push(version));
    }

    /// Number of subscriptions that are kept: those in effect, and ended ones whose events may have to be delivered again.
    pub(super) fn kept(&self) -> usize {
        self.subscriptions
            .values()
            .map(|marks| marks.len().div_ceil(2))
            .sum()
    }

    /// The events to which the client is subscribed.
    pub(crate) fn listens_to(&self) -> impl Iterator<Item = &str> {
        let on = self.subscriptions.iter().filter(|(_, marks)| is_on(marks.len()));
        on.map(|(event, _)| event.as_str())
    }

    /// Items of whole turns from the front of the queue, as many as one answer may hold. Those that are on the way to the gateway
    /// count, but are left out. So a feed stops when the gateway acknowledges nothing.
    pub(super) fn page(&self) -> Vec<(u64, ConnItem)> {
        let sent = self.sent.unwrap_or_default();
        let (mut page, mut bytes) = (Vec::new(), 0);
        let mut last = 0;
        for (version, _, item) in &self.waiting {
            if *version != last && bytes > limit!("subscribers.answer_bytes", ANSWER_BYTES) {
                break;
            }
            last = *version;
            bytes += size_of_item(item);
            if *version > sent {
                page.push((*version, ConnItem::clone(item)));
            }
        }
        page
    }

    pub(super) fn record(&self) -> ConnRecord {
        let seat = &self.seat;
        ConnRecord {
            kind: seat.kind,
            path: seat.path.clone(),
            params: seat.params.as_ref().map(|params| params.to_vec()),
            state: seat.state.to_vec(),
            opened: self.opened,
            subscriptions: self
                .subscriptions
                .iter()
                .flat_map(|(name, marks)| marks.iter().map(|mark| (name.clone(), *mark)))
                .collect(),
            closing: match &self.phase {
                Phase::Closing(..) if self.has_gap => Some((AGAIN, EVENTS_LOST.to_owned())),
                Phase::Closing(code, reason) => Some((*code, reason.clone())),
                Phase::Open | Phase::Gone => None,
            },
            subject: Trailing(seat.subject.clone()),
        }
    }
}

/// Whether the subscription is in effect after this number of changes. The first change begins it.
fn is_on(marks: usize) -> bool {
    marks % 2 == 1
}

pub(super) fn size_of_item(item: &ConnItem) -> usize {
    ITEM_BYTES
        + match item {
            ConnItem::Event { name, args } => name.len() + args.len(),
            ConnItem::Message { data, .. } => data.len(),
            ConnItem::Close { reason, .. } => reason.len(),
        }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use clinch_types::ConnKind;

    use super::*;

    #[test]
    fn connection_that_is_opened_twice_is_due_once() {
        let (mut table, conn, first) = (ConnectionTable::default(), ConnId(7), Instant::now());
        let second = first + Duration::from_secs(1);
        for due in [first, second] {
            let seat = ConnSeat {
                id: conn,
                kind: ConnKind::Events,
                path: String::new(),
                params: None,
                state: bytes::Bytes::new(),
                subject: None,
            };
            table.insert(conn, Subscriber::new(ActorId::default(), Arc::new(seat), 0, due));
        }
        assert_eq!(table.due, [(second, conn)].into());
    }
}
