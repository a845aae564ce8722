//! Durable, addressable actors: your binary is the cluster.
//!
//! An actor is an object with a name and a durable state, such as a chat room, a shopping cart or an AI agent. A program
//! that registers actor types and runs a [`Node`] is a member of a cluster. Three such programs replicate and shard
//! their actors without any other service.
//!
//! ```no_run
//! use clinch::prelude::*;
//!
//! #[derive(Default, serde::Serialize, serde::Deserialize)]
//! struct Counter(i64);
//!
//! #[clinch::actor(name = "counter")]
//! impl Counter {
//!     #[action]
//!     async fn increment(&mut self, by: i64) -> i64 {
//!         self.0 += by;
//!         self.0
//!     }
//! }
//!
//! fn main() -> std::process::ExitCode {
//!     clinch::cli::main_with(Registry::new().actor::<Counter>())
//! }
//! ```
//!
//! # Where to begin
//!
//! | to | use |
//! |---|---|
//! | define an actor | [`macro@actor`], and [`Ctx`] for its KV storage, schedules, queues and events |
//! | give a program the commands `dev`, `up` and `start` | [`cli::main_with`] |
//! | add asynchronous set-up and HTTP routes to such a program | [`cli::App`] |
//! | run a node in a test or inside a program | [`RunNode`], [`Settings`], [`NodeConfig`], [`Tuning`] |
//! | call actors | [`Cluster`], from a [`Node`] or a [`Client`]; [`HttpClient`] through a gateway |
//!
//! # Features
//!
//! | feature | adds |
//! |---|---|
//! | `mimalloc` (default) | `Allocator`, which a program may choose as its global allocator |
//! | `typescript` | TypeScript types of Rust actors for the npm client, and the command `typescript` |
//! | `openapi` | an OpenAPI description of Rust actors for generated clients, and the command `openapi` |
//! | `sql` | an SQLite database in each actor that asks for one: `c.sql()`; also [`Views`] |
//! | `s3` | backups in S3-compatible object stores |
//! | `postgres` | `actors find --follow --into`, which keeps a table in PostgreSQL current |
//! | `otlp` | the module `otlp`, which sends spans of turns to an OpenTelemetry collector |
//! | `simulate` | the module `simulate`: whole clusters in one thread of virtual time, for tests |
//!
//! Actors that are written in TypeScript need no feature. `test-util`, `planted` and `fuzzing` are for the tests of
//! Clinch itself.
//!
//! # Guides
//!
//! The manual has a tutorial, guides, the reference and the guarantees. Its source is `docs/` in the repository, where
//! `cargo xtask docs` builds it. The Debian package installs it as `/usr/share/doc/clinch/html/index.html`.
//!
//! This crate has only the public names. Their code is in [`clinch_actor`] (the programming model), `clinch-server` (the
//! node), `clinch-cli` (the commands) and the crates below those.

#[cfg(feature = "sql")]
pub use clinch_actor::Sql;
/// Defines an actor type with its actions, hooks and workflows.
///
/// ```no_run
/// use clinch::prelude::*;
///
/// #[derive(Default, serde::Serialize, serde::Deserialize)]
/// struct Counter(i64);
///
/// #[clinch::actor(name = "counter", sleep_after = "5min")]
/// impl Counter {
///     #[hook]
///     fn create(start: Option<i64>) -> Self { Self(start.unwrap_or(0)) }
///
///     #[action]
///     fn increment(&mut self, by: i64) { self.0 += by; }
///
///     #[action]
///     fn get_count(&self) -> i64 { self.0 }
/// }
///
/// let registry = Registry::new().actor::<Counter>();
/// ```
pub use clinch_actor::actor;
pub use clinch_actor::views::{CreateView, ViewQuery, ViewSource, Views};
pub use clinch_actor::{
    ActionResult, BoxError, CallWithMeta, FromKeyPart, Input, IntoActionError, IntoWallMs, KeyPart, Kv,
    KvEntry, RegistryError, Rest, Schedules,
};
pub use clinch_actor::{
    Actor, ActorKey, ActorOptions, Any, Body, BodySender, Call, Conn, ConnId, ConnKind, ConnStatus,
    Connection, Consistency, Ctx, Durability, Emits, Error, Event, Events, FireInfo, Frame, FromKey, IntoKey,
    Message, MessageId, MissedTick, Origin, Queue, QueueHandle, RawHandle, RawSocket, Region, Registry,
    Result, RunOutcome, RunRecord, ScheduleEntry, ScheduleId, ShardedKey, Timing, UserError, decode, encode,
    http, serve_request,
};
pub use clinch_actor::{AsMapKey, FailedSend, Items, KvIter, List, Map, MapKey, MapPrefix};
pub use clinch_actor::{
    Flow, FlowCall, FlowEntry, FlowHandle, FlowHistory, FlowStatus, Receive, Step, StepCall, Winner,
};
#[cfg(feature = "openapi")]
pub use clinch_actor::{OpenApiError, schemars};
#[cfg(feature = "typescript")]
pub use clinch_actor::{TypeScriptError, WideIntegers, ts_rs};
#[doc(inline)]
pub use clinch_cli as cli;
pub use clinch_client::{Client, ClientConfig, Cluster, Find, FoundActor, HttpClient, Trust, gateway_url};
pub use clinch_gateway::scoped::{
    Grant, IssuedToken, Operation as GrantOperation, Resource as GrantResource, TokenRequest,
};
pub use clinch_gateway::{GatewayConfig, Network};
pub use clinch_raft::RaftConfig;
#[cfg(feature = "mimalloc")]
pub use clinch_server::Allocator;
#[cfg(feature = "otlp")]
pub use clinch_server::otlp;
#[cfg(feature = "simulate")]
pub use clinch_server::simulate;
pub use clinch_server::{
    Auth, BackupTuning, ClusterTuning, HttpTuning, MovesTuning, RaftTuning, RunnersTuning, StorageEngine,
    StorageTuning, Tuning,
};
pub use clinch_server::{
    ClusterConfig, ConfigError, NodeConfig, Settings, Sha256, StorageConfig, TokenConfig, TokenKind,
};
pub use clinch_server::{
    LocalNode, Node, NodeBuilder, Platform, PlatformStore, RunNode, SystemClock, TokenIssuer,
};
pub use clinch_shard::{EventBatch, EventHub, EventStream, ProposerConfig};
pub use clinch_transport::{CertBundle, PeerId};
pub use clinch_types::feed::{Change, FeedPage, Place, UnavailableShard};
pub use clinch_types::keyed::Idempotency;
pub use clinch_types::view::ViewStatus;
pub use clinch_types::{
    ActorError, ActorId, ActorInfo, CallError, CallMeta, Epoch, Key, KeyError, NodeId, Reaction, RegionId,
    RequestId, SessionId, ShardId, Version, WallMs,
};

/// Items that the code generated by the macros refers to.
#[doc(hidden)]
pub use clinch_actor::__private;

/// The imports that most actors need: `use clinch::prelude::*`.
pub mod prelude {
    pub use clinch_actor::{Actor, ActorKey, Conn, Ctx, Error, Event, Flow, Registry, Result};
    pub use clinch_client::Cluster;

    pub use crate::{NodeConfig, RunNode};
}
