//! What makes a Rust type an actor: the trait, and the table of its actions and hooks.
//!
//! `#[clinch::actor]` generates this implementation; `examples/by_hand.rs` writes it by hand.
//! Not here: converting the table into the interface a node runs (`typed`).

use std::any::Any as AnyVars;
use std::sync::Arc;

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::workflow::{Workflow, WorkflowFn, control};
use crate::{
    ActionInfo, ActionKind, ActorOptions, Any, Args, Body, BoxFuture, Conn, Ctx, Error, Frame, Hook,
    RawHandle,
};

/// A durable, addressable object. The value is its persisted state.
#[diagnostic::on_unimplemented(
    message = "`{Self}` is not an actor",
    label = "put `#[clinch::actor(name = \"..\")]` on an `impl {Self}` block"
)]
pub trait Actor: Serialize + DeserializeOwned + Send + Sync + Sized + 'static {
    /// The name on the wire, unique in a registry.
    const NAME: &'static str;
    /// The version of the state's format. Raise it for changes that `#[serde(default)]` cannot bridge.
    const VERSION: u32 = 1;
    /// What callers hold: a type with one method per action, or [`RawHandle`].
    type Handle: From<RawHandle>;
    /// Data of an activation beside its state, in memory only: connections, caches, channels. `()` for none.
    type Vars: Send + Sync + 'static;
    /// Data the actor keeps for each connection, stored with the connection. `()` for none.
    type ConnState: Serialize + DeserializeOwned + Send + 'static;

    /// Options that apply to every actor of this type.
    fn options() -> ActorOptions {
        ActorOptions::default()
    }

    /// The table of actions and hooks.
    fn spec() -> Spec<Self>;
}

/// Serializes the result of an action.
///
/// # Errors
/// When the value cannot be serialized.
pub fn reply<T: Serialize + ?Sized>(value: &T) -> Result<Vec<u8>, Error> {
    crate::cbor::to_vec(value)
}

/// The input of a new actor, not yet decoded.
#[derive(Debug, Clone, Default)]
pub struct Input(pub Option<Bytes>);

impl Input {
    /// Decodes the input. A missing input is `None` where `T` is an `Option`.
    ///
    /// # Errors
    /// `actor.invalid_request` when the input is missing or does not fit `T`.
    pub fn get<T: DeserializeOwned>(&self) -> Result<T, Error> {
        crate::define::args::optional("the input", self.0.as_deref())
    }

    /// As [`Input::get`], for the parameters of a connection.
    ///
    /// # Errors
    /// `actor.invalid_request` when they are missing or do not fit.
    pub fn params<T: DeserializeOwned>(&self) -> Result<T, Error> {
        crate::define::args::optional("the connection parameters", self.0.as_deref())
    }
}

/// Runs a `&mut self` action.
pub type ExclusiveFn<A> = for<'a> fn(&'a mut A, Ctx<A>, Args) -> BoxFuture<'a, Result<Vec<u8>, Error>>;
/// Runs a `&self` action.
pub type SharedFn<A> = for<'a> fn(&'a A, Ctx<A>, Args) -> BoxFuture<'a, Result<Vec<u8>, Error>>;
/// Runs an action without `self`.
pub type InterleavedFn<A> = fn(Ctx<A>, Args) -> BoxFuture<'static, Result<Vec<u8>, Error>>;
/// Decodes the arguments of an action without running it.
pub type ArgumentsFn = fn(&mut Args) -> Result<(), Error>;
/// Runs a hook.
pub type HookFn<A> = for<'a> fn(&'a mut A, Ctx<A>) -> BoxFuture<'a, Result<(), Error>>;
/// Creates the variables of an activation.
pub type VarsFn<A> = for<'a> fn(&'a A, Ctx<A>) -> BoxFuture<'a, Result<<A as Actor>::Vars, Error>>;
/// Runs concurrently with the turns while the actor is awake.
pub type RunFn<A> = fn(Ctx<A>) -> BoxFuture<'static, Result<(), Error>>;
/// Inspects the state after a turn that changed it.
pub type StateChangeFn<A> = fn(&A, &Ctx<A>) -> Result<(), Error>;
/// Inspects a result before it is sent, and may replace it. Arguments: state, context, action name, result.
pub type ResponseFn<A> = fn(&A, &Ctx<A>, &str, Any) -> Result<Any, Error>;
/// Creates the initial state.
pub type CreateFn<A> = fn(Ctx<A>, Input) -> BoxFuture<'static, Result<A, Error>>;
/// Decodes a state that an older version wrote.
pub type MigrateFn<A> = fn(u32, &[u8]) -> Result<A, Error>;

/// Accepts or refuses a new connection. Arguments: state, context, parameters.
pub type BeforeConnectFn<A> = for<'a> fn(&'a A, Ctx<A>, Input) -> BoxFuture<'a, Result<(), Error>>;
/// Creates the state of a connection. Arguments: state, context, parameters.
pub type ConnStateFn<A> =
    for<'a> fn(&'a A, Ctx<A>, Input) -> BoxFuture<'a, Result<<A as Actor>::ConnState, Error>>;
/// Handles the beginning or the end of a connection.
pub type ConnFn<A> = for<'a> fn(&'a mut A, Ctx<A>, Conn<A>) -> BoxFuture<'a, Result<(), Error>>;
/// Handles a message of a raw WebSocket.
pub type MessageFn<A> = for<'a> fn(&'a mut A, Ctx<A>, Conn<A>, Frame) -> BoxFuture<'a, Result<(), Error>>;
/// Answers a raw HTTP request, or returns no answer.
pub type RequestFn<A> = for<'a> fn(
    &'a mut A,
    Ctx<A>,
    http::Request<Body>,
) -> BoxFuture<'a, Result<Option<http::Response<Body>>, Error>>;
/// Decides whether a client may subscribe to an event or push to a queue. Arguments: state, context, name.
pub type AccessFn<A> = fn(&A, &Ctx<A>, &str) -> Result<bool, Error>;

/// The hooks of connections and raw requests.
pub(crate) struct ConnTable<A: Actor> {
    pub(crate) before: Option<BeforeConnectFn<A>>,
    pub(crate) state: Option<ConnStateFn<A>>,
    pub(crate) connected: Option<ConnFn<A>>,
    pub(crate) disconnected: Option<ConnFn<A>>,
    pub(crate) websocket: Option<ConnFn<A>>,
    pub(crate) message: Option<MessageFn<A>>,
    pub(crate) request: Option<RequestFn<A>>,
    pub(crate) can_subscribe: Option<AccessFn<A>>,
    pub(crate) can_publish: Option<AccessFn<A>>,
}

impl<A: Actor> Default for ConnTable<A> {
    fn default() -> Self {
        Self {
            before: None,
            state: None,
            connected: None,
            disconnected: None,
            websocket: None,
            message: None,
            request: None,
            can_subscribe: None,
            can_publish: None,
        }
    }
}

pub(crate) enum Run<A> {
    Exclusive(ExclusiveFn<A>),
    Shared(SharedFn<A>),
    Interleaved(InterleavedFn<A>),
}

/// The table of an actor's actions and hooks.
pub struct Spec<A: Actor> {
    pub(crate) infos: Vec<ActionInfo>,
    pub(crate) runs: Vec<Run<A>>,
    /// Further names, and decoders of arguments, each with the position of its action.
    pub(crate) aliases: Vec<(usize, &'static str)>,
    pub(crate) arguments: Vec<(usize, ArgumentsFn)>,
    pub(crate) hooks: Vec<(Hook, HookFn<A>)>,
    pub(crate) create: CreateFn<A>,
    pub(crate) migrate: Option<MigrateFn<A>>,
    pub(crate) vars: Option<MakeVars<A>>,
    pub(crate) run: Option<RunFn<A>>,
    pub(crate) on_state_change: Option<StateChangeFn<A>>,
    pub(crate) before_response: Option<ResponseFn<A>>,
    pub(crate) conns: ConnTable<A>,
    pub(crate) workflows: Vec<Workflow>,
    pub(crate) schema: Option<Arc<dyn crate::database::Schema>>,
    #[cfg(feature = "openapi")]
    pub(crate) openapi: Option<super::openapi::TellApi>,
    #[cfg(feature = "typescript")]
    pub(crate) typescript: Option<crate::TellTypes>,
}

/// [`VarsFn`] without the type of the variables.
pub(crate) type MakeVars<A> = Arc<
    dyn for<'a> Fn(&'a A, Ctx<A>) -> BoxFuture<'a, Result<Arc<dyn AnyVars + Send + Sync>, Error>>
        + Send
        + Sync,
>;

/// The initial state of an actor type without a `create` hook.
#[diagnostic::on_unimplemented(
    message = "a new `{Self}` has no initial state",
    label = "derive `Default`, or write `#[hook] async fn create(c: &Ctx<Self>, input: Input) -> Self`"
)]
pub trait DefaultState {
    /// The initial state.
    fn default_state() -> Self;
}

#[diagnostic::do_not_recommend]
impl<A: Default> DefaultState for A {
    fn default_state() -> Self {
        Self::default()
    }
}

impl<A: Actor> Spec<A> {
    /// New actors start as `Default`. Their input is ignored.
    pub fn from_default() -> Self
    where
        A: DefaultState,
    {
        Self::with_create(|_, _| Box::pin(async { Ok(A::default_state()) }))
    }

    /// New actors start with the state that `create` returns.
    pub fn with_create(create: CreateFn<A>) -> Self {
        Self {
            infos: Vec::new(),
            runs: Vec::new(),
            aliases: Vec::new(),
            arguments: Vec::new(),
            hooks: Vec::new(),
            create,
            migrate: None,
            vars: None,
            run: None,
            on_state_change: None,
            before_response: None,
            conns: ConnTable::default(),
            workflows: Vec::new(),
            schema: None,
            #[cfg(feature = "openapi")]
            openapi: None,
            #[cfg(feature = "typescript")]
            typescript: None,
        }
    }

    /// Adds an action that runs alone and commits its changes.
    #[must_use]
    pub fn exclusive(self, name: &'static str, run: ExclusiveFn<A>) -> Self {
        self.action(name, ActionKind::Exclusive, Run::Exclusive(run))
    }

    /// Adds a read-only action.
    #[must_use]
    pub fn shared(self, name: &'static str, run: SharedFn<A>) -> Self {
        self.action(name, ActionKind::Shared, Run::Shared(run))
    }

    /// Adds an action that runs concurrently with all others.
    #[must_use]
    pub fn interleaved(self, name: &'static str, run: InterleavedFn<A>) -> Self {
        self.action(name, ActionKind::Interleaved, Run::Interleaved(run))
    }

    /// Adds a workflow. The first one also adds the actions through which handles and schedules reach workflows.
    #[must_use]
    pub fn workflow(mut self, name: &'static str, version: u32, begin: WorkflowFn<A>) -> Self {
        self.workflows.push(Workflow::new(name, version, begin));
        if self.workflows.len() > 1 {
            return self;
        }
        self.exclusive(control::COMMAND, |_, c, args| {
            Box::pin(async move { control::command(c.turn(), args) })
        })
        .shared(control::RUNS, |_, c, args| {
            Box::pin(async move { control::runs(c.turn(), args) })
        })
        .interleaved(control::RESULT, |c, args| {
            Box::pin(control::result(c.turn().clone(), args))
        })
    }

    /// Gives the action that was added last another name. Calls, sends and schedules with that name run it.
    #[must_use]
    pub fn alias(mut self, name: &'static str) -> Self {
        let last = self.infos.len().checked_sub(1);
        self.aliases.extend(last.map(|action| (action, name)));
        self
    }

    /// Closes the action that was added last to publishable and scoped tokens.
    #[must_use]
    pub fn internal(mut self) -> Self {
        if let Some(last) = self.infos.last_mut() {
            last.is_internal = true;
        }
        self
    }

    /// Lets a rerun of the action that was added last repeat its awaited calls and its updates.
    #[must_use]
    pub fn repeatable(mut self) -> Self {
        if let Some(last) = self.infos.last_mut() {
            last.is_repeatable = true;
        }
        self
    }

    /// Says how the action that was added last decodes its arguments. A schedule whose arguments do not fit then waits for other code.
    #[must_use]
    pub fn arguments(mut self, decode: ArgumentsFn) -> Self {
        let last = self.infos.len().checked_sub(1);
        self.arguments.extend(last.map(|action| (action, decode)));
        self
    }

    /// Adds a hook. A second one for the same [`Hook`] replaces the first.
    #[must_use]
    pub fn hook(mut self, hook: Hook, run: HookFn<A>) -> Self {
        self.hooks.retain(|(other, _)| *other != hook);
        self.hooks.push((hook, run));
        self
    }

    /// Sets how states of older versions are decoded. Without it they are decoded like current ones.
    #[must_use]
    pub fn migrate(mut self, migrate: MigrateFn<A>) -> Self {
        self.migrate = Some(migrate);
        self
    }

    /// Sets how the variables of an activation are created. Not needed with `Vars = ()`.
    #[must_use]
    pub fn vars(mut self, make: VarsFn<A>) -> Self {
        self.vars = Some(Arc::new(move |state, c| {
            let vars = make(state, c);
            Box::pin(async move { Ok(Arc::new(vars.await?) as Arc<dyn AnyVars + Send + Sync>) })
        }));
        self
    }

    /// Sets the background work that runs while the actor is awake.
    #[must_use]
    pub fn run(mut self, run: RunFn<A>) -> Self {
        self.run = Some(run);
        self
    }

    /// Sets the hook that runs after every change of the state, inside the turn that makes it.
    #[must_use]
    pub fn on_state_change(mut self, tell: StateChangeFn<A>) -> Self {
        self.on_state_change = Some(tell);
        self
    }

    /// Sets the hook that every result passes before it is sent.
    #[must_use]
    pub fn before_action_response(mut self, pass: ResponseFn<A>) -> Self {
        self.before_response = Some(pass);
        self
    }

    /// Sets the hook that accepts or refuses connections. It runs before every other hook of a connection.
    #[must_use]
    pub fn before_connect(mut self, hook: BeforeConnectFn<A>) -> Self {
        self.conns.before = Some(hook);
        self
    }

    /// Sets how the state of a connection is created. Not needed with `ConnState = ()`.
    #[must_use]
    pub fn conn_state(mut self, make: ConnStateFn<A>) -> Self {
        self.conns.state = Some(make);
        self
    }

    /// Sets the hook that runs for a new connection, before any of its requests is answered.
    #[must_use]
    pub fn on_connect(mut self, hook: ConnFn<A>) -> Self {
        self.conns.connected = Some(hook);
        self
    }

    /// Sets the hook that runs once when a connection has ended, for whatever reason.
    #[must_use]
    pub fn on_disconnect(mut self, hook: ConnFn<A>) -> Self {
        self.conns.disconnected = Some(hook);
        self
    }

    /// Sets the hook that runs for a new raw WebSocket, after `on_connect`.
    #[must_use]
    pub fn on_websocket(mut self, hook: ConnFn<A>) -> Self {
        self.conns.websocket = Some(hook);
        self
    }

    /// Sets the hook that handles messages of raw WebSockets, one turn each.
    #[must_use]
    pub fn on_message(mut self, hook: MessageFn<A>) -> Self {
        self.conns.message = Some(hook);
        self
    }

    /// Sets the hook that answers raw HTTP requests, one turn each.
    #[must_use]
    pub fn on_request(mut self, hook: RequestFn<A>) -> Self {
        self.conns.request = Some(hook);
        self
    }

    /// Sets the hook that decides which connections may subscribe to an event. Without it all may.
    #[must_use]
    pub fn can_subscribe(mut self, hook: AccessFn<A>) -> Self {
        self.conns.can_subscribe = Some(hook);
        self
    }

    /// Sets the hook that decides which clients may push to a queue. Without it all may.
    #[must_use]
    pub fn can_publish(mut self, hook: AccessFn<A>) -> Self {
        self.conns.can_publish = Some(hook);
        self
    }

    /// Gives each actor an SQLite database with these migrations. Add new ones to the end, and change none that has run.
    #[cfg(feature = "sql")]
    #[must_use]
    pub fn sql(mut self, migrations: &[&'static str]) -> Self {
        self.schema = Some(Arc::new(crate::database::Migrations::new(migrations)));
        self
    }

    /// Sets the function that describes the actions for OpenAPI.
    #[cfg(feature = "openapi")]
    #[doc(hidden)]
    #[must_use]
    pub fn openapi(mut self, tell: super::openapi::TellApi) -> Self {
        self.openapi = Some(tell);
        self
    }

    /// Sets the function that describes the TypeScript types of actions and events.
    #[cfg(feature = "typescript")]
    #[must_use]
    pub fn typescript(mut self, tell: crate::TellTypes) -> Self {
        self.typescript = Some(tell);
        self
    }

    fn action(mut self, name: &'static str, kind: ActionKind, run: Run<A>) -> Self {
        self.infos.push(ActionInfo {
            name,
            kind,
            is_internal: false,
            is_repeatable: false,
        });
        self.runs.push(run);
        self
    }
}
