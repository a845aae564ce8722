//! TypeScript actors: unmodified RivetKit processes connect to a node, and the cluster is their engine.
//!
//! - A *runner* is such a process, with one WebSocket to one node. A *pool* is the runners of a namespace with one pool name.
//! - A *hosted actor* runs on a runner. A *generation* is one start of it.
//! - Each hosted actor has a *storage actor* with the same id and key, which keeps its data. That is an ordinary actor, so it is
//!   replicated, moved, split and copied like any other.
//!
//! Invariant: nothing of a generation leaves its runner's node before the storage actor has confirmed that it is the current one.
//!
//! Modules:
//! - `protocol`: the messages of runners, and their bytes;
//! - `storage`, `pools`: the two built-in actors, and how other nodes call them;
//! - `eviction`: how fast actors leave a runner that stops;
//! - `directory`: the runners of all nodes;
//! - `tunnel`: one request or WebSocket between a gateway and the node of a runner;
//! - `socket`: a runner at its node;
//! - `callers`: the side of the gateway, which finds or starts the actor;
//! - `calls`: running, ended and failed calls, for operators;
//! - `failed_work`: schedules and messages that have failed for good;
//! - `run_error`: the stored error of a workflow;
//! - `unserved`: work that has found no runner;
//! - `arguments`: those of a call from Rust, for the version of its runner;
//! - `keyed`: calls with an idempotency key;
//! - `serverless`: runners that connect when they are asked to;
//! - `sql`: SQLite on the pages of an actor, for runners that have none and for operators;
//! - `inspect`: the stored data of an actor, without a runner;
//! - `runners`: all of these on one node.
//!
//! Not here: HTTP routes, tokens and WebSocket frames (`clinch-gateway`).

mod arguments;
mod callers;
mod calls;
mod directory;
mod eviction;
mod failed_work;
mod inspect;
mod keyed;
mod pools;
mod protocol;
mod run_error;
mod runners;
mod serverless;
mod socket;
#[cfg_attr(not(feature = "sql"), path = "sql/absent.rs")]
mod sql;
mod storage;
mod tunnel;
mod unserved;

pub use callers::{ActorSocket, HostedActor, NO_RUNNER, OnDestroy, Request, Response, SocketEvent, Upload};
pub use calls::{ActorCalls, EndedCall, FailedCall, ON_QUEUE_SEND, ON_REQUEST, Report, RunningCall, Watch};
pub use clinch_actor::trace::Source;
pub use directory::{RunnerInfo, RunnerStatus};
pub use eviction::Eviction;
pub use inspect::file::DatabaseFile;
pub use inspect::retry::RetryPlan;
pub use inspect::{READER, StoredActor};
pub use pools::plain::{Plain, PlainRunners};
pub use pools::unknown::UnknownPools;
pub use pools::{Pool, Pools, Serverless, check_pool_name};
pub use protocol::{Close, Frame, Headers, bare};
pub use runners::{ActionCodec, ClusterView, NODE_STOP_MAX, Parts, Runners};
pub use socket::{CLIENT_MESSAGE_MAX, Connecting, MESSAGE_MAX, SKIP_READY_WAIT};
pub use storage::{DEFAULT_POOL, HostedDatabase, creation_input, import};
pub use tunnel::WINDOW;
pub use unserved::PoolWork;

/// For a user who finds no runner. RivetKit does not print that it is refused, and another node may have refused it.
pub const REFUSAL_HINT: &str = "A runner without the preload of `clinch runner` is refused, as with a bare `node server.mjs` or a \
    replaced NODE_OPTIONS, unless `clinch pools set POOL --allow-plain` allows it";

/// What a user must know when a runner connects without the preload.
const PLAIN_WARNING: &str = "a runner is not durable: a crash can lose answered changes of `c.state`. It needs the preload of \
    `clinch runner -- COMMAND`, and RivetKit 2.3.19 or 3.0.0 on Node.js, Bun or Deno. Elsewhere, await \
    `c.saveState({ immediate: true })` before each reply";

/// The module that makes a runner durable, for `node --import`.
pub const PRELOAD: &str = include_str!("../preload/durable.mjs");
