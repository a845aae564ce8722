//! Starting and ending turns.
//!
//! Invariant: while an exclusive turn runs, no other turn of its actor starts, except for reentrant calls.
//! Not here: what a turn leaves behind (`effects`), where its code runs (`launching`).

use std::sync::Arc;

use bytes::Bytes;
use clinch_actor::{ActionKind, BoxFuture, Error, Origin, Turn, TurnInit};
use clinch_types::{ActorId, CallError, CallReply, RequestId, codec, hosted, planted};
use futures_util::FutureExt as _;
use tokio::time::Instant;

use super::Shard;
use super::connection_hooks::Admitted;
use super::launching::Unfinished;
use super::wind_down::WindDown;
use crate::crashes::policy::Verdict;
use crate::diagnostics::turn_log::Begun;
use crate::runtime::results::{answer_of, explain};
use crate::runtime::run::{Exclusive, Outcome, timed_out};
use crate::runtime::slices::COUNTED_MIN;
use crate::runtime::sql_turns;
use crate::sends::refusals;
use crate::store::preload;
use crate::{Ended, PendingCall, Release, Running, Work};

/// A shared or interleaved turn in progress.
pub(super) struct Reading {
    pub(super) call: PendingCall,
    turn: Arc<Turn>,
    begun: Begun,
    /// Whether it holds another thread, because its action is slow.
    is_slow: bool,
}

impl Shard {
    /// Starts the work that the actor can do now. Call it after each change that may allow a turn to start.
    pub(super) fn pump(&mut self, id: ActorId) {
        loop {
            let Some(activation) = self.actors.get_mut(&id) else {
                return;
            };
            if self.slices.defers(activation) {
                return;
            }
            let Some(busy) = activation.busy.as_mut() else {
                return;
            };
            // The actor leaves memory soon. Work that arrives now waits until then, and wakes the actor again.
            if busy.running.is_some() || busy.asleep {
                return;
            }
            // The actor is about to sleep: requests of its background work are handled before calls. Calls wait, and wake the
            // actor again.
            let next = if !busy.stopping {
                0
            } else {
                match busy.queue.iter().position(Work::is_asked_from_inside) {
                    Some(next) => next,
                    None => return,
                }
            };
            let Some(front) = busy.queue.get(next) else { break };
            // `shared`: it may run while shared turns run. `writes`: it may add to the batch being filled.
            let (shared, writes) = match front {
                Work::Action { call, index, .. } => {
                    // For a call from outside, the connection hooks run, and they may change the state.
                    let visits = call.is_outside() && activation.actor_type.conn_hooks().any;
                    let kind = activation.actor_type.actions()[*index].kind;
                    (
                        kind != ActionKind::Exclusive && !visits,
                        kind != ActionKind::Shared || visits,
                    )
                }
                Work::Sql { request, .. } => {
                    let writes = request.kind() == ActionKind::Exclusive;
                    (!writes, writes)
                }
                Work::Read { .. } | Work::Resolve { .. } | Work::Inspect { .. } => (true, false),
                Work::Destroy { .. }
                | Work::Fire { .. }
                | Work::Update { .. }
                | Work::Settle { .. }
                | Work::Push { .. }
                | Work::Connect { .. }
                | Work::Message { .. }
                | Work::Subscribe { .. }
                | Work::Disconnect { .. }
                | Work::Request { .. }
                | Work::ReplaceState { .. }
                | Work::ClearQueues { .. }
                | Work::Sleep
                | Work::Leave => (false, true),
            };
            if !shared && busy.readers > 0 {
                return;
            }
            if writes && self.commit.full() {
                // The batch is full. The actor continues when a batch has been cut.
                return self.actors.stall(id);
            }
            let Some(work) = busy.queue.remove(next) else {
                return;
            };
            self.start(id, work);
        }
        let committed = self.commit.committed();
        if let Some(activation) = self.actors.get_mut(&id) {
            if activation.busy.as_ref().is_some_and(|b| b.sleep) && activation.idle() {
                self.actors.wants_sleep(id);
                return;
            }
            activation.settle(committed);
        }
    }

    /// Starts work, and counts its time towards the slice of its actor.
    pub(super) fn start(&mut self, id: ActorId, work: Work) {
        let began = Instant::now();
        self.start_work(id, work);
        let took = began.elapsed();
        if took >= COUNTED_MIN && self.context.thread.is_watched() {
            self.slices.note(id, took);
            self.context.thread.times.note(id, took);
        }
    }

    fn start_work(&mut self, id: ActorId, mut work: Work) {
        if self.slow_calls.is_on() {
            let Some(passed) = WindDown(self).pass(id, work) else {
                return;
            };
            work = passed;
        }
        match work {
            Work::Action { call, index, args } => self.start_action(id, call, index, args),
            Work::Resolve { call } => self.resolve(id, call),
            Work::Inspect { call } => self.inspect(id, call),
            Work::ReplaceState { call, state } => self.start_replace(id, call, state),
            Work::Sql {
                call,
                request,
                payload,
            } => self.start_sql(id, call, request, payload),
            Work::ClearQueues { call } => self.clear_queues(id, call),
            Work::Destroy { call } => self.start_destroy(id, Some(call), Vec::new(), None),
            Work::Fire { id: schedule, due } => self.start_fire(id, schedule, due),
            Work::Push {
                call,
                queue,
                body,
                wait,
            } => {
                if call.caller.is_some() && self.guards_queues(id) {
                    self.start_publish(id, call, queue, body, wait)
                } else {
                    self.push(id, call, &queue, body, wait)
                }
            }
            Work::Connect { call, seat } => self.start_connect(id, call, *seat),
            Work::Message { call, conn, frame } => self.start_message(id, call, conn, frame),
            Work::Subscribe { call, conn, event } => self.start_subscribe(id, call, conn, event),
            Work::Disconnect { call, conn } => self.start_disconnect(id, call, conn),
            Work::Request { call, request } => self.start_request(id, call, *request),
            Work::Settle {
                call,
                turn,
                output,
                noted,
            } => self.settle(id, call, &turn, output, noted),
            Work::Read { work, done } => {
                let Some(state) = self.actors.get(&id).and_then(|s| s.state.clone()) else {
                    return;
                };
                let value = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| work(state)))
                    .map_err(|_| Error::internal("a read of the state panicked"));
                // The interleaved action may have ended. It only reads, so nothing is lost.
                drop(done.send(value));
            }
            Work::Update { turn, work, done } => self.run_update(id, &turn, work, done),
            Work::Sleep => self.start_sleep(id),
            Work::Leave => self.slept(id),
        }
    }

    pub(super) fn turn(&self, id: ActorId, init: TurnFor<'_>) -> Option<Arc<Turn>> {
        let activation = self.actors.get(&id)?;
        let turn = Turn::new(TurnInit {
            actor: activation.meta.clone(),
            what: init.what,
            began: init.began,
            request: init.request,
            chain: init.chain.to_vec(),
            origin: init.origin,
            kind: init.kind,
            deadline: Some(init.deadline),
            input: init.input,
            host: self.host.clone(),
            life: activation.life.clone(),
            fire: init.fire,
        });
        if !init.payload.is_empty() {
            turn.set_payload(init.payload);
        }
        Some(turn)
    }

    pub(super) fn start_action(&mut self, id: ActorId, call: PendingCall, index: usize, args: Bytes) {
        let now = Instant::now();
        if call.deadline <= now || self.calls.is_abandoned(&call, now) {
            let reason = "the call's time was up while it waited for its actor".into();
            let shard = self.context.id;
            return self.answer(call, Err(CallError::Unavailable { shard, reason }));
        }
        let Some(Admitted {
            call,
            index,
            args,
            visit,
        }) = self.admit_client(id, call, index, args)
        else {
            return;
        };
        let Some(activation) = self.actors.get_mut(&id) else {
            return;
        };
        let actor_type = activation.actor_type.clone();
        let kind = actor_type.actions()[index].kind;
        if let Some(send) = &call.send
            && let Some(error) = self.outbox.backlogs.delay(
                &activation.meta,
                actor_type.actions()[index].name,
                Some(send.session),
            )
        {
            return self.answer(call, Err(error.into_call_error("")));
        }
        let deadline = now + actor_type.options().action_timeout;
        let what = actor_type.actions()[index].name;
        let init = TurnFor {
            kind,
            ..TurnFor::call(what, &call, args.clone(), now, deadline)
        };
        let Some(turn) = self.turn(id, init) else { return };
        if let Verdict::Wait(reason) = self.crashed_turns.judge(&turn, &self.context) {
            // The caller tries again, and more replicas may be up then.
            let shard = self.context.id;
            return self.answer(call, Err(CallError::Unavailable { shard, reason }));
        }
        turn.spans.set_source(call.source());
        if call.send.is_some() {
            turn.set_sent();
        }
        if call.long_dedup || call.cause.is_some() {
            turn.set_cause(call.cause());
        }
        if let Some(visit) = visit {
            turn.set_visit(visit);
        }
        let Some(activation) = self.actors.get_mut(&id) else {
            return;
        };
        match kind {
            ActionKind::Exclusive => {
                let Some(state) = activation.state.take() else {
                    return;
                };
                let future = actor_type.exclusive(index, state, turn.clone(), args);
                self.launch(id, future, Running::Action { call }, turn, deadline);
            }
            ActionKind::Shared => {
                let Some(state) = activation.state.clone() else {
                    return;
                };
                let future = actor_type.shared(index, state, turn.clone(), args);
                self.launch_shared(id, future, call, turn, deadline);
            }
            ActionKind::Interleaved => {
                activation.busy().interleaved += 1;
                let may_repeat =
                    actor_type.actions()[index].is_repeatable || turn.host.call_sessions().is_none();
                self.calls.interleaved_began(&call, id, may_repeat);
                let future = actor_type.interleaved(index, turn.clone(), args);
                self.launch_interleaved(id, future, call, turn, deadline);
            }
        }
    }

    /// Runs a call to an actor that itself waits for this call. The actor type is reentrant. The action sees the state from
    /// before the waiting turn.
    pub(super) fn start_reentrant(&mut self, id: ActorId, call: PendingCall, index: usize, args: Bytes) {
        let Some(actor_type) = self.actors.type_of_active(id) else {
            return;
        };
        if actor_type.actions()[index].kind == ActionKind::Interleaved {
            return self.start_action(id, call, index, args);
        }
        let before = match self.base(id) {
            Ok(before) => before,
            Err(error) => return self.commit.fail(error),
        };
        let before = before.map(|(code, bytes)| actor_type.decode(code, &bytes));
        let state = match before {
            Some(Ok(state)) => state,
            Some(Err(error)) => {
                let error = self.explain(id, call.request, &error);
                return self.answer(call, Err(error));
            }
            None => return self.commit.fail(format!("actor {id} has no stored state")),
        };
        let began = Instant::now();
        let deadline = began + actor_type.options().action_timeout;
        let what = actor_type.actions()[index].name;
        let init = TurnFor {
            kind: ActionKind::Shared,
            ..TurnFor::call(what, &call, args.clone(), began, deadline)
        };
        let Some(turn) = self.turn(id, init) else { return };
        turn.spans.set_source(call.source());
        let future = actor_type.shared(index, state, turn.clone(), args);
        self.launch_shared(id, future, call, turn, deadline);
    }

    /// Runs the future of an exclusive turn: in place until it waits, and then in a task.
    pub(super) fn launch(
        &mut self,
        id: ActorId,
        future: BoxFuture<'static, Exclusive>,
        running: Running,
        turn: Arc<Turn>,
        deadline: Instant,
    ) {
        let number = self.context.next_turn();
        let Some(activation) = self.actors.get_mut(&id) else {
            return;
        };
        activation.busy().running = Some((number, running, turn.clone()));
        let mut future = sql_turns::writing(&turn, future);
        if self.context.reader.is_cold() {
            // These reads then count as time of the turn, and leave the shard together with it.
            let (store, turn) = (self.context.reader.clone(), turn.clone());
            future = Box::pin(future.inspect(move |_| preload::effects(&store, &turn)));
        }
        match self.run_first(&turn, future) {
            // Creations, wakes and destructions begin also while the batch is full.
            Ok(outcome) if self.commit.is_crowded() => {
                self.without_room
                    .push_back(Ended::Exclusive { id, number, outcome });
            }
            Ok(outcome) => self.end_exclusive(id, number, outcome, true),
            Err(rest) => {
                self.diagnostics.running.began(number, &turn);
                let end = move |outcome| Ended::Exclusive { id, number, outcome };
                self.run_rest(turn, rest, deadline, end);
            }
        }
    }

    /// Runs the future of a shared turn. A turn that does not wait is not counted in `readers`.
    pub(super) fn launch_shared(
        &mut self,
        id: ActorId,
        future: BoxFuture<'static, Result<Vec<u8>, Error>>,
        call: PendingCall,
        turn: Arc<Turn>,
        deadline: Instant,
    ) {
        let begun = Begun::of(&turn);
        let future = match call.send.is_some() {
            true => refusals::around(turn.clone(), future),
            false => future,
        };
        let polled = self.run_first(&turn, sql_turns::reading(&turn, future));
        let Some(activation) = self.actors.get_mut(&id) else {
            return;
        };
        match polled {
            Ok(outcome) => {
                let (seq, limit) = (activation.seen(), activation.actor_type.options().action_timeout);
                self.diagnostics
                    .note_shared(id, begun, &call, &outcome, (self.clock.now(), true));
                self.answer_shared(id, seq, call, turn, outcome, limit);
            }
            Err(rest) => {
                activation.busy().readers += 1;
                let reading = Reading {
                    call,
                    turn: turn.clone(),
                    is_slow: self.context.thread.is_slow(&turn),
                    begun,
                };
                self.go_on_beside(id, turn, rest, reading, deadline);
            }
        }
    }

    fn launch_interleaved(
        &mut self,
        id: ActorId,
        future: BoxFuture<'static, Result<Vec<u8>, Error>>,
        call: PendingCall,
        turn: Arc<Turn>,
        deadline: Instant,
    ) {
        let polled = self.run_first(&turn, future);
        let reading = Reading {
            call,
            begun: Begun::of(&turn),
            turn: turn.clone(),
            is_slow: false,
        };
        match polled {
            Ok(outcome) => {
                let number = self.context.next_turn();
                self.reading.insert(number, reading);
                self.end_shared(id, number, outcome, true);
            }
            Err(rest) => self.go_on_beside(id, turn, rest, reading, deadline),
        }
    }

    /// Runs the rest of a shared or interleaved turn in its own task.
    fn go_on_beside(
        &mut self,
        id: ActorId,
        turn: Arc<Turn>,
        rest: Unfinished<Result<Vec<u8>, Error>>,
        reading: Reading,
        deadline: Instant,
    ) {
        let number = self.context.next_turn();
        self.reading.insert(number, reading);
        self.diagnostics.running.began(number, &turn);
        self.run_rest(turn, rest, deadline, move |outcome| Ended::Shared {
            id,
            number,
            outcome,
        });
    }

    /// Handles the end of a turn, or of background work, that ran in its own task.
    pub(super) fn ended(&mut self, ended: Ended) {
        let now = self.clock.read();
        if let Ended::Exclusive { number, .. } | Ended::Shared { number, .. } = &ended
            && let Some(turn) = self.diagnostics.running.ended(*number)
        {
            self.slow_calls.ended(&turn, now);
        }
        let id = match ended {
            Ended::Exclusive { id, number, outcome } => {
                self.end_exclusive(id, number, outcome, false);
                id
            }
            Ended::Shared { id, number, outcome } => {
                self.end_shared(id, number, outcome, false);
                id
            }
            Ended::Run { id, life, outcome } => return self.run_ended(id, &life, outcome),
            Ended::Quiet { id, life } => {
                self.quiet(id, &life);
                id
            }
            Ended::Sent(attempt) => return self.outbox.ended(&mut self.commit, attempt),
            Ended::Preloaded(ownership, _) if ownership != self.ownership => return,
            Ended::Preloaded(_, id) => {
                self.wakes.preloaded(id);
                return self.continue_wakes();
            }
            // This ownership has ended the moves of earlier ones, and may have begun them again.
            Ended::Reported(ownership, _) if ownership != self.ownership => return,
            Ended::Reported(_, reported) => {
                if let Err(error) = self.reported(*reported) {
                    self.commit.unreadable(&error);
                }
                return;
            }
        };
        self.pump(id);
    }

    /// `here`: the turn ran in place, so it used the time of the shard's task.
    fn end_exclusive(&mut self, id: ActorId, number: u64, outcome: Outcome<Exclusive>, here: bool) {
        let Some(activation) = self.actors.get_mut(&id) else {
            return;
        };
        // A different number belongs to a turn of an earlier epoch.
        let Some((_, running, turn)) = activation
            .busy
            .as_mut()
            .and_then(|b| b.running.take_if(|r| r.0 == number))
        else {
            return;
        };
        let limit = activation.actor_type.options().action_timeout;
        if !here {
            self.crashed_turns.survived(&mut self.commit, &turn);
        }
        let is_timed = here || self.context.thread.is_slow(&turn);
        let noted =
            self.diagnostics
                .note_exclusive(id, &turn, &running, &outcome, (self.clock.now(), is_timed));
        if running.call().is_none() && !matches!(running, Running::Update { .. }) {
            self.note_unasked(&turn, &outcome);
        }
        if let Some(call) = running.call() {
            self.calls.turn_ended(call, &turn);
        }
        let wrote = self.commit.turns();
        self.conclude_exclusive(id, running, &turn, outcome, limit);
        if let Some(session) = turn.end_calls() {
            self.calls.unfinished.end_with(self.commit.filling(), session);
        }
        if self.commit.turns() > wrote {
            self.diagnostics.turns.wrote(noted, self.commit.filling());
        }
    }

    fn conclude_exclusive(
        &mut self,
        id: ActorId,
        running: Running,
        turn: &Arc<Turn>,
        outcome: Outcome<Exclusive>,
        limit: std::time::Duration,
    ) {
        match outcome {
            Outcome::Done((state, Ok(output))) => {
                if let Some(activation) = self.actors.get_mut(&id) {
                    activation.state = Some(state);
                }
                self.commit_turn(id, running, turn, output);
            }
            Outcome::Done((state, Err(error))) => {
                if planted!("no-rollback")
                    && let Some(activation) = self.actors.get_mut(&id)
                {
                    activation.state = Some(state);
                }
                self.keep_effects(id, turn);
                self.roll_back(id, running, turn, refusals::of_turn(turn, error));
            }
            Outcome::Panicked(text) => {
                self.roll_back(
                    id,
                    running,
                    turn,
                    Error::internal(format!("the turn panicked: {text}")),
                );
            }
            Outcome::TimedOut => self.roll_back(id, running, turn, timed_out("the turn", limit)),
            Outcome::Refused(error) => self.roll_back(id, running, turn, error),
        }
    }

    fn end_shared(&mut self, id: ActorId, number: u64, outcome: Outcome<Result<Vec<u8>, Error>>, here: bool) {
        let Some(reading) = self.reading.remove(&number) else {
            return;
        };
        self.diagnostics.note_shared(
            id,
            reading.begun,
            &reading.call,
            &outcome,
            (self.clock.now(), here || reading.is_slow),
        );
        let (call, turn) = (reading.call, reading.turn);
        let now = self.clock.seconds();
        let Some(activation) = self.actors.get_mut(&id) else {
            // The actor was destroyed while an interleaved action ran. The result of the action is still returned.
            return self.answer_shared(id, 0, call, turn, outcome, std::time::Duration::ZERO);
        };
        activation.used = now;
        let limit = activation.actor_type.options().action_timeout;
        let seq = activation.seen();
        let busy = activation.busy();
        match turn.kind == ActionKind::Interleaved {
            true => busy.interleaved = busy.interleaved.saturating_sub(1),
            false => busy.readers = busy.readers.saturating_sub(1),
        }
        self.answer_shared(id, seq, call, turn, outcome, limit);
    }

    fn answer_shared(
        &mut self,
        id: ActorId,
        seq: u64,
        call: PendingCall,
        turn: Arc<Turn>,
        outcome: Outcome<Result<Vec<u8>, Error>>,
        limit: std::time::Duration,
    ) {
        self.calls.turn_ended(&call, &turn);
        let is_interleaved = turn.kind == ActionKind::Interleaved;
        let outcome = match outcome {
            Outcome::Done(Err(error)) if is_interleaved => {
                Outcome::Done(Err(refusals::of_turn(&turn, error)))
            }
            outcome => outcome,
        };
        let result = answer_of(&self.context, &turn, outcome, limit);
        // The caller of this function has just added the turn to the log.
        let noted = self.diagnostics.turns.last();
        match result {
            Ok(output) => {
                if is_interleaved {
                    if turn.asks_for_something() && self.actors.contains(&id) {
                        let work = Work::Settle {
                            call,
                            turn,
                            output,
                            noted,
                        };
                        return self.enqueue(id, work);
                    }
                    let reply = self.reply_of(id, &call, output);
                    if self.calls.keyed.is_of_step(call.request) && turn.is_repeatable() {
                        // It was a read. A step that polls must get a new answer.
                        return self.answer_after(self.commit.horizon(), call, Ok(reply));
                    }
                    if turn.what == hosted::CALL && self.calls.defer(&call, &reply, self.clock.steady()) {
                        return self.let_go(Release::answer(call, Ok(reply)));
                    }
                    self.diagnostics.turns.wrote(noted, self.commit.filling());
                    return self.commit_answer(id, call, reply);
                }
                let reply = self.reply_of(id, &call, output);
                self.answer_after(seq, call, Ok(reply));
            }
            Err(error) => {
                self.diagnostics.turns.refused(noted, &error);
                if turn.what == hosted::CALL
                    && let CallError::Failed(failed) = &error
                    && self.calls.keeps_hosted_error(&call, failed)
                {
                    let (meta, now) = (
                        self.call_meta(id, self.version_of(id), call.created),
                        self.clock.steady(),
                    );
                    self.calls
                        .store_error(&mut self.commit, (call.request, false), (meta, failed), now);
                    return self
                        .commit
                        .end_with(ActorId::default(), Release::answer(call, Err(error)));
                }
                self.answer_after(seq, call, Err(error));
            }
        }
    }

    pub(super) fn reply_of(&self, id: ActorId, call: &PendingCall, output: Vec<u8>) -> CallReply {
        let version = self.actors.get(&id).map_or_else(Default::default, |s| s.version);
        self.call_meta(id, version, call.created).with_output(output)
    }

    /// Converts an error for the caller. Internal causes go to the log, under a reference that the caller gets.
    pub(super) fn explain(&self, id: ActorId, request: RequestId, error: &Error) -> CallError {
        explain(&self.context, id, request, error)
    }

    fn resolve(&mut self, id: ActorId, call: PendingCall) {
        let Some(activation) = self.actors.get(&id) else {
            return;
        };
        let meta = activation.meta.clone();
        let (version, seq) = (activation.version, activation.seen());
        let info = clinch_types::ActorInfo {
            id,
            namespace: meta.namespace.to_string(),
            name: meta.name.to_string(),
            key: meta.key.clone(),
            region: meta.region,
            created: meta.created,
            awake: true,
        };
        let result = match codec::encode(&info) {
            Ok(output) => Ok(self.call_meta(id, version, call.created).with_output(output)),
            Err(error) => Err(self.explain(id, call.request, &Error::internal(error))),
        };
        match result {
            // A retry of this request must get the same answer, not the error that the key is taken.
            Ok(reply) if call.created => self.commit_answer(id, call, reply),
            result => self.answer_after(seq, call, result),
        }
    }
}

/// The parts in which turns differ.
pub(crate) struct TurnFor<'a> {
    pub(crate) what: &'static str,
    pub(crate) began: Instant,
    pub(crate) request: RequestId,
    pub(crate) chain: &'a [ActorId],
    pub(crate) origin: Origin,
    pub(crate) kind: ActionKind,
    pub(crate) deadline: Instant,
    pub(crate) input: Option<Bytes>,
    pub(crate) fire: Option<clinch_actor::FireInfo>,
    /// The bytes that the turn works on. They are part of its identity in `crash_notes`.
    pub(crate) payload: Bytes,
}

impl<'a> TurnFor<'a> {
    /// The exclusive turn of a hook, which no caller waits for.
    pub(super) fn new(what: &'static str, began: Instant, deadline: Instant) -> Self {
        Self {
            what,
            began,
            request: RequestId::default(),
            chain: &[],
            origin: Origin::Hook,
            kind: ActionKind::Exclusive,
            deadline,
            input: None,
            fire: None,
            payload: Bytes::new(),
        }
    }

    /// The exclusive turn of a call.
    pub(super) fn call(
        what: &'static str,
        call: &'a PendingCall,
        payload: Bytes,
        began: Instant,
        end: Instant,
    ) -> Self {
        Self {
            request: call.request,
            chain: &call.chain,
            origin: Origin::Call,
            payload,
            ..Self::new(what, began, end)
        }
    }
}
