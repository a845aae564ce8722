//! The queue messages that the actors of one shard work on, and the pause in which a planned change lets that work end.
//!
//! Invariant: a delivery begins under the lock that a pause takes, so the shard sees each one that has begun before.
//! Not here: the leases of one actor (`leases`), when a pause begins and ends (`clinch-shard`).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use clinch_types::ActorId;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;

/// The messages that the actors of one shard work on.
#[derive(Debug, Default)]
pub struct Deliveries {
    state: Mutex<State>,
    changed: Notify,
}

#[derive(Debug, Default)]
struct State {
    /// When each lease has begun and ends. The oldest is first.
    open: BTreeMap<u64, (Instant, Instant)>,
    begun: u64,
    /// In a pause: the only actors that get messages.
    only: Option<BTreeSet<ActorId>>,
}

impl State {
    fn serves(&self, actor: ActorId) -> bool {
        self.only.as_ref().is_none_or(|only| only.contains(&actor))
    }
}

/// The work on one message. It ends when this is dropped.
#[derive(Debug)]
pub(super) struct Delivery(Arc<Deliveries>, u64);

impl Drop for Delivery {
    fn drop(&mut self) {
        self.0.state.lock().open.remove(&self.1);
    }
}

impl Deliveries {
    /// Only these actors get further messages. `None` ends the pause.
    pub fn limit_to(&self, only: Option<BTreeSet<ActorId>>) {
        let mut state = self.state.lock();
        if state.only != only {
            state.only = only;
            drop(state);
            self.changed.notify_waiters();
        }
    }

    /// Whether a message is being worked on whose time of delivery passes the test.
    pub fn any(&self, test: impl Fn(Instant) -> bool) -> bool {
        let (state, now) = (self.state.lock(), Instant::now());
        let mut open = state.open.values();
        open.any(|&(since, until)| until > now && test(since))
    }

    pub(super) fn serves(&self, actor: ActorId) -> bool {
        self.state.lock().serves(actor)
    }

    /// Completes at the next change of the pause.
    pub(super) fn notified(&self) -> tokio::sync::futures::Notified<'_> {
        self.changed.notified()
    }

    /// Begins a delivery, unless the pause applies to this actor. Without an actor, it applies to none.
    pub(super) fn begin(self: &Arc<Self>, actor: Option<ActorId>, lease: Duration) -> Option<Delivery> {
        let (mut state, now) = (self.state.lock(), Instant::now());
        if actor.is_some_and(|actor| !state.serves(actor)) {
            return None;
        }
        state.begun += 1;
        let number = state.begun;
        state.open.insert(number, (now, now + lease));
        Some(Delivery(self.clone(), number))
    }
}
