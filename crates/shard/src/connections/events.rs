//! Passes the events of committed turns to listeners in this process.
//!
//! Invariant (G6, G8): the events of a turn reach the hub only after its commit, in the order of the commits. A listener never
//! misses an event silently: its stream ends if it is too slow, and if this node no longer owns the actor's shard.
//! Not here: events for clients on connections (`connections`).

use std::collections::HashMap;
use std::sync::Arc;

use clinch_actor::EventOut;
use clinch_types::{ActorId, Epoch, Version};
use parking_lot::Mutex;
use tokio::sync::mpsc;

/// The events of one committed turn.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EventBatch {
    /// The actor that has emitted the events.
    pub actor: ActorId,
    /// The epoch in which they were committed.
    pub epoch: Epoch,
    /// The version of the actor after the turn, which is the position of the events in its history.
    pub version: Version,
    /// The events, in the order of the turn.
    pub events: Vec<EventOut>,
}

/// The committed events of one actor, as they arrive.
pub type EventStream = mpsc::Receiver<Arc<EventBatch>>;

/// Turns with events that a listener may lag behind before its stream ends.
const LAG_MAX: usize = 1024;

/// Passes committed events to listeners in this process.
#[derive(Debug, Default)]
pub struct EventHub {
    listeners: Mutex<HashMap<ActorId, Vec<mpsc::Sender<Arc<EventBatch>>>>>,
}

impl EventHub {
    /// Returns the events of this actor that commit on this node from now on. The stream ends when the listener lags too far
    /// behind, and when this node loses the ownership of the actor's shard. Then subscribe again at the new owner.
    pub fn subscribe(&self, actor: ActorId) -> EventStream {
        let (sender, receiver) = mpsc::channel(LAG_MAX);
        self.listeners.lock().entry(actor).or_default().push(sender);
        receiver
    }

    /// Ends the streams of these actors, because this node gets none or not all of their next events.
    pub fn end(&self, is_over: impl Fn(ActorId) -> bool) {
        self.listeners.lock().retain(|actor, _| !is_over(*actor));
    }

    pub(crate) fn publish(&self, batch: EventBatch) {
        let mut listeners = self.listeners.lock();
        let Some(list) = listeners.get_mut(&batch.actor) else {
            return;
        };
        let actor = batch.actor;
        let batch = Arc::new(batch);
        // A full channel means that the listener is too slow, a closed one that it is gone. Both end the subscription.
        list.retain(|listener| listener.try_send(batch.clone()).is_ok());
        if list.is_empty() {
            listeners.remove(&actor);
        }
    }
}
