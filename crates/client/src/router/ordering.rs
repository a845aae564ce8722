//! Calls over one connection are executed in the order they were made, also when the actor's owner changes between
//! them.
//!
//! While one owner serves all calls, the stream to it keeps their order. When the owner is gone, each call notices it
//! at a different time. So no call goes to a node while an earlier call is still at another node, or waits for a retry.
//! Not here: connections that send one call after the other.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use clinch_types::{ConnId, NodeId};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;

/// The connections with pending calls.
#[derive(Debug, Default)]
pub(crate) struct CallOrder(Mutex<BTreeMap<ConnId, PendingCalls>>);

#[derive(Debug, Default)]
struct PendingCalls {
    next: u64,
    /// The pending calls by the node they were sent to. `None` holds calls that are not sent yet, or wait for a retry.
    at: BTreeMap<Option<NodeId>, BTreeSet<u64>>,
    changed: Arc<Notify>,
}

impl PendingCalls {
    fn put(&mut self, number: u64, from: Option<NodeId>, to: Option<NodeId>) {
        self.take(number, from);
        self.at.entry(to).or_default().insert(number);
        self.changed.notify_waiters();
    }

    fn take(&mut self, number: u64, from: Option<NodeId>) {
        if let Some(calls) = self.at.get_mut(&from) {
            calls.remove(&number);
            if calls.is_empty() {
                self.at.remove(&from);
            }
        }
    }
}

/// A call's position among the calls of its connection. Dropping it removes the call.
#[derive(Debug)]
pub(crate) struct Place<'a> {
    order: &'a CallOrder,
    conn: ConnId,
    number: u64,
    node: Option<NodeId>,
}

/// The result of waiting.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Waited {
    /// The call may go to the requested node.
    Goes,
    /// Earlier calls have moved on, or the wait timed out. Another node may be the best one now.
    AskAgain,
}

impl CallOrder {
    /// Adds a call after all pending calls of the connection.
    pub(crate) fn enter(&self, conn: ConnId) -> Place<'_> {
        let mut order = self.0.lock();
        let pending = order.entry(conn).or_default();
        let number = pending.next;
        pending.next += 1;
        pending.at.entry(None).or_default().insert(number);
        Place {
            order: self,
            conn,
            number,
            node: None,
        }
    }
}

impl Place<'_> {
    /// The node that has all earlier calls, if there are any.
    pub(crate) fn follows(&self) -> Option<NodeId> {
        let order = self.order.0.lock();
        let pending = order.get(&self.conn)?;
        let is_before = |calls: &BTreeSet<u64>| calls.first().is_some_and(|first| *first < self.number);
        let mut before = pending.at.iter().filter(|(_, calls)| is_before(calls));
        match (before.next(), before.next()) {
            (Some((at, _)), None) => *at,
            _ => None,
        }
    }

    /// Assigns the call to a node, if every earlier call is there or has ended.
    pub(crate) fn goes_to(&mut self, node: NodeId) -> bool {
        let mut order = self.order.0.lock();
        let Some(pending) = order.get_mut(&self.conn) else {
            return true;
        };
        let elsewhere = pending.at.iter().filter(|(at, _)| **at != Some(node));
        let mut first = elsewhere.filter_map(|(_, calls)| calls.first());
        if first.any(|first| *first < self.number) {
            return false;
        }
        pending.put(self.number, self.node, Some(node));
        self.node = Some(node);
        true
    }

    /// The node did not serve the call: it waits for a retry.
    pub(crate) fn comes_back(&mut self) {
        if let Some(pending) = self.order.0.lock().get_mut(&self.conn) {
            pending.put(self.number, self.node, None);
        }
        self.node = None;
    }

    /// Waits until a call that may not go to `node` yet can make progress, at most until `until`.
    pub(crate) async fn wait(&mut self, node: NodeId, until: Instant) -> Waited {
        let changed = self
            .order
            .0
            .lock()
            .get(&self.conn)
            .map(|pending| pending.changed.clone());
        let Some(changed) = changed else {
            return Waited::Goes;
        };
        let mut changed = std::pin::pin!(changed.notified());
        changed.as_mut().enable();
        if self.goes_to(node) {
            return Waited::Goes;
        }
        let _in_time = tokio::time::timeout_at(until, changed).await;
        Waited::AskAgain
    }
}

impl Drop for Place<'_> {
    fn drop(&mut self) {
        let mut order = self.order.0.lock();
        let Some(pending) = order.get_mut(&self.conn) else {
            return;
        };
        pending.take(self.number, self.node);
        pending.changed.notify_waiters();
        if pending.at.is_empty() {
            order.remove(&self.conn);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    const OLD: NodeId = NodeId(1);
    const NEW: NodeId = NodeId(2);

    #[test]
    fn calls_go_together_and_after_a_change_of_owner_in_their_order() {
        let order = CallOrder::default();
        let [mut first, mut second, mut third] = [(); 3].map(|()| order.enter(ConnId(7)));
        assert!(!second.goes_to(OLD), "the first has not begun");
        assert!(first.goes_to(OLD) && second.goes_to(OLD));
        // The third call knows the new owner before the others notice that the old owner is gone.
        assert!(!third.goes_to(NEW));
        second.comes_back();
        assert!(!second.goes_to(NEW), "the first may still be served");
        first.comes_back();
        assert!(!third.goes_to(NEW) && !second.goes_to(NEW));
        assert!(first.goes_to(NEW) && second.goes_to(NEW) && third.goes_to(NEW));
        assert_eq!((third.follows(), first.follows()), (Some(NEW), None));
        second.comes_back();
        assert_eq!(third.follows(), None, "one call is not assigned to a node");
        // Other connections are not affected, and no entry remains.
        assert!(order.enter(ConnId(8)).goes_to(OLD));
        drop((first, second, third));
        assert!(order.0.lock().is_empty());
    }

    #[tokio::test(start_paused = true)]
    async fn a_call_that_waits_goes_on_when_the_one_before_it_ends_or_its_time_does() {
        let order = CallOrder::default();
        let [mut first, mut second] = [(); 2].map(|()| order.enter(ConnId(7)));
        assert!(first.goes_to(OLD));
        let deadline = Instant::now() + Duration::from_secs(1);
        // The futures are polled in this order, so the second call waits when the first one ends.
        let (waited, ()) = tokio::join!(second.wait(NEW, deadline), async { drop(first) });
        assert_eq!(waited, Waited::AskAgain);
        assert_eq!(second.wait(NEW, deadline).await, Waited::Goes);
        let mut third = order.enter(ConnId(7));
        assert_eq!(third.wait(OLD, deadline).await, Waited::AskAgain);
        assert_eq!(Instant::now(), deadline);
    }
}
