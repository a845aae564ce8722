//! One timer for all groups of a node. It sends the heartbeats of all groups that the node leads at the same moment.
//!
//! openraft would send the heartbeats of each group at a moment of its own. Heartbeats that are sent together share a packet for each
//! node, and so do their answers. The timer ticks at the shortest interval. A group over several regions is served at every few ticks.
//! Not here: elections after a node has fallen silent (`fast_election`).

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use tokio::time::MissedTickBehavior;

use crate::RaftDispatcher;
use crate::progress::Progress;

/// Heartbeat intervals without an append after which the group counts as having no leader. An election takes less time.
pub(super) const SILENT_BEATS: u32 = 50;

/// Counts the heartbeat intervals since the replica accepted an append of its leader. Cheap to clone.
#[derive(Debug, Clone, Default)]
pub(crate) struct Unheard(Arc<Counter>);

#[derive(Debug, Default)]
struct Counter {
    beats: AtomicU32,
    /// Whether the replica has heard a leader, or was elected, since it was opened.
    had_leader: AtomicBool,
    progress: Mutex<Progress>,
}

impl Unheard {
    /// The replica has accepted an append of its leader.
    pub(crate) fn heard(&self) {
        self.0.beats.store(0, Ordering::Relaxed);
        self.0.had_leader.store(true, Ordering::Relaxed);
    }

    pub(super) fn progress(&self) -> MutexGuard<'_, Progress> {
        self.0.progress.lock()
    }

    pub(super) fn had_leader(&self) -> bool {
        self.0.had_leader.load(Ordering::Relaxed)
    }

    /// The number of heartbeat intervals since the last accepted append.
    pub(super) fn beats(&self) -> u32 {
        self.0.beats.load(Ordering::Relaxed)
    }

    /// Counts one interval.
    fn beat(&self) {
        // If an append arrives at the same moment, its reset to zero may be lost. The next append resets the counter
        // again.
        self.0
            .beats
            .store(self.beats().saturating_add(1), Ordering::Relaxed);
    }
}

/// Sends heartbeats for as long as the node runs.
pub async fn beat(dispatcher: RaftDispatcher, every: Duration) {
    let mut beats = tokio::time::interval(every);
    beats.set_missed_tick_behavior(MissedTickBehavior::Delay);
    for number in 0u64.. {
        beats.tick().await;
        for (_, replica) in dispatcher.replicas() {
            if !number.is_multiple_of(replica.span.beats_apart(every).into()) {
                continue;
            }
            replica.unheard.beat();
            if replica.raft.is_leader() {
                replica.unheard.0.had_leader.store(true, Ordering::Relaxed);
                replica.unheard.progress().note_complete();
                // This fails only when the group has stopped, and then it needs no heartbeats.
                let _stopped = replica.raft.trigger().heartbeat().await;
            }
        }
    }
}
