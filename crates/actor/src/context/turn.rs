//! One turn: the data that user code runs with, and the effects it records.
//!
//! Invariant: after [`Turn::take_effects`] nothing more is recorded. A context that outlives its turn (kept by a task
//! of the application) gets an error, so its effects are not lost silently.
//! Not here: running and committing turns (`clinch-shard`).

use std::any::{Any, TypeId};
use std::ops::{Bound, Deref};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock, Weak};

use bytes::Bytes;
use clinch_types::{ActorId, CallOp, Epoch, NodeId, RegionId, RequestId, SessionId, WallMs, group, hash_128};
use parking_lot::Mutex;
use tokio::time::Instant;

use super::causes::Causes;
use super::effects::EFFECTS_MAX;
use super::named_calls::NamedCalls;
use super::partial_reads::PartialReads;
use crate::database::{PageStore, PagesOut};
use crate::trace::TurnSpans;
use crate::trouble::{Awaited, Troubles};
use crate::workflow::answers::StepCalls;
use crate::{
    ActionKind, ActorMeta, BoxFuture, Caller, ConnOp, ConnSeat, Effects, Error, EventOut, FireInfo, Life,
    QueueOp, Visit,
};
use crate::{RunRecord, ScheduleEntry, ScheduleId, ScheduleOp, SendOut, StateArc, Stored};

/// Why a turn runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Origin {
    /// A call.
    Call,
    /// A schedule that was due.
    Schedule(ScheduleId),
    /// A lifecycle hook.
    Hook,
    /// The creation of the actor.
    Create,
    /// The `run` hook or other background work.
    Background,
}

/// A read of the state for [`Host::with_state`].
pub type ReadState = Box<dyn FnOnce(StateArc) -> Box<dyn Any + Send> + Send>;

/// A change of the state for [`Host::update_state`]. It runs in the turn it is given.
pub type UpdateState =
    Box<dyn FnOnce(&mut StateArc, &Arc<Turn>) -> Result<Box<dyn Any + Send>, Error> + Send>;

/// Background work that starts when its turn has committed.
pub struct Spawn {
    /// Whether the actor stays awake while the work runs.
    pub keep_awake: bool,
    /// The name of the workflow whose code the work runs. Such work starts again on each owner, so it must not end their processes.
    pub workflow: Option<&'static str>,
    /// Creates the work, with a separate turn that has no deadline and records no effects.
    pub start: Box<dyn FnOnce(Arc<Turn>) -> BoxFuture<'static, ()> + Send>,
}

/// The services that a node offers to running turns.
pub trait Host: Send + Sync + 'static {
    /// Wall time.
    fn now(&self) -> WallMs;

    /// By how much the true time may be later than [`Host::now`].
    fn clock_uncertainty(&self) -> std::time::Duration {
        std::time::Duration::ZERO
    }
    /// Random bits from the node's seeded source.
    fn random_u128(&self) -> u128;
    /// One KV value as of the last executed turn. Contexts apply their turn's own writes on top.
    ///
    /// # Errors
    /// When the store cannot be read.
    fn kv_get(&self, actor: ActorId, key: &[u8]) -> Result<Option<Bytes>, Error>;
    /// At most `limit` KV entries with keys in the range, in key order or reversed, as of the last executed turn.
    ///
    /// # Errors
    /// When the store cannot be read.
    fn kv_scan(
        &self,
        actor: ActorId,
        start: Bound<&[u8]>,
        end: Bound<&[u8]>,
        limit: usize,
        reverse: bool,
    ) -> Result<Vec<(Vec<u8>, Bytes)>, Error>;
    /// The actor's schedules as of the last executed turn.
    ///
    /// # Errors
    /// When the store cannot be read.
    fn schedules(&self, actor: ActorId) -> Result<Vec<ScheduleEntry>, Error>;
    /// When one of these schedules is due.
    ///
    /// # Errors
    /// When the store cannot be read.
    fn schedule_due(&self, actor: ActorId, id: ScheduleId) -> Result<Option<WallMs>, Error> {
        Ok(self
            .schedules(actor)?
            .iter()
            .find(|entry| entry.id == id)
            .map(|entry| entry.due))
    }
    /// The messages of one of the actor's queues, in order: only committed ones, or as of the last executed turn.
    ///
    /// # Errors
    /// When the store cannot be read.
    fn queue(&self, actor: ActorId, queue: &str, committed: bool) -> Result<Vec<Stored>, Error>;
    /// As [`Host::queue`], but at most `limit` messages, whose ids are at least `from`.
    ///
    /// # Errors
    /// When the store cannot be read.
    fn queue_page(
        &self,
        actor: ActorId,
        queue: &str,
        committed: bool,
        from: crate::MessageId,
        limit: usize,
    ) -> Result<Vec<Stored>, Error> {
        let all = self.queue(actor, queue, committed)?.into_iter();
        Ok(all.filter(|message| message.id >= from).take(limit).collect())
    }
    /// The latest firings of a repeated schedule, newest first.
    ///
    /// # Errors
    /// When the store cannot be read.
    fn schedule_history(&self, actor: ActorId, schedule: ScheduleId) -> Result<Vec<RunRecord>, Error>;
    /// Starts background work. `turn` is the turn that requested it.
    fn spawn(&self, turn: &Turn, spawn: Spawn);
    /// This node's id.
    fn node(&self) -> NodeId;
    /// The ownership epoch of the actor's shard.
    fn epoch(&self) -> Epoch;
    /// The [`Caller`] for calls to other actors.
    fn caller(&self) -> Arc<dyn Caller>;
    /// The sessions for the calls that turns await. `None` if those get no names.
    fn call_sessions(&self) -> Option<&Arc<crate::CallSessions>> {
        None
    }
    /// The actor's open connections, ordered by id, as of the last executed turn.
    fn conns(&self, actor: ActorId) -> Vec<Arc<ConnSeat>> {
        let _unused = actor;
        Vec::new()
    }
    /// About when an image has last replaced the actor.
    ///
    /// # Errors
    /// When the store cannot be read.
    fn restored_at(&self, _actor: ActorId) -> Result<Option<WallMs>, Error> {
        Ok(None)
    }
    /// Whether the cluster has the newest data layout.
    fn has_newest_layout(&self) -> bool {
        true
    }
    /// When the cluster was resumed after its restore, or else 0.
    fn resumed(&self) -> WallMs {
        WallMs(0)
    }
    /// The pages of SQL databases, if the node stores any.
    fn pages(&self) -> Option<&dyn PageStore> {
        None
    }
    /// Where failures are reported, if the node has such a place.
    fn troubles(&self) -> Option<&Troubles> {
        None
    }
    /// Application data by its type.
    fn data(&self, type_id: TypeId) -> Option<Arc<dyn Any + Send + Sync>>;
    /// For background work that sends something out. Returns when everything the turn's actor has executed so far is
    /// committed and the node still owns the actor.
    ///
    /// # Errors
    /// When the node no longer owns the actor.
    fn settled(&self, turn: &Arc<Turn>) -> BoxFuture<'static, Result<(), Error>>;
    /// For interleaved actions: runs `f` as a shared read.
    fn with_state(
        &self,
        actor: ActorId,
        turn: Arc<Turn>,
        f: ReadState,
    ) -> BoxFuture<'static, Result<Box<dyn Any + Send>, Error>>;
    /// For interleaved actions: runs `f` in a separate exclusive turn. The turn is committed when the future resolves.
    fn update_state(
        &self,
        actor: ActorId,
        turn: Arc<Turn>,
        f: UpdateState,
    ) -> BoxFuture<'static, Result<Box<dyn Any + Send>, Error>>;
}

/// The request id of a turn without a call of its own. The same parts give the same id on every node.
pub fn derived_request(parts: &[&[u8]]) -> RequestId {
    let session = SessionId(hash_128(parts));
    RequestId { session, seq: 1 }
}

/// The arguments of [`Turn::new`].
pub struct TurnInit {
    /// The actor.
    pub actor: Arc<ActorMeta>,
    /// The name of the action or hook.
    pub what: &'static str,
    /// When the turn starts.
    pub began: Instant,
    /// The request id of the call.
    pub request: RequestId,
    /// The actors that wait for this turn, outermost first, without this actor.
    pub chain: Vec<ActorId>,
    /// Why the turn runs.
    pub origin: Origin,
    /// How the turn runs. Hooks and creation are [`ActionKind::Exclusive`].
    pub kind: ActionKind,
    /// The turn's deadline.
    pub deadline: Option<Instant>,
    /// The input as CBOR, for the turn that creates the actor. `on_create` reads it.
    pub input: Option<Bytes>,
    /// The node.
    pub host: Arc<dyn Host>,
    /// The activation.
    pub life: Arc<Life>,
    /// Details of the firing, for a turn that a schedule started.
    pub fire: Option<FireInfo>,
}

/// The data of one turn. The node creates it and passes it to user code inside a context.
pub struct Turn {
    /// What it has started with. These fields can be read as its own.
    pub init: TurnInit,
    /// Wall time at the start of the turn.
    pub now: WallMs,
    /// Where the turn is in a trace.
    pub spans: TurnSpans,
    visit: OnceLock<Box<Visit>>,
    payload: OnceLock<Bytes>,
    arguments: AtomicUsize,
    ledger: Mutex<Ledger>,
    /// The SQL of the turn, while it may use any.
    #[cfg(feature = "sql")]
    pub(crate) sql: Mutex<Option<Box<crate::database::Session>>>,
}

impl Deref for Turn {
    type Target = TurnInit;

    fn deref(&self) -> &TurnInit {
        &self.init
    }
}

#[derive(Default)]
struct Ledger {
    effects: Effects,
    /// Bytes recorded so far. A KV value that a batch replaces may count twice.
    bytes: usize,
    /// The first failure of an effect whose method returns no error. It fails the turn.
    failure: Option<Error>,
    spawns: Vec<Spawn>,
    closed: bool,
    /// The turn has no access to the state.
    is_stateless: bool,
    /// The random request id of a turn that is never repeated, once it was asked for.
    drawn: Option<Box<RequestId>>,
    /// The turn is exclusive, but its code may only read.
    only_reads: bool,
    /// The turn runs the action of a send, or an update of that action.
    is_sent: bool,
    /// Its updates and calls without names that may have taken effect, and would do so again in a second run.
    lasting: u32,
    /// The number of the attempt and the calls of its step, if the turn is that of a workflow's step.
    attempt: Option<(u64, Arc<StepCalls>)>,
    causes: Option<Box<Causes>>,
    awaited: Option<Box<Awaited>>,
    partial_reads: Option<Box<PartialReads>>,
    calls: Option<Box<NamedCalls>>,
    /// Its calls get no names any more.
    has_stopped_naming: bool,
    /// The action whose update it is.
    parent: Option<Weak<Turn>>,
}

/// One recorded effect.
pub(crate) enum Effect {
    Kv(Vec<u8>, Option<Bytes>),
    Schedule(ScheduleOp),
    ScheduleCause(ScheduleId, u128),
    Event(EventOut),
    Send(SendOut),
    Queue(QueueOp),
    Conn(ConnOp),
    #[cfg_attr(not(feature = "sql"), expect(dead_code, reason = "only SQL changes pages"))]
    Pages(PagesOut),
    Save,
    Destroy,
    Sleep,
    /// Moves the actor to another region after the turn.
    Move(RegionId),
}

impl Effect {
    fn bytes(&self) -> usize {
        match self {
            Self::Kv(key, value) => key.len() + value.as_ref().map_or(0, Bytes::len),
            Self::Schedule(ScheduleOp::Put(entry)) => entry.action.len() + entry.args.len() + 64,
            Self::Schedule(ScheduleOp::Cancel(_)) => 16,
            Self::Event(event) => event.name.len() + event.args.len(),
            Self::Send(send) => match &send.op {
                CallOp::Action { name, args } => name.len() + args.len() + 64,
                CallOp::Push { queue, body, .. } => queue.len() + body.len() + 64,
                // Other operations cannot be sent one way.
                _ => 64,
            },
            Self::Queue(op) => op.bytes(),
            Self::Pages(out) => out.pages.iter().map(|(_, page)| page.len()).sum(),
            Self::Conn(op) => match op {
                ConnOp::State { state: bytes, .. } | ConnOp::Message { data: bytes, .. } => bytes.len() + 16,
                ConnOp::Close { reason, .. } => reason.len() + 16,
            },
            Self::ScheduleCause(..) | Self::Destroy | Self::Sleep | Self::Save | Self::Move(_) => 0,
        }
    }
}

impl Turn {
    /// Starts a turn now.
    pub fn new(init: TurnInit) -> Arc<Self> {
        Arc::new(Self {
            now: init.host.now(),
            init,
            spans: TurnSpans::default(),
            visit: OnceLock::new(),
            payload: OnceLock::new(),
            arguments: AtomicUsize::new(0),
            ledger: Mutex::default(),
            #[cfg(feature = "sql")]
            sql: Mutex::default(),
        })
    }

    pub(super) fn causes<T>(&self, work: impl FnOnce(&mut Causes) -> T) -> T {
        work(self.ledger.lock().causes.get_or_insert_default())
    }

    pub(crate) fn awaited<T>(&self, work: impl FnOnce(&mut Option<Box<Awaited>>) -> T) -> T {
        work(&mut self.ledger.lock().awaited)
    }

    pub(super) fn partial_reads<T>(&self, work: impl FnOnce(&mut Option<Box<PartialReads>>) -> T) -> T {
        work(&mut self.ledger.lock().partial_reads)
    }

    pub(super) fn named_calls<T>(&self, work: impl FnOnce(&mut NamedCalls) -> T) -> T {
        work(self.ledger.lock().calls.get_or_insert_default())
    }

    /// `last` runs if the turn has made calls.
    pub(super) fn stop_naming<T>(&self, last: impl FnOnce(&mut NamedCalls) -> Option<T>) -> Option<T> {
        let mut ledger = self.ledger.lock();
        ledger.has_stopped_naming = true;
        last(ledger.calls.as_mut()?)
    }

    pub(super) fn note_parent(&self, parent: &Arc<Self>) {
        self.ledger.lock().parent = Some(Arc::downgrade(parent));
    }

    /// The turn that awaits the calls of this turn's handles, while it runs. An update can only return a handle to its action.
    pub(super) fn calling_turn(self: &Arc<Self>) -> Option<Arc<Self>> {
        let parent = self.ledger.lock().parent.clone();
        let turn = parent.map_or_else(|| Some(self.clone()), |parent| parent.upgrade())?;
        let has_stopped = turn.ledger.lock().has_stopped_naming;
        (!has_stopped).then_some(turn)
    }

    pub(super) fn own_cause(&self) -> Option<RequestId> {
        self.ledger.lock().causes.as_ref()?.own
    }

    pub(super) fn has_cause(&self) -> bool {
        self.ledger
            .lock()
            .causes
            .as_deref()
            .is_some_and(Causes::has_cause)
    }

    /// The key of this turn for effects outside; see [`Ctx::request_id`](crate::Ctx::request_id).
    pub fn request_id(&self) -> RequestId {
        if let Some(cause) = self.own_cause() {
            return cause;
        }
        if self.request != RequestId::default() {
            return self.request;
        }
        if let Some(FireInfo { id, due, .. }) = &self.fire {
            let (schedule, due) = (id.0.to_be_bytes(), due.0.to_be_bytes());
            return derived_request(&[b"firing", self.actor.id.as_bytes(), &schedule, &due]);
        }
        let draw = || {
            let session = SessionId(self.host.random_u128());
            Box::new(RequestId { session, seq: 1 })
        };
        **self.ledger.lock().drawn.get_or_insert_with(draw)
    }

    /// Returns the request id for an update that this turn makes. Background work gets a new id afterwards, so that the rounds of a loop
    /// do not share one.
    pub fn pass_on_request(&self) -> RequestId {
        self.ledger
            .lock()
            .drawn
            .take()
            .map_or(self.request, |drawn| *drawn)
    }

    /// A turn for the same background work, for an attempt of the step with this request id.
    pub(crate) fn for_step(&self, request: RequestId, attempt: u64, calls: Arc<StepCalls>) -> Arc<Self> {
        let turn = Self::new(TurnInit {
            actor: self.actor.clone(),
            what: self.what,
            began: self.began,
            request,
            chain: Vec::new(),
            origin: self.origin,
            kind: self.kind,
            deadline: self.deadline,
            input: None,
            host: self.host.clone(),
            life: self.life.clone(),
            fire: None,
        });
        turn.ledger.lock().attempt = Some((attempt, calls));
        turn.spans.continue_from(&self.spans);
        turn
    }

    pub(crate) fn attempt_of_step(&self) -> Option<u64> {
        self.ledger.lock().attempt.as_ref().map(|(number, _)| *number)
    }

    pub(crate) fn calls_of_step(&self) -> Option<Arc<StepCalls>> {
        self.ledger
            .lock()
            .attempt
            .as_ref()
            .map(|(_, calls)| calls.clone())
    }

    /// Notes that the turn belongs to a send.
    pub fn set_sent(&self) {
        self.ledger.lock().is_sent = true;
    }

    /// Whether the turn belongs to a send.
    pub fn is_sent(&self) -> bool {
        self.ledger.lock().is_sent
    }

    /// Whether the turn can run again without repeating a call or an update that may have taken effect.
    pub fn is_repeatable(&self) -> bool {
        let ledger = self.ledger.lock();
        ledger.lasting == 0 && !ledger.calls.as_deref().is_some_and(NamedCalls::may_have_written)
    }

    pub(super) fn has_lasting(&self) -> bool {
        self.ledger.lock().lasting > 0
    }

    /// Awaits a call or an update that a roll-back of this turn does not undo.
    pub(crate) async fn lasting<T>(&self, work: impl Future<Output = Result<T, Error>>) -> Result<T, Error> {
        let count = |change| {
            let mut ledger = self.ledger.lock();
            ledger.lasting = ledger.lasting.saturating_add_signed(change);
        };
        count(1);
        let result = work.await;
        if result
            .as_ref()
            .is_err_and(|error| !error.is(group::GUARD, clinch_types::code::REQUEST_TIMEOUT))
        {
            count(-1);
        }
        result
    }

    /// Sets the client behind this turn, before the turn runs. Only the first call has an effect.
    pub fn set_visit(&self, visit: Visit) {
        // A turn has one client: a second call would be a bug of the node.
        drop(self.visit.set(Box::new(visit)));
    }

    /// Sets the input bytes of the turn, before the turn runs. Only the first call has an effect.
    pub fn set_payload(&self, payload: Bytes) {
        // A second call would be a bug of the node.
        drop(self.payload.set(payload));
    }

    /// The input bytes of the turn: arguments, a message, or the input of a new actor.
    pub fn payload(&self) -> &[u8] {
        let payload = self.payload.get().or(self.input.as_ref());
        payload.map_or(&[], |payload| &payload[..])
    }

    /// The client behind the turn, if there is one.
    pub fn visit(&self) -> Option<&Visit> {
        self.visit.get().map(|visit| &**visit)
    }

    pub(crate) fn set_argument_count(&self, count: usize) {
        self.arguments.store(count, Ordering::Relaxed);
    }

    pub(crate) fn argument_count(&self) -> usize {
        self.arguments.load(Ordering::Relaxed)
    }

    /// Closes the turn and returns its effects.
    pub fn take_effects(&self) -> Effects {
        let mut ledger = self.ledger.lock();
        ledger.closed = true;
        std::mem::take(&mut ledger.effects)
    }

    /// Whether the turn may have changed the state. If not, the node need not encode it.
    pub fn may_change_state(&self) -> bool {
        self.kind == ActionKind::Exclusive && !self.ledger.lock().is_stateless
    }

    /// For interleaved actions and background work: runs `work` in an exclusive turn of its own that has no access to the state, and
    /// so costs the same beside a state of any size. The turn is committed when the future resolves. An error rolls it back.
    pub(crate) async fn commit_without_state<R: Send + 'static>(
        self: &Arc<Self>,
        work: impl FnOnce(&Arc<Turn>) -> Result<R, Error> + Send + 'static,
    ) -> Result<R, Error> {
        let update: UpdateState = Box::new(move |_, turn| {
            turn.ledger.lock().is_stateless = true;
            let value = work(turn)?;
            turn.verdict("the update")?;
            Ok(Box::new(value))
        });
        let value = self
            .host
            .update_state(self.actor.id, self.clone(), update)
            .await?;
        Ok(*super::ctx::downcast(value)?)
    }

    /// Runs code that may only read, in an exclusive turn that then has no access to the state.
    pub(crate) fn only_reading<R>(&self, read: impl FnOnce() -> Result<R, Error>) -> Result<R, Error> {
        self.ledger.lock().only_reads = true;
        let value = read()?;
        self.verdict("the read")?;
        if self.asks_for_something() {
            let message = "`c.try_read` only reads: use `c.try_update` to write, schedule or broadcast";
            return Err(Error::new(group::ACTOR, "read_only", message));
        }
        self.ledger.lock().is_stateless = true;
        Ok(value)
    }

    /// Whether the code of the turn may write.
    #[cfg_attr(
        not(feature = "sql"),
        expect(dead_code, reason = "only SQL asks before it writes")
    )]
    pub(crate) fn may_write(&self) -> bool {
        self.kind == ActionKind::Exclusive && !self.ledger.lock().only_reads
    }

    /// Whether the turn has recorded anything that the node must act on.
    pub fn asks_for_something(&self) -> bool {
        let ledger = self.ledger.lock();
        !ledger.effects.is_empty() || ledger.effects.sleep || !ledger.spawns.is_empty()
    }

    /// Takes the background work to start. Call it after [`Turn::take_effects`].
    pub fn take_spawns(&self) -> Vec<Spawn> {
        std::mem::take(&mut self.ledger.lock().spawns)
    }

    /// Starts background work: at once in an interleaved action, otherwise when this turn has committed.
    pub(crate) fn spawn(&self, spawn: Spawn) {
        if self.kind == ActionKind::Interleaved {
            return self.host.spawn(self, spawn);
        }
        let mut ledger = self.ledger.lock();
        if ledger.closed {
            tracing::warn!(actor = %self.actor.id, "background work spawned after the end of its turn is not started");
            return;
        }
        ledger.spawns.push(spawn);
    }

    /// The call chain for calls made by this turn: the actors that wait for this turn, and this actor if it is blocked
    /// by the call.
    ///
    /// An interleaved action does not block its actor, so a call to its own actor is no deadlock.
    pub fn outgoing_chain(&self) -> Vec<ActorId> {
        let mut chain = self.chain.clone();
        match self.kind {
            ActionKind::Exclusive | ActionKind::Shared => chain.push(self.actor.id),
            ActionKind::Interleaved => {}
        }
        chain
    }

    /// A tracing span with the turn's fields, for everything logged while it runs.
    pub fn span(&self) -> tracing::Span {
        tracing::info_span!(
            "turn",
            actor = %self.actor.id,
            name = %self.actor.name,
            key = crate::trace::shown_key(&self.actor.key),
            request = %self.request,
            shard = %self.actor.shard,
        )
    }

    /// Whether this is background work itself, not an update that the work makes.
    pub(crate) fn is_beside(&self) -> bool {
        self.origin == Origin::Background && self.kind == ActionKind::Interleaved
    }

    pub(crate) fn record(&self, effect: Effect) -> Result<(), Error> {
        self.record_all(vec![effect])
    }

    /// Records small KV entries of the engine, which leave the application its whole limit.
    pub(super) fn record_unmetered(&self, entries: Vec<(Vec<u8>, Option<Bytes>)>) {
        self.ledger.lock().effects.kv.extend(entries);
    }

    /// Records all effects or none.
    pub(crate) fn record_all(&self, all: Vec<Effect>) -> Result<(), Error> {
        if self.is_beside() {
            let message =
                "background work has effects only inside `c.update` or `c.try_update`, which run a turn";
            return Err(Error::new(group::ACTOR, "no_turn", message));
        }
        let mut ledger = self.ledger.lock();
        if ledger.closed {
            return Err(Error::new(
                group::ACTOR,
                "turn_ended",
                "the turn of this context has ended",
            ));
        }
        let bytes = all
            .iter()
            .map(Effect::bytes)
            .fold(ledger.bytes, usize::saturating_add);
        // The head of a collection is written last, and again with each change.
        let replaced = match all.last() {
            Some(Effect::Kv(key, _)) => ledger
                .effects
                .kv
                .get(key)
                .map(|old| key.len() + old.as_ref().map_or(0, Bytes::len)),
            _ => None,
        };
        let bytes = bytes - replaced.unwrap_or(0);
        if bytes > EFFECTS_MAX {
            let message = format!(
                "the effects of one turn have {bytes} bytes, at most {EFFECTS_MAX} are allowed: spread the work over several turns"
            );
            return Err(Error::new(group::ACTOR, "turn_too_large", message));
        }
        ledger.bytes = bytes;
        for effect in all {
            match effect {
                Effect::Kv(key, value) => drop(ledger.effects.kv.insert(key, value)),
                Effect::Schedule(op) => ledger.effects.schedules.push(op),
                Effect::ScheduleCause(id, cause) => drop(ledger.effects.schedule_causes.insert(id, cause)),
                Effect::Event(event) => ledger.effects.events.push(event),
                Effect::Send(send) => ledger.effects.sends.push(send),
                Effect::Queue(op) => ledger.effects.queue.push(op),
                Effect::Conn(op) => ledger.effects.conns.push(op),
                Effect::Pages(out) => ledger.effects.pages = Some(Box::new(out)),
                Effect::Save => ledger.effects.save = true,
                Effect::Destroy => ledger.effects.destroy = true,
                Effect::Sleep => ledger.effects.sleep = true,
                Effect::Move(region) => ledger.effects.move_to = Some(region),
            }
        }
        Ok(())
    }

    /// For effects whose method returns nothing: an error fails the turn.
    pub(crate) fn record_or_fail(&self, effect: Result<Effect, Error>) {
        if let Err(error) = effect.and_then(|effect| self.record(effect)) {
            let mut ledger = self.ledger.lock();
            if ledger.closed || self.is_beside() {
                tracing::warn!(actor = %self.actor.id, %error, "an effect outside of a turn is dropped");
            }
            ledger.failure.get_or_insert(error);
        }
    }

    /// Reads the effects recorded so far.
    pub fn peek<T>(&self, look: impl FnOnce(&Effects) -> T) -> T {
        look(&self.ledger.lock().effects)
    }

    /// The final check of a turn whose user code succeeded: fails if an effect failed, or if a read has effects.
    pub(crate) fn verdict(&self, what: &str) -> Result<(), Error> {
        let mut ledger = self.ledger.lock();
        if let Some(error) = ledger.failure.take() {
            return Err(error);
        }
        if self.kind == ActionKind::Shared && !(ledger.effects.is_empty() && ledger.spawns.is_empty()) {
            ledger.effects = Effects::default();
            ledger.spawns.clear();
            let message = format!(
                "{what} takes `&self`, so it only reads: take `&mut self` to write, schedule or broadcast"
            );
            return Err(Error::new(group::ACTOR, "read_only", message));
        }
        let may_count = ledger.causes.is_some() || !ledger.effects.queue.is_empty();
        drop(ledger);
        if may_count { self.store_counts() } else { Ok(()) }
    }
}
