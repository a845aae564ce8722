//! How long the turns of a shard's actors hold threads, in the shard's task and elsewhere.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use clinch_types::ActorId;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::hot::{Hot, HotActor};

/// The times of one shard. Cheap to clone.
#[derive(Debug, Clone, Default)]
pub struct TurnTimes {
    actors: Arc<Mutex<Option<Hot>>>,
    busy: Arc<AtomicU64>,
}

impl TurnTimes {
    pub(crate) fn note(&self, actor: ActorId, took: Duration) {
        let (now, micros) = (
            Instant::now(),
            u32::try_from(took.as_micros()).unwrap_or(u32::MAX),
        );
        if micros > 0 {
            self.actors
                .lock()
                .get_or_insert_with(|| Hot::new(now - took))
                .add(actor, micros, now);
        }
    }

    /// Counts a slow turn that has left the shard's task towards the load of the shard.
    pub(crate) fn note_busy(&self, took: Duration) {
        self.busy.fetch_add(took.as_nanos() as u64, Ordering::Relaxed);
    }

    /// The nanoseconds for which the shard was busy. Its driver adds those of its task.
    pub fn busy(&self) -> Arc<AtomicU64> {
        self.busy.clone()
    }

    /// The actors that have taken most time in the last seconds. Their rates are microseconds a second.
    pub fn busiest(&self) -> Vec<HotActor> {
        self.actors
            .lock()
            .as_mut()
            .map_or_else(Vec::new, |hot| hot.load(Instant::now()).hottest)
    }
}
