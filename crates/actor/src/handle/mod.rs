//! Handles and calls: an actor's address with the [`Caller`] that carries its calls, and one call as a value.
//!
//! Creating a handle never fails and sends nothing. An invalid key, a missing actor or wrong arguments are errors of
//! the call.
//! Not here: carrying calls (implementations of [`Caller`]), the methods of typed handles (generated).

mod awaited;
pub(crate) mod caller;
pub(crate) mod connection;
mod fetch;
pub(crate) mod socket;

use std::future::IntoFuture;
use std::marker::PhantomData;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use clinch_types::{
    ActorId, CallMeta, CallOp, CallReply, ClientContext, ConnId, Consistency, CreateSpec, EncodedTarget,
    PlainCall, Target, Wait, WallMs, code, group, hosted, keyed, limits,
};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::cbor;
use crate::context::delays::start_of_schedule;
use crate::context::turn::Effect;
use crate::define::args;
use crate::{
    BoxFuture, Caller, Error, IntoKey, MissedTick, OutgoingCall, QueueHandle, Region, ScheduleEntry,
    ScheduleId, ScheduleOp, Schedules, SendOut, Timing, Turn,
};
use connection::no_connections;

/// Maximum length of an idempotency key, in bytes.
pub const IDEMPOTENCY_KEY_MAX: usize = 256;

/// The origin of a handle, which decides how its calls are carried.
#[derive(Clone)]
enum Route {
    /// A program outside the cluster, or a node on its behalf.
    Outside(Arc<dyn Caller>),
    /// A turn, calling another actor.
    Turn(Arc<Turn>),
    /// A turn, addressing its own actor.
    Me(Arc<Turn>),
}

/// A handle without the actor's Rust type. Typed handles dereference to it.
#[derive(Clone)]
pub struct RawHandle {
    route: Route,
    /// The target, for actions from outside of turns. `None` if the handle has options, or a long key.
    encoded: Option<EncodedTarget>,
    target: Result<Target, Error>,
    params: Option<Bytes>,
    /// The name of the region for a new actor.
    region: Option<String>,
}

impl RawHandle {
    fn of(route: Route, target: Result<Target, Error>) -> Self {
        let encoded = match (&route, &target) {
            (Route::Outside(_), Ok(target)) => EncodedTarget::new(target),
            _ => None,
        };
        Self {
            route,
            encoded,
            target,
            params: None,
            region: None,
        }
    }

    /// A handle to `target` whose calls go through `caller`.
    pub fn new(caller: Arc<dyn Caller>, target: Target) -> Self {
        Self::of(Route::Outside(caller), Ok(target))
    }

    /// A handle to the actor with this name and key. The first call creates the actor.
    pub fn by_key(caller: Arc<dyn Caller>, namespace: &str, name: &str, key: impl IntoKey) -> Self {
        Self::of(Route::Outside(caller), key_target(namespace, name, key))
    }

    pub(crate) fn from_turn(turn: Arc<Turn>, name: &str, key: impl IntoKey) -> Self {
        let target = key_target(&turn.actor.namespace, name, key);
        Self::of(Route::Turn(turn), target)
    }

    pub(crate) fn from_turn_to(turn: Arc<Turn>, id: ActorId) -> Self {
        Self::of(Route::Turn(turn), Ok(Target::Id(id)))
    }

    pub(crate) fn me(turn: Arc<Turn>) -> Self {
        let target = Ok(Target::Id(turn.actor.id));
        Self::of(Route::Me(turn), target)
    }

    /// Calls only an existing actor. Calls to a missing one fail with `actor.not_found`.
    #[must_use]
    pub fn existing(mut self) -> Self {
        if let Ok(Target::Key { create, .. }) = &mut self.target {
            *create = None;
        }
        self.encoded = self
            .encoded
            .and_then(|_| EncodedTarget::new(self.target.as_ref().ok()?));
        self
    }

    /// Sets the input that `create` gets if this handle's call creates the actor.
    #[must_use]
    pub fn with_input<I: Serialize + ?Sized>(self, input: &I) -> Self {
        let input = cbor::to_vec(input).and_then(|bytes| match bytes.len() {
            len if len <= limits::INPUT_MAX => Ok(bytes),
            len => {
                let message = format!("input has {len} bytes, at most {} are allowed", limits::INPUT_MAX);
                Err(Error::new(group::ACTOR, code::INPUT_TOO_LARGE, message))
            }
        });
        match input {
            Ok(input) => self.with_create(|create| create.input = Some(input)),
            Err(error) => Self {
                target: Err(error),
                encoded: None,
                ..self
            },
        }
    }

    /// Sets the region in which the actor lives if this handle's call creates it: a name as `"eu"`, or a number. Without it, the actor
    /// lives in the region of its caller. It has no effect in a cluster with one region.
    #[must_use]
    pub fn in_region(mut self, region: impl Into<Region>) -> Self {
        let number = match region.into() {
            Region::Name(name) => {
                self.region = Some(name);
                None
            }
            Region::Number(number) => {
                self.region = None;
                Some(number)
            }
        };
        self.with_create(|create| create.region = number)
    }

    /// The name of the region that was chosen with [`RawHandle::in_region`].
    pub fn region_name(&self) -> Option<&str> {
        self.region.as_deref()
    }

    /// Sets the parameters that the connection hooks get.
    #[must_use]
    pub fn with_params<P: Serialize + ?Sized>(mut self, params: &P) -> Self {
        self.encoded = None;
        match cbor::to_vec(params) {
            Ok(bytes) => self.params = Some(bytes.into()),
            Err(error) => self.target = Err(error),
        }
        self
    }

    fn with_create(mut self, change: impl FnOnce(&mut CreateSpec)) -> Self {
        self.encoded = None;
        if let Ok(Target::Key { create, .. }) = &mut self.target {
            change(create.get_or_insert_default());
        }
        self
    }

    /// The actor's address.
    ///
    /// # Errors
    /// When the key or the input exceeds its limit.
    pub fn target(&self) -> Result<&Target, Error> {
        self.target.as_ref().map_err(Clone::clone)
    }

    /// A call of the action with this name on the wire. `args` is a tuple, array or vector; `()` means no arguments.
    pub fn action<R>(&self, name: impl Into<String>, args: impl Serialize) -> Call<R> {
        self.action_encoded(name.into(), args::encode(&args))
    }

    /// A call with encoded arguments. Generated methods use it.
    pub fn action_encoded<R>(&self, name: String, args: Result<Vec<u8>, Error>) -> Call<R> {
        let op = args.and_then(|args| match name.len() {
            ..=limits::ACTION_NAME_MAX if self.is_hosted() => Ok(CallOp::Action {
                name: hosted::CALL.to_owned(),
                args: hosted::arguments(Some(&name), &args),
            }),
            ..=limits::ACTION_NAME_MAX => Ok(CallOp::Action { name, args }),
            len => {
                let message = format!(
                    "action name has length {len}, at most {} is allowed",
                    limits::ACTION_NAME_MAX
                );
                Err(Error::invalid_request(message))
            }
        });
        self.call(op)
    }

    fn is_hosted(&self) -> bool {
        matches!(&self.target, Ok(Target::Key { name, .. }) if hosted::is_hosted(name))
    }

    /// One of the actor's durable queues, to push messages to. A push to a TypeScript actor fails.
    pub fn queue<M: Serialize>(&self, name: impl Into<String>) -> QueueHandle<M> {
        let mut handle = self.clone();
        if self.is_hosted() {
            handle.encoded = None;
            // Its owner would refuse it, too, but a turn that sends it would not learn that.
            handle.target = Err(Error::invalid_request(hosted::NO_PUSH));
        }
        QueueHandle::new(handle, name.into())
    }

    /// The actor's id. The actor is created if it does not exist (see [`RawHandle::existing`]).
    ///
    /// # Errors
    /// Any error of a call.
    pub async fn resolve(&self) -> Result<ActorId, Error> {
        Ok(self.call::<()>(Ok(CallOp::Resolve)).perform().await?.meta.actor)
    }

    /// Creates the actor.
    ///
    /// # Errors
    /// `actor.duplicate_key` when the key is in use, or any error of a call.
    pub async fn create(&self) -> Result<ActorId, Error> {
        Ok(self.call::<()>(Ok(CallOp::Create)).perform().await?.meta.actor)
    }

    /// Destroys the actor permanently. A TypeScript actor refuses that: call an action that uses `c.destroy()`.
    ///
    /// # Errors
    /// Any error of a call.
    pub async fn destroy(&self) -> Result<(), Error> {
        // An owner of release 0.1.3 would not refuse it.
        if self.is_hosted() {
            return Err(Error::invalid_request(hosted::NO_DESTROY));
        }
        self.call::<()>(Ok(CallOp::Destroy)).perform().await.map(drop)
    }

    /// The parameters for the connection hooks, as CBOR.
    pub(crate) fn params(&self) -> Option<&Bytes> {
        self.params.as_ref()
    }

    /// The handle without parameters, whose calls the connection hooks do not see.
    pub(crate) fn without_params(&self) -> Self {
        Self {
            params: None,
            ..self.clone()
        }
    }

    /// The turn, if the handle is its `c.me()`.
    pub(crate) fn own_turn(&self) -> Option<&Arc<Turn>> {
        match &self.route {
            Route::Me(turn) => Some(turn),
            Route::Turn(_) | Route::Outside(_) => None,
        }
    }

    /// [`Turn::key_of_start`], if the handle is from a turn.
    pub(crate) fn key_of_start(
        &self,
        workflow: &str,
        arguments: &[u8],
        is_sent: bool,
    ) -> Option<(String, Option<clinch_types::RequestId>)> {
        let (Route::Turn(turn) | Route::Me(turn)) = &self.route else {
            return None;
        };
        turn.key_of_start(self.target.as_ref().ok()?, workflow, arguments, is_sent)
    }

    pub(crate) fn is_outside(&self) -> bool {
        matches!(self.route, Route::Outside(_))
    }

    fn caller(&self) -> Arc<dyn Caller> {
        match &self.route {
            Route::Outside(caller) => caller.clone(),
            Route::Turn(turn) | Route::Me(turn) => turn.host.caller(),
        }
    }

    /// The [`Caller`] for a new connection, and the connection's id.
    pub(crate) fn line(&self) -> Result<(Arc<dyn Caller>, ConnId), Error> {
        let caller = self.caller();
        let conn = caller.draw_conn().ok_or_else(no_connections)?;
        Ok((caller, conn))
    }

    /// The target, with the number of the region for a new actor.
    fn placed(&self) -> Result<Target, Error> {
        let mut target = self.target.clone()?;
        if let Target::Key {
            create: Some(create), ..
        } = &mut target
            && let Some(name) = &self.region
        {
            create.region = self.caller().region(name)?;
        }
        Ok(target)
    }

    /// The call that opens a connection.
    pub(crate) fn connect_call(&self, op: CallOp) -> BoxFuture<'static, Result<CallReply, Error>> {
        self.call::<()>(Ok(op))
            .through(ClientContext::default())
            .perform()
    }

    pub(crate) fn call<R>(&self, op: Result<CallOp, Error>) -> Call<R> {
        let call = match (&self.encoded, op) {
            (Some(target), Ok(op)) => match PlainCall::new(target, op) {
                Ok(call) => Ok(Form::Plain(call, None)),
                Err(op) => self.full(Ok(op)),
            },
            (_, op) => self.full(op),
        };
        Call {
            route: self.route.clone(),
            call,
            missed: MissedTick::default(),
            result: PhantomData,
        }
    }

    fn full(&self, op: Result<CallOp, Error>) -> Result<Form, Error> {
        let chain = match &self.route {
            Route::Outside(_) => Vec::new(),
            Route::Turn(turn) | Route::Me(turn) => turn.outgoing_chain(),
        };
        Ok(Form::Full(Box::new(OutgoingCall {
            chain,
            params: self.params.clone(),
            ..OutgoingCall::new(self.placed()?, op?)
        })))
    }
}

fn key_target(namespace: &str, name: &str, key: impl IntoKey) -> Result<Target, Error> {
    let (namespace, name) = (namespace.to_owned(), name.to_owned());
    Ok(Target::Key {
        namespace,
        name,
        key: key.into_key()?,
        create: Some(CreateSpec::default()),
    })
}

/// A moment of wall time.
pub trait IntoWallMs {
    /// Milliseconds since 1970. Earlier times become 0.
    fn into_wall_ms(self) -> WallMs;
}

impl IntoWallMs for WallMs {
    fn into_wall_ms(self) -> WallMs {
        self
    }
}

impl IntoWallMs for SystemTime {
    fn into_wall_ms(self) -> WallMs {
        WallMs(0).after(self.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default())
    }
}

impl IntoWallMs for jiff::Timestamp {
    fn into_wall_ms(self) -> WallMs {
        WallMs(u64::try_from(self.as_millisecond()).unwrap_or(0))
    }
}

/// One call. Await it, send it one way with [`Call::send`], or schedule it with [`Call::after`], [`Call::at`],
/// [`Call::every`] or [`Call::cron`].
///
/// ```
/// # extern crate clinch_actor as clinch;
/// # use clinch::{Ctx, Result};
/// # #[derive(Default, serde::Serialize, serde::Deserialize)]
/// # struct Account { balance: i64 }
/// #[clinch::actor]
/// impl Account {
///     #[action]
///     fn deposit(&mut self, amount: i64) { self.balance += amount; }
///
///     #[action]
///     async fn reward(&mut self, c: &Ctx<Self>) -> Result<()> {
///         // Waits for the reply. If this turn runs again after a failover, it gets the same reply.
///         c.get::<Account>("ada").deposit(1).await?;
///         // Delivered exactly once, after this turn commits.
///         c.get::<Account>("bob").deposit(1).send()?;
///         // Runs on this actor in a minute.
///         c.me().deposit(1).after(std::time::Duration::from_secs(60))?;
///         Ok(())
///     }
/// }
/// # fn main() {}
/// ```
#[must_use = "a call does nothing until it is awaited, sent or scheduled"]
pub struct Call<R> {
    route: Route,
    call: Result<Form, Error>,
    missed: MissedTick,
    result: PhantomData<fn() -> R>,
}

/// What a [`Call`] asks for.
enum Form {
    /// An action without other options than its timeout.
    Plain(PlainCall, Option<Duration>),
    Full(Box<OutgoingCall>),
}

impl Form {
    fn full(self) -> Box<OutgoingCall> {
        match self {
            Self::Plain(call, timeout) => Box::new(OutgoingCall::plain(call, timeout)),
            Self::Full(call) => call,
        }
    }
}

impl<R> Call<R> {
    /// Sets the maximum wait for the result. Inside a turn, the turn's own deadline applies too.
    pub fn timeout(mut self, timeout: Duration) -> Self {
        match &mut self.call {
            Ok(Form::Plain(_, limit)) => *limit = Some(timeout),
            Ok(Form::Full(call)) => call.timeout = Some(timeout),
            Err(_) => {}
        }
        self
    }

    /// Sets an idempotency key. A second call with the same key, from any client, gets the first call's answer.
    pub fn idempotency_key(mut self, key: impl Into<String>) -> Self {
        let key = key.into();
        if key.is_empty() || key.len() > IDEMPOTENCY_KEY_MAX {
            let len = key.len();
            let message = format!("idempotency key has {len} bytes, it must have 1 to {IDEMPOTENCY_KEY_MAX}");
            self.call = Err(Error::invalid_request(message));
        }
        self.with(|call| {
            // The key replaces the cause of a `launch`.
            call.cause = None;
            call.idempotency_key = Some(key);
        })
    }

    /// Sets how fresh a read must be.
    pub fn consistency(self, consistency: Consistency) -> Self {
        self.with(|call| call.consistency = consistency)
    }

    /// Calls the actor only if it is awake; otherwise fails with `actor.not_active`.
    pub fn if_active(self) -> Self {
        self.with(|call| call.if_active = true)
    }

    /// Returns the result together with its [`CallMeta`].
    pub fn meta(self) -> CallWithMeta<R> {
        CallWithMeta(self)
    }

    /// Marks the call as one that opens a connection, or that is a connection while it lasts.
    pub(crate) fn through(self, client: ClientContext) -> Self {
        self.with(|call| call.client = Some(Box::new(client)))
    }

    pub(crate) fn with(mut self, change: impl FnOnce(&mut OutgoingCall)) -> Self {
        self.call = self.call.map(|form| {
            let mut call = form.full();
            change(&mut call);
            Form::Full(call)
        });
        self
    }

    /// Sends the call one way. It is sent when this turn commits, and is executed exactly once.
    ///
    /// # Errors
    /// Outside a turn, or when the turn's effects exceed their limit.
    pub fn send(self) -> Result<(), Error> {
        let turn = match self.route {
            Route::Turn(turn) | Route::Me(turn) => turn,
            Route::Outside(_) => return Err(outside("send")),
        };
        let OutgoingCall {
            target,
            op,
            idempotency_key,
            ..
        } = *self.call?.full();
        match &op {
            CallOp::Action { .. } => {}
            CallOp::Push {
                wait: Wait::Stored, ..
            } => {}
            _ => {
                return Err(Error::invalid_request(
                    "only actions and `push` can be sent one way: a sent call returns no answer",
                ));
            }
        }
        let op = keyed::wrap(op, idempotency_key.as_deref());
        let cause = turn.cause_of_send(&target, &op)?;
        let trace = turn.spans.for_links();
        turn.record(Effect::Send(SendOut {
            target,
            op,
            cause,
            trace,
        }))
    }

    /// Runs the action on this same actor after `delay`, exactly once, also after a restart or a move. With an idempotency
    /// key, it adds nothing while a schedule of this action with that key has not fired.
    ///
    /// # Errors
    /// When the handle is not the turn's own (`c.me()`), the action does not take `&mut self`, or the turn's effects
    /// exceed their limit.
    pub fn after(self, delay: Duration) -> Result<ScheduleId, Error> {
        self.once("after", None, delay)
    }

    /// Runs the action on this same actor at `time`; see [`Call::after`]. A time in the past means now.
    ///
    /// # Errors
    /// As [`Call::after`].
    pub fn at(self, time: impl IntoWallMs) -> Result<ScheduleId, Error> {
        self.once("at", Some(time.into_wall_ms()), Duration::ZERO)
    }

    /// Sets what a repeated schedule does about missed ticks. Default: one late firing for all of them.
    pub fn missed(self, missed: MissedTick) -> Self {
        Self { missed, ..self }
    }

    /// Runs the action on this same actor after each `interval` (at least 100 ms), each time exactly once. Intervals
    /// are counted from the first due time and do not drift.
    ///
    /// `name` is unique in the actor. Setting it again replaces the schedule; with the same interval the due times stay
    /// the same.
    ///
    /// # Errors
    /// As [`Call::after`]; `schedule.invalid_timing` when the interval is too short.
    pub fn every(self, name: &str, interval: Duration) -> Result<ScheduleId, Error> {
        let ms = u64::try_from(interval.as_millis()).unwrap_or(u64::MAX);
        self.repeat("every", name, Timing::Every { ms })
    }

    /// Runs the action on this same actor by a cron expression in UTC, such as `"0 9 * * MON-FRI"`. See
    /// [`Call::cron_in`].
    ///
    /// # Errors
    /// As [`Call::cron_in`].
    pub fn cron(self, name: &str, expression: &str) -> Result<ScheduleId, Error> {
        self.cron_in(name, expression, "UTC")
    }

    /// Runs the action on this same actor by a cron expression in a time zone. The expression has five fields (minute,
    /// hour, day of month, month, day of week), or six with seconds first. The zone is an IANA name, such as
    /// `"Europe/Berlin"`.
    ///
    /// `name` is unique in the actor. Setting it again replaces the schedule.
    ///
    /// # Errors
    /// As [`Call::after`]; `schedule.invalid_timing` naming the error in the expression or the zone.
    pub fn cron_in(self, name: &str, expression: &str, zone: &str) -> Result<ScheduleId, Error> {
        let (expression, zone) = (expression.to_owned(), zone.to_owned());
        self.repeat("cron", name, Timing::Cron { expression, zone })
    }

    fn once(self, how: &str, at: Option<WallMs>, delay: Duration) -> Result<ScheduleId, Error> {
        let keyed = match &self.call {
            Ok(Form::Full(call)) => call.idempotency_key.clone(),
            _ => None,
        };
        let (turn, action, args, _) = self.own(how)?;
        let id = ScheduleId(match &keyed {
            Some(key) => clinch_types::hash_128(&[b"schedule-key", action.as_bytes(), key.as_bytes()]),
            None => turn.host.random_u128(),
        });
        let is_firing = turn.fire.as_ref().is_some_and(|fire| fire.id == id);
        if keyed.is_some() && !is_firing && Schedules::new(&turn).get(id)?.is_some() {
            return Ok(id);
        }
        let due = match at {
            Some(at) => at,
            None => start_of_schedule(&turn)?.after(delay),
        };
        let cause = turn.cause_of(&[b"schedule", action.as_bytes()], &args);
        turn.record(Effect::ScheduleCause(id, cause))?;
        let entry = ScheduleEntry::once(id, due, action, args);
        turn.record(Effect::Schedule(ScheduleOp::Put(entry)))?;
        Ok(id)
    }

    fn repeat(self, how: &str, name: &str, timing: Timing) -> Result<ScheduleId, Error> {
        let (turn, action, args, missed) = self.own(how)?;
        if name.is_empty() || name.len() > limits::ACTION_NAME_MAX {
            let len = name.len();
            let message = format!(
                "schedule name has {len} bytes, it must have 1 to {}",
                limits::ACTION_NAME_MAX
            );
            return Err(Error::new(group::SCHEDULE, "invalid_name", message));
        }
        timing.check()?;
        let id = ScheduleId::of_name(name);
        let known = Schedules::new(&turn).get(id)?;
        // An actor may set its schedule at every wake. A restarted interval might then never end, so the due time is
        // kept.
        let kept = known
            .as_ref()
            .filter(|known| known.timing == timing)
            .map(|known| known.due);
        // This turn is a firing of the same schedule, so its own due time has passed.
        let fired = turn.fire.as_ref().filter(|fire| fire.id == id);
        let due = match (kept, fired) {
            (Some(due), Some(fire)) => timing.next(due, fire.fired, missed)?.ok_or_else(|| {
                Error::new(
                    group::SCHEDULE,
                    "invalid_timing",
                    format!("schedule {name:?} has no next time"),
                )
            })?,
            (Some(due), None) => due,
            (None, _) => timing.first(start_of_schedule(&turn)?)?.ok_or_else(|| {
                Error::new(
                    group::SCHEDULE,
                    "invalid_timing",
                    format!("schedule {name:?} has no next time"),
                )
            })?,
        };
        let entry = ScheduleEntry {
            name: Some(name.to_owned()),
            timing,
            missed,
            runs: fired.map_or_else(|| known.map_or(0, |known| known.runs), |fire| fire.run),
            ..ScheduleEntry::once(id, due, action, args)
        };
        turn.record(Effect::Schedule(ScheduleOp::Put(entry)))?;
        Ok(id)
    }

    /// The turn, if the handle is its own, and the action to run.
    fn own(self, how: &str) -> Result<(Arc<Turn>, String, Bytes, MissedTick), Error> {
        let turn = match self.route {
            Route::Me(turn) => turn,
            Route::Turn(_) => {
                let message = format!("`{how}` schedules actions of the actor itself only: use `c.me()`");
                return Err(Error::new(group::SCHEDULE, "not_own_actor", message));
            }
            Route::Outside(_) => return Err(outside(how)),
        };
        let CallOp::Action { name, args } = self.call?.full().op else {
            return Err(Error::invalid_request("only actions can be scheduled"));
        };
        turn.life.own_action(&name)?;
        Ok((turn, name, args.into(), self.missed))
    }
}

fn outside(what: &str) -> Error {
    let message =
        format!("`{what}` needs a handle from the context of a turn: it takes effect when the turn commits");
    Error::new(group::ACTOR, "no_turn", message)
}

fn decode_reply<R: DeserializeOwned>(reply: &CallReply) -> Result<R, Error> {
    cbor::decode("the reply", &reply.output)
}

impl<R: DeserializeOwned + 'static> IntoFuture for Call<R> {
    type Output = Result<R, Error>;
    type IntoFuture = BoxFuture<'static, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        let reply = self.perform();
        Box::pin(async move { decode_reply(&reply.await?) })
    }
}

/// A call whose result comes with its [`CallMeta`].
#[must_use = "a call does nothing until it is awaited"]
pub struct CallWithMeta<R>(Call<R>);

impl<R: DeserializeOwned + 'static> IntoFuture for CallWithMeta<R> {
    type Output = Result<(R, CallMeta), Error>;
    type IntoFuture = BoxFuture<'static, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        let reply = self.0.perform();
        Box::pin(async move {
            let reply = reply.await?;
            Ok((decode_reply(&reply)?, reply.meta))
        })
    }
}
