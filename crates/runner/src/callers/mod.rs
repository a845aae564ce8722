//! The side of a caller: it finds out whether an actor is hosted, finds or starts its generation, and opens a tunnel to it.
//!
//! Invariant: a tunnel is opened again only after the node of the runner has said that it had no effect.

mod destroy;
mod http;
mod names;
mod websocket;

use std::sync::Arc;
use std::time::Duration;

use clinch_actor::trace::{Phase, phase};
use clinch_types::{
    ActorError, ActorId, CallError, CreateSpec, Key, NodeId, Target, code, group, hosted, planted,
};
use futures_util::future::BoxFuture;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::Instant;

pub use self::destroy::OnDestroy;
pub use self::http::{Request, Response, Upload};
pub(crate) use self::names::Names;
pub(crate) use self::websocket::Sleepers;
pub use self::websocket::{ActorSocket, SocketEvent};
use crate::calls::Subject;
use crate::directory::Wanted;
use crate::pools::residency::Residency;
use crate::pools::unknown::UnknownPools;
use crate::protocol::{ResponseHead, TunnelId};
use crate::runners::Runners;
use crate::storage::messages::{Found, Query};
use crate::storage::{Fence, OldData, REPLACE_INPUT, SocketId, Store, ask, import, pool_in, query};
use crate::tunnel::{Down, Open, Purpose, Tunnel};

/// The code of a call that has found no runner, in the group `guard`.
pub const NO_RUNNER: &str = "no_runner";

/// How long a call waits for a runner.
pub(crate) const RUNNER_WAIT: Duration = Duration::from_secs(15);
/// The first and the longest pause between two attempts.
const PAUSE_MIN: Duration = Duration::from_millis(1);
const PAUSE_MAX: Duration = Duration::from_millis(50);
/// Timeout for what has no caller with a timeout of its own.
const OWN_MAX: Duration = Duration::from_secs(65);
/// Time between two looks at the pools, while an actor waits for a runner.
const POOL_LOOK: Duration = Duration::from_secs(5);

/// A hosted actor, as a caller names it.
#[derive(Debug, Clone)]
pub struct HostedActor {
    namespace: Arc<str>,
    name: Arc<str>,
    address: Address,
    create: Option<CreateSpec>,
    /// The key of an actor that is named by its id, if its calls are watched.
    key_of_id: Key,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
enum Address {
    Id(ActorId),
    Key(Key),
}

impl HostedActor {
    pub(crate) fn by_id(id: ActorId, namespace: &str, name: &str) -> Self {
        Self {
            namespace: namespace.into(),
            name: name.into(),
            address: Address::Id(id),
            create: None,
            key_of_id: Key::empty(),
        }
    }

    pub(crate) fn with_key(self, key_of_id: Key) -> Self {
        Self { key_of_id, ..self }
    }

    pub(crate) fn subject(&self) -> Subject {
        let (key, id) = match &self.address {
            Address::Id(id) => (&self.key_of_id, Some(*id)),
            Address::Key(key) => (key, None),
        };
        Subject {
            namespace: self.namespace.clone(),
            name: self.name.clone(),
            key: key.clone(),
            id,
        }
    }

    /// The actor with this key. The input of `create` is that of [`creation_input`](crate::creation_input).
    pub fn by_key(namespace: &str, name: &str, key: Key, create: Option<CreateSpec>) -> Self {
        Self {
            namespace: namespace.into(),
            name: name.into(),
            address: Address::Key(key),
            create,
            key_of_id: Key::empty(),
        }
    }

    /// Its namespace.
    pub fn namespace(&self) -> &str {
        &self.namespace
    }

    /// Its name.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// The pool in which its caller would create it.
    pub(crate) fn wanted_pool(&self) -> Option<&str> {
        self.create
            .as_ref()
            .map(|create| pool_in(create.input.as_deref()))
    }

    pub(crate) fn without_creation(self) -> Self {
        Self { create: None, ..self }
    }

    /// Its storage actor.
    pub(crate) fn target(&self) -> Target {
        match &self.address {
            Address::Id(id) => Target::Id(*id),
            Address::Key(key) => Target::Key {
                namespace: self.namespace.to_string(),
                name: hosted::stored_name(&self.name),
                key: key.clone(),
                create: self.create.clone(),
            },
        }
    }
}

/// Where actors ran when they were last called, and when that was looked up.
pub(crate) struct Places(clinch_client::Recent<PlaceKey, (Whereabouts, Instant)>);

type PlaceKey = (Arc<str>, Arc<str>, Address);

impl Default for Places {
    fn default() -> Self {
        Self(clinch_client::Recent::new(20_000))
    }
}

#[derive(Clone, Copy)]
struct Whereabouts {
    id: ActorId,
    node: NodeId,
    socket: SocketId,
}

/// False only with the planted bugs that need a call to reach such a generation, as one through an open connection still can.
pub(crate) fn avoids_replaced_generations() -> bool {
    ![planted!("runner-no-confirm"), planted!("runner-no-fence")].contains(&true)
}

/// A tunnel whose first message has come.
struct Opened {
    actor: ActorId,
    id: TunnelId,
    tunnel: Tunnel,
    first: Down,
}

/// What a look at the storage actor gives.
enum Located {
    /// With the last generation, if the actor must be started there.
    At(Whereabouts, Option<u32>),
    /// Look again; this is the reason so far.
    Wait(String),
    /// The idempotency key has this response.
    Recorded(ActorId, ResponseHead),
    Done,
}

/// The code of [`start_failed`].
pub(crate) const START_FAILED: &str = "actor_wake_retries_exceeded";

/// RivetKit writes the steps of a start before the code and the text of its error.
pub(crate) fn cause_of_start(message: &str) -> &str {
    message
        .split_once("runtime startup preamble: ")
        .map_or(message, |(_, cause)| cause)
}

/// The error for callers. As with an action, they get the text of a `UserError`, but not that of another exception.
pub(crate) fn start_failed(name: &str, message: &str) -> CallError {
    let cause = cause_of_start(message);
    let message = match cause.contains("internal_error: ") {
        true => "it has thrown an exception, which is in the log of its runner",
        false => cause,
    };
    let message = format!("the actor {name:?} could not start: {message}");
    ActorError::new(group::GUARD, START_FAILED, message).into()
}

/// One call, over all its attempts.
struct Call<'a> {
    runners: &'a Arc<Runners>,
    actor: &'a HostedActor,
    purpose: Purpose,
    /// Since when no runner is there.
    without_runner: Option<Instant>,
    /// Whether it has waited for a serverless runner.
    has_waited: bool,
    /// The last generation when a destruction first found the actor without a place.
    slept_after: Option<u32>,
    on_destroy: OnDestroy,
}

impl Call<'_> {
    /// Opens a tunnel to the running actor. `None` if there is nothing to do for the purpose. A WebSocket that is resumed has an `id`.
    async fn open(mut self, id: Option<TunnelId>, timeout: Duration) -> Result<Option<Opened>, CallError> {
        let (runners, actor, began) = (self.runners, self.actor, Instant::now());
        let deadline = began + timeout;
        let cache_key = (actor.namespace.clone(), actor.name.clone(), actor.address.clone());
        let mut cached = self.cached_place(&cache_key).await;
        let mut pause = Duration::ZERO;
        loop {
            let asked = Instant::now();
            let (located, is_cached) = match cached.take() {
                Some(at) => (Located::At(at, None), true),
                None => (Box::pin(self.locate()).await?, false),
            };
            let reason = match located {
                Located::Done => return Ok(None),
                Located::Recorded(actor, head) => {
                    let (id, first) = (runners.draw_tunnel(), Down::Response(head));
                    return Ok(Some(Opened {
                        actor,
                        id,
                        tunnel: Tunnel::ended(id),
                        first,
                    }));
                }
                Located::Wait(reason) => reason,
                Located::At(at, last) => {
                    let id = id.unwrap_or_else(|| runners.draw_tunnel());
                    let traced = self.purpose.trace().map(|trace| (trace, Instant::now()));
                    let attempted = self.attempt(at, last, id, deadline).await?;
                    if let (Some((trace, sent)), Ok(_)) = (traced, &attempted) {
                        phase(trace, Phase::Queued, sent.elapsed(), sent - began);
                    }
                    match attempted {
                        Ok(opened) if is_cached => return Ok(Some(opened)),
                        Ok(opened) => {
                            runners.places.0.insert(cache_key, (at, asked));
                            return Ok(Some(opened));
                        }
                        Err(reason) => reason,
                    }
                }
            };
            if Instant::now() + pause >= deadline {
                let message = format!("the call has not reached the actor within {timeout:?}: {reason}");
                return Err(ActorError::new(group::GUARD, code::SERVICE_UNAVAILABLE, message).into());
            }
            if !pause.is_zero() {
                tokio::time::sleep(pause).await;
            }
            pause = (pause * 2).clamp(PAUSE_MIN, PAUSE_MAX);
        }
    }

    /// A node that was paused or cut off does not know which of its generations were replaced, and would run the call on their old state.
    async fn cached_place(&self, key: &PlaceKey) -> Option<Whereabouts> {
        let runners = self.runners;
        let (at, asked) = runners.places.0.get(key)?;
        if !runners.directory.has(at.node, at.socket) {
            return None;
        }
        if runners.directory.has_gap_since(asked) && avoids_replaced_generations() {
            // By id, which needs no other region.
            let (asked, target) = (Instant::now(), Target::Id(at.id));
            let (_, found): (_, Found) = Box::pin(query(&runners.router, target, Query::Locate))
                .await
                .ok()?;
            found.place.filter(|place| place.socket == at.socket)?;
            runners.places.0.insert(key.clone(), (at, asked));
        }
        Some(at)
    }

    /// The inner error says why the attempt has had no effect.
    async fn attempt(
        &mut self,
        at: Whereabouts,
        last: Option<u32>,
        id: TunnelId,
        deadline: Instant,
    ) -> Result<Result<Opened, String>, CallError> {
        let open = Open {
            socket: at.socket,
            actor: at.id,
            last,
            purpose: self.purpose.clone(),
        };
        let mut tunnel = match Tunnel::open(self.runners, at.node, id, open).await {
            Ok(tunnel) => tunnel,
            Err(reason) => return Ok(Err(reason)),
        };
        match tokio::time::timeout_at(deadline, tunnel.next()).await {
            Ok(Down::Retry) => Ok(Err("it is moving to another runner".to_owned())),
            Ok(Down::Failed(error)) => Err(error),
            Ok(Down::Interrupted) | Err(_) => Err(CallError::Perhaps {
                reason: format!("the runner at node {} has not answered in time", at.node),
            }),
            Ok(first) => Ok(Ok(Opened {
                actor: at.id,
                id,
                tunnel,
                first,
            })),
        }
    }

    async fn locate(&mut self) -> Result<Located, CallError> {
        let (runners, actor) = (self.runners, self.actor);
        if let Purpose::Keyed(key, ..) = &self.purpose
            && let Some((id, head)) = crate::keyed::recorded(&runners.router, actor.target(), key).await?
        {
            return Ok(Located::Recorded(id, head));
        }
        let (id, found): (_, Found) = query(&runners.router, actor.target(), Query::Locate)
            .await
            .map_err(not_executed)?;
        if let Some(place) = &found.place {
            let (node, socket) = (place.node, place.socket);
            self.without_runner = None;
            self.has_waited |= place.runner.is_none();
            return Ok(match place.runner {
                // The first generation may be assigned, and wait for its claim.
                Some(_) => Located::At(
                    Whereabouts { id, node, socket },
                    (found.generation == 1).then_some(0),
                ),
                None => Located::Wait("its serverless runner has not connected yet".to_owned()),
            });
        }
        let skips_hook = matches!(self.purpose, Purpose::Destroy) && !self.needs_hook(&found)?;
        match (&self.purpose, &found.failure) {
            (Purpose::MoveAway | Purpose::Sleep, _) => return Ok(Located::Done),
            (Purpose::Destroy, _) if skips_hook => return Box::pin(destroy::without_hook(runners, id)).await,
            (Purpose::Destroy, _) => {}
            (_, Some(message)) if message == import::UNFINISHED => return Err(import::unfinished().into()),
            (_, Some(message)) if self.has_waited => return Err(start_failed(&actor.name, message)),
            (_, Some(_)) if self.without_runner.is_none() => drop(runners.replace_input(id, actor).await),
            _ => {}
        }
        if Box::pin(UnknownPools(runners).leave(actor, id, &found)).await {
            return Ok(Located::Wait("it has changed its pool".to_owned()));
        }
        let residency = Residency::of(runners, &actor.namespace, &found.pool);
        let wanted = Wanted {
            namespace: &actor.namespace,
            pool: &found.pool,
            name: &actor.name,
            owner: found.owner,
            region: found.region,
            only_in: residency.only_region(&actor.name).await.map_err(not_executed)?,
        };
        if let Some((node, socket)) = runners
            .directory
            .choose(&wanted, |runner| (runner.node, runner.socket))
        {
            return Ok(Located::At(
                Whereabouts { id, node, socket },
                Some(found.generation),
            ));
        }
        let pools = runners
            .pools
            .recent(&actor.namespace)
            .await
            .map_err(not_executed)?;
        if let Some(serverless) = pools.serverless(&found.pool) {
            let handler = runners.handlers.of(&actor.namespace, &found.pool, serverless);
            match handler.protocol(runners).await.transpose() {
                Some(protocol) => {
                    let actor = HostedActor::by_id(id, &actor.namespace, &actor.name);
                    let started = runners.start_serverless(actor, (id, found.generation), handler, protocol);
                    self.has_waited |= started.await.map_err(not_executed)?;
                    return Ok(Located::Wait(
                        "its serverless runner has not connected yet".to_owned(),
                    ));
                }
                None => handler
                    .ask_for_runner(runners)
                    .await
                    .map_err(|problem| start_failed(&actor.name, &problem))?,
            }
        }
        let reason = runners.no_runner(actor, &found.pool);
        match self.without_runner.get_or_insert_with(Instant::now).elapsed() >= RUNNER_WAIT {
            true => {
                runners
                    .unserved
                    .note(actor, &found.pool, wanted.only_in, Instant::now());
                Err(ActorError::new(group::GUARD, NO_RUNNER, reason).into())
            }
            false => Ok(Located::Wait(reason)),
        }
    }
}

/// The error of a step before the call has reached a runner.
pub(crate) fn not_executed(error: CallError) -> CallError {
    match error {
        CallError::Perhaps { reason } => {
            ActorError::new(group::GUARD, code::SERVICE_UNAVAILABLE, reason).into()
        }
        error => error,
    }
}

impl Runners {
    fn call<'a>(self: &'a Arc<Self>, actor: &'a HostedActor, purpose: Purpose) -> Call<'a> {
        Call {
            runners: self,
            actor,
            purpose,
            without_runner: None,
            has_waited: false,
            slept_after: None,
            on_destroy: OnDestroy::Run,
        }
    }

    /// The id that this actor had when this node last called it.
    pub(crate) fn last_id_of(&self, actor: &HostedActor) -> Option<ActorId> {
        let key = (actor.namespace.clone(), actor.name.clone(), actor.address.clone());
        self.places.0.get(&key).map(|(at, _)| at.id)
    }

    pub(crate) fn no_runner(&self, actor: &HostedActor, pool: &str) -> String {
        let (namespace, name) = (actor.namespace(), actor.name());
        let others = self
            .directory
            .all(|runner| runner.namespace == namespace && runner.runs(name));
        let home = Residency::of(self, namespace, pool).home();
        let advice = match others
            .iter()
            .find(|runner| runner.pool == pool)
            .or(others.first())
        {
            Some(runner) if runner.pool == pool && !runner.is_in(home) => format!(
                "the namespace is pinned to region {}, so start one there",
                self.router.maps().1.name_of(home.unwrap_or(self.region))
            ),
            Some(runner) if runner.pool == pool => {
                format!("runner {} is {}", runner.key, runner.status.name())
            }
            Some(runner) => format!(
                "pool {:?} has one, and an actor stays in the pool that its first caller named, until `clinch actors destroy` removes it",
                runner.pool
            ),
            None => format!(
                "start one, as in `clinch runner -- node server.mjs`. {}",
                crate::REFUSAL_HINT
            ),
        };
        format!("pool {pool:?} of namespace {namespace:?} has no runner for the actor {name:?}: {advice}")
    }

    /// If the creation of the actor with this key has failed, gives it the input of this caller. Returns whether it did.
    /// An actor in an unknown pool takes the pool of this caller.
    pub async fn create_again(&self, actor: &HostedActor) -> bool {
        match query::<Found>(&self.router, actor.target(), Query::Locate).await {
            Ok((id, found)) if found.failure.is_some() => self.replace_input(id, actor).await,
            Ok((id, found)) => {
                Box::pin(UnknownPools(self).leave(actor, id, &found)).await;
                false
            }
            Err(_) => false,
        }
    }

    async fn replace_input(&self, id: ActorId, actor: &HostedActor) -> bool {
        let Some(input) = actor.create.as_ref().and_then(|create| create.input.as_ref()) else {
            return false;
        };
        // After an error, the caller learns why the old input fails.
        matches!(
            ask(&self.router, Target::Id(id), (REPLACE_INPUT, input), false).await,
            Ok((_, true))
        )
    }

    /// Returns when the actor runs.
    pub(crate) async fn start(self: &Arc<Self>, actor: &HostedActor) -> Result<(), CallError> {
        self.call(actor, Purpose::Start)
            .open(None, OWN_MAX)
            .await
            .map(drop)
    }

    /// Stops the generation of an actor in order, so that the next one begins on the best runner.
    pub(crate) fn move_away<'a>(self: &'a Arc<Self>, actor: &'a HostedActor) -> BoxFuture<'a, ()> {
        // Boxed, because a call may start a serverless runner, whose task calls this.
        Box::pin(async move {
            if let Err(error) = self.call(actor, Purpose::MoveAway).open(None, OWN_MAX).await {
                tracing::debug!(%error, "a TypeScript actor stays on its runner for now");
            }
        })
    }

    /// Asks an actor to sleep, if it runs. Does not wait for that.
    ///
    /// # Errors
    /// As any call.
    pub async fn sleep(self: &Arc<Self>, actor: &HostedActor) -> Result<(), CallError> {
        self.call(actor, Purpose::Sleep)
            .open(None, OWN_MAX)
            .await
            .map(drop)
    }

    /// Starts an actor that does not run, without waiting for the end of its backoff.
    ///
    /// # Errors
    /// As any call.
    pub async fn reschedule(self: &Arc<Self>, actor: &HostedActor) -> Result<(), CallError> {
        self.start(actor).await
    }

    /// Destroys an actor. One that sleeps is started first, so that its hook runs.
    ///
    /// # Errors
    /// As any call. So it is refused if the actor cannot be started, unless `on_destroy` skips that.
    pub async fn destroy(
        self: &Arc<Self>,
        actor: &HostedActor,
        on_destroy: OnDestroy,
    ) -> Result<(), CallError> {
        let call = Call {
            on_destroy,
            ..self.call(actor, Purpose::Destroy)
        };
        call.open(None, OWN_MAX)
            .await
            .map(drop)
            .map_err(destroy::with_advice)
    }

    /// The token that the runner wants for its inspector. Starts the actor, because its first start draws the token.
    ///
    /// # Errors
    /// As any call.
    pub async fn inspector_token(self: &Arc<Self>, actor: &HostedActor) -> Result<Option<String>, CallError> {
        self.start(actor).await?;
        let stored = || query(&self.router, actor.target(), Query::InspectorToken);
        let (_, mut token): (_, Option<Vec<u8>>) = stored().await?;
        if token.is_none() {
            // RivetKit 3 reports that an actor runs before it has drawn the token. It refuses this request only afterwards.
            let request = Request {
                method: "GET".to_owned(),
                path: "/inspector/rpcs".to_owned(),
                headers: Vec::new(),
                body: Upload::Whole(Vec::new()),
            };
            Box::pin(self.request(actor, request, None, OWN_MAX)).await?;
            (_, token) = stored().await?;
        }
        Ok(token.and_then(|token| String::from_utf8(token).ok()))
    }

    /// The saved state of a running actor as CBOR, if its RivetKit keeps that in a KV entry. Later versions keep it in a table.
    ///
    /// # Errors
    /// As any call, and if the actor has just stopped.
    pub async fn state_in_kv(&self, actor: &HostedActor) -> Result<Option<Vec<u8>>, CallError> {
        let (id, found): (_, Found) = query(&self.router, actor.target(), Query::Locate).await?;
        let Some(place) = found.place else { return Ok(None) };
        let store = Store {
            router: self.router.clone(),
            id,
            fence: Fence {
                socket: place.socket,
                generation: found.generation,
            },
        };
        OldData(&store).state().await.map_err(|error| {
            let message = format!("the state cannot be read: {error}");
            ActorError::new(group::GUARD, code::SERVICE_UNAVAILABLE, message).into()
        })
    }

    /// Waits until an actor without a caller can be started, and until it is its turn.
    pub(crate) async fn until_startable(
        &self,
        actor: &HostedActor,
        pool: &str,
    ) -> Option<OwnedSemaphorePermit> {
        let residency = Residency::of(self, actor.namespace(), pool);
        loop {
            let is_ready = |region| {
                self.directory
                    .any(|runner| runner.takes(actor.namespace(), pool, actor.name()) && runner.is_in(region))
            };
            let only_in = residency
                .only_region(actor.name())
                .await
                .unwrap_or_else(|_| residency.home());
            if is_ready(only_in)
                || Box::pin(self.pools.recent(actor.namespace()))
                    .await
                    .is_ok_and(|pools| pools.serverless(pool).is_some())
            {
                break;
            }
            self.unserved.note(actor, pool, only_in, Instant::now());
            // The first runner may be allowed, wherever it is.
            let awaited = only_in.filter(|_| is_ready(None));
            drop(tokio::time::timeout(POOL_LOOK, self.directory.until_ready(actor, pool, awaited)).await);
        }
        self.starts.clone().acquire_owned().await.ok()
    }
}
