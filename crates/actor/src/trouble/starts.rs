//! The TypeScript actors whose last start has failed. Their storage actors note it, and their shards show it.
//!
//! Invariant: the number of entries is limited. They are only reported, and have no influence on what runs.

use std::collections::BTreeMap;
use std::sync::Arc;

use clinch_types::{ActorId, Crash};
use parking_lot::Mutex;

/// With more, the actor that has failed for the longest time is forgotten until it fails again.
const ACTORS_MAX: usize = 4096;

/// The last failed start of an actor.
#[derive(Debug, Clone)]
pub struct FailedStart {
    /// As the status of the actor has it.
    pub crash: Crash,
    /// Whether the actor has never run. Its input may be wrong.
    pub is_new: bool,
}

/// See the module. A node has it among the data of its registry. Cheap to clone.
#[derive(Debug, Clone, Default)]
pub struct FailedStarts(Arc<Mutex<BTreeMap<ActorId, FailedStart>>>);

impl FailedStarts {
    /// Replaces the entry of an actor, but keeps the time of its first failure.
    pub fn note(&self, id: ActorId, mut failed: FailedStart) {
        let mut all = self.0.lock();
        if let Some(known) = all.get(&id) {
            failed.crash.since = known.crash.since;
        } else if all.len() == ACTORS_MAX
            && let Some((&oldest, _)) = all.iter().min_by_key(|(_, known)| known.crash.since)
        {
            all.remove(&oldest);
        }
        all.insert(id, failed);
    }

    /// The actor runs, or is gone.
    pub fn forget(&self, id: ActorId) {
        self.0.lock().remove(&id);
    }

    /// The failure of one actor.
    pub fn of(&self, id: ActorId) -> Option<Crash> {
        self.0.lock().get(&id).map(|failed| failed.crash.clone())
    }

    /// The actors that have run before.
    pub fn of_existing(&self) -> Vec<(ActorId, Crash)> {
        let all = self.0.lock();
        let existing = all.iter().filter(|(_, failed)| !failed.is_new);
        existing.map(|(id, failed)| (*id, failed.crash.clone())).collect()
    }
}
