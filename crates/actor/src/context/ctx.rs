//! The context of a turn: everything an action can use beside its state.
//!
//! Invariant: effects requested through a context take place if and when its turn commits. Reads are local.

use std::any::{Any, TypeId};
use std::marker::PhantomData;
use std::sync::Arc;

use clinch_types::{ActorId, ConnId, Epoch, Key, NodeId, RegionId, RequestId, WallMs};
use tokio_util::sync::{CancellationToken, WaitForCancellationFuture};

use super::conn::event_out;
use super::turn::Effect;
use crate::define::typed::{borrowed, unique};
use crate::error::IntoActionError;
use crate::{
    Actor, Audience, Conn, EmittedBy, Error, FireInfo, FromKey, Input, IntoKey, Kv, Origin, Queue, RawHandle,
    Schedules, Spawn, Turn,
};

/// The context of one turn of an `A`. Cheap to clone.
///
/// ```
/// # extern crate clinch_actor as clinch;
/// # use clinch::{Ctx, Result};
/// # #[derive(Default, serde::Serialize, serde::Deserialize)]
/// # struct Room;
/// #[derive(clinch::Event)]
/// struct Said(String);
///
/// #[clinch::actor(events(Said))]
/// impl Room {
///     /// The list item and the event commit together, or not at all.
///     #[action]
///     fn say(&mut self, c: &Ctx<Self>, text: String) -> Result<u64> {
///         let index = c.list("messages").push(&text)?;
///         c.broadcast(Said(text));
///         Ok(index)
///     }
/// }
/// # fn main() {}
/// ```
pub struct Ctx<A> {
    turn: Arc<Turn>,
    actor: PhantomData<fn() -> A>,
}

impl<A> Clone for Ctx<A> {
    fn clone(&self) -> Self {
        Self {
            turn: self.turn.clone(),
            actor: PhantomData,
        }
    }
}

impl<A> Ctx<A> {
    /// The actor's id.
    pub fn id(&self) -> ActorId {
        self.turn.actor.id
    }

    /// The actor type's name.
    pub fn name(&self) -> &str {
        &self.turn.actor.name
    }

    /// The actor's key.
    pub fn key(&self) -> &Key {
        &self.turn.actor.key
    }

    /// The actor's key, converted to the type it was built from: text, a number, or a struct with
    /// `#[derive(ActorKey)]`.
    ///
    /// # Errors
    /// An internal error naming key and type, when the key has another shape than `K`.
    pub fn key_as<K: FromKey>(&self) -> Result<K, Error> {
        K::from_key(self.key()).ok_or_else(|| {
            let type_name = std::any::type_name::<K>();
            Error::internal(format!(
                "the key {} of this actor does not fit {type_name}",
                self.key().escaped()
            ))
        })
    }

    /// The node the actor is running on.
    pub fn node(&self) -> NodeId {
        self.turn.host.node()
    }

    /// The ownership epoch of the actor's shard. It grows with each change of owner.
    pub fn epoch(&self) -> Epoch {
        Epoch(self.turn.host.epoch().0 + self.turn.actor.ahead)
    }

    /// The actor's namespace.
    pub fn namespace(&self) -> &str {
        &self.turn.actor.namespace
    }

    /// The actor's home region.
    pub fn region(&self) -> RegionId {
        self.turn.actor.region
    }

    /// When the actor was created.
    pub fn created(&self) -> WallMs {
        self.turn.actor.created
    }

    /// The idempotency key of this turn. Pass it to external systems, whose side effects may happen more than once.
    ///
    /// It is the same when a call, a firing of a schedule, a creation, `on_disconnect` or `on_destroy` runs again, and differs between
    /// actors and between firings. In `on_wake`, `on_sleep`, `run` and spawned work it is random. Background work gets a new one
    /// after each update and with each message that it receives. For the work on a message use [`Message::key`](crate::Message::key),
    /// which is the same at each delivery.
    pub fn request_id(&self) -> RequestId {
        self.turn.request_id()
    }

    /// Why this turn runs.
    pub fn origin(&self) -> Origin {
        self.turn.origin
    }

    /// Details of the firing, in a turn that a schedule started.
    pub fn fire_info(&self) -> Option<&FireInfo> {
        self.turn.fire.as_ref()
    }

    /// Wall time at the start of the turn. Every call in one turn returns the same time.
    pub fn now(&self) -> WallMs {
        self.turn.now
    }

    /// Random bits from the node's seeded source.
    pub fn random_u128(&self) -> u128 {
        self.turn.host.random_u128()
    }

    /// Random bits from the node's seeded source.
    pub fn random_u64(&self) -> u64 {
        self.random_u128() as u64
    }

    /// A random number below `end`; 0 when `end` is 0.
    pub fn random_below(&self, end: u64) -> u64 {
        // The bias of one modulo over 128 bits is below 2^-64.
        self.random_u128()
            .checked_rem(u128::from(end))
            .map_or(0, |x| x as u64)
    }

    /// The actor's key-value store.
    pub fn kv(&self) -> Kv<'_> {
        Kv::new(&self.turn)
    }

    /// The actor's schedules.
    pub fn schedules(&self) -> Schedules<'_> {
        Schedules::new(&self.turn)
    }

    /// One of the actor's durable queues, to push to or to receive from.
    pub fn queue<M>(&self, name: impl Into<String>) -> Queue<M> {
        Queue::new(self.turn.clone(), name.into())
    }

    /// Makes this turn's state durable before its reply is sent. For actors whose durability is less than replicated.
    pub fn save(&self) {
        self.turn.record_or_fail(Ok(Effect::Save));
    }

    /// Destroys the actor permanently when this turn commits. `on_destroy` runs first.
    pub fn destroy(&self) {
        self.turn.record_or_fail(Ok(Effect::Destroy));
    }

    /// Puts the actor to sleep after this turn, without waiting for `sleep_after`.
    pub fn sleep(&self) {
        self.turn.record_or_fail(Ok(Effect::Sleep));
    }

    /// A handle to another actor in the same namespace.
    pub fn get<B: Actor>(&self, key: impl IntoKey) -> B::Handle {
        RawHandle::from_turn(self.turn.clone(), B::NAME, key).into()
    }

    /// A handle to the only actor of a type. Its key has no components.
    pub fn singleton<B: Actor>(&self) -> B::Handle {
        self.get::<B>(())
    }

    /// A handle to another actor, by its id.
    pub fn by_id<B: Actor>(&self, id: ActorId) -> B::Handle {
        RawHandle::from_turn_to(self.turn.clone(), id).into()
    }

    /// A handle to another actor whose Rust type is not available here.
    pub fn get_named(&self, name: &str, key: impl IntoKey) -> RawHandle {
        RawHandle::from_turn(self.turn.clone(), name, key)
    }

    /// A handle to a TypeScript actor in the same namespace, for its actions. A call takes effect at most once.
    pub fn hosted(&self, name: &str, key: impl IntoKey) -> RawHandle {
        self.get_named(&clinch_types::hosted::stored_name(name), key)
    }

    /// Application data by its type; see [`crate::Registry::data`].
    ///
    /// # Errors
    /// An internal error naming the type, when the program has not registered such data.
    pub fn data<T: Send + Sync + 'static>(&self) -> Result<Arc<T>, Error> {
        self.turn
            .host
            .data(TypeId::of::<T>())
            .and_then(|data| data.downcast().ok())
            .ok_or_else(|| {
                let type_name = std::any::type_name::<T>();
                Error::internal(format!(
                    "no application data of type {type_name}: add it with `Registry::data`"
                ))
            })
    }

    /// Completes when the actor stops: it goes to sleep, moves or is destroyed, or its node shuts down.
    pub fn cancelled(&self) -> WaitForCancellationFuture<'_> {
        self.cancellation().cancelled()
    }

    /// The token behind [`Ctx::cancelled`], to pass to other code.
    pub fn cancellation(&self) -> &CancellationToken {
        self.turn.life.stop()
    }

    /// Whether the turn belongs to a send.
    #[doc(hidden)]
    pub fn is_sent(&self) -> bool {
        self.turn.is_sent()
    }

    pub(crate) fn turn(&self) -> &Arc<Turn> {
        &self.turn
    }

    /// A tracing span with the turn's fields, for work that runs outside the turn.
    pub fn span(&self) -> tracing::Span {
        self.turn.span()
    }

    /// Who calls: the subject of the caller's scoped token, in an action or a hook of a connection or request. No caller can forge it.
    ///
    /// `None` for all other tokens, publishable ones too, and for the calls of actors and programs. Sends, schedules and queue
    /// messages do not carry it, and `create` runs without it.
    pub fn subject(&self) -> Option<&str> {
        self.turn.visit().and_then(crate::Visit::subject)
    }

    /// A header of the request that started this turn. The name is case-insensitive. Calls over a connection have no
    /// headers of the client; the request that opened the connection has them.
    pub fn header(&self, name: &str) -> Option<&str> {
        self.turn.visit().and_then(|visit| visit.header(name))
    }

    /// All headers of the request that started this turn, with lower-case names.
    pub fn headers(&self) -> &[(String, String)] {
        self.turn.visit().map_or(&[], |visit| visit.headers())
    }

    /// The number of arguments the caller passed, declared or not.
    pub fn argument_count(&self) -> usize {
        self.turn.argument_count()
    }

    /// The input this actor was created with, in `create` and `on_create`.
    pub fn input(&self) -> Input {
        Input(self.turn.input.clone())
    }
}

impl<A: Actor> Ctx<A> {
    /// Creates the context of a turn.
    pub fn new(turn: Arc<Turn>) -> Self {
        Self {
            turn,
            actor: PhantomData,
        }
    }

    /// A handle to this actor, for schedules and one-way calls.
    pub fn me(&self) -> A::Handle {
        RawHandle::me(self.turn.clone()).into()
    }

    /// The activation's variables, kept in memory beside the state: [`Actor::Vars`].
    ///
    /// # Panics
    /// In `create`, `on_create` and `migrate`, which run before the variables exist. The turn fails.
    pub fn vars(&self) -> &A::Vars {
        let unit: &(dyn Any + Send + Sync) = &();
        let vars = self.turn.life.vars().map_or(unit, |vars| &**vars);
        vars.downcast_ref()
            .expect("variables are used in hooks and actions that run after `vars` made them")
    }

    /// Starts background work when this turn has committed. If the turn fails, the work never starts. The work has its
    /// own context: it reads with `c.read`, writes with `c.update` and `c.try_update`, and should end when
    /// [`Ctx::cancelled`] completes. After the actor stops it may continue for `background_timeout` (15 s).
    ///
    /// The actor may go to sleep meanwhile, which ends the work. Use [`Ctx::keep_awake`] to prevent that.
    pub fn spawn<F, W>(&self, work: F)
    where
        F: FnOnce(Ctx<A>) -> W + Send + 'static,
        W: Future<Output = ()> + Send + 'static,
    {
        self.begin(false, work);
    }

    /// As [`Ctx::spawn`], but the actor stays awake until the work has ended.
    pub fn keep_awake<F, W>(&self, work: F)
    where
        F: FnOnce(Ctx<A>) -> W + Send + 'static,
        W: Future<Output = ()> + Send + 'static,
    {
        self.begin(true, work);
    }

    fn begin<F, W>(&self, keep_awake: bool, work: F)
    where
        F: FnOnce(Ctx<A>) -> W + Send + 'static,
        W: Future<Output = ()> + Send + 'static,
    {
        self.turn.spawn(Spawn {
            keep_awake,
            workflow: None,
            start: Box::new(move |turn| Box::pin(work(Ctx::new(turn)))),
        });
    }

    /// Sends an event to every subscribed connection when this turn commits.
    ///
    /// An event that cannot be encoded, or exceeds its limit, fails the turn.
    pub fn broadcast<E: EmittedBy<A>>(&self, event: E) {
        let event = event_out(&event, Audience::Everyone);
        self.turn.record_or_fail(event.map(Effect::Event));
    }

    /// As [`Ctx::broadcast`], to all connections except one: usually the one that caused the event.
    pub fn broadcast_except<E: EmittedBy<A>>(&self, but: ConnId, event: E) {
        let event = event_out(&event, Audience::EveryoneBut(but));
        self.turn.record_or_fail(event.map(Effect::Event));
    }

    /// Sends an event to every subscribed connection now, in an action without `self` or in background work. The event is committed
    /// in a turn of its own, which does not touch the state. [`Ctx::broadcast`] would wait for the end of the action.
    ///
    /// # Errors
    /// When the event exceeds its limit, when the turn was not committed, or in an action with `self`.
    pub async fn emit<E: EmittedBy<A>>(&self, event: E) -> Result<(), Error> {
        if self.turn.kind != crate::ActionKind::Interleaved {
            let message = "`c.emit` is for actions without `self`; use `c.broadcast` in this one";
            return Err(Error::new(clinch_types::group::ACTOR, "has_self", message));
        }
        let event = Effect::Event(event_out(&event, Audience::Everyone)?);
        self.turn
            .commit_without_state(move |turn| turn.record(event))
            .await
    }

    /// The connection this turn came over. A call over HTTP counts as a connection while it lasts.
    ///
    /// # Errors
    /// `actor.no_connection` in turns without an external client: schedules, hooks, calls of other actors.
    pub fn conn(&self) -> Result<Conn<A>, Error> {
        let seat = self.turn.visit().and_then(crate::Visit::seat);
        let seat = seat.ok_or_else(|| {
            let message = "this turn did not come over a connection";
            Error::new(clinch_types::group::ACTOR, "no_connection", message)
        })?;
        Ok(Conn::new(seat, self.turn.clone()))
    }

    /// All open connections, ordered by id. Includes the connection this turn came over, of whatever kind.
    pub fn conns(&self) -> Vec<Conn<A>> {
        let mut seats = self.turn.host.conns(self.id());
        if let Some(own) = self.turn.visit().and_then(crate::Visit::seat)
            && self.turn.origin == Origin::Call
            && !seats.iter().any(|seat| seat.id == own.id)
        {
            seats.push(own);
        }
        seats
            .into_iter()
            .map(|seat| Conn::new(seat, self.turn.clone()))
            .collect()
    }

    /// Reads the state, in an action without `self`. Other actions use `self`: there this call would wait for itself.
    ///
    /// # Errors
    /// When the actor has stopped, or in an action with `self`.
    pub async fn read<R, F>(&self, read: F) -> Result<R, Error>
    where
        R: Send + 'static,
        F: FnOnce(&A) -> R + Send + 'static,
    {
        self.check_interleaved("read")?;
        let boxed = Box::new(move |state: crate::StateArc| {
            Box::new(borrowed::<A>(&state).map(read)) as Box<dyn Any + Send>
        });
        let read = self
            .turn
            .host
            .with_state(self.id(), self.turn.clone(), boxed)
            .await?;
        *downcast::<Result<R, Error>>(read)?
    }

    /// As [`Ctx::read`], with the context of an inner turn that may read KV entries and SQL. It returns only what is committed.
    ///
    /// # Errors
    /// The error that `read` returned; `actor.read_only` if it writes; when the actor has stopped, or in an action with `self`.
    pub async fn try_read<R, E, F>(&self, read: F) -> Result<R, Error>
    where
        R: Send + 'static,
        E: IntoActionError,
        F: FnOnce(&A, &Ctx<A>) -> Result<R, E> + Send + 'static,
    {
        self.check_interleaved("try_read")?;
        self.try_update(move |state, c| {
            c.turn
                .only_reading(|| read(state, c).map_err(E::into_action_error))
        })
        .await
    }

    /// Changes the state in a separate turn that is committed, in an action without `self`.
    ///
    /// # Errors
    /// When the turn was not committed, or in an action with `self`.
    pub async fn update<R, F>(&self, update: F) -> Result<R, Error>
    where
        R: Send + 'static,
        F: FnOnce(&mut A) -> R + Send + 'static,
    {
        self.try_update(move |state, _| Ok::<R, Error>(update(state)))
            .await
    }

    /// As [`Ctx::update`], with the context of the inner turn, whose effects (events, schedules, KV) commit with the
    /// change. An error rolls the inner turn back.
    ///
    /// `update` may return any error type, so one that ends with `Ok(())` must name it: `Ok::<_, Error>(())`.
    ///
    /// # Errors
    /// The error that `update` returned; when the turn was not committed, or in an action with `self`.
    pub async fn try_update<R, E, F>(&self, update: F) -> Result<R, Error>
    where
        R: Send + 'static,
        E: IntoActionError,
        F: FnOnce(&mut A, &Ctx<A>) -> Result<R, E> + Send + 'static,
    {
        self.check_interleaved("update")?;
        let boxed = Box::new(move |state: &mut crate::StateArc, turn: &Arc<Turn>| {
            let value = update(unique::<A>(state)?, &Ctx::new(turn.clone()))
                .map_err(E::into_action_error)
                .and_then(|value| turn.verdict("the update").map(|()| value))
                .inspect_err(|_| turn.uncount_starts())?;
            Ok(Box::new(value) as Box<dyn Any + Send>)
        });
        let update = self.turn.host.update_state(self.id(), self.turn.clone(), boxed);
        let value = self.turn.lasting(update).await?;
        Ok(*downcast::<R>(value)?)
    }

    fn check_interleaved(&self, what: &str) -> Result<(), Error> {
        match self.turn.kind {
            crate::ActionKind::Interleaved => Ok(()),
            crate::ActionKind::Exclusive | crate::ActionKind::Shared => Err(Error::internal(format!(
                "`c.{what}` is for actions without `self`; use `self` in this one"
            ))),
        }
    }
}

pub(crate) fn downcast<T: 'static>(value: Box<dyn Any + Send>) -> Result<Box<T>, Error> {
    value
        .downcast()
        .map_err(|_| Error::internal("the node answered with a value of another type"))
}
