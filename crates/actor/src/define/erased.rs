//! The interface through which a node runs actors: no generics, states as [`StateArc`], arguments and results as bytes.
//!
//! Not here: implementing it for a typed actor (`typed`), the turn's own data (`context::turn`).

use std::any::Any;
use std::sync::Arc;

use bytes::Bytes;

use clinch_types::HttpRequest;

use crate::{Access, ActorOptions, Body, BoxFuture, ConnHooks, ConnSeat, Error, Frame, Turn, UnknownFields};

/// An actor's state. During an exclusive turn or a hook it is the only reference.
pub type StateArc = Arc<dyn Any + Send + Sync>;

/// How an action runs, derived from its receiver.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ActionKind {
    /// `&mut self`: runs alone; its changes are committed.
    Exclusive,
    /// `&self`: a read, concurrent with other reads.
    Shared,
    /// No `self`: concurrent with everything; accesses the state in separate turns.
    Interleaved,
}

/// One action of an actor type.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ActionInfo {
    /// The action's name on the wire.
    pub name: &'static str,
    /// How the action runs.
    pub kind: ActionKind,
    /// Whether publishable and scoped tokens are refused.
    pub is_internal: bool,
    /// Whether a rerun repeats its awaited calls and its updates.
    pub is_repeatable: bool,
}

/// A lifecycle hook of an actor.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Hook {
    /// Once, after `create`.
    OnCreate,
    /// At each start: after creation, sleep, move or crash.
    OnWake,
    /// Before sleep; it does not run when the node crashes.
    OnSleep,
    /// Before the state is deleted permanently.
    OnDestroy,
}

impl Hook {
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::OnCreate => "on_create",
            Self::OnWake => "on_wake",
            Self::OnSleep => "on_sleep",
            Self::OnDestroy => "on_destroy",
        }
    }
}

/// What an action would not read of stored arguments.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct UnreadArguments {
    /// The number of arguments after those that it takes.
    pub extra: usize,
    /// The names of the fields that its arguments skip.
    pub fields: Vec<String>,
}

/// An actor type with its Rust type erased. Implemented by [`crate::TypeOf`].
pub trait ActorType: Send + Sync + 'static {
    /// The type name on the wire.
    fn name(&self) -> &'static str;
    /// The version of the state's format.
    fn version(&self) -> u32;
    /// The options of its actors.
    fn options(&self) -> &ActorOptions;
    /// The actions. Other methods refer to them by their index here.
    fn actions(&self) -> &[ActionInfo];
    /// The index of the action with this name or alias.
    fn action(&self, name: &str) -> Option<usize>;
    /// Decodes the arguments of an action without running it.
    ///
    /// # Errors
    /// `actor.invalid_request` naming the argument that does not fit.
    fn check_arguments(&self, action: usize, args: &[u8]) -> Result<UnreadArguments, Error>;
    /// The function that describes the actions for OpenAPI, if there is one.
    #[cfg(feature = "openapi")]
    fn openapi(&self) -> Option<super::openapi::TellApi> {
        None
    }
    /// The function that describes the TypeScript types, if there is one.
    #[cfg(feature = "typescript")]
    fn typescript(&self) -> Option<crate::TellTypes> {
        None
    }
    /// The SQL of the type, if its actors have a database.
    fn schema(&self) -> Option<&Arc<dyn crate::database::Schema>> {
        None
    }
    /// Whether the type has this hook.
    fn has_hook(&self, hook: Hook) -> bool;
    /// Creates the initial state.
    fn create(&self, turn: Arc<Turn>, input: Option<Bytes>) -> BoxFuture<'static, Result<StateArc, Error>>;
    /// Appends the state as CBOR, with field names.
    ///
    /// # Errors
    /// When the state cannot be serialized. `out` may then end with a part of it.
    fn encode(&self, state: &StateArc, out: &mut Vec<u8>) -> Result<(), Error>;
    /// Decodes a state. Runs `migrate` if the state has an older version.
    ///
    /// # Errors
    /// Names both versions when the state is newer than the code, or the field that does not fit.
    fn decode(&self, version: u32, bytes: &[u8]) -> Result<StateArc, Error>;
    /// As [`ActorType::decode`]. Also returns the stored fields that the type skips, unless the state has an older version: the higher
    /// version declares that they are removed.
    ///
    /// # Errors
    /// As [`ActorType::decode`].
    fn decode_checked(&self, version: u32, bytes: &[u8]) -> Result<(StateArc, Option<UnknownFields>), Error>;
    /// Whether the operator allows writes that delete stored fields which the code does not know.
    fn drops_unknown_fields(&self) -> bool;
    /// The same type, with that permission.
    fn dropping_unknown_fields(&self) -> Arc<dyn ActorType>;
    /// Decodes a state written by hand, with the coercion of arguments.
    ///
    /// # Errors
    /// When it does not fit the type, or the type keeps no state.
    fn decode_by_hand(&self, bytes: &[u8]) -> Result<StateArc, Error>;
    /// Whether the state holds any data. An empty struct does not.
    fn has_state(&self) -> bool;
    /// Decodes a state written by hand, with the coercion of arguments, and replaces the current state with it. The new
    /// state must be durable before the turn is answered. On an error the returned state is the old one.
    fn replace(
        &self,
        state: StateArc,
        turn: Arc<Turn>,
        bytes: Bytes,
    ) -> BoxFuture<'static, (StateArc, Result<Vec<u8>, Error>)>;
    /// Runs a `&mut self` action. On an error the returned state is invalid: discard it.
    fn exclusive(
        &self,
        action: usize,
        state: StateArc,
        turn: Arc<Turn>,
        args: Bytes,
    ) -> BoxFuture<'static, (StateArc, Result<Vec<u8>, Error>)>;
    /// Runs a `&self` action.
    fn shared(
        &self,
        action: usize,
        state: StateArc,
        turn: Arc<Turn>,
        args: Bytes,
    ) -> BoxFuture<'static, Result<Vec<u8>, Error>>;
    /// Runs an action without `self`.
    fn interleaved(
        &self,
        action: usize,
        turn: Arc<Turn>,
        args: Bytes,
    ) -> BoxFuture<'static, Result<Vec<u8>, Error>>;
    /// Creates the variables of an activation; `None` when the type has none.
    fn vars(
        &self,
        state: StateArc,
        turn: Arc<Turn>,
    ) -> Option<BoxFuture<'static, Result<Arc<dyn Any + Send + Sync>, Error>>>;
    /// The background work of the `run` hook; `None` when the type has none.
    fn run(&self, turn: Arc<Turn>) -> Option<BoxFuture<'static, Result<(), Error>>>;
    /// The workflows.
    fn workflows(&self) -> &[crate::Workflow] {
        &[]
    }
    /// Replays the unfinished runs of one actor, without running a step or writing anything. `rows` are its KV entries whose keys begin
    /// with [`crate::WORKFLOW_KEYS`], with their whole keys. Returns a sentence for each run that this code would park.
    fn check_workflows(&self, rows: &[crate::KvEntry]) -> Vec<String> {
        crate::workflow::replay::problems(self.workflows(), rows)
    }
    /// Whether [`ActorType::vars`] returns variables.
    fn has_vars(&self) -> bool;
    /// Whether [`ActorType::run`] returns work.
    fn has_run(&self) -> bool;
    /// Runs `on_state_change` after a turn has changed the state. Effects of the hook belong to that turn.
    ///
    /// # Errors
    /// The error of the hook, or a failed effect of it. The turn then fails.
    fn state_changed(&self, state: &StateArc, turn: &Arc<Turn>) -> Result<(), Error>;
    /// Which connection hooks the type has.
    fn conn_hooks(&self) -> ConnHooks;
    /// Opens a connection: runs `before_connect`, `conn_state`, `on_connect`, and `on_websocket` for a raw WebSocket.
    /// Returns the connection's state as CBOR; afterwards the turn's visit holds the whole connection. On an error the
    /// returned state is invalid: discard it. The same holds for the methods below.
    fn connect(
        &self,
        state: StateArc,
        turn: Arc<Turn>,
        seat: ConnSeat,
    ) -> BoxFuture<'static, (StateArc, Result<Vec<u8>, Error>)>;
    /// Runs `on_disconnect` for the connection of the turn's visit.
    fn disconnect(
        &self,
        state: StateArc,
        turn: Arc<Turn>,
    ) -> BoxFuture<'static, (StateArc, Result<Vec<u8>, Error>)>;
    /// Runs `on_message` for the connection of the turn's visit.
    fn message(
        &self,
        state: StateArc,
        turn: Arc<Turn>,
        frame: Frame,
    ) -> BoxFuture<'static, (StateArc, Result<Vec<u8>, Error>)>;
    /// Runs `on_request`. `body` is the request's body if it is streamed. The output is a [`clinch_types::HttpReply`]
    /// encoded with [`clinch_types::codec`]; a streamed response body is in the turn's visit.
    fn request(
        &self,
        state: StateArc,
        turn: Arc<Turn>,
        request: HttpRequest,
        body: Option<Body>,
    ) -> BoxFuture<'static, (StateArc, Result<Vec<u8>, Error>)>;
    /// Checks a permission of the client in the turn's visit.
    ///
    /// # Errors
    /// `auth.forbidden`, or the error that the hook returned.
    fn allows(&self, state: &StateArc, turn: &Arc<Turn>, access: Access<'_>) -> Result<(), Error>;
    /// Runs a hook; returns `Ok` at once if there is none. On an error the returned state is invalid: discard it.
    fn hook(
        &self,
        hook: Hook,
        state: StateArc,
        turn: Arc<Turn>,
    ) -> BoxFuture<'static, (StateArc, Result<(), Error>)>;
}
