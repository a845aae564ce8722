//! Wakes without a call, while they wait for the disk or for memory: those for schedules, and those of marked actors after a take-over.
//!
//! Invariant: the schedules of an actor keep their order. Nothing here is stored: the next owner finds the schedules and the marks.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use clinch_actor::ScheduleId;
use clinch_types::{ActorId, WallMs};

use crate::context::Ownership;
use crate::store::keys;
use crate::store::preload::{self, By};
use crate::{Context, Ended, Finished};

/// Reads under way. The other threads are left to calls.
const READING_MAX: usize = 4;
/// Waiting actors from which no further ones should be added.
const WAITING_MAX: usize = 16_384;

/// Why an actor wakes.
#[derive(Clone, Copy)]
pub(crate) enum Cause {
    Schedule(ScheduleId, WallMs),
    Mark,
}

/// The waiting wakes of one ownership.
#[derive(Default)]
pub(crate) struct Wakes {
    waiting: BTreeMap<ActorId, Vec<Cause>>,
    unread: VecDeque<ActorId>,
    reading: usize,
    read: VecDeque<ActorId>,
}

impl Wakes {
    pub(crate) fn has(&self, id: ActorId) -> bool {
        self.waiting.contains_key(&id)
    }

    pub(crate) fn is_full(&self) -> bool {
        self.waiting.len() >= WAITING_MAX
    }

    /// Whether [`Wakes::pop`] would return an actor.
    pub(crate) fn has_read(&self) -> bool {
        !self.read.is_empty()
    }

    pub(crate) fn add(&mut self, id: ActorId, cause: Cause) {
        if !self.has(id) {
            self.unread.push_back(id);
        }
        self.waiting.entry(id).or_default().push(cause);
    }

    /// Begins the next reads. Each ends with [`Ended::Preloaded`].
    pub(crate) fn read_next(&mut self, context: &Arc<Context>, ownership: Ownership) {
        while self.reading + self.read.len() < READING_MAX
            && let Some(id) = self.unread.pop_front()
        {
            self.reading += 1;
            let (inside, ended, first) = (context.clone(), context.ended.clone(), self.waiting[&id][0]);
            let read = context.reader.preload(move || {
                if let Cause::Schedule(schedule, due) = first {
                    drop(inside.reader.get(&keys::schedule(due, id, schedule)));
                }
                preload::actor(&inside, By::Id(id), false);
            });
            context.tasks.spawn_until_stop(async move {
                read.await;
                // The shard's task may have ended.
                drop(ended.send(Finished(Ended::Preloaded(ownership, id))).await);
            });
        }
    }

    pub(crate) fn preloaded(&mut self, id: ActorId) {
        self.reading -= 1;
        self.read.push_back(id);
    }

    /// The next actor whose records are read.
    pub(crate) fn pop(&mut self) -> Option<(ActorId, Vec<Cause>)> {
        self.waiting.remove_entry(&self.read.pop_front()?)
    }
}
