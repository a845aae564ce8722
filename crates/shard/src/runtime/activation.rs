//! An actor in memory: its state, and a queue of work only while it is busy.
//!
//! Invariant: `state` is `None` exactly while an exclusive turn or a hook holds it. An idle actor costs a map entry and its
//! state, but no task and no channel.
//! Not here: running the turns (`shard::turns`), creating, waking and destroying actors (`shard::life`).

use std::collections::VecDeque;
use std::num::NonZeroU32;
use std::sync::Arc;

use bytes::Bytes;
use clinch_actor::database::SqlRequest;
use clinch_actor::trace::Source;
use clinch_actor::{
    ActorMeta, ActorType, ConnSeat, Durability, Error, Frame, Hook, Life, ReadState, ScheduleEntry,
    ScheduleId, StateArc, Turn, UnknownFields, UpdateState,
};
use clinch_types::{
    CallRequest, ClientContext, ConnId, HttpRequest, RequestId, TraceContext, Version, Wait, WallMs,
};
use tokio::sync::oneshot;
use tokio::time::Instant;

use crate::ReplyTo;
use crate::durable::queues::QueueCounts;
use crate::overview::Mark;
use crate::store::states::Patched;

/// A call that has been admitted.
pub(crate) struct PendingCall {
    pub(crate) request: RequestId,
    pub(crate) long_dedup: bool,
    /// If it comes from an outbox: the request id from there. With an idempotency key, `request` is another one.
    pub(crate) send: Option<Box<RequestId>>,
    /// The cause of such a send.
    pub(crate) cause: Option<Box<RequestId>>,
    /// If an earlier attempt may still arrive: the request id that both were sent with.
    pub(crate) unsure: Option<Box<RequestId>>,
    pub(crate) chain: Vec<clinch_types::ActorId>,
    /// Whether an actor awaits the answer, blocked or not.
    pub(crate) is_of_actor: bool,
    pub(crate) deadline: Instant,
    /// When the call reached the shard.
    pub(crate) arrived: Instant,
    /// W3C trace context, if the call has one.
    pub(crate) trace: Option<Box<TraceContext>>,
    pub(crate) reply: ReplyTo,
    /// Whether this call created the actor.
    pub(crate) created: bool,
    /// The region to which the actor moves, if this call creates it.
    pub(crate) moves_to: Option<clinch_types::RegionId>,
    /// The client, if the call comes from outside the cluster and has not passed the connection hooks.
    pub(crate) caller: Option<Box<Caller>>,
    /// Set if the call counts for the overview.
    pub(crate) mark: Option<Mark>,
}

/// A client outside the cluster.
#[derive(Default)]
pub(crate) struct Caller {
    pub(crate) client: ClientContext,
    /// CBOR of the connection parameters.
    pub(crate) params: Option<Bytes>,
    /// The connection of the client, once it is admitted.
    pub(crate) seat: Option<Arc<ConnSeat>>,
}

/// What runs after the hooks have admitted the client.
pub(crate) enum Guarded {
    Action {
        index: usize,
        args: Bytes,
    },
    Push {
        queue: String,
        body: Vec<u8>,
        wait: Wait,
    },
}

/// Work that waits for its actor, in order of arrival.
pub(crate) enum Work {
    /// A call of an action.
    Action {
        call: PendingCall,
        index: usize,
        args: Bytes,
    },
    /// Show the actor in the inspector.
    Inspect { call: PendingCall },
    /// Replace the state by one that an operator wrote.
    ReplaceState { call: PendingCall, state: Bytes },
    /// Run a request of an operator on the SQL database. `payload` is the request as it came.
    Sql {
        call: PendingCall,
        request: Box<SqlRequest>,
        payload: Bytes,
    },
    /// Empty the queues.
    ClearQueues { call: PendingCall },
    /// Return the description of the actor. It is awake, so it exists.
    Resolve { call: PendingCall },
    /// Destroy the actor.
    Destroy { call: PendingCall },
    /// A schedule is due.
    Fire { id: ScheduleId, due: WallMs },
    /// A message for one of the actor's queues.
    Push {
        call: PendingCall,
        queue: String,
        body: Vec<u8>,
        wait: Wait,
    },
    /// A client connects.
    Connect { call: PendingCall, seat: Box<ConnSeat> },
    /// A message of a raw WebSocket.
    Message {
        call: PendingCall,
        conn: ConnId,
        frame: Frame,
    },
    /// A connection subscribes to an event that needs permission.
    Subscribe {
        call: PendingCall,
        conn: ConnId,
        event: String,
    },
    /// A connection ends.
    Disconnect { call: Option<PendingCall>, conn: ConnId },
    /// A raw HTTP request.
    Request {
        call: PendingCall,
        request: Box<HttpRequest>,
    },
    /// An action without `self` has ended well and has effects. They are committed as a turn, together with its answer.
    Settle {
        call: PendingCall,
        turn: Arc<Turn>,
        output: Vec<u8>,
        /// Number of the action in the turn log.
        noted: u64,
    },
    /// An interleaved action reads the state.
    Read {
        work: ReadState,
        done: oneshot::Sender<Result<Box<dyn std::any::Any + Send>, Error>>,
    },
    /// An interleaved action changes the state.
    Update {
        turn: Arc<Turn>,
        work: UpdateState,
        done: oneshot::Sender<Result<Box<dyn std::any::Any + Send>, Error>>,
    },
    /// Go to sleep: the actor has been idle for long enough, or asked for sleep.
    Sleep,
    /// Leave memory without a hook: the actor was loaded only for a repair.
    Leave,
}

impl Work {
    /// The call that waits for this work to begin, if there is one.
    pub(crate) fn call(&self) -> Option<&PendingCall> {
        match self {
            Self::Action { call, .. }
            | Self::Inspect { call }
            | Self::ReplaceState { call, .. }
            | Self::Sql { call, .. }
            | Self::ClearQueues { call }
            | Self::Resolve { call }
            | Self::Destroy { call }
            | Self::Push { call, .. }
            | Self::Connect { call, .. }
            | Self::Message { call, .. }
            | Self::Subscribe { call, .. }
            | Self::Request { call, .. } => Some(call),
            Self::Disconnect { call, .. } => call.as_ref(),
            Self::Fire { .. }
            | Self::Settle { .. }
            | Self::Read { .. }
            | Self::Update { .. }
            | Self::Sleep
            | Self::Leave => None,
        }
    }

    /// The call that must be answered if this work does not run.
    pub(crate) fn into_call(self) -> Option<PendingCall> {
        match self {
            Self::Action { call, .. }
            | Self::Resolve { call }
            | Self::Inspect { call }
            | Self::ReplaceState { call, .. }
            | Self::Sql { call, .. }
            | Self::ClearQueues { call }
            | Self::Destroy { call }
            | Self::Push { call, .. }
            | Self::Connect { call, .. }
            | Self::Message { call, .. }
            | Self::Subscribe { call, .. }
            | Self::Request { call, .. }
            | Self::Settle { call, .. } => Some(call),
            Self::Disconnect { call, .. } => call,
            Self::Fire { .. } | Self::Read { .. } | Self::Update { .. } | Self::Sleep | Self::Leave => None,
        }
    }

    /// The connection over which it has come.
    pub(crate) fn conn(&self) -> Option<ConnId> {
        match self {
            Self::Message { conn, .. } | Self::Subscribe { conn, .. } | Self::Disconnect { conn, .. } => {
                Some(*conn)
            }
            // It has begun.
            Self::Settle { .. } => None,
            work => work.call()?.caller.as_ref()?.client.conn,
        }
    }

    /// Whether it comes from an interleaved action or from background work of the same actor.
    pub(crate) fn is_asked_from_inside(&self) -> bool {
        match self {
            Self::Read { .. } | Self::Update { .. } | Self::Settle { .. } => true,
            Self::Action { .. }
            | Self::Resolve { .. }
            | Self::Inspect { .. }
            | Self::ReplaceState { .. }
            | Self::Sql { .. }
            | Self::ClearQueues { .. }
            | Self::Destroy { .. }
            | Self::Fire { .. }
            | Self::Push { .. }
            | Self::Connect { .. }
            | Self::Message { .. }
            | Self::Subscribe { .. }
            | Self::Disconnect { .. }
            | Self::Request { .. }
            | Self::Sleep
            | Self::Leave => false,
        }
    }
}

/// The purpose of the exclusive turn in progress.
pub(crate) enum Running {
    /// `create` for a new actor, and the hooks that run before the first call.
    Start {
        created: bool,
    },
    Action {
        call: PendingCall,
    },
    Fire {
        entry: Box<ScheduleEntry>,
    },
    Connect {
        call: PendingCall,
        seat: Box<ConnSeat>,
    },
    Disconnect {
        call: Option<PendingCall>,
        conn: ConnId,
    },
    /// A raw HTTP request. Its answer has a limit of its own.
    Request {
        call: PendingCall,
    },
    /// The hooks that admit a client run, and `then` follows.
    Guard {
        call: PendingCall,
        then: Guarded,
    },
    /// An update by an action without `self`, in an actor with SQL. The updates of other actors end in place.
    Update {
        /// Gets what the update returns.
        value: oneshot::Receiver<Box<dyn std::any::Any + Send>>,
        done: crate::runtime::host::Done,
    },
    /// `on_destroy`, after the turn or call that asked for the destruction.
    Destroy {
        call: Option<PendingCall>,
        output: Vec<u8>,
    },
    Sleep,
}

/// The part of an actor that exists only while it is busy.
#[derive(Default)]
pub(crate) struct Busy {
    pub(crate) queue: VecDeque<Work>,
    /// The exclusive turn that holds the state, with the number that its end must carry.
    pub(crate) running: Option<(u64, Running, Arc<Turn>)>,
    /// Number of shared turns that have not ended.
    pub(crate) readers: u32,
    /// Number of interleaved turns that have not ended.
    pub(crate) interleaved: u32,
    /// The encoded state after the last executed turn, until it is stored.
    pub(crate) base: Option<Bytes>,
    /// Set by a turn that asked for sleep.
    pub(crate) sleep: bool,
    /// The actor is about to sleep. Only requests of its background work are still handled.
    pub(crate) stopping: bool,
    /// `on_sleep` has run. The actor leaves memory when its writes are committed.
    pub(crate) asleep: bool,
}

/// An actor in memory.
pub(crate) struct Activation {
    pub(crate) meta: Arc<ActorMeta>,
    pub(crate) actor_type: Arc<dyn ActorType>,
    pub(crate) life: Arc<Life>,
    /// The counts of its queues, once they are loaded.
    pub(crate) queue_counts: Option<Box<QueueCounts>>,
    /// The state in memory is newer than the stored one.
    pub(crate) unsaved: bool,
    /// Checksum of the last state that this activation has written. With it, a change is seen without a read of the store.
    pub(crate) written: Option<NonZeroU32>,
    /// How the state is stored, unless it is stored whole.
    pub(crate) patched: Option<Box<Patched>>,
    /// The stored fields that the code does not know. Each write keeps them.
    pub(crate) unknown: Option<Box<UnknownFields>>,
    /// How often in a row the `run` hook has failed.
    pub(crate) run_failures: u32,
    pub(crate) state: Option<StateArc>,
    pub(crate) version: Version,
    /// The last batch that carries a state of this actor; 0 if there is none in this epoch.
    pub(crate) last_seq: u64,
    /// Position of the state in that batch. Valid while the batch is being filled.
    pub(crate) state_at: u32,
    /// The last batch that changes its queues, schedules or connections.
    pub(crate) beside_seq: u64,
    /// When the actor was last used, in seconds of the shard's clock.
    pub(crate) used: u32,
    pub(crate) busy: Option<Box<Busy>>,
}

impl Running {
    /// The call that waits for this turn, if there is one.
    pub(crate) fn call(&self) -> Option<&PendingCall> {
        match self {
            Self::Action { call }
            | Self::Connect { call, .. }
            | Self::Request { call }
            | Self::Guard { call, .. } => Some(call),
            Self::Destroy { call, .. } | Self::Disconnect { call, .. } => call.as_ref(),
            Self::Start { .. } | Self::Fire { .. } | Self::Update { .. } | Self::Sleep => None,
        }
    }

    /// As [`Running::call`], for a turn that will not end.
    pub(crate) fn into_call(self) -> Option<PendingCall> {
        match self {
            Self::Action { call }
            | Self::Connect { call, .. }
            | Self::Request { call }
            | Self::Guard { call, .. } => Some(call),
            Self::Destroy { call, .. } | Self::Disconnect { call, .. } => call,
            Self::Start { .. } | Self::Fire { .. } | Self::Update { .. } | Self::Sleep => None,
        }
    }
}

impl Activation {
    pub(crate) fn busy(&mut self) -> &mut Busy {
        self.busy.get_or_insert_default()
    }

    /// The last batch whose effects a turn that runs now may see. The answer of the turn waits for that batch.
    pub(crate) fn seen(&self) -> u64 {
        self.last_seq.max(self.beside_seq)
    }

    pub(crate) fn has_workflows(&self) -> bool {
        !self.actor_type.workflows().is_empty()
    }

    /// Whether no turn runs and no work waits.
    pub(crate) fn idle(&self) -> bool {
        self.busy
            .as_ref()
            .is_none_or(|b| b.queue.is_empty() && b.running.is_none() && b.readers == 0 && b.interleaved == 0)
    }

    /// Whether this work is an action that may start at once: no turn runs and no work waits.
    pub(crate) fn is_free_for(&self, work: &Work) -> bool {
        matches!(work, Work::Action { .. })
            && self.idle()
            && self.busy.as_ref().is_none_or(|b| !b.stopping && !b.asleep)
    }

    /// Whether the state must be written before the actor leaves memory.
    pub(crate) fn must_save(&self) -> bool {
        self.unsaved && self.actor_type.options().durability != Durability::MayLoseEverything
    }

    /// Whether messages may be added to its queues now, whatever turn is running. Not while it starts, falls asleep or is
    /// destroyed.
    pub(crate) fn takes_messages(&self) -> bool {
        self.busy.as_ref().is_none_or(|busy| {
            let coming_or_going = matches!(
                busy.running,
                Some((
                    _,
                    Running::Start { .. } | Running::Destroy { .. } | Running::Sleep,
                    _
                ))
            );
            let goes_next =
                matches!(busy.queue.front(), Some(Work::Fire { id, .. }) if *id == ScheduleId::DESTROY);
            !(coming_or_going || goes_next || busy.stopping || busy.asleep)
        })
    }

    /// Whether the actor falls asleep, or has that queued.
    pub(crate) fn falls_asleep(&self) -> bool {
        self.busy.as_ref().is_some_and(|busy| {
            let runs = busy.running.as_ref().map(|(_, running, _)| running);
            let is_queued = busy.queue.iter().any(|work| matches!(work, Work::Sleep));
            is_queued || busy.stopping || busy.asleep || matches!(runs, Some(Running::Sleep))
        })
    }

    /// Whether the actor has work to finish before the node stops.
    pub(crate) fn has_work_before_stop(&self) -> bool {
        self.must_save() || self.actor_type.has_hook(Hook::OnSleep) || self.life.has_tasks()
    }

    /// Drops `busy` when no turn runs, no work waits and no state is uncommitted.
    pub(crate) fn settle(&mut self, committed: u64) {
        if self.last_seq <= committed
            && self.idle()
            && !self.unsaved
            && !self
                .busy
                .as_ref()
                .is_some_and(|b| b.sleep || b.asleep || b.stopping)
        {
            self.busy = None;
        }
    }
}

impl PendingCall {
    /// Its key for side effects.
    pub(crate) fn cause(&self) -> RequestId {
        self.cause.as_deref().copied().unwrap_or(self.request)
    }

    /// The span of its caller or sender.
    pub(crate) fn source(&self) -> Option<Source> {
        let context = **self.trace.as_ref()?;
        Some(match self.send {
            Some(_) => Source::Link(context),
            None => Source::Parent(context),
        })
    }

    /// Whether the call comes from outside the cluster, and not over an admitted connection.
    pub(crate) fn is_outside(&self) -> bool {
        self.caller
            .as_ref()
            .is_some_and(|caller| caller.seat.is_none() && caller.client.conn.is_none())
    }

    /// Notes the name of its action, for the overview.
    pub(crate) fn of_action(mut self, name: &'static str) -> Self {
        if let Some(mark) = &mut self.mark
            && name != clinch_types::hosted::CALL
        {
            mark.what = name;
        }
        self
    }

    /// Takes the call to keep out of a request. Its target and operation stay there.
    pub(crate) fn of(request: &mut CallRequest, arrived: Instant, deadline: Instant, reply: ReplyTo) -> Self {
        let (client, params) = (request.client.take(), request.params.take());
        // Calls of other actors, and of programs with a certificate of the cluster, have neither.
        let caller = (client.is_some() || params.is_some()).then(|| {
            Box::new(Caller {
                // Parameters alone come from Rust code with a certificate of the cluster.
                client: client.map_or_else(
                    || ClientContext {
                        may_call_internal: true,
                        ..ClientContext::default()
                    },
                    |client| *client,
                ),
                params: params.map(Bytes::from),
                seat: None,
            })
        });
        Self {
            caller,
            request: request.id,
            long_dedup: request.dedup.is_long(),
            send: request.id_of_send().map(Box::new),
            unsure: request.id_of_uncertain_retry().map(Box::new),
            is_of_actor: request.is_awaited_by_actor(),
            chain: std::mem::take(&mut request.chain),
            cause: request.cause.take(),
            deadline,
            arrived,
            trace: TraceContext::from_bytes(request.trace).map(Box::new),
            reply,
            created: false,
            moves_to: None,
            mark: None,
        }
    }
}
