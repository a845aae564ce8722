//! Senders that wait until their queue message is processed.
//!
//! Not here: the messages (`queues`).

use std::collections::{BTreeMap, BTreeSet};

use clinch_types::{ActorId, RequestId};
use tokio::time::Instant;

use crate::PendingCall;

/// The waiting senders of a shard.
#[derive(Default)]
pub(crate) struct QueueWaiters {
    waiting: BTreeMap<RequestId, QueueWaiter>,
    /// Those that have a timeout, in order of it.
    by_timeout: BTreeSet<(Instant, RequestId)>,
}

/// The sender of a queue message, while it waits.
pub(crate) struct QueueWaiter {
    /// The actor that owns the queue.
    pub(crate) actor: ActorId,
    pub(crate) call: PendingCall,
    /// When the wait times out; `None`: never.
    pub(crate) until: Option<Instant>,
}

impl QueueWaiters {
    pub(crate) fn add(&mut self, request: RequestId, waiter: QueueWaiter) {
        // A repeated request starts its timeout anew.
        self.take(request);
        self.by_timeout.extend(waiter.until.map(|until| (until, request)));
        self.waiting.insert(request, waiter);
    }

    /// Removes and returns the call of this sender.
    pub(crate) fn take(&mut self, request: RequestId) -> Option<PendingCall> {
        let waiter = self.waiting.remove(&request)?;
        if let Some(until) = waiter.until {
            self.by_timeout.remove(&(until, request));
        }
        Some(waiter.call)
    }

    /// Removes and returns a call whose timeout has passed.
    pub(crate) fn take_timed_out(&mut self, now: Instant) -> Option<PendingCall> {
        let &(until, request) = self.by_timeout.first()?;
        (until <= now).then(|| self.take(request)).flatten()
    }

    /// Removes and returns the calls that wait for messages of this actor.
    pub(crate) fn take_of(&mut self, actor: ActorId) -> Vec<PendingCall> {
        let of_actor = self.waiting.iter().filter(|(_, waiter)| waiter.actor == actor);
        let requests: Vec<RequestId> = of_actor.map(|(request, _)| *request).collect();
        requests
            .into_iter()
            .filter_map(|request| self.take(request))
            .collect()
    }

    pub(crate) fn take_all(&mut self) -> impl Iterator<Item = PendingCall> + use<> {
        self.by_timeout.clear();
        std::mem::take(&mut self.waiting)
            .into_values()
            .map(|waiter| waiter.call)
    }

    /// The actors for whose messages a sender waits.
    pub(crate) fn actors(&self) -> BTreeSet<ActorId> {
        self.waiting.values().map(|waiter| waiter.actor).collect()
    }

    pub(crate) fn len(&self) -> usize {
        self.waiting.len()
    }
}
