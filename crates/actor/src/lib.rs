//! The programming model of Clinch: actors, contexts, calls, effects. No network, no Raft.
//!
//! Application code uses [`Actor`] (implemented by `#[clinch::actor]`), [`Ctx`], handles and [`Call`]s, [`Event`]s and
//! [`Error`]. A node uses [`ActorType`], [`Turn`] and [`Effects`], and implements [`Host`] and [`Caller`].
//!
//! Invariant: user code has no effect by itself. It changes its own copy of the state and a list of [`Effects`]. Both
//! take effect only when the node commits the turn.
//! Not here: running and committing turns (`clinch-shard`), carrying calls (`node`, `client`), protocols (`gateway`).

mod cbor;
mod collections;
mod context;
pub mod database;
mod define;
mod error;
mod handle;
pub mod patch;
mod raw_http;
pub mod stored;
pub mod trace;
pub mod trouble;
mod user_error;
pub mod views;
mod workflow;

pub use cbor::unknown::UnknownFields;
#[doc(hidden)]
pub use cbor::with_sorted_maps;
pub use cbor::{Any, DEPTH_MAX as CBOR_DEPTH_MAX, Rest, decode, encode_around, to_vec as encode};
#[cfg(feature = "sql")]
pub use clinch_sql::{limit_statement_memory, use_scratch_folder};
pub use collections::{AsMapKey, Items, List, Map, MapKey, MapPrefix};
pub use context::call_sessions::{CallSession, CallSessions};
pub use context::causes::cause_in;
pub use context::conn::{Access, CLOSE_REASON_MAX, Conn, ConnHooks, ConnSeat, Frame, Visit};
pub use context::ctx::Ctx;
pub use context::effects::{
    Audience, ConnOp, EFFECTS_MAX, Effects, EventOut, FireInfo, RunOutcome, RunRecord, ScheduleEntry,
    ScheduleId, ScheduleIdError, ScheduleOp, SendOut,
};
pub use context::failed_send::{FailedSend, SEND_FAILED, action_of_send, is_built_in_action};
pub use context::kv::{KV_LIST_MAX, Kv, KvEntry};
pub use context::kv_iter::KvIter;
pub use context::leases::Leases;
pub use context::life::{Life, LifeTask};
pub use context::meta::ActorMeta;
pub use context::queue::{LEASE_DEFAULT, Message, MessageId, Queue, QueueHandle, QueueOp, Settle, Stored};
pub use context::region::Region;
pub use context::schedules::Schedules;
pub use context::timing::{CRON_MAX, EVERY_MIN, MissedTick, Timing};
pub use context::turn::{Host, Origin, ReadState, Spawn, Turn, TurnInit, UpdateState, derived_request};
#[cfg(feature = "sql")]
pub use database::Sql;
pub use define::actor::{
    AccessFn, Actor, ArgumentsFn, BeforeConnectFn, ConnFn, ConnStateFn, CreateFn, DefaultState, ExclusiveFn,
    HookFn, Input, InterleavedFn, MessageFn, MigrateFn, RequestFn, ResponseFn, RunFn, SharedFn, Spec,
    StateChangeFn, VarsFn, reply,
};
pub use define::args::{Args, ArgsWriter};
pub use define::erased::{ActionInfo, ActionKind, ActorType, Hook, StateArc, UnreadArguments};
pub use define::event::{Emits, EmittedBy, Event};
pub use define::key::{FromKey, FromKeyPart, IntoKey, KeyPart, ShardedKey};
#[cfg(feature = "openapi")]
pub use define::openapi::OpenApiError;
pub use define::options::{ActorOptions, Durability, OptionsError};
pub use define::registry::{Registry, RegistryError};
pub use define::typed::TypeOf;
#[cfg(feature = "typescript")]
pub use define::typescript::{ActorTypes, InTypeScript, Signature, TellTypes, TypeScriptError, WideIntegers};
pub use error::{ActionResult, BoxError, Error, IntoActionError, Result};
pub use handle::caller::{Answered, BoxFuture, Caller, OutgoingCall, OwnRequest, Replied};
pub use handle::connection::{ConnStatus, Connection, Events};
pub use handle::socket::RawSocket;
pub use handle::{Call, CallWithMeta, IDEMPOTENCY_KEY_MAX, IntoWallMs, RawHandle};
pub use raw_http::body::{Body, BodySender};
pub use raw_http::{HttpAnswer, HttpAsked, serve_request};
/// The crate whose derive macro gives a type its schema.
#[cfg(feature = "openapi")]
pub use schemars;
/// The crate whose derive macro gives a type its TypeScript definition.
#[cfg(feature = "typescript")]
pub use ts_rs;
pub use user_error::UserError;
pub use workflow::control::is_workflow_repair;
pub use workflow::flow::{Flow, Receive, Step, StepCall, Winner};
pub use workflow::handle::{FlowCall, FlowHandle};
pub use workflow::runs::{refuse_workflow, resume_workflows, workflow_heads};
pub use workflow::view::{FlowEntry, FlowHistory, FlowStatus, parked_workflows};
pub use workflow::{WORKFLOW_KEYS, Workflow, WorkflowFn, is_workflow_action};

pub use clinch_macros::{ActorKey, Event, UserError, actor};
pub use clinch_types::{ConnId, ConnKind, Consistency};
/// Types of requests and responses for `on_request`.
pub use http;

/// The code that `#[actor(typescript)]` generates, with the feature on.
#[cfg(feature = "typescript")]
#[doc(hidden)]
#[macro_export]
macro_rules! __typescript {
    ($($code:tt)*) => { $($code)* };
}

/// The code that `#[actor(typescript)]` generates, with the feature off.
#[cfg(not(feature = "typescript"))]
#[doc(hidden)]
#[macro_export]
macro_rules! __typescript {
    ($($code:tt)*) => {
        compile_error!("`#[actor(typescript)]` needs the feature `typescript` of the crate `clinch`");
    };
}

/// The code that `#[actor(openapi)]` generates, with the feature on.
#[cfg(feature = "openapi")]
#[doc(hidden)]
#[macro_export]
macro_rules! __openapi {
    ($($code:tt)*) => { $($code)* };
}

/// The code that `#[actor(openapi)]` generates, with the feature off.
#[cfg(not(feature = "openapi"))]
#[doc(hidden)]
#[macro_export]
macro_rules! __openapi {
    ($($code:tt)*) => {
        compile_error!("`#[actor(openapi)]` needs the feature `openapi` of the crate `clinch`");
    };
}

/// Generated code that is left out without its feature.
#[doc(hidden)]
#[macro_export]
macro_rules! __nothing {
    ($($code:tt)*) => {};
}

/// The code that `#[actor(sql = ..)]` generates, with the feature on.
#[cfg(feature = "sql")]
#[doc(hidden)]
#[macro_export]
macro_rules! __sql {
    ($($code:tt)*) => { $($code)* };
}

/// The code that `#[actor(sql = ..)]` generates, with the feature off.
#[cfg(not(feature = "sql"))]
#[doc(hidden)]
#[macro_export]
macro_rules! __sql {
    ($($code:tt)*) => {
        compile_error!("`#[actor(sql = ..)]` needs the feature `sql` of the crate `clinch`");
    };
}

/// Items that generated code refers to. Not part of the public interface: they change without notice.
#[doc(hidden)]
pub mod __private {
    #[cfg(not(feature = "openapi"))]
    pub use crate::__nothing as if_openapi;
    pub use crate::__openapi as openapi;
    #[cfg(feature = "openapi")]
    pub use crate::__openapi as if_openapi;
    #[cfg(feature = "openapi")]
    pub use crate::define::openapi::{
        ActionApi, ActorApi, ErrorInOpenApi, ErrorSchemas, InOpenApi, Raised, TellApi, Undescribed,
    };
    #[cfg(feature = "openapi")]
    pub use schemars::SchemaGenerator;

    #[cfg(not(feature = "typescript"))]
    pub use crate::__nothing as if_typescript;
    pub use crate::__sql as sql;
    pub use crate::__typescript as typescript;
    #[cfg(feature = "typescript")]
    pub use crate::__typescript as if_typescript;
    pub use crate::context::failed_send::{FailedSend, SEND_FAILED};
    #[cfg(feature = "typescript")]
    pub use crate::define::typescript::{
        ErrorInTypeScript, ErrorVariants, InTypeScript, Thrown, Types, Untyped,
    };
    pub use crate::user_error::{UserError, error_field};
    pub use clinch_types::{Key, KeyError, RegionId};
    pub use serde::Serialize;

    pub use crate::define::outcome::{CallYourResultTypeResult, Fallible};
    pub use crate::raw_http::{HttpAnswer, HttpAsked};
    pub use crate::workflow::handle::{FlowCall, FlowHandle};
    pub use crate::{
        Actor, ActorOptions, Any, Args, ArgsWriter, BoxError, BoxFuture, Call, Conn, Connection, Durability,
        Emits, Error, Event, Frame, FromKey, FromKeyPart, Hook, IntoActionError, IntoKey, KeyPart, RawHandle,
        Region, Spec, reply,
    };
}
