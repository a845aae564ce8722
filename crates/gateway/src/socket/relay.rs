//! The gateway's side of [relays](clinch_types::relay): one task for each actor polls for all connections to it.
//!
//! Invariant: a member gets whole turns, in order. The task never waits for a member, so a slow client delays no other.
//! Not here: how much a client may leave unread (`client_socket`).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use clinch_types::relay::{Change, Changed, Member, Relayed};
use clinch_types::{ActorError, ActorId, CallError, CallOp, ConnId, ConnItem, Epoch, Polled, group};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio_util::task::TaskTracker;

use super::actor_link::{Items, ask_owner, decode};
use super::item::Item;
use crate::state::Gateway;

/// Pause before a relay that has ended is begun again.
const RESTART_PAUSE: Duration = Duration::from_millis(5);

/// The relays of a gateway.
#[derive(Default)]
pub(crate) struct Relays(Mutex<BTreeMap<ActorId, Arc<Relay>>>);

#[derive(Default)]
struct Relay {
    state: Mutex<State>,
    /// Fires when a member has come or gone.
    changed: Notify,
    emptied: Notify,
}

#[derive(Default)]
struct State {
    seats: BTreeMap<u64, Seat>,
    next: u64,
    /// Members that have left since the last change was sent to the owner.
    left: Vec<u64>,
}

struct Seat {
    member: Member,
    inbox: Arc<Mutex<Inbox>>,
    /// Items on their way to the inbox, which gets them all at once.
    staged: Vec<Arc<Item>>,
}

#[derive(Default)]
struct Inbox {
    items: Vec<Arc<Item>>,
    /// Why the member gets no more items.
    end: Option<Box<CallError>>,
    waker: Option<Waker>,
}

/// Dropping it leaves the relay.
pub(super) struct Membership {
    relay: Arc<Relay>,
    number: u64,
    inbox: Arc<Mutex<Inbox>>,
}

impl Membership {
    /// For a connection that has its items up to `seen` from the owner of this epoch.
    pub(super) fn new(
        gateway: &Arc<Gateway>,
        tracker: &TaskTracker,
        actor: ActorId,
        (conn, seen, epoch): (ConnId, u64, Epoch),
    ) -> Self {
        let mut relays = gateway.relays.0.lock();
        let relay = relays.entry(actor).or_insert_with(|| {
            let relay = Arc::<Relay>::default();
            tracker.spawn(relay.clone().run(gateway.clone(), actor));
            relay
        });
        let mut state = relay.state.lock();
        let (number, inbox) = (state.next, Arc::<Mutex<Inbox>>::default());
        let member = Member {
            number,
            conn,
            seen,
            epoch,
        };
        state.next += 1;
        state.seats.insert(
            number,
            Seat {
                member,
                inbox: inbox.clone(),
                staged: Vec::new(),
            },
        );
        relay.changed.notify_one();
        Self {
            relay: relay.clone(),
            number,
            inbox,
        }
    }

    pub(super) fn poll(&self, cx: &Context<'_>) -> Poll<Items> {
        let mut inbox = self.inbox.lock();
        if !inbox.items.is_empty() {
            return Poll::Ready(Ok(std::mem::take(&mut inbox.items)));
        }
        inbox
            .waker
            .get_or_insert_with(|| cx.waker().clone())
            .clone_from(cx.waker());
        inbox
            .end
            .take()
            .map_or(Poll::Pending, |end| Poll::Ready(Err(*end)))
    }
}

impl Drop for Membership {
    fn drop(&mut self) {
        self.relay.remove(self.number);
    }
}

impl Seat {
    fn update_inbox(&self, change: impl FnOnce(&mut Inbox)) {
        let mut inbox = self.inbox.lock();
        change(&mut inbox);
        if let Some(waker) = inbox.waker.take() {
            drop(inbox);
            waker.wake();
        }
    }

    fn end(self, error: CallError) {
        self.update_inbox(|inbox| inbox.end = Some(Box::new(error)));
    }
}

impl Relay {
    fn remove(&self, number: u64) -> Option<Seat> {
        let mut state = self.state.lock();
        let seat = state.seats.remove(&number)?;
        state.left.push(number);
        match state.seats.is_empty() {
            true => self.emptied.notify_one(),
            false => self.changed.notify_one(),
        }
        Some(seat)
    }

    /// Runs until no member is left.
    async fn run(self: Arc<Self>, gateway: Arc<Gateway>, actor: ActorId) {
        let until_unused = async {
            loop {
                self.emptied.notified().await;
                let mut relays = gateway.relays.0.lock();
                if self.state.lock().seats.is_empty() {
                    return drop(relays.remove(&actor));
                }
            }
        };
        let serve = async {
            loop {
                if let Err(error) = self.follow_owner(&gateway, actor).await {
                    let seats = std::mem::take(&mut self.state.lock().seats);
                    seats.into_values().for_each(|seat| seat.end(error.clone()));
                    self.emptied.notify_one();
                }
                tokio::time::sleep(RESTART_PAUSE).await;
            }
        };
        tokio::select! {
            biased;
            () = until_unused => {}
            () = serve => {}
        }
    }

    /// Begins a relay at the owner, and serves it until it has ended there. An error ends all members.
    async fn follow_owner(&self, gateway: &Arc<Gateway>, actor: ActorId) -> Result<(), CallError> {
        let mut first_new = 0;
        let relay = self.send_changes(gateway, actor, None, &mut first_new).await?;
        let changes = async {
            loop {
                self.changed.notified().await;
                self.send_changes(gateway, actor, Some(relay), &mut first_new)
                    .await?;
            }
        };
        let polls = async {
            let ((conn, epoch), mut seen, mut pending) = (relay, 0, Vec::new());
            loop {
                let reply = ask_owner(gateway, actor, CallOp::Poll { conn, seen, epoch }).await?;
                for (number, item) in decode::<Polled>(&reply.output)?.items {
                    if let (true, ConnItem::Message { data, .. }) = (number > seen, item) {
                        seen = number;
                        pending.push(decode::<Relayed>(&data)?);
                    }
                }
                let complete = pending.iter().rposition(|relayed| relayed.completes);
                let rest = pending.split_off(complete.map_or(0, |last| last + 1));
                self.deliver(std::mem::replace(&mut pending, rest));
            }
        };
        let ended: Result<(), CallError> = tokio::select! {
            biased;
            ended = changes => ended,
            ended = polls => ended,
        };
        match ended {
            Err(CallError::Failed(error)) if error.code == "connection_ended" => Ok(()),
            ended => ended,
        }
    }

    /// Sends the owner the members that have left or joined. It knows those below the number `first_new`. Returns the relay.
    async fn send_changes(
        &self,
        gateway: &Arc<Gateway>,
        actor: ActorId,
        relay: Option<(ConnId, Epoch)>,
        first_new: &mut u64,
    ) -> Result<(ConnId, Epoch), CallError> {
        let (change, new) = {
            let mut state = self.state.lock();
            let new = std::mem::replace(first_new, state.next)..state.next;
            let joined = state
                .seats
                .range(new.clone())
                .map(|(_, seat)| seat.member)
                .collect();
            (
                Box::new(Change {
                    relay,
                    joined,
                    left: std::mem::take(&mut state.left),
                }),
                new,
            )
        };
        if let Some(relay) = relay.filter(|_| change.joined.is_empty() && change.left.is_empty()) {
            return Ok(relay);
        }
        let reply = ask_owner(gateway, actor, CallOp::Relay(change)).await?;
        let Changed { relay, ended } = decode(&reply.output)?;
        for (_, seat) in self.state.lock().seats.range_mut(new) {
            seat.member.epoch = reply.meta.epoch;
        }
        for seat in ended.into_iter().filter_map(|number| self.remove(number)) {
            seat.end(
                ActorError::new(
                    group::ACTOR,
                    "connection_ended",
                    "the owner does not know the connection",
                )
                .into(),
            );
        }
        Ok((relay, reply.meta.epoch))
    }

    fn deliver(&self, turns: Vec<Relayed>) {
        let (seats, mut touched) = (&mut self.state.lock().seats, Vec::new());
        for Relayed {
            version, item, to, ..
        } in turns
        {
            let item = Item::new(version, item);
            for numbers in to.ranges() {
                let mut is_new = false;
                for (_, seat) in seats.range_mut(numbers.clone()) {
                    is_new |= seat.staged.is_empty();
                    seat.member.seen = version;
                    seat.staged.push(item.clone());
                }
                touched.extend(is_new.then_some(numbers));
            }
        }
        for numbers in touched {
            for (_, seat) in seats
                .range_mut(numbers)
                .filter(|(_, seat)| !seat.staged.is_empty())
            {
                let items = std::mem::take(&mut seat.staged);
                seat.update_inbox(|inbox| match inbox.items.is_empty() {
                    true => inbox.items = items,
                    false => inbox.items.extend(items),
                });
            }
        }
    }
}
