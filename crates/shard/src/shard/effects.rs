//! The effects of turns: written into the batch if the turn ended well, and rolled back if it did not.
//!
//! Invariant: the writes, events and answer of a turn are in one batch, or none of them is (G4).
//! Not here: starting and ending turns (`turns`), the encoded state (`state`), filling and committing batches (`store::commit`).

use std::panic::AssertUnwindSafe;
use std::sync::Arc;

use bytes::Bytes;
use clinch_actor::trouble::{Kind, is_failure};
use clinch_actor::{Effects, Error, QueueOp, RunOutcome, Turn, UpdateState, Visit};
use clinch_types::{ActorId, CallReply, Version, codec, fp, planted};
use tokio::sync::oneshot;

use super::Shard;
use super::destruction::Destruction;
use super::turns::TurnFor;
use crate::crashes::notes::RunningTurn;
use crate::crashes::signal_handler;
use crate::durable::queues::check_settled;
use crate::durable::schedules;
use crate::runtime::results::{check_output, failed};
use crate::runtime::run::panic_text;
use crate::sends::refusals;
use crate::space::Growth;
use crate::store::keys::{self, ActorRecord, KeyHash};
use crate::{EventBatch, PendingCall, Release, Running};

/// The state and effects of a turn that ended well, checked against all limits.
struct TurnResult {
    /// `None` if the turn had no access to the state, and it need not be encoded.
    state: Option<Bytes>,
    /// Whether the state differs from the one that the turn began with.
    is_changed: bool,
    effects: Effects,
    /// Total size of the KV store after the turn, if the turn writes to it.
    kv_total: Option<u64>,
    /// Whether it is `on_destroy`, after which the actor is deleted in the same batch.
    is_last: bool,
}

impl TurnResult {
    /// Whether the turn has anything to commit. If not, it was a read.
    fn must_write(&self) -> bool {
        self.is_changed || !self.effects.is_empty()
    }
}

impl Shard {
    /// Commits an exclusive turn that ended well: its effects become writes, and its answer waits for their commit.
    pub(super) fn commit_turn(&mut self, id: ActorId, running: Running, turn: &Arc<Turn>, output: Vec<u8>) {
        let runs_hook = !matches!(
            running,
            Running::Start { created: false } | Running::Destroy { .. } | Running::Sleep
        );
        let output = match running {
            // Its size is checked where the answer is made.
            Running::Request { .. } => Ok(output),
            _ => check_output(output),
        };
        let is_last = matches!(running, Running::Destroy { .. });
        let checked = output.and_then(|output| Ok((output, self.conclude(id, turn, runs_hook, is_last)?)));
        let (output, left) = match checked {
            Ok(checked) => checked,
            Err(error) => {
                let noted = self.diagnostics.turns.last();
                self.diagnostics.turns.failed(noted, error.group(), error.code());
                return self.roll_back(id, running, turn, refusals::of_turn(turn, error));
            }
        };
        let (wrote, move_to) = (self.commit.turns(), left.effects.move_to);
        match running {
            Running::Update { mut value, done } => {
                let value = value.try_recv().unwrap_or_else(|_| Box::new(()));
                self.commit_update(id, turn, left, Release::Update { done, value });
                return;
            }
            Running::Action { call } => self.commit_action(id, call, left, output),
            Running::Request { mut call } => {
                call.reply.put_answer(turn.visit().and_then(Visit::take_answer));
                self.commit_action(id, call, left, output);
            }
            Running::Connect { call, seat } => {
                let destroy = left.effects.destroy;
                let seat = clinch_actor::ConnSeat {
                    state: output.into(),
                    ..*seat
                };
                self.connections().open_conn(id, seat);
                self.write_turn(id, left, Some((call, Vec::new())));
                if destroy {
                    Destruction(self).after_turn(id, None, Vec::new());
                }
            }
            Running::Disconnect { call, conn } => {
                let destroy = left.effects.destroy;
                self.connections().drop_conn(conn, call.is_some());
                self.write_turn(id, left, call.map(|call| (call, Vec::new())));
                if destroy {
                    Destruction(self).after_turn(id, None, Vec::new());
                }
            }
            Running::Guard { call, then } => {
                if left.must_write() {
                    self.write_turn(id, left, None);
                }
                self.pass_guard(id, call, then, turn);
            }
            Running::Start { created } => self.commit_start(id, created, left),
            Running::Fire { entry } => {
                let destroy = left.effects.destroy;
                let now = self.context.clock.wall();
                self.schedules
                    .advance(&mut self.commit, id, &entry, RunOutcome::Done, now);
                self.write_turn(id, left, None);
                if destroy {
                    Destruction(self).after_turn(id, None, Vec::new());
                }
            }
            Running::Sleep => {
                if left.must_write() {
                    self.write_turn(id, left, None);
                }
                self.slept(id);
            }
            Running::Destroy { call, output } => {
                // Sends and events of `on_destroy` outlive the actor. Everything else is deleted in the same batch.
                if !left.effects.is_empty() {
                    self.write_turn(id, left, None);
                }
                self.erase(id, call, output);
            }
        }
        let wrote = self.commit.turns() > wrote;
        self.begin_spawns(id, turn, wrote);
        self.begin_own_move(id, move_to);
    }

    /// Commits the hooks with which an actor is created or wakes, and starts its background work.
    fn commit_start(&mut self, id: ActorId, created: bool, left: TurnResult) {
        if created {
            self.write_record(id);
            let second = self.clock.seconds();
            if let Some(activation) = self.actors.get(&id) {
                self.diagnostics.usage.made(&activation.meta, second);
            }
        }
        if created || left.must_write() {
            self.write_turn(id, left, None);
        }
        self.diagnostics.wake_failures.forget(id);
        self.start_background(id);
    }

    /// Takes state and effects of a turn that ended well, and checks them against the limits.
    fn conclude(
        &mut self,
        id: ActorId,
        turn: &Arc<Turn>,
        runs_hook: bool,
        is_last: bool,
    ) -> Result<TurnResult, Error> {
        let is_skipped = self.can_skip_state(id) && !turn.may_change_state();
        let state = (!is_skipped).then(|| self.encode_state(id)).transpose()?;
        let is_changed = state.as_ref().is_some_and(|state| self.changed(id, state));
        if runs_hook && is_changed {
            self.run_on_state_change(id, turn)?;
        }
        let effects = turn.take_effects();
        let kv_total = self.check(id, turn, &effects)?;
        if !is_last && !effects.conns.is_empty() {
            let state = state.as_ref().map_or(0, Bytes::len);
            self.connections().check_records(&effects.conns, state)?;
        }
        if self.context.room.is_limited(&turn.actor.namespace) {
            let mut grown = 0;
            if let Some(state) = state.as_ref().filter(|_| is_changed) {
                let before = self.base(id).map_err(Error::internal)?;
                grown = state.len() as i64 - before.map_or(0, |(_, state)| state.len() as i64);
            }
            let growth = Growth::of_turn(&self.commit, turn, grown, &effects, kv_total);
            self.context
                .room
                .admit(&turn.actor.namespace, growth.map_err(Error::internal)?)?;
        }
        Ok(TurnResult {
            state,
            is_changed,
            effects,
            kv_total,
            is_last,
        })
    }

    /// Runs `on_state_change`. What it asks for belongs to the turn.
    fn run_on_state_change(&self, id: ActorId, turn: &Arc<Turn>) -> Result<(), Error> {
        let Some(activation) = self.actors.get(&id) else {
            return Ok(());
        };
        let Some(state) = &activation.state else {
            return Ok(());
        };
        let hook = AssertUnwindSafe(|| activation.actor_type.state_changed(state, turn));
        std::panic::catch_unwind(hook).unwrap_or_else(|panic| {
            Err(Error::internal(format!(
                "on_state_change panicked: {}",
                panic_text(&*panic)
            )))
        })
    }

    /// Checks the effects against the limits of the actor. Returns the total size of its KV store after them.
    fn check(&mut self, id: ActorId, turn: &Turn, effects: &Effects) -> Result<Option<u64>, Error> {
        let pushes = effects
            .queue
            .iter()
            .filter(|op| matches!(op, QueueOp::Push { .. }))
            .count();
        if pushes > 0
            && let Some(queue_counts) = self.actors.queue_counts(&mut self.commit, id)
        {
            queue_counts.check_room(id, pushes)?;
        }
        check_settled(&self.commit, id, &effects.queue)?;
        schedules::check(&self.commit, turn, effects)?;
        self.outbox.check(turn, &effects.sends)?;
        let Some(actor) = self.actors.get(&id) else {
            return Ok(None);
        };
        let kv_max = actor.actor_type.options().kv_max;
        self.commit.check_kv(id, kv_max, &effects.kv)
    }

    fn commit_action(&mut self, id: ActorId, call: PendingCall, mut left: TurnResult, output: Vec<u8>) {
        if std::mem::take(&mut left.effects.destroy) {
            // The other effects are committed before the end of the actor. The answer leaves when the destruction is committed.
            let may_run_again = !left.must_write();
            self.write_turn(id, left, None);
            return match may_run_again {
                true => self.start_destroy(id, Some(call), output, None),
                false => Destruction(self).after_turn(id, Some(call), output),
            };
        }
        if left.effects.sleep
            && let Some(activation) = self.actors.get_mut(&id)
        {
            activation.busy().sleep = true;
        }
        if !left.must_write() {
            // Nothing to commit: the turn was a read.
            let (version, seq) = self
                .actors
                .get(&id)
                .map_or_else(Default::default, |s| (s.version, s.seen()));
            let reply = self.call_meta(id, version, call.created).with_output(output);
            if self.calls.unfinished.must_store(call.request) {
                return self.commit_answer(id, call, reply);
            }
            if let Some(request) = self.calls.delayed_attempt(&call) {
                // The earlier attempt could find another state, and change it.
                self.calls
                    .record(&mut self.commit, (request, false), &reply, self.clock.steady());
                return self.commit.end_with(id, Release::answer(call, Ok(reply)));
            }
            return self.answer_after(seq, call, Ok(reply));
        }
        if self.may_hold(id, &left.effects) && !self.calls.unfinished.must_store(call.request) {
            return self.hold(id, left.state, left.effects, Some((call, output)));
        }
        self.write_turn(id, left, Some((call, output)));
    }

    /// Commits the effects of an action without `self`, as a turn that does not change the state.
    pub(super) fn settle(
        &mut self,
        id: ActorId,
        call: PendingCall,
        turn: &Arc<Turn>,
        output: Vec<u8>,
        noted: u64,
    ) {
        match self.conclude(id, turn, false, false) {
            Ok(left) => {
                let wrote = self.commit.turns();
                self.commit_action(id, call, left, output);
                let wrote = self.commit.turns() > wrote;
                if wrote {
                    self.diagnostics.turns.wrote(noted, self.commit.filling());
                }
                self.begin_spawns(id, turn, wrote);
            }
            Err(error) => {
                self.diagnostics.turns.failed(noted, error.group(), error.code());
                let seq = self.actors.get(&id).map_or(0, |s| s.seen());
                let error = failed(&self.context, turn, Kind::Call, &refusals::of_turn(turn, error));
                self.answer_after(seq, call, Err(error));
            }
        }
    }

    /// Writes the effects of a turn into the batch being filled.
    fn write_turn(&mut self, id: ActorId, left: TurnResult, answer: Option<(PendingCall, Vec<u8>)>) {
        let Some(activation) = self.actors.get_mut(&id) else {
            return;
        };
        activation.version = Version(activation.version.0 + 1);
        let version = activation.version;
        let TurnResult {
            state,
            is_last,
            effects,
            kv_total,
            ..
        } = left;
        self.write_state(id, state);
        fp!("turn.state_written");
        self.commit.write_kv(id, version.0, effects.kv, kv_total);
        if let Some(pages) = effects.pages {
            self.write_pages(id, *pages);
        }
        for op in effects.schedules {
            if matches!(&op, clinch_actor::ScheduleOp::Put(entry) if clinch_actor::is_workflow_action(&entry.action))
            {
                self.mark_with_turn(id);
            }
            self.schedules
                .write(&mut self.commit, id, op, &effects.schedule_causes);
        }
        for op in effects.queue {
            match op {
                QueueOp::Push { queue, body, cause } => {
                    self.push_own(id, &queue, body.into(), cause);
                }
                QueueOp::Settle {
                    queue,
                    id: number,
                    how,
                } => {
                    self.settle_message(id, &queue, number, how);
                }
            }
        }
        if !effects.sends.is_empty()
            && let Some(activation) = self.actors.get(&id)
        {
            let sender = (id, &*activation.meta.namespace);
            self.outbox
                .write(&mut self.commit, sender, version, effects.sends);
        }
        let deliveries =
            self.connections()
                .prepare_deliveries(id, version, &effects.events, effects.conns, true, is_last);
        if let Some(deliveries) = deliveries {
            // Added before the answer, so that the events are on their way before the caller gets the answer.
            self.commit.end_with(id, Release::Deliver(deliveries));
        }
        let epoch = self.epoch;
        let events = (!effects.events.is_empty()).then(|| EventBatch {
            actor: id,
            epoch,
            version,
            events: effects.events,
        });
        fp!("turn.effects_written");
        let release = answer.map(|(call, output)| {
            let reply = self.call_meta(id, version, call.created).with_output(output);
            self.recorded(call, reply)
        });
        self.commit.end_turn(id, release, events);
    }

    /// Answers an interleaved action, and records the answer for deduplication, although the action wrote nothing itself.
    pub(super) fn commit_answer(&mut self, id: ActorId, call: PendingCall, reply: CallReply) {
        let release = self.recorded(call, reply);
        match self.commit.has_pending() {
            true => self.commit.end_with(id, release),
            // A call without a request id has no record.
            false => self.commit.after(self.commit.horizon(), release),
        }
    }

    /// Records an answer for retries, in the batch that has the effects of the call. Returns it, to leave with that batch.
    pub(super) fn recorded(&mut self, call: PendingCall, reply: CallReply) -> Release {
        let (request, now) = ((call.request, call.long_dedup), self.clock.steady());
        self.calls.record(&mut self.commit, request, &reply, now);
        Release::answer(call, Ok(reply))
    }

    fn write_record(&mut self, id: ActorId) {
        let Some(meta) = self.actors.get(&id).map(|s| s.meta.clone()) else {
            return;
        };
        let record = ActorRecord {
            namespace: meta.namespace.to_string(),
            name: meta.name.to_string(),
            key: meta.key.clone(),
            created: meta.created,
        };
        match codec::encode(&record) {
            Ok(bytes) => self.commit.put(keys::record(id), bytes.into()),
            Err(error) => self
                .commit
                .fail(format!("an actor record cannot be encoded: {error}")),
        }
        let hash = KeyHash::of(&meta.namespace, &meta.name, &meta.key);
        self.commit
            .put(keys::directory(hash), Bytes::copy_from_slice(id.as_bytes()));
    }

    /// Runs a change of the state by an interleaved action: an exclusive turn of its own. It runs in place, unless it may use SQL.
    pub(super) fn run_update(
        &mut self,
        id: ActorId,
        parent: &Arc<Turn>,
        work: UpdateState,
        done: oneshot::Sender<Result<Box<dyn std::any::Any + Send>, Error>>,
    ) {
        let seat = parent.visit().and_then(clinch_actor::Visit::seat);
        let began = tokio::time::Instant::now();
        let actor_type = parent.life.actor_type();
        let limit = actor_type.schema().map(|_| actor_type.options().action_timeout);
        let deadline = began + limit.unwrap_or_default();
        let init = TurnFor {
            request: parent.pass_on_request(),
            chain: &parent.chain,
            origin: parent.origin,
            ..TurnFor::new(parent.what, began, deadline)
        };
        let Some(turn) = self.turn(id, init) else { return };
        turn.set_parent(parent);
        if parent.is_sent() {
            turn.set_sent();
        }
        if let Some(seat) = seat {
            // The state of the connection may have changed since the action began.
            let seat = self.host.seats().get(id, seat.id).unwrap_or(seat);
            let client = clinch_types::ClientContext::default();
            turn.set_visit(clinch_actor::Visit::new(client, Some(seat)));
        }
        let Some(mut state) = self.actors.take_state(id) else {
            return;
        };
        if limit.is_some() {
            let (inside, (returned, value)) = (turn.clone(), oneshot::channel());
            let future = Box::pin(async move {
                let result = work(&mut state, &inside).map(|value| drop(returned.send(value)));
                (state, result.map(|()| Vec::new()))
            });
            return self.launch(id, future, Running::Update { value, done }, turn, deadline);
        }
        let notes = &self.context.crash_notes;
        let reporter = RunningTurn { turn: parent, notes };
        let worked = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| {
            let result = signal_handler::with(&reporter, || work(&mut state, &turn));
            (state, result)
        }));
        let panicked = worked.is_err();
        let (state, result) = match worked {
            Ok((state, result)) => (Some(state), result),
            Err(panic) => {
                let cause = format!("an update of the state panicked: {}", panic_text(&*panic));
                (None, Err(Error::internal(cause)))
            }
        };
        if let Some(activation) = self.actors.get_mut(&id) {
            activation.state = state;
        }
        let checked = result.and_then(|value| Ok((value, self.conclude(id, &turn, true, false)?)));
        let noted = self
            .diagnostics
            .note_update(id, &turn, panicked, checked.as_ref().err());
        match checked {
            Ok((value, left)) => {
                if self.commit_update(id, &turn, left, Release::Update { done, value }) {
                    self.diagnostics.turns.wrote(noted, self.commit.filling());
                }
            }
            Err(error) => {
                self.restore(id);
                // The interleaved action may have ended.
                drop(done.send(Err(error)));
            }
        }
    }

    /// Commits an update that ended well. Returns whether it has written anything.
    fn commit_update(&mut self, id: ActorId, turn: &Arc<Turn>, left: TurnResult, release: Release) -> bool {
        if !left.must_write() || self.may_hold(id, &left.effects) {
            if left.must_write() {
                self.hold(id, left.state, left.effects, None);
            }
            let seq = self.actors.get(&id).map_or(0, |s| s.seen());
            self.commit.after(seq, release);
            self.begin_spawns(id, turn, false);
            return false;
        }
        // A stream of events may begin again.
        let (destroy, is_lasting) = (
            left.effects.destroy,
            left.is_changed || left.effects.outlast_events(),
        );
        self.write_turn(id, left, None);
        if is_lasting {
            let meta = self.call_meta(id, self.version_of(id), false);
            self.calls
                .updated(&mut self.commit, turn, meta, self.clock.steady());
        }
        self.commit.end_with(id, release);
        self.begin_spawns(id, turn, true);
        if destroy {
            Destruction(self).after_turn(id, None, Vec::new());
        }
        true
    }

    /// Only for a planted bug: executes what a failed turn asked for besides its state.
    pub(super) fn keep_effects(&mut self, id: ActorId, turn: &Turn) {
        if !planted!("failed-turn-sends") {
            return;
        }
        let Some(version) = self.actors.get(&id).map(|activation| activation.version) else {
            return;
        };
        let effects = turn.take_effects();
        for op in effects.queue {
            if let QueueOp::Push { queue, body, cause } = op {
                self.push_own(id, &queue, body.into(), cause);
            }
        }
        let namespace = self.actors.get(&id).map_or("", |it| &*it.meta.namespace);
        self.outbox.write(
            &mut self.commit,
            (id, namespace),
            Version(version.0 + 1),
            effects.sends,
        );
        self.commit.end(id);
    }

    /// Rolls a failed turn back: the state of the last executed turn is restored, and no effect is kept (G4).
    pub(super) fn roll_back(&mut self, id: ActorId, running: Running, turn: &Turn, error: Error) {
        match running {
            Running::Start { created } => self.start_failed(id, created, turn, &error),
            // The actor is destroyed even if `on_destroy` fails.
            Running::Destroy { call, output } => {
                turn.report(Kind::Background, turn.what, &error);
                self.erase(id, call, output);
            }
            Running::Disconnect { call, conn } => {
                self.restore(id);
                // The connection ends even if `on_disconnect` fails.
                turn.report(Kind::Background, turn.what, &error);
                self.end_conn(id, call, conn);
            }
            Running::Action { call }
            | Running::Request { call }
            | Running::Connect { call, .. }
            | Running::Guard { call, .. } => {
                if !planted!("no-rollback") {
                    self.restore(id);
                }
                let seq = self.actors.get(&id).map_or(0, |s| s.seen());
                let error = match call.send.is_some() && error.delays_work() {
                    true => self.outbox.backlogs.with_awaited(id, error),
                    false => error,
                };
                let error = failed(&self.context, turn, Kind::Call, &error);
                // The error may contain data of turns that are not committed yet, so it waits for their commit (G6).
                self.answer_after(seq, call, Err(error));
            }
            Running::Update { done, .. } => {
                self.restore(id);
                // The interleaved action may have ended.
                drop(done.send(Err(error)));
            }
            Running::Fire { entry } if error.delays_work() => {
                self.restore(id);
                if is_failure(&error) {
                    turn.report(Kind::Schedule, turn.what, &error);
                } else if self
                    .context
                    .troubles
                    .may_log(&turn.actor.name, turn.what, error.code())
                {
                    tracing::warn!(actor = %id, schedule = %entry.id, %error, "a scheduled action has to wait; tried again later");
                }
                self.fire_later(id, entry.id, entry.due);
            }
            Running::Fire { entry } => {
                self.restore(id);
                turn.report(Kind::Schedule, turn.what, &error);
                let outcome = RunOutcome::Failed(format!("{}.{}", error.group(), error.code()));
                let now = self.context.clock.wall();
                self.schedules.advance(&mut self.commit, id, &entry, outcome, now);
                let failed = &mut self.outbox.failed;
                failed.keep_schedule((&mut self.commit, &self.context), (&entry, turn), &error);
                self.actors.changes_beside(&self.commit, id);
                self.commit.end(id);
            }
            Running::Sleep => {
                self.restore(id);
                turn.report(Kind::Background, turn.what, &error);
                self.slept(id);
            }
        }
    }
}
