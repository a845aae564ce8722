//! The schedules of a shard's actors: in the store, and those that are due soon in memory, too.
//!
//! Invariant (G7): a schedule is removed, or gets its next time, in the batch of the turn that it has fired.
//! Not here: firing them (`shard::firing`), the order of those in memory (`timers`), computing the next time of a schedule
//! ([`clinch_actor::Timing`]).

use std::collections::BTreeMap;
use std::ops::Bound;

use bytes::Bytes;
use clinch_actor::{Effects, Error, RunOutcome, RunRecord, ScheduleEntry, ScheduleId, ScheduleOp, Turn};
use clinch_types::{ActorId, WallMs, group, limit, limits, planted};

use crate::durable::timers::{Timers, WINDOW};
use crate::store::commit::Commit;
use crate::store::keys;
use crate::store::records::{self, Prefix};

/// Schedules that one read of the store returns.
const LOAD_MAX: usize = 4096;

/// The schedules of a shard in one epoch.
#[derive(Default)]
pub(crate) struct Schedules {
    timers: Timers,
}

impl Schedules {
    /// When the next schedule may be due. One that is not loaded yet counts too, so that no pause follows each page of a backlog.
    pub(crate) fn next(&self) -> WallMs {
        let unloaded = self.timers.loaded_until();
        self.timers.next().map_or(unloaded, |due| due.min(unloaded))
    }

    /// Removes and returns a schedule that is due at `now`. Call [`Schedules::load`] before.
    pub(crate) fn pop(&mut self, now: WallMs) -> Option<(WallMs, ActorId, ScheduleId)> {
        self.timers.pop(now)
    }

    /// A schedule has come with its actor. Its records are written by the caller.
    pub(crate) fn arrived(&mut self, due: WallMs, id: ActorId, schedule: ScheduleId) {
        self.timers.add(due, id, schedule);
    }

    /// The clock was set back while this schedule waited for its turn.
    pub(crate) fn put_back(&mut self, due: WallMs, id: ActorId, schedule: ScheduleId) {
        self.timers.load(due, id, schedule);
    }

    /// The schedule cannot be fired now. Returns when it is tried again.
    pub(crate) fn put_off(&mut self, due: WallMs, id: ActorId, schedule: ScheduleId, now: WallMs) -> WallMs {
        self.timers.put_off(due, id, schedule, now)
    }

    /// Reads the schedules that are due soon.
    pub(crate) fn load(&mut self, commit: &mut Commit, now: WallMs) {
        let until = now.after(WINDOW);
        let from = self.timers.loaded_until();
        // Loaded again when half of the window has passed, so that no due schedule is missed.
        if from.0 > now.after(WINDOW / 2).0 {
            return;
        }
        let first = keys::schedule(from, ActorId::default(), ScheduleId(0));
        let end = keys::schedule(until, ActorId::default(), ScheduleId(0));
        let mut start = Bound::Included(&first[..]);
        let mut page;
        loop {
            page = match commit.scan(start, Bound::Excluded(&end), limit!("schedules.load", LOAD_MAX)) {
                Ok(rows) => rows,
                Err(error) => return commit.unreadable(&error),
            };
            let mut last = from;
            for (due, actor, schedule) in page.iter().filter_map(|(key, _)| keys::parse_schedule(key)) {
                self.timers.load(due, actor, schedule);
                last = due;
            }
            match page.last() {
                // Many schedules have the same time, for example daily at nine. Continue with the next page, so that none is
                // left out.
                Some((key, _)) if page.len() == limit!("schedules.load", LOAD_MAX) && last == from => {
                    start = Bound::Excluded(&key[..])
                }
                // The page may end within a millisecond, so that millisecond is read again.
                Some(_) if page.len() == limit!("schedules.load", LOAD_MAX) => {
                    return self.timers.loaded(last);
                }
                _ => return self.timers.loaded(until),
            }
        }
    }

    /// Ends a firing: removes the schedule or sets its next time, in the same batch as the effects of the turn.
    pub(crate) fn advance(
        &mut self,
        commit: &mut Commit,
        id: ActorId,
        entry: &ScheduleEntry,
        outcome: RunOutcome,
        now: WallMs,
    ) {
        self.remove(commit, id, entry.id, entry.due);
        let run = entry.runs + 1;
        match entry.timing.next(entry.due, now, entry.missed) {
            Ok(Some(mut due)) => {
                if planted!("tick-again") && run.is_multiple_of(4) {
                    due = entry.due;
                }
                let next = ScheduleEntry {
                    due,
                    runs: run,
                    ..entry.clone()
                };
                self.put(commit, id, &next, None);
            }
            Ok(None) => {}
            Err(error) => {
                tracing::error!(actor = %id, schedule = %entry.id, %error, "a schedule has no next time; it is dropped");
            }
        }
        if entry.name.is_none() {
            return;
        }
        let record = RunRecord {
            run,
            due: entry.due,
            ended: now,
            outcome,
        };
        let key = records::history(id, entry.id, run);
        commit.put_encoded(key, records::write_run(&record), "a firing");
        if let Some(old) = run.checked_sub(records::HISTORY_MAX).filter(|old| *old > 0) {
            commit.delete(records::history(id, entry.id, old));
        }
    }

    /// Writes a change of the actor's schedules that a turn asked for.
    pub(crate) fn write(
        &mut self,
        commit: &mut Commit,
        id: ActorId,
        op: ScheduleOp,
        causes: &BTreeMap<ScheduleId, u128>,
    ) {
        let (schedule, cancelled) = match &op {
            ScheduleOp::Put(entry) => (entry.id, false),
            ScheduleOp::Cancel(schedule) => (*schedule, true),
        };
        // The actor's own list has the time of a schedule that is replaced or cancelled.
        match commit.get(&keys::schedule_of_actor(id, schedule)) {
            Ok(Some(due)) => {
                if let Ok(due) = <[u8; 8]>::try_from(&due[..]) {
                    self.remove(commit, id, schedule, WallMs(u64::from_be_bytes(due)));
                }
            }
            Ok(None) => {}
            Err(error) => commit.unreadable(&error),
        }
        if cancelled {
            commit.delete_all(records::history_of(id, schedule));
        }
        if let ScheduleOp::Put(entry) = op {
            self.put(commit, id, &entry, causes.get(&schedule).copied());
        }
    }

    fn put(&mut self, commit: &mut Commit, id: ActorId, entry: &ScheduleEntry, cause: Option<u128>) {
        match records::write_schedule(entry, cause) {
            Ok(bytes) => {
                commit.put(keys::schedule(entry.due, id, entry.id), bytes.into());
                let due = Bytes::copy_from_slice(&entry.due.0.to_be_bytes());
                commit.put(keys::schedule_of_actor(id, entry.id), due);
                self.timers.add(entry.due, id, entry.id);
            }
            Err(error) => commit.fail(format!("a schedule cannot be encoded: {error}")),
        }
    }

    pub(crate) fn remove(&mut self, commit: &mut Commit, id: ActorId, schedule: ScheduleId, due: WallMs) {
        if !planted!("schedule-fires-twice") {
            commit.delete(keys::schedule(due, id, schedule));
        }
        commit.delete(keys::schedule_of_actor(id, schedule));
        self.timers.remove(due, id, schedule);
    }

    /// Removes all schedules of an actor that is destroyed.
    pub(crate) fn remove_all(&mut self, commit: &mut Commit, id: ActorId) {
        let prefix = keys::schedules_of_actor(id);
        let range = Prefix::of(prefix.clone());
        let rows = match commit.scan(range.start(), range.end(), usize::MAX) {
            Ok(rows) => rows,
            Err(error) => return commit.unreadable(&error),
        };
        for (key, due) in rows {
            let schedule = key.get(prefix.len()..).and_then(|k| <[u8; 16]>::try_from(k).ok());
            let due = <[u8; 8]>::try_from(&due[..]).ok();
            if let (Some(schedule), Some(due)) = (schedule, due) {
                let schedule = ScheduleId(u128::from_be_bytes(schedule));
                self.remove(commit, id, schedule, WallMs(u64::from_be_bytes(due)));
            }
        }
    }
}

/// Whether the schedules that a turn adds are within the limit.
pub(crate) fn check(commit: &Commit, turn: &Turn, effects: &Effects) -> Result<(), Error> {
    let (id, mut net) = (turn.actor.id, 0usize);
    for op in &effects.schedules {
        match op {
            ScheduleOp::Put(_) => net += 1,
            ScheduleOp::Cancel(_) => net = net.saturating_sub(1),
        }
    }
    if net == 0 {
        return Ok(());
    }
    let (range, max) = (Prefix::of(keys::schedules_of_actor(id)), limits::SCHEDULES_MAX);
    let rows = commit
        .scan(range.start(), range.end(), max)
        .map_err(Error::internal)?;
    // A schedule that is replaced needs no room, and one that fires for the last time gives up its own.
    let is_stored = |schedule| {
        let key = keys::schedule_of_actor(id, schedule);
        rows.binary_search_by(|(other, _)| other[..].cmp(&key)).is_ok()
    };
    let replaced = effects
        .schedules
        .iter()
        .filter(|op| matches!(op, ScheduleOp::Put(entry) if is_stored(entry.id)));
    let is_last = turn.fire.as_ref().is_some_and(|fire| fire.name.is_none());
    if rows.len() + net <= max || rows.len() + net <= max + replaced.count().max(is_last.into()) {
        return Ok(());
    }
    let message = format!(
        "actor {id} has {} schedules and adds {net}, at most {max} are allowed",
        rows.len()
    );
    Err(Error::new(group::SCHEDULE, "too_many", message))
}
