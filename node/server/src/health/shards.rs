//! Finds the shards whose task is stuck, and those whose slow actions keep a planned change waiting. Raft goes on without that task, so no
//! election replaces such an owner.
//!
//! Invariant: a pause of the whole process does not count.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use clinch_shard::Context;
use clinch_types::{NodeId, hosted};
use parking_lot::Mutex;
use tokio::time::Instant;

use super::{Problem, ROUND};

/// A task that runs ticks four times a second.
const STUCK_AFTER: Duration = Duration::from_secs(10);

/// What the task of a shard sets to show that it runs.
pub(crate) struct Progress {
    shard: Arc<Context>,
    has_ticked: AtomicBool,
    /// The slow turn that a planned change waits for in vain.
    obstacle: Mutex<Option<String>>,
}

impl Progress {
    pub(crate) fn note(&self) {
        self.has_ticked.store(true, Ordering::Relaxed);
    }

    pub(crate) fn note_obstacle(&self, turn: Option<String>) {
        *self.obstacle.lock() = turn;
    }
}

struct Watched {
    progress: Weak<Progress>,
    looked: Instant,
    without_tick: Duration,
}

/// The tasks of this node's shards.
#[derive(Default)]
pub(crate) struct ShardTasks(Mutex<Vec<Watched>>);

impl ShardTasks {
    /// Watches a task until it drops the result.
    pub(crate) fn watch(&self, shard: Arc<Context>) -> Arc<Progress> {
        let has_ticked = AtomicBool::new(true);
        let progress = Arc::new(Progress {
            shard,
            has_ticked,
            obstacle: Mutex::default(),
        });
        self.0.lock().push(Watched {
            progress: Arc::downgrade(&progress),
            looked: Instant::now(),
            without_tick: Duration::ZERO,
        });
        progress
    }

    /// Call it in each round.
    pub(super) fn problems(&self, node: NodeId) -> Vec<Problem> {
        let (now, mut problems) = (Instant::now(), Vec::new());
        self.0.lock().retain_mut(|watched| {
            let Some(progress) = watched.progress.upgrade() else {
                return false;
            };
            let passed = now - std::mem::replace(&mut watched.looked, now);
            watched.without_tick = match progress.has_ticked.swap(false, Ordering::Relaxed) {
                true => Duration::ZERO,
                false => watched.without_tick + passed.min(2 * ROUND),
            };
            if watched.without_tick >= STUCK_AFTER {
                let turn = progress.shard.thread.running().map(|turn| {
                    let name = hosted::shown_name(&turn.actor.name);
                    format!("{} of {name}/{}", turn.what, turn.actor.key.escaped())
                });
                problems.push(Problem::shard_stuck(
                    node,
                    progress.shard.id,
                    watched.without_tick,
                    turn,
                ));
            }
            let obstacle = progress.obstacle.lock().clone();
            problems.extend(obstacle.map(|turn| Problem::change_waits(node, progress.shard.id, &turn)));
            true
        });
        problems
    }
}
