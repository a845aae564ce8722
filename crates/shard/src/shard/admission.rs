//! Admission of calls: recognises retries, finds the actor, wakes or creates it, and queues the work.
//!
//! Not here: the turns (`turns`), recognising retries (`calls`), keys of other regions (`regions::homes`).

use std::sync::Arc;

use bytes::Bytes;
use clinch_actor::trace::Source;
use clinch_actor::{ActionKind, ActorMeta, ActorType, Error};
use clinch_types::{
    ActorError, ActorId, CallError, CallOp, CallRequest, CreateSpec, Key, RegionHint, SendBatch, Slot,
    Target, code, codec, fp, group, token_headers,
};
use tokio::time::Instant;

use super::counting::mark;
use super::repair::Repair;
use super::{Prefetched, Shard};
use crate::calls::keyed::Arrived;
use crate::calls::reruns::NamedArrival;
use crate::calls::{Admission, not_hosted};
use crate::diagnostics::running::WORKFLOW_RUNS;
use crate::store::keys::{self, ActorRecord, KeyHash};
use crate::{PendingCall, ReplyTo, Work};

/// The CBOR of an empty array.
const NO_ARGS: &[u8] = &[0x80];

/// Inspections that may wait beyond the limit of a queue. That of a stuck actor is often full.
const INSPECTIONS_MAX: usize = 16;

fn is_inspection(op: &CallOp) -> bool {
    matches!(op, CallOp::Inspect) || matches!(op, CallOp::Action { name, .. } if name == WORKFLOW_RUNS)
}

fn no_action(actor_type: &str, action: &str, meant: Option<&str>) -> ActorError {
    let hint = meant.map(|name| format!(": its name on the wire is {name:?}"));
    let message = format!(
        "actor type {actor_type} has no action {action:?}{}",
        hint.unwrap_or_default()
    );
    ActorError::new(group::ACTOR, code::ACTION_NOT_FOUND, message)
}

/// The index of an action, if this call may run it.
fn action_for(
    call: &PendingCall,
    actor_type: &dyn ActorType,
    type_name: &str,
    action: &str,
) -> Result<usize, ActorError> {
    // Clients reach a workflow only through the actions that its actor offers for that.
    let is_hidden = call.caller.is_some() && clinch_actor::is_built_in_action(action);
    let index = actor_type.action(action).filter(|_| !is_hidden).ok_or_else(|| {
        let letters = |name: &str| name.replace(['_', '-'], "").to_lowercase();
        let may_call_internal = call
            .caller
            .as_ref()
            .is_none_or(|caller| caller.client.may_call_internal);
        let known = actor_type
            .actions()
            .iter()
            .filter(|info| may_call_internal || !info.is_internal);
        let mut names = known
            .map(|info| info.name)
            .filter(|name| !clinch_actor::is_built_in_action(name));
        no_action(
            type_name,
            action,
            names.find(|name| letters(name) == letters(action)),
        )
    })?;
    if actor_type.actions()[index].is_internal
        && call
            .caller
            .as_ref()
            .is_some_and(|caller| !caller.client.may_call_internal)
    {
        let message = format!(
            "the action {action:?} of {type_name} is internal: call it from an actor, or with a secret token"
        );
        return Err(ActorError::new(group::AUTH, code::FORBIDDEN, message));
    }
    if actor_type.actions()[index].kind != ActionKind::Shared && is_marked(call, token_headers::READ_ONLY) {
        let message = format!(
            "the token is read-only, and the action {action:?} of {type_name} does not take `&self`: issue one without `read_only`"
        );
        return Err(ActorError::new(
            group::AUTH,
            code::INSUFFICIENT_PERMISSIONS,
            message,
        ));
    }
    Ok(index)
}

fn is_marked(call: &PendingCall, header: &str) -> bool {
    call.caller
        .as_ref()
        .is_some_and(|caller| caller.client.is_marked(header))
}

/// Checks that this call may push to the queues of an actor.
fn check_push(call: &PendingCall, actor_type: &dyn ActorType, type_name: &str) -> Result<(), ActorError> {
    if !is_marked(call, token_headers::UNTRUSTED) || actor_type.conn_hooks().can_publish {
        return Ok(());
    }
    let message = format!(
        "the queues of {type_name} are closed to publishable and scoped tokens: give it the hook `can_publish`, or use a secret token"
    );
    Err(ActorError::new(group::AUTH, code::FORBIDDEN, message))
}

/// Checks an action or a message without its actor.
fn check_op(
    call: &PendingCall,
    actor_type: &dyn ActorType,
    type_name: &str,
    op: &CallOp,
) -> Result<(), ActorError> {
    match op {
        CallOp::Action { name, .. } => action_for(call, actor_type, type_name, name).map(drop),
        CallOp::Push { .. } => check_push(call, actor_type, type_name),
        _ => Ok(()),
    }
}

fn type_name_of(commit: &crate::store::commit::Commit, target: &Target) -> std::io::Result<Option<String>> {
    Ok(match target {
        Target::Key { name, .. } => Some(name.clone()),
        Target::Id(id) => crate::sends::admin::actor_record(commit, *id)?.map(|record| record.name),
    })
}

/// How an operation creates its actor if that does not exist. `asked` is what its target says.
fn creation(op: &CallOp, asked: Option<CreateSpec>) -> Option<CreateSpec> {
    match op {
        CallOp::Create => Some(asked.unwrap_or_default()),
        CallOp::Destroy => None,
        _ => asked,
    }
}

impl Shard {
    /// Admits one call.
    pub(super) fn admit(
        &mut self,
        mut request: Box<CallRequest>,
        found: Prefetched,
        deadline: Instant,
        reply: ReplyTo,
    ) {
        if deadline <= self.clock.read() {
            let reason = "the call's time was up before it reached its actor".into();
            return reply.send(Err(CallError::Unavailable {
                shard: self.context.id,
                reason,
            }));
        }
        if let Err(error) = request.check() {
            return reply.send(Err(error.into()));
        }
        if self.commit.store().inheritance().is_some()
            && let Err(error) = self.calls.recall_for(&self.commit, &request, self.clock.steady())
        {
            return self.commit.unreadable(&error);
        }
        if let Some(send) = request.id_of_send() {
            if let CallOp::SendBatch(SendBatch(sends)) = &mut request.op {
                let sends = std::mem::take(sends);
                let meta = self.call_meta(ActorId::default(), Default::default(), false);
                let first = self
                    .incoming
                    .begin(&mut self.commit, (request, deadline, reply), sends, meta);
                if let Some((request, deadline, reply)) = first {
                    self.admit(request, found, deadline, reply);
                }
                return;
            }
            self.calls.settle_earlier_sends(send.session);
        }
        let reply = crate::find::with_page(reply.over(&request), &request.op, &self.context, deadline);
        let keyed = Arrived::take(&mut request);
        let (named, reply) = NamedArrival::take(&mut request, self.context.region, reply);
        let reply = match self.calls.admit(request.id, request.acked_below(), reply) {
            Admission::Run(reply) => reply,
            Admission::Joined => {
                return self
                    .calls
                    .joined_by_unsure
                    .extend(request.id_of_uncertain_retry());
            }
            Admission::Known { seq, answer } => return self.commit.after(seq, answer),
            Admission::Settled(answer) => return self.commit.after(self.commit.horizon(), answer),
        };
        fp!("owner.admitted");
        if let Err(error) = self.dispatch(request, (keyed, named), found, deadline, reply) {
            self.commit.unreadable(&error);
        }
    }

    /// Finds the actor of a call, wakes or creates it, and queues the work.
    fn dispatch(
        &mut self,
        mut request: Box<CallRequest>,
        (keyed, named): (Option<Box<Arrived>>, Option<NamedArrival>),
        found: Prefetched,
        deadline: Instant,
        reply: ReplyTo,
    ) -> std::io::Result<()> {
        let call = PendingCall::of(&mut request, self.clock.now(), deadline, reply);
        let CallRequest {
            target,
            mut op,
            if_active,
            region_hint,
            ..
        } = *request;
        if matches!(&target, Target::Key { namespace, .. } if self.copies.removed.has(namespace)) {
            // It may have been created again since the last tick.
            self.copies().follow_removed();
        }
        let region_hint = self.serving().hint_for(&target, region_hint);
        if let Some(error) = self.refusal_of_namespace(&target, region_hint)? {
            self.answer_after(self.commit.horizon(), call, Err(error));
            return Ok(());
        }
        // The id in a call with records only leads to this shard. No region with a promoted copy of this one knows it.
        let is_arrival = matches!((&op, &target), (CallOp::Receive { .. }, Target::Id(id)) if id.region() == self.context.region);
        let region_hint = region_hint.filter(|_| !is_arrival);
        let Some(mut call) = self.redirect_to_home(&target, (&op, if_active), region_hint, call)? else {
            return Ok(());
        };
        if let Some(named) = named {
            let now = (self.context.id, self.clock.steady());
            match self.calls.admit_named(&mut self.commit, named, call, now) {
                Some(admitted) => call = admitted,
                None => return Ok(()),
            }
        } else if keyed.is_some() || call.long_dedup {
            if let Some(id) = self.imports.replaced(&target) {
                // The records of its idempotency keys are replaced, too.
                self.answer(call, Err(self.importing_error(id)));
                return Ok(());
            }
            if matches!(op, CallOp::Action { .. } | CallOp::Push { .. })
                && call
                    .caller
                    .as_ref()
                    .is_some_and(|caller| !caller.client.may_call_internal)
                && let Some(name) = type_name_of(&self.commit, &target)?
                && let Some(actor_type) = self.actor_type(&name)
                && let Err(error) = check_op(&call, &*actor_type, &name, &op)
                && error.group == group::AUTH
            {
                // The key may have the answer that a secret token has got.
                self.answer(call, Err(error.into()));
                return Ok(());
            }
            match self.keys().admit(keyed, &target, &mut op, call)? {
                Some(admitted) => call = admitted,
                None => return Ok(()),
            }
        }
        if found.lacks_memory {
            // A retry of a call that has run was answered above, and must not be refused.
            let error = crate::memory::refusal(&self.context);
            self.answer_after(self.commit.horizon(), call, Err(error.into()));
            return Ok(());
        }
        let Some((op, call)) = self.handle_conn_op(op, call)? else {
            return Ok(());
        };
        let (op, call) = match op {
            CallOp::Relay(change) => {
                self.connections().change_relay(&target, *change, call);
                return Ok(());
            }
            CallOp::Receive { records } => return self.begin_move_in(&records, call),
            CallOp::Stored { request } => return self.answer_stored(&request, call),
            CallOp::Sends { request } => {
                let page = self.sends().answer(&request)?;
                let reply = page.map(|page| self.reply_of(ActorId::default(), &call, page));
                self.answer_after(self.commit.horizon(), call, reply.map_err(CallError::from));
                return Ok(());
            }
            CallOp::Image { request } => return self.answer_image(target, region_hint, &request, call),
            CallOp::Pause { on } => return self.pause(&target, on, call),
            CallOp::Sleep | CallOp::Restart => (self.ask_to_sleep(&target, &op), call),
            CallOp::Move { region } => return self.move_target(&target, region, call),
            op => (op, call),
        };
        if op.is_look() {
            return self.look_at(&target, &op, call);
        }
        self.pass_to_actor((target, found, region_hint), if_active, op, call)
    }

    /// Queues a call for its actor, which is woken or created for it.
    fn pass_to_actor(
        &mut self,
        (target, found, region_hint): (Target, Prefetched, Option<RegionHint>),
        if_active: bool,
        op: CallOp,
        call: PendingCall,
    ) -> std::io::Result<()> {
        match target {
            Target::Id(id) => {
                if !self.actors.contains(&id) && !self.wake_by_id(id, if_active, call.source())? {
                    let error = self.missing(if_active, format!("there is no actor {id}"));
                    self.answer_after(self.commit.horizon(), call, Err(error.into()));
                    return Ok(());
                }
                self.enqueue_call(id, op, call);
            }
            Target::Key {
                namespace,
                name,
                key,
                create,
            } => {
                let hash = found.hash_of(&namespace, &name, &key);
                if let Some(id) = self.find(hash, if_active, call.source())? {
                    if matches!(op, CallOp::Create) {
                        self.refuse_duplicate(id, &key, call);
                    } else {
                        self.enqueue_call(id, op, call);
                    }
                    return Ok(());
                }
                let Some(create) = creation(&op, create).filter(|_| !if_active) else {
                    let name = clinch_types::hosted::shown_name(&name);
                    let error = self.missing(
                        if_active,
                        format!("there is no actor {name} with key {}", key.escaped()),
                    );
                    self.answer_after(self.commit.horizon(), call, Err(error.into()));
                    return Ok(());
                };
                let slot = clinch_types::slot_of(&namespace, &name, &key);
                if let Err(error) = self.check_region(&namespace, region_hint, (slot, hash), create.region)? {
                    self.answer(call, Err(error));
                    return Ok(());
                }
                self.create((namespace, name, key), slot, create, op, call);
            }
        }
        Ok(())
    }

    /// Why this region cannot take a call by key in its namespace now.
    fn refusal_of_namespace(
        &self,
        target: &Target,
        region_hint: Option<RegionHint>,
    ) -> std::io::Result<Option<CallError>> {
        if let Some(error) = self.serving().awaits_switch(target, region_hint)? {
            return Ok(Some(error));
        }
        let Target::Key {
            namespace, name, key, ..
        } = target
        else {
            return Ok(None);
        };
        let serving = self.serving();
        if let Some(error) = serving.not_served(namespace)
            && !serving.has_own(namespace, KeyHash::of(namespace, name, key))?
        {
            return Ok(Some(error));
        }
        Ok(serving
            .is_behind(namespace, region_hint)
            .then(|| CallError::Unavailable {
                shard: self.context.id,
                reason: format!(
                    "this node does not know yet that all actors of {namespace:?} live in this region"
                ),
            }))
    }

    pub(super) fn missing(&self, if_active: bool, message: String) -> ActorError {
        let code = if if_active {
            code::NOT_ACTIVE
        } else {
            code::NOT_FOUND
        };
        ActorError::new(group::ACTOR, code, message)
    }

    fn refuse_duplicate(&mut self, id: ActorId, key: &Key, call: PendingCall) {
        let message = format!("the key {} is taken by actor {id}", key.escaped());
        let error = Error::new(group::ACTOR, code::DUPLICATE_KEY, message)
            .with("existing_actor_id", id.to_string())
            .with("key", key.escaped());
        let seq = self.actors.get(&id).map_or(0, |s| s.seen());
        self.answer_after(seq, call, Err(error.into_call_error("")));
    }

    /// The awake actor with this key. Wakes it if it sleeps, unless `if_active` is set.
    fn find(
        &mut self,
        hash: KeyHash,
        if_active: bool,
        source: Option<Source>,
    ) -> std::io::Result<Option<ActorId>> {
        if let Some(id) = self.actors.with_key(hash) {
            return Ok(Some(id));
        }
        match self.commit.id_of(hash)? {
            Some(id) => Ok(self.wake_by_id(id, if_active, source)?.then_some(id)),
            None => Ok(None),
        }
    }

    /// Loads an existing actor into memory. Returns `false` if there is no such actor, or if it sleeps and `if_active` is set.
    pub(super) fn wake_by_id(
        &mut self,
        id: ActorId,
        if_active: bool,
        source: Option<Source>,
    ) -> std::io::Result<bool> {
        let Some(bytes) = self.commit.get(&keys::record(id))? else {
            return Ok(false);
        };
        if if_active {
            return Ok(false);
        }
        if self.is_held(id)
            && let Some(error) = self.refusal_while_held(id, &[])
        {
            self.actors.start_failed(id, error);
            return Ok(true);
        }
        let record: ActorRecord = codec::decode(&bytes).map_err(|e| {
            std::io::Error::new(
                std::io::ErrorKind::InvalidData,
                format!("record of actor {id}: {e}"),
            )
        })?;
        if let Some(error) = self.serving().not_served(&record.namespace)
            && !self.serving().is_own(id, &record.namespace)?
        {
            self.actors.start_failed(id, error);
            return Ok(true);
        }
        match self.pauses.refusal(id) {
            Some(error) => self.actors.start_failed(id, error.into()),
            None => self.wake(id, record, source)?,
        }
        Ok(true)
    }

    fn create(
        &mut self,
        (namespace, name, key): (String, String, Key),
        slot: Slot,
        spec: CreateSpec,
        op: CallOp,
        mut call: PendingCall,
    ) {
        let Some(actor_type) = self.actor_type(&name) else {
            let error = self.not_registered(&name);
            return self.answer(call, Err(error.into()));
        };
        // Also if the creation fails, and leaves no actor.
        call.mark = mark(&mut self.counts, ActorId::default(), &name, &op);
        if let Err(error) = check_op(&call, &*actor_type, &name, &op) {
            return self.answer(call, Err(error.into()));
        }
        let id = ActorId::new(self.context.region, slot, self.context.rng.u128());
        let meta = self.meta(id, &namespace, &name, key, self.context.clock.wall());
        call.created = true;
        self.moves.after_creation.extend(call.moves_to.map(|to| (id, to)));
        let input = spec.input.map(Bytes::from);
        self.create_actor(meta, actor_type, input, &call);
        self.enqueue_call(id, op, call);
    }

    pub(super) fn not_registered(&self, name: &str) -> ActorError {
        let message = format!(
            "no actor type {name:?} is registered on node {}",
            self.context.node
        );
        ActorError::new(group::ACTOR, code::NOT_REGISTERED, message)
    }

    pub(super) fn meta(
        &mut self,
        id: ActorId,
        namespace: &str,
        name: &str,
        key: Key,
        created: clinch_types::WallMs,
    ) -> Arc<ActorMeta> {
        let (namespace, name) = (self.actors.name(namespace), self.actors.name(name));
        Arc::new(ActorMeta {
            id,
            namespace,
            name,
            key,
            region: self.context.region,
            shard: self.context.id,
            created,
            ahead: self.moves.epoch_offsets.of(id),
        })
    }

    /// Queues a call for an actor in memory, and starts it if the actor is free.
    pub(super) fn enqueue_call(&mut self, id: ActorId, op: CallOp, mut call: PendingCall) {
        if super::probes::is_probe(&op, &call) {
            return super::probes::receive(self, id, call);
        }
        let is_new = matches!(op, CallOp::Connect { .. });
        let refusal = self
            .refusal_while_held(id, &call.chain)
            .or_else(|| self.refusal_of_new_conns(id).filter(|_| is_new));
        if let Some(error) = refusal {
            return self.answer(call, Err(error));
        }
        let Some(activation) = self.actors.get(&id) else {
            // Creating or waking the actor failed at once, before this call was queued.
            let error = self.actors.why_not_awake(self.context.id, id);
            self.actors.take_start_error(id);
            call.mark = call.mark.or_else(|| self.mark_of_stored(id, &op));
            return self.repair_or_refuse(id, Repair::of_op(op), call, error);
        };
        call.mark = mark(&mut self.counts, id, &activation.meta.name, &op);
        if let Some(error) = not_hosted::refusal(&activation.meta.name, &op, &call, self.pauses.has(id)) {
            return self.answer(call, Err(error.into()));
        }
        let mut limit = activation.actor_type.options().queue_max;
        if call.mark.is_none() && is_inspection(&op) {
            self.diagnostics.running.inspects(id);
            limit += INSPECTIONS_MAX;
        }
        if activation.busy.as_ref().is_some_and(|b| b.queue.len() >= limit) {
            let what = format!("the queue of actor {id}");
            return self.answer(
                call,
                Err(CallError::Overloaded {
                    what,
                    limit: limit as u64,
                }),
            );
        }
        if matches!(op, CallOp::Push { .. })
            && let Err(error) = check_push(&call, &*activation.actor_type, &activation.meta.name)
        {
            return self.answer(call, Err(error.into()));
        }
        let work = match op {
            CallOp::Action { name, args } => {
                match action_for(&call, &*activation.actor_type, &activation.meta.name, &name) {
                    Ok(index) => Work::Action {
                        call: call.of_action(activation.actor_type.actions()[index].name),
                        index,
                        // The turn clones the arguments. Cloning `Bytes` allocates once, unless they are static.
                        args: if args == NO_ARGS {
                            Bytes::from_static(NO_ARGS)
                        } else {
                            args.into()
                        },
                    },
                    Err(error) => return self.answer(call, Err(error.into())),
                }
            }
            CallOp::Resolve | CallOp::Create => Work::Resolve { call },
            CallOp::Destroy => Work::Destroy { call },
            other => match self.work_of_op(id, other, call) {
                Some(work) => work,
                None => return,
            },
        };
        self.enqueue(id, work);
    }

    /// Starts the work, or queues it. Refuses a call that would wait for itself.
    pub(super) fn enqueue(&mut self, id: ActorId, work: Work) {
        let used = self.clock.seconds();
        let Some(activation) = self.actors.get_mut(&id) else {
            return;
        };
        activation.used = used;
        if activation.is_free_for(&work) && !self.commit.full() && !self.slices.defers(activation) {
            self.start(id, work);
            return self.pump(id);
        }
        activation.busy().queue.push_back(work);
        self.pump(id);
        self.refuse_deadlocks(id);
    }

    /// Refuses the newest call in the queue if the actor itself waits for it: such a call could never start.
    fn refuse_deadlocks(&mut self, id: ActorId) {
        let Some(busy) = self.actors.get_mut(&id).and_then(|s| s.busy.as_mut()) else {
            return;
        };
        let Some(call) = busy.queue.back().and_then(Work::call) else {
            return;
        };
        if !call.chain.contains(&id) || self.reenter(id) {
            return;
        }
        let Some(activation) = self.actors.get_mut(&id) else {
            return;
        };
        let Some(call) = activation.busy().queue.pop_back().and_then(Work::into_call) else {
            return;
        };
        let error = super::deadlock::deadlock(&activation.meta, &call.chain);
        self.answer(call, Err(error));
    }

    /// Starts a call that its own actor waits for, if the actor type is reentrant and the action does not take `&mut self`.
    fn reenter(&mut self, id: ActorId) -> bool {
        let Some(activation) = self.actors.get_mut(&id) else {
            return false;
        };
        let kinds = activation.actor_type.clone();
        let admits = kinds.options().reentrant;
        let Some(queue) = activation
            .busy
            .as_mut()
            .map(|busy| &mut busy.queue)
            .filter(|_| admits)
        else {
            return false;
        };
        let fits = matches!(queue.back(), Some(Work::Action { index, .. })
            if kinds.actions()[*index].kind != clinch_actor::ActionKind::Exclusive);
        match queue.pop_back_if(|_| fits) {
            Some(Work::Action { call, index, args }) => {
                self.start_reentrant(id, call, index, args);
                true
            }
            _ => false,
        }
    }
}
