//! The life of an actor in memory: creation, waking, sleep and destruction.
//!
//! Invariant: an actor leaves memory only after its last write is committed, and an id is never used again after its
//! destruction (G9).
//! Not here: background work (`background`), the order of the hooks (`runtime::hooks`).

use std::panic::AssertUnwindSafe;
use std::sync::Arc;

use bytes::Bytes;
use clinch_actor::trace::Source;
use clinch_actor::trouble::{Kind, Who, causes_of};
use clinch_actor::{
    ActorMeta, ActorType, Durability, Error, Hook, Life, Origin, StateArc, Turn, derived_request,
};
use clinch_types::{ActorId, CallError, CallOp, RequestId, Target, Version, fp, planted};
use tokio::time::Instant;

use super::Shard;
use super::destruction::Destruction;
use super::repair::Repair;
use super::turns::TurnFor;
use crate::diagnostics::misreads::Misread;
use crate::images::versions::note_deleted;
use crate::memory::Pressure;
use crate::runtime::hooks::start_up;
use crate::runtime::results::{failed, for_caller};
use crate::runtime::run::panic_text;
use crate::store::keys::{self, ActorRecord, KeyHash};
use crate::store::kinds::{OnDestroy, RecordKind};
use crate::store::states::{self, Patched, StateError};
use crate::{Activation, PendingCall, Release, Running, Work};

impl Shard {
    /// Ends the turns, and continues the actors, that wait for room in the batch being filled.
    pub(super) fn resume(&mut self) {
        while !self.commit.full()
            && let Some(ended) = self.without_room.pop_front()
        {
            self.ended(ended);
        }
        while !self.commit.full()
            && let Some(id) = self.actors.next_stalled()
        {
            self.pump(id);
        }
    }

    /// Creates an actor: runs `create`, then the hooks. Calls wait until they have ended.
    pub(super) fn create_actor(
        &mut self,
        meta: Arc<ActorMeta>,
        actor_type: Arc<dyn ActorType>,
        input: Option<Bytes>,
        call: &PendingCall,
    ) {
        let (id, by) = (meta.id, call.cause());
        // A repeated creation draws another actor id, but comes from the same call.
        let request = match by.seq {
            0 => RequestId::default(),
            seq => derived_request(&[b"create", &by.session.0.to_be_bytes(), &seq.to_be_bytes()]),
        };
        self.insert_activation(id, meta, actor_type, None, Version(0));
        self.start_actor(id, (request, call.request), None, input, call.source());
    }

    /// Loads a stored actor into memory, and starts it.
    pub(super) fn wake(
        &mut self,
        id: ActorId,
        record: ActorRecord,
        source: Option<Source>,
    ) -> std::io::Result<()> {
        self.load_actor(id, record)?;
        Destruction(self).queue_note(id)?;
        let Some(activation) = self.actors.get_mut(&id) else {
            return Ok(());
        };
        let actor_type = &activation.actor_type;
        let must_migrate = match actor_type.schema() {
            Some(schema) => self.pages.wake(&self.commit, id)? != schema.hash(),
            None => false,
        };
        if actor_type.has_hook(Hook::OnWake) || actor_type.has_vars() || must_migrate {
            let state = activation.state.take();
            self.start_actor(id, Default::default(), state, None, source);
        } else {
            self.diagnostics.wake_failures.forget(id);
            self.start_background(id);
        }
        Ok(())
    }

    /// Loads a stored actor into memory, unless its state cannot be read. Runs no hook but `migrate`.
    pub(super) fn load_actor(&mut self, id: ActorId, record: ActorRecord) -> std::io::Result<()> {
        let stored = match states::read(self.commit.store(), id) {
            Ok(Some(stored)) => stored,
            Ok(None) => {
                let text = format!("actor {id} has a record but no state");
                return Err(std::io::Error::new(std::io::ErrorKind::InvalidData, text));
            }
            Err(StateError::Store(error)) => return Err(error),
            Err(damaged @ StateError::Damaged(_)) => {
                self.not_woken(id, &record, &Error::internal(damaged.to_string()));
                return Ok(());
            }
        };
        let Some(actor_type) = self.actor_type(&record.name) else {
            self.not_woken(id, &record, &self.not_registered(&record.name).into());
            return Ok(());
        };
        // `migrate` and `Deserialize` are code of the user.
        let decode = AssertUnwindSafe(|| actor_type.decode_checked(stored.code, &stored.state));
        let decoded = std::panic::catch_unwind(decode).unwrap_or_else(|panic| {
            Err(Error::internal(format!(
                "decoding panicked: {}",
                panic_text(&*panic)
            )))
        });
        let (state, unknown) = match decoded {
            Ok(decoded) => decoded,
            Err(error) => {
                // A state that cannot be decoded (a newer format, a failed migration) concerns this actor, not the shard.
                self.not_woken(id, &record, &error);
                return Ok(());
            }
        };
        let meta = self.meta(id, &record.namespace, &record.name, record.key, record.created);
        self.diagnostics.misreads.forget(id, Misread::State);
        match &unknown {
            Some(unknown) => self.diagnostics.misreads.skipped(&meta, unknown),
            None => self.diagnostics.misreads.forget(id, Misread::Fields),
        }
        self.insert_activation(id, meta, actor_type, Some(state), stored.version);
        if let Some(activation) = self.actors.get_mut(&id) {
            activation.unknown = unknown.map(Box::new);
            activation.patched = stored
                .patches
                .map(|patches| Box::new(Patched::new(patches, stored.code)));
        }
        Ok(())
    }

    fn insert_activation(
        &mut self,
        id: ActorId,
        meta: Arc<ActorMeta>,
        actor_type: Arc<dyn ActorType>,
        state: Option<StateArc>,
        version: Version,
    ) {
        debug_assert!(
            !self.given().contains(id.slot()),
            "actor {id} belongs to another shard"
        );
        let used = self.clock.seconds();
        if let Some(after) = actor_type.options().sleep_after {
            self.actors.check_idle(id, used, after, 0);
        }
        let actor = Activation {
            meta,
            life: Life::new(actor_type.clone(), self.cancelled.clone()),
            actor_type,
            queue_counts: None,
            unsaved: false,
            written: None,
            patched: None,
            unknown: None,
            run_failures: 0,
            state,
            version,
            last_seq: 0,
            state_at: 0,
            // Its state may come from a repair that is not committed yet.
            beside_seq: self.repaired_seq,
            used,
            busy: None,
        };
        self.actors.insert(id, actor);
        if self.context.memory.pressure() > Pressure::Low {
            self.starting.add(id, self.clock.read());
        }
    }

    /// Runs the hooks of the start. An actor without a `state` is created.
    fn start_actor(
        &mut self,
        id: ActorId,
        (request, created_by): (RequestId, RequestId),
        state: Option<StateArc>,
        input: Option<Bytes>,
        source: Option<Source>,
    ) {
        let created = state.is_none();
        let Some(actor_type) = self.actors.type_of_active(id) else {
            return;
        };
        let options = actor_type.options();
        let (hooks, limit): (&'static [Hook], _) = if created {
            (
                &[Hook::OnCreate, Hook::OnWake],
                options.create_timeout + options.on_create_timeout + options.on_wake_timeout,
            )
        } else {
            (&[Hook::OnWake], options.on_wake_timeout)
        };
        // Each hook has its own limit. This one ends hooks that ignore theirs.
        let began = Instant::now();
        let migrations = actor_type.schema().map(|_| options.migrate_timeout);
        let deadline = began + limit + options.vars_timeout + migrations.unwrap_or_default();
        let origin = if created { Origin::Create } else { Origin::Hook };
        let init = TurnFor {
            request,
            origin,
            input,
            ..TurnFor::new(if created { "create" } else { "on_wake" }, began, deadline)
        };
        let Some(turn) = self.turn(id, init) else { return };
        turn.spans.set_source(source);
        if created {
            turn.set_rerun_by(created_by);
        }
        let future = Box::pin(start_up(actor_type, turn.clone(), state, hooks));
        self.launch(id, future, Running::Start { created }, turn, deadline);
    }

    /// Creation or waking has failed. The actor leaves memory, and all calls that wait for it get the error.
    pub(super) fn start_failed(&mut self, id: ActorId, created: bool, turn: &Turn, error: &Error) {
        let before = self.diagnostics.wake_failures.take(id);
        let Some(activation) = self.remove_activation(id) else {
            return;
        };
        let error = failed(&self.context, turn, Kind::Start, error);
        // An actor whose creation failed does not exist, so no failure is kept for it.
        if !created {
            self.diagnostics.wake_failures.put_back(id, before);
            let now = self.context.clock.wall();
            self.diagnostics.wake_failures.not_woken(id, &error, now);
        }
        for work in activation.busy.into_iter().flat_map(|b| b.queue) {
            if let Some(call) = work.call().filter(|call| call.created) {
                self.calls.turn_ended(call, turn);
            }
            match work {
                Work::Fire { id: schedule, due } => self.put_off(id, schedule, due),
                other => self.refuse_work(id, other, &*activation.actor_type, error.clone()),
            }
        }
        self.actors.start_failed(id, error);
        if !created {
            self.wake_again(id);
        }
    }

    /// Answers work whose actor did not wake.
    fn refuse_work(&mut self, id: ActorId, work: Work, actor_type: &dyn ActorType, error: CallError) {
        let repair = Repair::of_work(&work, actor_type);
        if let Some(call) = work.into_call() {
            self.repair_or_refuse(id, repair, call, error);
        }
    }

    /// Notes that the state of an existing actor could not be read.
    fn not_woken(&mut self, id: ActorId, record: &ActorRecord, error: &Error) {
        let cause = causes_of(error);
        let names = (&*record.namespace, &*record.name, &record.key);
        self.diagnostics.misreads.unreadable(id, names, &cause);
        let who = Who {
            id,
            namespace: record.namespace.clone(),
            name: clinch_types::hosted::shown_name(&record.name).to_owned(),
            key: record.key.escaped(),
        };
        let error = for_caller(&self.context, error, |reference| {
            let troubles = &self.context.troubles;
            troubles.of_rust(&who, None, (Kind::Start, "load"), error, reference);
        });
        let now = self.context.clock.wall();
        self.diagnostics.wake_failures.not_woken(id, &error, now);
        self.actors.start_failed(id, error);
    }

    /// Removes an actor from memory.
    fn remove_activation(&mut self, id: ActorId) -> Option<Box<Activation>> {
        let actor = self.actors.remove(id)?;
        self.diagnostics.wake_failures.forget(id);
        Some(actor)
    }

    /// Destroys an actor. `on_destroy` runs first, while the state still exists. `begun_by` is the request for which an earlier owner ran it.
    pub(super) fn start_destroy(
        &mut self,
        id: ActorId,
        call: Option<PendingCall>,
        output: Vec<u8>,
        begun_by: Option<RequestId>,
    ) {
        let Some(activation) = self.actors.get_mut(&id) else {
            return;
        };
        if !activation.actor_type.has_hook(Hook::OnDestroy) {
            return self.erase(id, call, output);
        }
        // All fields are deleted anyway, and a refusal would lose the sends of the hook.
        activation.unknown = None;
        let actor_type = activation.actor_type.clone();
        let Some(state) = activation.state.take() else {
            return;
        };
        let began = Instant::now();
        let deadline = began + actor_type.options().on_destroy_timeout;
        let chain = call.as_ref().map(|o| o.chain.clone()).unwrap_or_default();
        let init = TurnFor {
            request: derived_request(&[b"on_destroy", id.as_bytes()]),
            chain: &chain,
            ..TurnFor::new("on_destroy", began, deadline)
        };
        let Some(turn) = self.turn(id, init) else { return };
        if let Some(request) = call.as_ref().map(|call| call.request).or(begun_by) {
            // The same call may have created the actor, and then its retry draws another id.
            turn.set_rerun_by(request);
        }
        let future = Box::pin(start_up(
            actor_type,
            turn.clone(),
            Some(state),
            &[Hook::OnDestroy],
        ));
        self.launch(id, future, Running::Destroy { call, output }, turn, deadline);
    }

    /// Deletes all data of an actor. Its id is never used again (G9).
    pub(super) fn erase(&mut self, id: ActorId, call: Option<PendingCall>, output: Vec<u8>) {
        let Some(activation) = self.remove_activation(id) else {
            return;
        };
        let lived = self
            .context
            .clock
            .wall()
            .0
            .saturating_sub(activation.meta.created.0);
        let second = self.clock.seconds();
        self.diagnostics
            .usage
            .destroyed(&activation.meta, std::time::Duration::from_millis(lived), second);
        fp!("life.erase");
        let hash = KeyHash::of(
            &activation.meta.namespace,
            &activation.meta.name,
            &activation.meta.key,
        );
        let is_lossy = activation.actor_type.options().durability != Durability::Replicated;
        self.delete_actor((id, hash), (activation.version, is_lossy), call, output);
        let seq = self.commit.horizon();
        let shard = self.context.id;
        for work in activation.busy.into_iter().flat_map(|b| b.queue) {
            match work {
                Work::Read { done, .. } | Work::Update { done, .. } => {
                    let gone = format!("actor {id} has been destroyed");
                    let gone = Error::new(clinch_types::group::ACTOR, clinch_types::code::NOT_FOUND, gone);
                    // The interleaved action may have ended.
                    drop(done.send(Err(gone)));
                }
                other => {
                    if let Some(call) = other.into_call() {
                        // A retry of a call by key may create a new actor. A retry of a call by id gets an error.
                        let reason = format!("actor {id} was destroyed while the call waited for it");
                        self.answer_after(seq, call, Err(CallError::Unavailable { shard, reason }));
                    }
                }
            }
        }
    }

    /// Deletes the records of an actor that is not in memory. `is_lossy`: its connections may have missed events.
    pub(super) fn delete_actor(
        &mut self,
        (id, hash): (ActorId, KeyHash),
        (version, is_lossy): (Version, bool),
        call: Option<PendingCall>,
        output: Vec<u8>,
    ) {
        let (meta, now) = (self.call_meta(id, version, false), self.context.clock.wall());
        if let Err(error) = self
            .calls
            .keyed
            .destroyed(&mut self.commit, hash, meta, now)
            .and_then(|()| note_deleted(&mut self.commit, version))
        {
            self.commit.unreadable(&error);
        }
        self.delete_single_records(id, hash, OnDestroy::DeleteFirst);
        self.schedules.remove_all(&mut self.commit, id);
        self.pauses.end(&mut self.commit, id);
        if let Some(deliveries) = self.connections().drop_conns_of(id, is_lossy) {
            self.commit.end_with(id, Release::Deliver(deliveries));
        }
        let has_conns = self.connections.has(id);
        if let Err(error) = self.purges.begin(&mut self.commit, id, has_conns) {
            self.commit.unreadable(&error);
        }
        self.delete_single_records(id, hash, OnDestroy::DeleteLast);
        let version = Version(version.0 + 1);
        let release = call.map(|call| {
            let reply = self.call_meta(id, version, call.created).with_output(output);
            self.recorded(call, reply)
        });
        self.forget_epoch_offset(id);
        self.commit.end_turn(id, release, None);
        self.dismiss_senders(id, self.commit.horizon());
    }

    /// Deletes the records of a destroyed actor of which it has at most one, and whose time is `when`.
    fn delete_single_records(&mut self, id: ActorId, hash: KeyHash, when: OnDestroy) {
        for kind in RecordKind::all().filter(|kind| kind.on_destroy() == when) {
            if !(matches!(kind, RecordKind::Actor | RecordKind::Directory) && planted!("undead")) {
                self.commit.delete(keys::single(kind, id, hash));
            }
        }
    }

    /// Pauses an actor, which falls asleep after the turn that runs. Or resumes it, and wakes it for its background work.
    pub(super) fn pause(&mut self, target: &Target, on: bool, call: PendingCall) -> std::io::Result<()> {
        let id = match target {
            Target::Id(id) => *id,
            Target::Key {
                namespace, name, key, ..
            } => self
                .commit
                .id_of(KeyHash::of(namespace, name, key))?
                .unwrap_or_default(),
        };
        let was_paused = self.pauses.has(id);
        let changed = match self
            .refusal_while_held(id, &[])
            .or(self.serving().refusal_of(id)?)
        {
            Some(error) => Err(error),
            None => self
                .pauses
                .set(&mut self.commit, id, on)?
                .map_err(CallError::from),
        };
        if let Err(error) = changed {
            self.answer_after(self.commit.horizon(), call, Err(error));
            return Ok(());
        }
        let reply = self.reply_of(id, &call, Vec::new());
        self.commit_answer(id, call, reply);
        match self.actors.get_mut(&id) {
            Some(activation) if on && !activation.falls_asleep() => {
                activation.busy().queue.push_front(Work::Sleep)
            }
            None if !on => drop(self.wake_by_id(id, false, None)?),
            // It may be in memory only for a repair, or still be falling asleep.
            Some(_) if was_paused && !on => self.background.wake_later(id),
            Some(_) | None => {}
        }
        self.pump(id);
        Ok(())
    }

    /// Begins [`CallOp::Sleep`] or [`CallOp::Restart`], and returns the operation that answers the call. Only a restart ends work that
    /// keeps the actor awake: its call waits behind the sleep, and so wakes the actor again.
    pub(super) fn ask_to_sleep(&mut self, target: &Target, op: &CallOp) -> CallOp {
        let restarts = *op == CallOp::Restart;
        if let Target::Id(id) = *target
            && !self.is_held(id)
            && let Some(activation) = self
                .actors
                .get_mut(&id)
                .filter(|activation| !activation.falls_asleep())
        {
            let (limit, busy) = (activation.actor_type.options().queue_max, activation.busy());
            // In a full queue the call would be refused, and nothing would wake the actor.
            if restarts && busy.queue.len() + 1 < limit {
                self.enqueue(id, Work::Sleep);
            } else {
                busy.sleep = true;
                self.pump(id);
            }
        }
        if restarts { CallOp::Resolve } else { CallOp::Look }
    }

    /// Puts an actor to sleep: ends its background work, runs `on_sleep`, and removes it from memory.
    pub(super) fn start_sleep(&mut self, id: ActorId) {
        if self.stop_background(id) {
            self.run_on_sleep(id);
        }
    }

    /// The background work has ended. Runs `on_sleep`.
    pub(super) fn run_on_sleep(&mut self, id: ActorId) {
        let Some(activation) = self.actors.get_mut(&id) else {
            return;
        };
        if !activation.actor_type.has_hook(Hook::OnSleep) {
            return self.slept(id);
        }
        let actor_type = activation.actor_type.clone();
        let Some(state) = activation.state.take() else {
            return;
        };
        let began = Instant::now();
        let deadline = began + actor_type.options().on_sleep_timeout;
        let init = TurnFor::new("on_sleep", began, deadline);
        let Some(turn) = self.turn(id, init) else { return };
        let future = Box::pin(start_up(actor_type, turn.clone(), Some(state), &[Hook::OnSleep]));
        self.launch(id, future, Running::Sleep, turn, deadline);
    }

    /// `on_sleep` has ended. The actor leaves memory when its last writes are committed.
    pub(super) fn slept(&mut self, id: ActorId) {
        self.save_now(id);
        let committed = self.commit.committed();
        let Some(activation) = self.actors.get_mut(&id) else {
            return;
        };
        if activation.last_seq > committed {
            let busy = activation.busy();
            busy.asleep = true;
            return;
        }
        self.asleep(id);
        let (queue, actor_type) = match self.remove_activation(id) {
            Some(activation) => (
                activation.busy.map(|b| b.queue).unwrap_or_default(),
                activation.actor_type,
            ),
            None => return,
        };
        if queue.is_empty() {
            return self.rested();
        }
        // Work arrived while the actor fell asleep. The actor wakes again at once.
        match self.wake_by_id(id, false, None) {
            Ok(_) => queue
                .into_iter()
                .for_each(|work| self.enqueue_or_refuse(id, work, &*actor_type)),
            Err(error) => self.commit.unreadable(&error),
        }
    }

    /// As [`Shard::enqueue`], for an actor that may not have woken.
    fn enqueue_or_refuse(&mut self, id: ActorId, work: Work, actor_type: &dyn ActorType) {
        if self.actors.contains(&id) {
            return self.enqueue(id, work);
        }
        let error = self.actors.why_not_awake(self.context.id, id);
        match work {
            Work::Fire { id: schedule, due } => self.fire_later(id, schedule, due),
            other => self.refuse_work(id, other, actor_type, error),
        }
    }

    /// Continues what waits for a commit: stalled turns, and actors that fall asleep.
    pub(super) fn after_commit(&mut self, actors: &[ActorId]) {
        for &id in actors {
            if let Some(activation) = self.actors.get(&id) {
                activation.life.queue_changed();
            }
            let asleep = self
                .actors
                .get(&id)
                .and_then(|s| s.busy.as_ref())
                .is_some_and(|b| b.asleep);
            let committed = self.commit.committed();
            if asleep && self.actors.get(&id).is_some_and(|s| s.last_seq <= committed) {
                self.slept(id);
            }
        }
        self.resume();
        self.rested();
    }

    /// Puts actors to sleep that asked for it and have no work left.
    pub(super) fn put_to_sleep(&mut self) {
        self.end_closing_connections();
        for id in self.actors.take_sleepy() {
            let Some(activation) = self.actors.get_mut(&id) else {
                continue;
            };
            if activation.idle() && activation.busy.as_ref().is_some_and(|b| b.sleep) {
                activation.busy().sleep = false;
                if !self.kept_awake(id) {
                    self.enqueue(id, Work::Sleep);
                }
            }
        }
    }
}
