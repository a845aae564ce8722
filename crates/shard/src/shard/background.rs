//! Background work of awake actors: `run` hooks, spawned tasks, and how both end.
//!
//! Invariant: background work belongs to one activation of its actor (`Life`). When the actor begins to fall asleep,
//! `Life::stop` is cancelled. The work may then continue for `background_timeout`, and its last requests to the actor are
//! handled before `on_sleep`. An awake actor with a `run` hook or an unfinished workflow is marked in the store, so that the next
//! owner wakes it.
//! Not here: one-way sends (`sends::outbox`), writing states later (`write_back`).

use std::collections::{BTreeSet, VecDeque};
use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use clinch_actor::trouble::{Kind, Who};
use clinch_actor::{Error, Life, Spawn, Turn};
use clinch_types::{ActorId, codec, limit};
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::{Finished, Shard};
use crate::crashes::notes::with_crash_report;
use crate::memory::Room;
use crate::runtime::run::poll_measured;
use crate::runtime::spawned::{BESIDE, beside_turn, run_beside, turn_of};
use crate::runtime::wakes::Cause;
use crate::store::commit::Commit;
use crate::store::kinds::RecordKind;
use crate::store::{keys, records};
use crate::{Ended, Release, Running, Work};

/// First pause before a failed `run` hook starts again. The pause doubles with each failure.
const RESTART_MIN: Duration = Duration::from_secs(1);
/// Longest such pause.
const RESTART_MAX: Duration = Duration::from_secs(60);
/// Pause before the next attempt to wake a marked actor.
const WAKE_PAUSE: Duration = Duration::from_secs(5);
/// Actors woken per tick after a take-over, so that calls are served in between.
const WAKE_MAX: usize = 64;

/// The background work that a shard keeps track of.
#[derive(Default)]
pub(super) struct Background {
    /// Marked actors that are not woken yet after the take-over.
    to_wake: VecDeque<ActorId>,
    /// Resumed actors that must wake again when they have left memory.
    resumed: BTreeSet<ActorId>,
    /// When to start failed `run` hooks again, and when to try marked actors again.
    restarts: BTreeSet<(Instant, ActorId)>,
    /// Actors with an unsaved state, by the time when it is due to be written; see `write_back`.
    unsaved: BTreeSet<(Instant, ActorId)>,
    /// Actors that must sleep before the node stops, and the channel that reports it.
    resting: Option<Resting>,
}

/// The activations that must end, and the channel that reports when all have ended.
type Resting = (Vec<(ActorId, Arc<Life>)>, oneshot::Sender<()>);

impl Background {
    /// Loads the marks of actors that earlier owners kept awake.
    pub(super) fn load(&mut self, commit: &Commit) -> io::Result<()> {
        for (key, _) in commit.scan_all(RecordKind::AwakeMark)? {
            self.to_wake.push_back(keys::parse_actor(&key)?);
        }
        Ok(())
    }

    pub(super) fn wake_later(&mut self, id: ActorId) {
        self.resumed.insert(id);
    }

    /// The state of the actor must be written at this time.
    pub(super) fn save_at(&mut self, at: Instant, id: ActorId) {
        self.unsaved.insert((at, id));
    }

    /// Removes and returns an actor whose state must be written by `until`; without a time, any with an unsaved state.
    pub(super) fn take_unsaved(&mut self, until: Option<Instant>) -> Option<ActorId> {
        let &(at, _) = self.unsaved.first()?;
        if until.is_some_and(|until| at > until) {
            return None;
        }
        self.unsaved.pop_first().map(|(_, id)| id)
    }
}

/// Wakes the actors that [`Shard::rest`] has put to sleep, if a sender waits for their messages: the stop may wait for that sender's turn.
pub(super) fn wake_awaited(shard: &mut Shard) {
    for id in shard.queue_waiters.actors() {
        if !shard.is_marked(id) {
            continue;
        }
        match shard.actors.get(&id) {
            Some(activation) if activation.falls_asleep() => shard.background.wake_later(id),
            Some(_) => {}
            None => shard.background.to_wake.push_back(id),
        }
    }
}

impl Shard {
    /// Does the background work that is due: wakes marked actors, restarts `run` hooks, saves states, sends messages.
    pub(super) fn tick_beside(&mut self) {
        for _ in 0..limit!("background.wake", WAKE_MAX) {
            let Some(id) = self.background.to_wake.pop_front() else {
                break;
            };
            self.wake_for(id, Cause::Mark);
        }
        self.continue_wakes();
        if self.wakes.has_read()
            && self.make_room() != Room::None
            && let Some((id, causes)) = self.wakes.pop()
        {
            causes.into_iter().for_each(|cause| self.wake_now(id, cause));
        }
        let now = Instant::now();
        while let Some(&(at, id)) = self.background.restarts.first()
            && at <= now
        {
            self.background.restarts.pop_first();
            if self.actors.contains(&id) {
                self.start_run(id);
            } else if self.is_marked(id) {
                self.background.to_wake.push_back(id);
            }
        }
        self.end_timed_out_senders();
        self.save_due(now);
        self.outbox.tick(&mut self.commit);
        self.incoming.tick(&mut self.commit);
        for update in std::mem::take(&mut self.delayed) {
            self.internal(update);
        }
        self.rested();
    }

    /// Wakes an actor without a call: at once, unless it has to wait for the disk or for memory.
    pub(super) fn wake_for(&mut self, id: ActorId, cause: Cause) {
        let waits = self.wakes.has(id)
            || !self.actors.contains(&id)
                && (self.context.reader.is_cold() || self.wakes.has_read() || self.make_room() != Room::Free);
        match waits {
            true => self.wakes.add(id, cause),
            false => self.wake_now(id, cause),
        }
    }

    /// Continues the wakes that wait.
    pub(super) fn continue_wakes(&mut self) {
        while self.wakes.has_read()
            && self.make_room() == Room::Free
            && let Some((id, causes)) = self.wakes.pop()
        {
            causes.into_iter().for_each(|cause| self.wake_now(id, cause));
        }
        self.wakes.read_next(&self.context, self.ownership);
    }

    fn wake_now(&mut self, id: ActorId, cause: Cause) {
        let exists = match cause {
            Cause::Schedule(schedule, due) => self.fire(id, schedule, due).map(|()| true),
            Cause::Mark if self.actors.contains(&id) => Ok(true),
            Cause::Mark => self.wake_by_id(id, false, None),
        };
        match exists {
            Ok(true) => {}
            Ok(false) => self.unmark(id),
            Err(error) => self.commit.unreadable(&error),
        }
    }

    /// Starts the background work of an actor that has woken: its `run` hook, and the unfinished runs of its workflows.
    pub(super) fn start_background(&mut self, id: ActorId) {
        self.start_run(id);
        let Some(activation) = self
            .actors
            .get(&id)
            .filter(|activation| activation.has_workflows())
        else {
            return;
        };
        let turn = beside_turn(
            BESIDE,
            activation.meta.clone(),
            activation.life.clone(),
            self.host.clone(),
        );
        for spawn in clinch_actor::resume_workflows(&turn) {
            self.spawn(&turn, spawn);
            // The mark commits no later than a message that has woken the actor, so the next owner continues the run at once.
            self.mark(id);
        }
    }

    /// Starts spawned work, unless it is a workflow whose code has ended other nodes.
    pub(super) fn spawn(&self, parent: &Turn, mut spawn: Spawn) {
        if spawn.workflow.is_some() && (self.quiet.is_on() || self.pauses.has(parent.actor.id)) {
            // Its actor is marked, so the run continues after the resume.
            return;
        }
        if let Some(name) = spawn.workflow
            && let Some(error) = self
                .crashed_turns
                .judge(&turn_of(parent, &spawn), &self.context)
                .refusal()
        {
            spawn = clinch_actor::refuse_workflow(name, error.message().to_owned());
        }
        parent.host.spawn(parent, spawn);
    }

    /// Whether a step of a workflow is running. The next owner would run it again.
    pub fn has_running_step(&self) -> bool {
        self.actors
            .iter()
            .any(|(_, activation)| activation.life.has_running_step())
    }

    /// Starts the `run` hook of an awake actor, if its type has one and it is not running.
    pub(super) fn start_run(&mut self, id: ActorId) {
        let Some(activation) = self.actors.get(&id) else {
            return;
        };
        let (life, actor_type) = (activation.life.clone(), activation.actor_type.clone());
        if !actor_type.has_run() || life.is_running() || life.stop().is_cancelled() {
            return;
        }
        if self.quiet.is_on() {
            return self.mark(id);
        }
        let turn = beside_turn(BESIDE, activation.meta.clone(), life.clone(), self.host.clone());
        let Some(run) = actor_type.run(turn.clone()) else {
            return;
        };
        if let Some(error) = self.crashed_turns.judge(&turn, &self.context).refusal() {
            return self.run_ended(id, &life, Err(error));
        }
        let run = Box::pin(poll_measured(self.context.thread.clone(), turn.clone(), run));
        let run = Box::pin(with_crash_report(self.context.crash_notes.clone(), turn, run));
        life.set_running(true);
        let ended = self.context.ended.clone();
        let report = life.clone();
        run_beside(&self.context, life, false, run, move |outcome| async move {
            let outcome = outcome.unwrap_or(Ok(()));
            // The shard's task may have ended.
            drop(
                ended
                    .send(Finished(Ended::Run {
                        id,
                        life: report,
                        outcome,
                    }))
                    .await,
            );
        });
        self.mark(id);
    }

    /// A `run` hook has ended.
    pub(super) fn run_ended(&mut self, id: ActorId, life: &Arc<Life>, outcome: Result<(), Error>) {
        life.set_running(false);
        let Some(activation) = self.actors.get_mut(&id).filter(|s| Arc::ptr_eq(&s.life, life)) else {
            return;
        };
        match outcome {
            Ok(()) => {
                activation.run_failures = 0;
                self.diagnostics.wake_failures.forget(id);
            }
            Err(_) if life.stop().is_cancelled() => {}
            Err(error) => {
                let pause = RESTART_MIN
                    .saturating_mul(1 << activation.run_failures.min(16))
                    .min(RESTART_MAX);
                activation.run_failures = activation.run_failures.saturating_add(1);
                let (who, troubles) = (Who::from(&*activation.meta), &self.context.troubles);
                troubles.of_rust(&who, None, (Kind::Background, "run"), &error, "");
                self.background.restarts.insert((Instant::now() + pause, id));
                let now = self.context.clock.wall();
                self.diagnostics.wake_failures.note(
                    id,
                    error.group(),
                    error.code(),
                    now,
                    Some(now.after(pause)),
                );
            }
        }
        self.pump(id);
    }

    /// Schedules another attempt to wake an actor that could not be woken. Only for marked actors: possibly no call ever wakes
    /// them.
    pub(super) fn wake_again(&mut self, id: ActorId) {
        if !self.quiet.is_on() && self.is_marked(id) {
            self.background.restarts.insert((Instant::now() + WAKE_PAUSE, id));
        }
    }

    /// Whether the store marks the actor as one to keep awake.
    fn is_marked(&mut self, id: ActorId) -> bool {
        match self.commit.get(&records::awake_mark(id)) {
            Ok(mark) => mark.is_some(),
            Err(error) => {
                self.commit.unreadable(&error);
                false
            }
        }
    }

    /// Marks the actor in the store as one to keep awake.
    fn mark(&mut self, id: ActorId) {
        if self.mark_with_turn(id) {
            self.commit.end(id);
        }
    }

    /// As [`Shard::mark`], among the writes of a turn. Returns whether the mark is new.
    pub(super) fn mark_with_turn(&mut self, id: ActorId) -> bool {
        let is_new = !self.is_marked(id);
        if is_new {
            self.commit
                .put(records::awake_mark(id), Bytes::from_static(&[codec::FORMAT]));
        }
        is_new
    }

    fn unmark(&mut self, id: ActorId) {
        if self.is_marked(id) {
            self.commit.delete(records::awake_mark(id));
            self.commit.end(id);
        }
    }

    /// Whether background work keeps the actor awake: spawned work that asked for it, or messages in a queue from which the
    /// `run` hook receives.
    pub(super) fn kept_awake(&mut self, id: ActorId) -> bool {
        let Some(activation) = self.actors.get(&id) else {
            return false;
        };
        if activation.life.is_held() {
            return true;
        }
        let runs =
            activation.actor_type.has_run() && (activation.life.is_running() || activation.run_failures > 0);
        // A hook that fails may not have come to its queues.
        let (life, has_failed) = (activation.life.clone(), activation.run_failures > 0);
        runs && self
            .actors
            .queue_counts(&mut self.commit, id)
            .is_some_and(|counts| {
                counts
                    .filled()
                    .any(|queue| has_failed || life.leases().has_receiver(queue))
            })
    }

    /// Signals the background work of an actor that falls asleep to stop. Returns `true` if there is none to wait for.
    pub(super) fn stop_background(&mut self, id: ActorId) -> bool {
        let Some(activation) = self.actors.get_mut(&id) else {
            return true;
        };
        let life = activation.life.clone();
        if activation.actor_type.has_run() || life.has_tasks() {
            life.end();
        }
        if !life.has_tasks() {
            return true;
        }
        activation.busy().stopping = true;
        let ended = self.context.ended.clone();
        self.context.tasks.spawn_until_stop(async move {
            // Each task ends by itself, at most `background_timeout` after the signal.
            life.quiet().await;
            drop(ended.send(Finished(Ended::Quiet { id, life })).await);
        });
        false
    }

    /// All background work of an actor that falls asleep has ended.
    pub(super) fn quiet(&mut self, id: ActorId, life: &Arc<Life>) {
        let Some(activation) = self.actors.get_mut(&id).filter(|s| Arc::ptr_eq(&s.life, life)) else {
            return;
        };
        let busy = activation.busy();
        // The last request of the work may have destroyed the actor.
        match (std::mem::take(&mut busy.stopping), &busy.running) {
            (true, None) => self.run_on_sleep(id),
            // The work has ended without waiting for its last update.
            (true, Some((_, Running::Update { .. }, _))) => busy.queue.push_front(Work::Sleep),
            _ => {}
        }
    }

    /// An actor falls asleep. Its mark is removed, because now only a call, a schedule or a message needs to wake it. If the
    /// node stops, the mark stays, and the next owner wakes the actor. It also stays with a parked run: the next owner may have
    /// code that continues it. And it stays in a quiet cluster, where nothing has run.
    pub(super) fn asleep(&mut self, id: ActorId) {
        if self.background.resumed.remove(&id) {
            return self.background.to_wake.push_back(id);
        }
        let runs = self
            .actors
            .get(&id)
            .filter(|activation| !activation.life.has_parked_run())
            .is_some_and(|activation| activation.actor_type.has_run() || activation.has_workflows());
        if runs && self.background.resting.is_none() && !self.quiet.is_on() && !self.is_held(id) {
            match self
                .actors
                .get(&id)
                .is_some_and(|activation| activation.life.has_unplanned_run())
            {
                true => self.wake_again(id),
                false => self.unmark(id),
            }
        }
    }

    /// The node is about to stop: puts actors to sleep that have work to finish, and reports on `done` when all of them sleep.
    pub fn rest(&mut self, done: oneshot::Sender<()>) {
        let mut actors: Vec<(ActorId, Arc<Life>)> = self
            .actors
            .iter()
            .filter(|(_, activation)| activation.has_work_before_stop())
            .map(|(id, activation)| (*id, activation.life.clone()))
            .collect();
        actors.sort_unstable_by_key(|(id, _)| *id);
        // An actor that already falls asleep would be woken again by a second `Sleep` in its queue.
        let is_due = |id: &ActorId| {
            self.actors
                .get(id)
                .is_some_and(|activation| !activation.falls_asleep())
        };
        let ids: Vec<ActorId> = actors.iter().map(|(id, _)| *id).filter(is_due).collect();
        self.background.resting = Some((actors, done));
        for id in ids {
            self.enqueue(id, Work::Sleep);
        }
        self.rested();
    }

    /// Reports when all actors of [`Shard::rest`] have left memory.
    pub(super) fn rested(&mut self) {
        let Some((actors, done)) = self.background.resting.take() else {
            return;
        };
        // An actor that was called meanwhile is awake again, in another activation.
        let awake = |(id, life): &(ActorId, Arc<Life>)| {
            self.actors
                .get(id)
                .is_some_and(|activation| Arc::ptr_eq(&activation.life, life))
        };
        // An actor leaves memory when its own writes are committed. Writes of other actors are not waited for.
        if actors.iter().any(awake) {
            self.background.resting = Some((actors, done));
            return;
        }
        // The node may have stopped waiting.
        let _waiting = done.send(());
    }

    /// Starts the work that a turn has spawned: after the commit, or at once if the turn wrote nothing.
    pub(super) fn begin_spawns(&mut self, id: ActorId, turn: &Arc<Turn>, wrote: bool) {
        let spawns = turn.take_spawns();
        if spawns.is_empty() {
            return;
        }
        let release = Release::Spawn {
            turn: turn.clone(),
            spawns,
        };
        if !wrote {
            return self.let_go(release);
        }
        self.commit.end_with(id, release);
    }
}
