//! Fires the schedules that are due, as turns.
//!
//! Invariant (G7): a schedule fires at its time or later. The effects of its turn commit together with its removal, or with its
//! next time, so it fires once, whatever fails in between.
//! Not here: the schedules in the store and in memory (`crate::durable::schedules`).

use std::panic::AssertUnwindSafe;

use clinch_actor::trouble::{Failure, Kind, Who};
use clinch_actor::{
    ActionKind, ActorMeta, ActorType, FireInfo, MissedTick, Origin, RunOutcome, ScheduleEntry, ScheduleId,
};
use clinch_types::{ActorId, WallMs, limit, planted};
use tokio::time::Instant;

use super::Shard;
use super::destruction::Destruction;
use super::turns::TurnFor;
use super::wind_down::WindDown;
use crate::diagnostics::misreads::{Misread, shortened};
use crate::runtime::wakes::Cause;
use crate::store::{keys, records};
use crate::{Context, Running, Work};

/// Schedules that one tick fires, so that calls are served in between.
const FIRE_MAX: usize = 256;

/// The index of the action that a schedule runs, or why the code cannot run it.
fn action_of(actor_type: &dyn ActorType, entry: &ScheduleEntry) -> Result<usize, String> {
    let name = &entry.action;
    let index = actor_type
        .action(name)
        .filter(|&i| actor_type.actions()[i].kind == ActionKind::Exclusive)
        .ok_or_else(|| {
            if clinch_actor::is_workflow_action(name) {
                return "it continues a workflow, and this code has none".to_owned();
            }
            format!("there is no `&mut self` action {name:?} (a renamed action needs `#[action(alias = {name:?})]`)")
        })?;
    // A panic is repeated in the turn, and fails it.
    match std::panic::catch_unwind(AssertUnwindSafe(|| {
        actor_type.check_arguments(index, &entry.args)
    })) {
        Ok(Err(error)) => Err(format!("its arguments do not fit ({})", error.message())),
        Ok(Ok(_)) | Err(_) => Ok(index),
    }
}

/// The later ticks that have passed, and will not fire.
fn missed_ticks(entry: &ScheduleEntry, now: WallMs) -> u64 {
    match entry.timing {
        clinch_actor::Timing::Once => 0,
        _ if entry.missed == MissedTick::FireAll => 0,
        _ => entry.timing.passed(entry.due, now),
    }
}

fn report_misfit(context: &Context, actor: &ActorMeta, action: &str, cause: &str) {
    let why = format!("the schedule does not fit the code, and is tried again later: {cause}");
    let failure = Failure::new(Kind::Schedule, action, "actor.not_ready", &why);
    context.troubles.failed(&Who::from(actor), failure);
}

impl Shard {
    /// Fires the schedules that are due.
    pub(super) fn fire_due(&mut self, now: WallMs) {
        if self.wakes.is_full() {
            return;
        }
        self.schedules.load(&mut self.commit, now);
        for _ in 0..limit!("firing.fire", FIRE_MAX) {
            let Some((due, actor, schedule)) = self.schedules.pop(now) else {
                break;
            };
            self.wake_for(actor, Cause::Schedule(schedule, due));
        }
    }

    /// When a schedule next needs [`Shard::tick`].
    pub fn next_due(&self) -> WallMs {
        if self.quiet.is_on() || self.wakes.is_full() {
            return WallMs(u64::MAX);
        }
        self.schedules.next()
    }

    pub(super) fn fire(&mut self, actor: ActorId, schedule: ScheduleId, due: WallMs) -> std::io::Result<()> {
        if !self.actors.contains(&actor) {
            if self.commit.get(&keys::schedule(due, actor, schedule))?.is_none() {
                return Ok(());
            }
            if self.serving().is_elsewhere(actor)? {
                // If this region gets the actor back, the next owner finds the schedule.
                return Ok(());
            }
            if !self.wake_by_id(actor, false, None)? {
                self.schedules.remove(&mut self.commit, actor, schedule, due);
                self.commit.end(actor);
                return Ok(());
            }
        }
        if self.actors.contains(&actor) {
            self.enqueue(actor, Work::Fire { id: schedule, due })
        } else {
            // Waking the actor failed. The error is not kept for callers, because each call tries again.
            self.put_off(actor, schedule, due)
        }
        Ok(())
    }

    /// Tries a schedule again later, because its actor cannot be woken now.
    pub(super) fn put_off(&mut self, actor: ActorId, schedule: ScheduleId, due: WallMs) {
        if let Some(error) = self.actors.take_start_error(actor) {
            // A failed start has a line of its own.
            tracing::debug!(%actor, %schedule, %error, "a schedule is due and its actor cannot be woken; tried again later");
        }
        self.fire_later(actor, schedule, due);
    }

    /// Tries a schedule again later. The pause grows with each attempt.
    pub(super) fn fire_later(&mut self, actor: ActorId, schedule: ScheduleId, due: WallMs) {
        let now = self.context.clock.wall();
        let until = self.schedules.put_off(due, actor, schedule, now);
        self.diagnostics.wake_failures.tried_again_at(actor, until, now);
    }

    /// Runs a schedule's action as a turn.
    pub(super) fn start_fire(&mut self, id: ActorId, schedule: ScheduleId, due: WallMs) {
        let now = self.context.clock.wall();
        if now < due && schedule != ScheduleId::DESTROY && !planted!("schedule-early") {
            // The clock was set back while the schedule waited for its turn.
            return self.schedules.put_back(due, id, schedule);
        }
        // An earlier turn may have cancelled the schedule while it waited.
        let (entry, cause) = match self.commit.get(&keys::schedule(due, id, schedule)) {
            Ok(Some(bytes)) => (
                records::read_schedule(due, schedule, &bytes),
                records::cause_of_schedule(&bytes),
            ),
            Ok(None) => return,
            Err(error) => return self.commit.unreadable(&error),
        };
        let entry = match entry {
            Ok(entry) => entry,
            Err(error) => {
                return self.commit.fail(format!(
                    "schedule {schedule} of actor {id} cannot be read: {error}"
                ));
            }
        };
        if schedule == ScheduleId::DESTROY {
            return Destruction(self).resume(id, &entry);
        }
        let Some(activation) = self.actors.get(&id) else {
            return;
        };
        let (actor_type, meta) = (activation.actor_type.clone(), activation.meta.clone());
        let index = match action_of(&*actor_type, &entry) {
            Ok(index) => index,
            Err(cause) => {
                // The code of an earlier release may have run it, and may come back.
                let cause = shortened(&cause);
                report_misfit(&self.context, &meta, &entry.action, &cause);
                self.diagnostics
                    .misreads
                    .schedule_waits(&meta, (schedule, due), &cause);
                return self.put_off(id, schedule, due);
            }
        };
        self.diagnostics
            .misreads
            .forget(id, Misread::Schedule(schedule, due));
        let what = actor_type.actions()[index].name;
        if self.slow_calls.is_on()
            && WindDown(self).holds_firing(&meta, what, Work::Fire { id: schedule, due })
        {
            return;
        }
        let passed = missed_ticks(&entry, now);
        if entry.missed == MissedTick::Skip && passed > 0 {
            self.schedules
                .advance(&mut self.commit, id, &entry, RunOutcome::Skipped, now);
            self.actors.changes_beside(&self.commit, id);
            return self.commit.end(id);
        }
        if self.outbox.backlogs.delay(&meta, what, None).is_some() {
            return self.fire_later(id, schedule, due);
        }
        let Some(state) = self.actors.take_state(id) else {
            return;
        };
        let began = Instant::now();
        let deadline = began + actor_type.options().action_timeout;
        let init = TurnFor {
            origin: Origin::Schedule(schedule),
            fire: Some(FireInfo {
                id: schedule,
                name: entry.name.clone(),
                due,
                fired: now,
                run: entry.runs + 1,
                missed: passed,
            }),
            payload: entry.args.clone(),
            ..TurnFor::new(what, began, deadline)
        };
        let Some(turn) = self.turn(id, init) else { return };
        if let Some(cause) = cause {
            turn.set_cause(clinch_actor::derived_request(&[&turn
                .actor
                .key_for(cause)
                .to_be_bytes()]));
        }
        let future = actor_type.exclusive(index, state, turn.clone(), entry.args.clone());
        let entry = Box::new(entry);
        self.launch(id, future, Running::Fire { entry }, turn, deadline);
    }
}
