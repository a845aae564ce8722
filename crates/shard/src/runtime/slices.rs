//! Shares the task of a shard among its actors. An actor that has used up its time slice continues in the next round, after the calls
//! that have arrived for others.
//!
//! Not here: single turns that are longer than a slice (`slow`). In a simulation, turns take no time.

use std::time::Duration;

use clinch_types::ActorId;
use rustc_hash::FxHashMap;

use crate::{Activation, Work};

const SLICE: Duration = Duration::from_millis(1);
/// Shorter turns are not counted: a full queue of them takes only some milliseconds.
pub(crate) const COUNTED_MIN: Duration = Duration::from_micros(20);

/// The present round of a shard.
#[derive(Default)]
pub(crate) struct Slices {
    used: FxHashMap<ActorId, Duration>,
    /// The actors that have used up their slices, in that order.
    deferred: Vec<ActorId>,
}

impl Slices {
    pub(crate) fn note(&mut self, id: ActorId, took: Duration) {
        let used = self.used.entry(id).or_default();
        if *used < SLICE && *used + took >= SLICE {
            self.deferred.push(id);
        }
        *used += took;
    }

    /// Whether the next turn of an actor waits for the next round. It does not if a call would be refused for that: because the queue is
    /// full, or because the actor seems to wait for itself.
    pub(crate) fn defers(&self, actor: &Activation) -> bool {
        self.has_deferred()
            && self.used.get(&actor.meta.id).is_some_and(|used| *used >= SLICE)
            && actor.busy.as_ref().is_none_or(|busy| {
                let is_own = busy
                    .queue
                    .back()
                    .and_then(Work::call)
                    .is_some_and(|call| call.chain.contains(&actor.meta.id));
                busy.queue.len() < actor.actor_type.options().queue_max && !is_own
            })
    }

    pub(crate) fn has_deferred(&self) -> bool {
        !self.deferred.is_empty()
    }

    /// Begins the next round. Returns the actors that may have waited for it.
    pub(crate) fn next_round(&mut self) -> Vec<ActorId> {
        self.used.clear();
        std::mem::take(&mut self.deferred)
    }
}
