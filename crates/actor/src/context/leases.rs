//! Which messages of an actor's queues are reserved for a receiver, and which queues have one.
//!
//! Not here: receiving and settling messages (`queue`).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;

use super::queue::MessageId;
use super::queue_search::Starts;

/// Most queues of an activation that are known to have a receiver. With more, all count as having one.
const RECEIVED_MAX: usize = 1024;

/// Leases on messages. They are in memory only: a lease ends with its activation, the message does not.
#[derive(Debug, Default)]
pub struct Leases {
    held: Mutex<BTreeMap<(String, MessageId), Lease>>,
    next: AtomicU64,
    changed: Notify,
    /// The queues from which background work of this activation receives.
    received: Mutex<BTreeSet<String>>,
    pub(super) starts: Starts,
}

#[derive(Debug, Clone, Copy)]
struct Lease {
    token: u64,
    until: Instant,
}

impl Leases {
    /// Wakes the receivers that wait for a message.
    pub(crate) fn changed(&self) {
        self.changed.notify_waiters();
    }

    /// Completes at the next call of [`Leases::changed`].
    pub(crate) fn notified(&self) -> tokio::sync::futures::Notified<'_> {
        self.changed.notified()
    }

    /// Whether background work of this activation receives from the queue, or has done so.
    pub fn has_receiver(&self, queue: &str) -> bool {
        let received = self.received.lock();
        received.len() >= RECEIVED_MAX || received.contains(queue)
    }

    pub(super) fn note_receiver(&self, queues: &[String]) {
        let mut received = self.received.lock();
        for queue in queues {
            if received.len() < RECEIVED_MAX && !received.contains(queue) {
                received.insert(queue.clone());
            }
        }
    }

    /// Whether any lease is in force.
    pub(crate) fn any(&self) -> bool {
        let now = Instant::now();
        let mut held = self.held.lock();
        held.retain(|_, lease| lease.until > now);
        !held.is_empty()
    }

    /// Takes a lease, unless another one is in force. Returns its token.
    pub(super) fn take(&self, queue: &str, id: MessageId, time: Duration) -> Option<u64> {
        let now = Instant::now();
        let mut held = self.held.lock();
        let place = (queue.to_owned(), id);
        if held.get(&place).is_some_and(|lease| lease.until > now) {
            return None;
        }
        let token = self.next.fetch_add(1, Ordering::Relaxed);
        held.insert(
            place,
            Lease {
                token,
                until: now + time,
            },
        );
        Some(token)
    }

    /// Whether no lease on the message is in force.
    pub fn is_free(&self, queue: &str, id: MessageId) -> bool {
        let held = self.held.lock();
        held.get(&(queue.to_owned(), id))
            .is_none_or(|lease| lease.until <= Instant::now())
    }

    pub(super) fn holds(&self, queue: &str, id: MessageId, token: u64) -> bool {
        let held = self.held.lock();
        held.get(&(queue.to_owned(), id))
            .is_some_and(|lease| lease.token == token && lease.until > Instant::now())
    }

    /// Removes the lease of a settled message.
    pub fn settled(&self, queue: &str, id: MessageId) {
        self.held.lock().remove(&(queue.to_owned(), id));
    }

    /// Releases a lease, if this token still holds it.
    pub(super) fn give_back(&self, queue: &str, id: MessageId, token: u64) {
        let place = (queue.to_owned(), id);
        let mut held = self.held.lock();
        if held.get(&place).is_some_and(|lease| lease.token == token) {
            held.remove(&place);
        }
        drop(held);
        self.changed();
    }

    /// When the first lease ends.
    pub(super) fn next_end(&self) -> Option<Instant> {
        // Expired leases have already woken the receivers.
        let now = Instant::now();
        let held = self.held.lock();
        held.values()
            .map(|lease| lease.until)
            .filter(|until| *until > now)
            .min()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_lease_excludes_others_until_it_ends_and_then_its_token_is_void() {
        let (leases, id, time) = (Leases::default(), MessageId(7), Duration::from_secs(5));
        let token = leases.take("jobs", id, time).expect("free");
        assert!(leases.take("jobs", id, time).is_none(), "taken");
        assert!(leases.take("other", id, time).is_some(), "another queue");
        assert!(leases.holds("jobs", id, token) && leases.any());
        tokio::time::advance(time).await;
        assert!(!leases.holds("jobs", id, token) && leases.is_free("jobs", id));
        let second = leases.take("jobs", id, time).expect("free again");
        leases.give_back("jobs", id, token);
        assert!(leases.holds("jobs", id, second), "the old token releases nothing");
        leases.give_back("jobs", id, second);
        assert!(!leases.any());
        leases.take("jobs", id, time).expect("free");
        leases.settled("jobs", id);
        assert!(
            leases.held.lock().is_empty(),
            "no lease remains for a settled message"
        );
    }
}
