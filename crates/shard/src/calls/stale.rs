//! Reads that may be answered from an older state: `Consistency::Stale`.
//!
//! Invariant: a read sees only committed data, and of one moment: the version of the actor is the same before and after the
//! read. It needs no turn of the actor, does not wake it, and sends nothing to the other replicas.
//!
//! Why the age is limited: this node has been the owner in this term. `T` is the last moment at which it knew that a majority
//! follows it. Everything that any owner had answered by `T` is applied here. If `T` is less than `max_age` before the arrival
//! of the read, the state is at most that old, even if another node has become the owner since.
//! The copies of another region can be read in the same way. Their age is known to the caller of [`StaleRead::of_copy`].
//! Not here: linearizable calls (`shard`), which also get every read that cannot be answered here.

use std::sync::Arc;

use bytes::Bytes;
use clinch_actor::trace::Source;
use clinch_actor::{ActionKind, ActorMeta, ActorType, Durability, Life, Origin, Turn, TurnInit};
use clinch_types::keyed::Idempotency;
use clinch_types::{
    ActorId, CallError, CallMeta, CallOp, CallReply, CallRequest, CallResponse, Consistency, Epoch, Target,
    Version, codec,
};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::crashes::notes::{Unnoted, unnoted};
use crate::crashes::signal_handler;
use crate::durable::pages;
use crate::runtime::host::ShardHost;
use crate::runtime::results::answer_of;
use crate::runtime::run::{poll_now, spawn};
use crate::runtime::sql_turns;
use crate::store::keys::{self, ActorRecord, KeyHash, copied};
use crate::store::states::{self, StoredState};
use crate::{Context, Provisional, ReplyTo};

/// How often a read is repeated because a turn was committed in the meantime. After that, the owner gets it.
const TRIES: usize = 3;

/// A call, its deadline, and where its answer goes.
pub(crate) type ReadCall = (Box<CallRequest>, Instant, ReplyTo);

/// A read that may be answered from the applied state of this replica.
pub struct StaleRead {
    context: Arc<Context>,
    /// Passes the call to the owner when it cannot be answered here.
    ask_owner: Box<dyn FnOnce(ReadCall) + Send>,
    request: Box<CallRequest>,
    deadline: Instant,
    reply: ReplyTo,
    epoch: Epoch,
    found: Found,
    /// Whether the actor lives in another region, and this one has a copy.
    is_copy: bool,
}

/// The actor and the action of a read.
struct Found {
    actor_type: Arc<dyn ActorType>,
    action: usize,
    meta: Arc<ActorMeta>,
    version: Version,
    code: u32,
    state: Bytes,
}

/// The age that the state may have for this call. `None`: the call is linearizable.
pub fn max_age(request: &CallRequest) -> Option<std::time::Duration> {
    match request.consistency {
        Consistency::Stale { max_age_ms } => Some(std::time::Duration::from_millis(max_age_ms.into())),
        Consistency::Linearizable => None,
    }
}

impl StaleRead {
    /// Prepares a read in this epoch. `ask_owner` gets the call if its actor changes too often.
    ///
    /// # Errors
    /// Returns the call if it cannot be answered in this way. Answer it like any other.
    pub fn of(
        context: &Arc<Context>,
        epoch: Epoch,
        (request, deadline, reply): ReadCall,
        ask_owner: impl FnOnce(ReadCall) + Send + 'static,
    ) -> Result<Self, ReadCall> {
        Self::find(context, epoch, (request, deadline, reply), ask_owner, false)
    }

    /// As [`StaleRead::of`], for an actor of another region, from its copy.
    ///
    /// # Errors
    /// As [`StaleRead::of`].
    pub fn of_copy(
        context: &Arc<Context>,
        call: ReadCall,
        ask_owner: impl FnOnce(ReadCall) + Send + 'static,
    ) -> Result<Self, ReadCall> {
        Self::find(context, Epoch(0), call, ask_owner, true)
    }

    fn find(
        context: &Arc<Context>,
        epoch: Epoch,
        (request, deadline, reply): ReadCall,
        ask_owner: impl FnOnce(ReadCall) + Send + 'static,
        is_copy: bool,
    ) -> Result<Self, ReadCall> {
        let Some(found) = Found::of(context, &request, is_copy) else {
            return Err((request, deadline, reply));
        };
        Ok(Self {
            is_copy,
            context: context.clone(),
            ask_owner: Box::new(ask_owner),
            request,
            deadline,
            reply,
            epoch,
            found,
        })
    }

    /// Runs the action: in place until it waits, and then in a task.
    pub fn run(self) {
        self.attempt(TRIES);
    }

    fn attempt(self, left: usize) {
        let limit = self.found.actor_type.options().action_timeout;
        let turn = self.turn();
        let caller = clinch_types::TraceContext::from_bytes(self.request.trace);
        turn.spans.set_source(caller.map(Source::Parent));
        let CallOp::Action { args, .. } = &self.request.op else {
            return self.ask_owner();
        };
        let state = match self.found.actor_type.decode(self.found.code, &self.found.state) {
            Ok(state) => state,
            // The owner returns the error.
            Err(_) => return self.ask_owner(),
        };
        let args = Bytes::from(args.clone());
        let future = self
            .found
            .actor_type
            .shared(self.found.action, state, turn.clone(), args);
        let future = sql_turns::reading(&turn, future);
        if let Some(pool) = sql_turns::pool_for(&self.context, &turn) {
            let pooled = sql_turns::Pooled {
                context: self.context.clone(),
                pool,
                turn: turn.clone(),
                future,
                deadline: Instant::now() + limit,
                end: move |outcome| {
                    let outcome = answer_of(&self.context, &turn, outcome, limit);
                    self.end(outcome, left);
                },
            };
            return pooled.run();
        }
        match signal_handler::with(&Unnoted(&turn), || poll_now(future)) {
            Ok(outcome) => {
                let outcome = answer_of(&self.context, &turn, outcome, limit);
                self.end(outcome, left);
            }
            Err(future) => {
                let tasks = self.context.tasks.clone();
                spawn(
                    &tasks,
                    unnoted(turn.clone(), future),
                    Instant::now() + limit,
                    move |outcome| async move {
                        let outcome = answer_of(&self.context, &turn, outcome, limit);
                        self.end(outcome, left);
                    },
                );
            }
        }
    }

    /// Answers if the actor has not changed since the read began. Otherwise reads again.
    fn end(mut self, outcome: Result<Vec<u8>, CallError>, left: usize) {
        let Some(found) = Found::of(&self.context, &self.request, self.is_copy) else {
            return self.ask_owner();
        };
        let meta = CallMeta {
            actor: self.found.meta.id,
            shard: self.context.id,
            epoch: Epoch(self.epoch.0 + self.found.meta.ahead),
            version: self.found.version,
            created: false,
        };
        if (found.meta.id, found.version) == (meta.actor, meta.version) {
            let response = CallResponse::from(outcome.map(|output| CallReply { meta, output }));
            let unstored = self.request.names.as_ref().map(|_| Idempotency::Ignored);
            return self.reply.respond(response.with_idempotency(unstored));
        }
        self.found = found;
        match left {
            0 => self.ask_owner(),
            left => self.attempt(left - 1),
        }
    }

    /// Passes the call to the owner, as a linearizable one.
    fn ask_owner(mut self) {
        self.request.consistency = Consistency::Linearizable;
        (self.ask_owner)((self.request, self.deadline, self.reply));
    }

    fn turn(&self) -> Arc<Turn> {
        let stop = CancellationToken::clone(self.context.tasks.stop());
        let applied = Arc::new(applied(&self.context, self.is_copy));
        let (actor_type, began) = (&self.found.actor_type, Instant::now());
        Turn::new(TurnInit {
            actor: self.found.meta.clone(),
            what: actor_type.actions()[self.found.action].name,
            began,
            request: self.request.id,
            chain: self.request.chain.clone(),
            origin: Origin::Call,
            kind: ActionKind::Shared,
            deadline: Some(began + actor_type.options().action_timeout),
            input: None,
            host: Arc::new(ShardHost::new(self.context.clone(), applied, self.epoch, None)),
            life: Life::new(self.found.actor_type.clone(), stop),
            fire: None,
        })
    }
}

impl Found {
    /// The actor and action of a call, if the call can be answered in this way. The action takes `&self`, and the actor exists,
    /// always stores its state, and needs nothing besides it.
    fn of(context: &Context, request: &CallRequest, is_copy: bool) -> Option<Self> {
        let read = |key: &[u8]| match is_copy {
            true => read(context, &copied(key)),
            false => read(context, key),
        };
        // Calls from outside run connection hooks, which may write.
        if request.if_active
            || request.client.is_some()
            || request.params.is_some()
            || request.cause.is_some()
            || request.check().is_err()
        {
            return None;
        }
        let CallOp::Action { name, .. } = &request.op else {
            return None;
        };
        let id = find(read, &request.target)?;
        let record: ActorRecord = codec::decode(&read(&keys::record(id))?).ok()?;
        let actor_type = context.registry.get(&record.name)?.clone();
        let action = actor_type.action(name)?;
        let fits = actor_type.actions()[action].kind == ActionKind::Shared
            && actor_type.options().durability == Durability::Replicated
            && !actor_type.has_vars();
        if !fits || !(is_copy || crate::regions::switches::may_read_stale(context, &record.namespace).ok()?) {
            return None;
        }
        // A turn that is applied between the reads of the head and of the patches makes the state look damaged.
        let store = applied(context, is_copy);
        let StoredState {
            version, code, state, ..
        } = (0..TRIES).find_map(|_| states::read(&store, id).ok())??;
        // Migrations run when the owner wakes the actor.
        if let Some(schema) = actor_type.schema()
            && pages::Head::read(&store, id).ok()?.shown().schema != schema.hash()
        {
            return None;
        }
        let meta = Arc::new(ActorMeta {
            id,
            namespace: record.namespace.into(),
            name: record.name.into(),
            key: record.key,
            region: if is_copy { id.region() } else { context.region },
            shard: context.id,
            created: record.created,
            ahead: read(&keys::epoch_offset(id)).map_or(Some(0), |bytes| codec::decode(&bytes).ok())?,
        });
        Some(Self {
            actor_type,
            action,
            meta,
            version,
            code,
            state,
        })
    }
}

/// The applied records, without the writes of turns that are not committed.
fn applied(context: &Context, is_copy: bool) -> Provisional {
    let reader = context.reader.clone();
    if is_copy {
        Provisional::of_copies(reader)
    } else {
        Provisional::new(reader)
    }
}

fn find(read: impl Fn(&[u8]) -> Option<Bytes>, target: &Target) -> Option<ActorId> {
    match target {
        Target::Id(id) => Some(*id),
        Target::Key {
            namespace, name, key, ..
        } => {
            let bytes = read(&keys::directory(KeyHash::of(namespace, name, key)))?;
            ActorId::from_bytes(<[u8; 16]>::try_from(&bytes[..]).ok()?).ok()
        }
    }
}

/// Reads an applied record. Returns `None` if the store fails: the owner reports that error.
fn read(context: &Context, key: &[u8]) -> Option<Bytes> {
    context.reader.get(key).ok().flatten()
}
