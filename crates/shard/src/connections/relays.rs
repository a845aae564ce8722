//! The owner's side of [relays](clinch_types::relay): one queue for all connections of a gateway to an actor.
//!
//! Invariant: an item stays in the queue of each of its connections until the gateway has acknowledged its whole turn. So a relay may
//! end at any time, and nothing is lost. It ends when one of its members is polled in another way.
//! Not here: which connections get an item (`connections`), the polls of single connections (`delivery`).

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use clinch_types::relay::{Change, Changed, Member, Recipients, Relayed};
use clinch_types::{
    ActorError, ActorId, CallReply, ConnId, ConnItem, Epoch, Target, Version, code, codec, group, limit,
    planted,
};
use tokio::time::Instant;

use super::capacity::POLL_WITHIN;
use super::delivery::{AGAIN, HOLD, LOST};
use super::subscribers::ITEM_BYTES;
use super::{Connections, unknown};
use crate::PendingCall;

/// Bytes of a relay that may be on the way to its gateway, besides one item.
const WINDOW: usize = 2 << 20;

/// The relays of a shard.
#[derive(Default)]
pub(super) struct Relays {
    all: BTreeMap<ConnId, Relay>,
    /// When a poll must be answered, or a gateway counts as lost.
    due: BTreeSet<(Instant, ConnId)>,
    begun: u128,
}

struct Relay {
    actor: ActorId,
    epoch: Epoch,
    /// The members that the gateway knows. `None` if the connection has ended.
    members: BTreeMap<u64, Option<ConnId>>,
    /// How many of them have not ended.
    live: usize,
    /// The number of the last member that has joined.
    newest: Option<u64>,
    /// What the gateway has not acknowledged.
    queue: VecDeque<Entry>,
    /// The number of the last entry.
    last: u64,
    poll: Option<PendingCall>,
    /// Entries up to this one are on the way. `None` if the gateway does not use a feed.
    sent: Option<u64>,
    /// When the last poll came.
    polled: Instant,
    due: Instant,
}

struct Entry {
    number: u64,
    /// An encoded [`Relayed`].
    data: Vec<u8>,
    /// With this entry, these connections have all items up to these versions.
    completes: Vec<(ConnId, u64)>,
}

/// The items of whole turns for one relay.
#[derive(Default)]
struct Batch {
    /// By their place, with their version and the numbers of their members.
    items: BTreeMap<u64, (u64, Arc<ConnItem>, Vec<u64>)>,
    completes: Vec<(ConnId, u64)>,
}

impl Relays {
    pub(super) fn has(&self, id: ConnId) -> bool {
        self.all.contains_key(&id)
    }

    pub(super) fn is_silent_since(&self, id: ConnId, since: Instant) -> bool {
        self.all.get(&id).is_some_and(|relay| relay.polled < since)
    }

    pub(super) fn take_polls(&mut self) -> impl Iterator<Item = PendingCall> {
        self.all.values_mut().filter_map(|relay| relay.poll.take())
    }

    /// The id is as unique as that of the first member, and differs for each attempt and each owner.
    fn begin(&mut self, actor: ActorId, epoch: Epoch, first: ConnId) -> ConnId {
        self.begun += 1;
        let (id, due) = (
            ConnId(first.0 ^ u128::from(epoch.0) ^ self.begun.reverse_bits()),
            Instant::now() + LOST,
        );
        let relay = Relay {
            actor,
            epoch,
            members: BTreeMap::new(),
            live: 0,
            newest: None,
            queue: VecDeque::new(),
            last: 0,
            poll: None,
            sent: None,
            polled: Instant::now(),
            due,
        };
        self.all.insert(id, relay);
        self.due.insert((due, id));
        id
    }

    fn set_due(&mut self, id: ConnId, at: Instant) {
        if let Some(relay) = self.all.get_mut(&id) {
            self.due.remove(&(std::mem::replace(&mut relay.due, at), id));
            self.due.insert((at, id));
        }
    }
}

impl Relay {
    fn push(&mut self, mut batch: Batch) -> Result<(), codec::CodecError> {
        let mut items = batch.items.into_values().peekable();
        while let Some((version, item, mut to)) = items.next() {
            // An actor may send the same to its connections one by one.
            while to.len() < self.members.len()
                && let Some((.., more)) =
                    items.next_if(|next| next.2.len() == 1 && next.0 == version && next.1 == item)
            {
                to.extend(more);
            }
            let relayed = Relayed {
                version,
                item: Arc::unwrap_or_clone(item),
                to: Recipients::new(to, |gap| self.members.range(gap).next().is_none()),
                completes: items.peek().is_none(),
            };
            self.last += 1;
            self.queue.push_back(Entry {
                number: self.last,
                data: codec::encode(&relayed)?,
                completes: match relayed.completes {
                    true => std::mem::take(&mut batch.completes),
                    false => Vec::new(),
                },
            });
        }
        Ok(())
    }

    /// The entries for one answer. Those that are on the way count, but are left out.
    fn page(&self) -> Vec<(u64, ConnItem)> {
        let (mut page, mut bytes) = (Vec::new(), 0);
        for Entry { number, data, .. } in &self.queue {
            if Some(*number) > self.sent {
                page.push((
                    *number,
                    ConnItem::Message {
                        text: false,
                        data: data.clone(),
                    },
                ));
            }
            bytes += ITEM_BYTES + data.len();
            if bytes > limit!("relays.window", WINDOW) {
                break;
            }
        }
        page
    }
}

impl Connections<'_> {
    /// Begins a relay, or changes its members.
    pub(crate) fn change_relay(&mut self, target: &Target, change: Change, call: PendingCall) {
        let Target::Id(actor) = *target else {
            let error = ActorError::new(
                group::ACTOR,
                code::INVALID_REQUEST,
                "a relay names its actor by id",
            );
            return self.answer(call, Err(error.into()));
        };
        let relays = &mut self.table.relays;
        let id = match change.relay {
            Some((id, epoch))
                if relays
                    .all
                    .get(&id)
                    .is_some_and(|relay| (relay.actor, relay.epoch) == (actor, epoch)) =>
            {
                id
            }
            Some((id, _)) => return self.answer(call, Err(unknown(id).into())),
            None => {
                let first = change.joined.first().map(|member| member.conn);
                relays.begin(actor, self.epochs.of(actor), first.unwrap_or_default())
            }
        };
        let ended = change
            .joined
            .iter()
            .filter(|member| !self.join(actor, id, member));
        let ended: Vec<u64> = ended.map(|member| member.number).collect();
        for number in change.left {
            if let Some(relay) = self.table.relays.all.get_mut(&id)
                && let Some(Some(conn)) = relay.members.remove(&number)
            {
                relay.live -= 1;
                self.detach(conn, Instant::now() + LOST);
            }
        }
        self.pass_on(change.joined.iter().map(|member| member.conn));
        if self
            .table
            .relays
            .all
            .get(&id)
            .is_some_and(|relay| relay.live == 0)
        {
            self.end_relay(id);
        }
        let (meta, are_known) = (
            self.epochs.call_meta(actor, Version::default(), false),
            ended.is_empty(),
        );
        match codec::encode(&Changed { relay: id, ended }).map(|output| CallReply { meta, output }) {
            Ok(reply) if are_known => self.answer(call, Ok(reply)),
            // The answer waits for a check of the lease: a deposed owner does not know newer connections.
            Ok(reply) => self.commit.answer_after(self.commit.horizon(), call, Ok(reply)),
            Err(error) => self.commit.fail(format!("a relay cannot be encoded: {error}")),
        }
    }

    /// Returns `false` if the connection has ended.
    fn join(&mut self, actor: ActorId, id: ConnId, member: &Member) -> bool {
        let Member {
            number,
            conn,
            seen,
            epoch,
        } = *member;
        let is_known = self
            .table
            .subscribers
            .get(&conn)
            .is_some_and(|subscriber| subscriber.actor == actor);
        if self
            .table
            .relays
            .all
            .get(&id)
            .is_none_or(|relay| Some(number) <= relay.newest)
        {
            return is_known;
        }
        let is_live = is_known && self.resume(conn, seen, epoch);
        let Some(relay) = self.table.relays.all.get_mut(&id) else {
            return is_live;
        };
        relay.newest = Some(number);
        relay.members.insert(number, is_live.then_some(conn));
        if let Some(subscriber) = self.table.subscribers.get_mut(&conn).filter(|_| is_live) {
            relay.live += 1;
            (subscriber.relay, subscriber.relayed) = (Some((id, number)), 0);
        }
        is_live
    }

    /// Sends the new items of these connections to their gateways.
    pub(super) fn pass_on(&mut self, conns: impl IntoIterator<Item = ConnId>) {
        let mut batches = BTreeMap::<ConnId, Batch>::new();
        for conn in conns {
            let Some(subscriber) = self.table.subscribers.get_mut(&conn) else {
                continue;
            };
            let Some((id, number)) = subscriber.relay else {
                self.answer_poll(conn);
                continue;
            };
            let relayed = subscriber.relayed;
            let mut new = subscriber
                .waiting
                .iter()
                .rev()
                .take_while(|(_, place, _)| *place > relayed)
                .peekable();
            let Some((version, place, _)) = new.peek() else {
                continue;
            };
            let batch = batches.entry(id).or_default();
            batch.completes.push((conn, *version));
            subscriber.relayed = *place;
            for (version, place, item) in new {
                let first = || (*version, item.clone(), Vec::new());
                batch.items.entry(*place).or_insert_with(first).2.push(number);
            }
        }
        for (id, batch) in batches {
            self.push_batch(id, batch);
        }
    }

    fn push_batch(&mut self, id: ConnId, batch: Batch) {
        match self.table.relays.all.get_mut(&id).map(|relay| relay.push(batch)) {
            Some(Err(error)) => self
                .commit
                .fail(format!("items of a relay cannot be encoded: {error}")),
            _ => self.answer_relay(id),
        }
    }

    /// Answers the waiting poll of a relay, if there are entries for it.
    fn answer_relay(&mut self, id: ConnId) {
        let Some(relay) = self
            .table
            .relays
            .all
            .get_mut(&id)
            .filter(|relay| relay.poll.is_some())
        else {
            return;
        };
        let (actor, page) = (relay.actor, relay.page());
        let Some(call) = relay.poll.take_if(|_| !page.is_empty()) else {
            return;
        };
        self.table.relays.set_due(id, Instant::now() + LOST);
        self.answer_polled(actor, call, page);
    }

    /// Answers the waiting poll of a relay without items. A gateway that is alive polls again at once.
    pub(super) fn ask_for_poll(&mut self, id: ConnId) {
        let relay = self.table.relays.all.get_mut(&id);
        if let Some((actor, call)) = relay.and_then(|relay| Some((relay.actor, relay.poll.take()?))) {
            self.table.relays.set_due(id, Instant::now() + LOST);
            self.answer_polled(actor, call, Vec::new());
        }
    }

    /// As [`Connections::poll`], for a relay.
    pub(super) fn poll_relay(
        &mut self,
        id: ConnId,
        (seen, sent): (u64, Option<u64>),
        epoch: Epoch,
        call: PendingCall,
    ) {
        let Some(relay) = self
            .table
            .relays
            .all
            .get_mut(&id)
            .filter(|relay| relay.epoch == epoch)
        else {
            return self.answer(call, Err(unknown(id).into()));
        };
        let (actor, was_fed) = (relay.actor, std::mem::replace(&mut relay.sent, sent).is_some());
        if std::mem::replace(&mut relay.polled, Instant::now()).elapsed() >= POLL_WITHIN
            && let Some(uncounted) = self.table.by_actor.get_mut(&actor).and_then(|it| it.uncounted())
        {
            for conn in relay.members.values().flatten() {
                uncounted.remove(conn);
            }
        }
        let older = relay.poll.replace(call);
        self.end_poll(actor, older, was_fed);
        self.acknowledge(id, if planted!("told-once") { u64::MAX } else { seen });
        self.table.relays.set_due(id, Instant::now() + HOLD);
        self.answer_relay(id);
    }

    fn acknowledge(&mut self, id: ConnId, seen: u64) {
        let Some(relay) = self.table.relays.all.get_mut(&id) else {
            return;
        };
        while let Some(entry) = relay.queue.pop_front_if(|entry| entry.number <= seen) {
            for (conn, version) in entry.completes {
                if let Some(subscriber) = self.table.subscribers.get_mut(&conn) {
                    subscriber.forget(version);
                }
            }
        }
        if relay.queue.is_empty() {
            relay.queue.shrink_to(4);
        }
    }

    /// The connection of a member is deleted. Its gateway may not know that.
    pub(super) fn end_member(&mut self, id: ConnId, number: u64) {
        let Some(relay) = self.table.relays.all.get_mut(&id) else {
            return;
        };
        relay.members.insert(number, None);
        relay.live -= 1;
        if relay.live == 0 {
            return self.end_relay(id);
        }
        let close = Arc::new(ConnItem::Close {
            code: AGAIN,
            reason: "connection ended".to_owned(),
        });
        let items = BTreeMap::from([(0, (u64::MAX, close, vec![number]))]);
        self.push_batch(
            id,
            Batch {
                items,
                ..Batch::default()
            },
        );
    }

    /// Ends a relay. Its gateway begins another one if it has connections left.
    pub(super) fn end_relay(&mut self, id: ConnId) {
        if let Some(poll) = self.remove_relay(id, Instant::now() + LOST) {
            self.answer(poll, Err(unknown(id).into()));
        }
    }

    /// Returns the waiting poll. Members that are not polled by `due` count as lost.
    pub(super) fn remove_relay(&mut self, id: ConnId, due: Instant) -> Option<PendingCall> {
        let relay = self.table.relays.all.remove(&id)?;
        self.table.relays.due.remove(&(relay.due, id));
        for conn in relay.members.into_values().flatten() {
            self.detach(conn, due);
        }
        relay.poll
    }

    fn detach(&mut self, conn: ConnId, due: Instant) {
        if let Some(subscriber) = self.table.subscribers.get_mut(&conn) {
            subscriber.relay = None;
        }
        self.set_due(conn, due);
    }

    /// Answers polls that have waited for long, and removes the relays whose gateway is silent.
    pub(super) fn tick_relays(&mut self, now: Instant) {
        while let Some(&(at, id)) = self.table.relays.due.first()
            && at <= now
        {
            self.table.relays.due.pop_first();
            let relay = self.table.relays.all.get_mut(&id);
            match relay.and_then(|relay| Some((relay.actor, relay.poll.take()?))) {
                Some((actor, call)) => {
                    self.table.relays.set_due(id, now + LOST.saturating_sub(HOLD));
                    self.answer_polled(actor, call, Vec::new());
                }
                None => drop(self.remove_relay(id, now)),
            }
        }
    }
}
