//! Types used by several Clinch crates: ids, keys, calls, error codes, limits, the clock interface.
//!
//! Invariant: nothing here does I/O, reads a clock, draws random numbers or needs a runtime. A type belongs here only
//! when a second crate needs it.
//! Not here: cluster membership (`membership`), transport of bytes (`transport`), the programming model (`actor`).

mod call;
mod clock;
pub mod codec;
mod conn;
mod engine_error;
mod error;
pub mod feed;
pub mod find;
mod homes;
pub mod hosted;
mod http_status;
mod id_text;
mod ids;
mod info;
mod key;
pub mod keyed;
pub mod kind;
mod layout;
pub mod limits;
mod names;
pub mod pem;
pub mod probe;
pub mod relay;
mod request;
mod response;
mod route;
pub mod sends;
mod step_aside;
mod switch;
pub mod text;
pub mod token_headers;
mod trace;
mod trailing;
mod turns;
pub mod view;
pub mod wire;

pub use call::{CallMeta, CallOp, CallReply, Consistency, CreateSpec, Target, Wait};
pub use clock::{Clock, WallMs};
pub use conn::{
    ClientContext, ConnId, ConnIdError, ConnItem, ConnKind, ConnReply, HttpBody, HttpReply, HttpRequest,
    MemoryShortage, Polled,
};
pub use engine_error::delays_work;
pub use error::{ActorError, CallError, Reaction, code, group};
pub use homes::{CopiesSlot, Grant, Homes, RegionHint};
pub use http_status::http_status;
pub use ids::{
    ActorId, ActorIdError, ClusterId, Epoch, Incarnation, NodeId, RegionId, RequestId, SessionId, ShardId,
    Slot, Version,
};
pub use info::{ActorInfo, ActorLook, ActorStatus, ActorView, ActorWarning, Crash, ListRequest, ViewReply};
pub use key::{Key, KeyError, hash_128, slot_of};
pub use layout::{LAYOUT_NEWEST, LAYOUT_OLDEST, OFF_BEFORE_NEWEST};
pub use names::CallNames;
pub use request::{BatchedSend, CallRequest, Dedup, SendBatch};
pub use response::{CallResponse, Outcome};
pub use route::{NodeRoute, RouteMap, ShardRoute};
pub use step_aside::step_aside;
pub use switch::{Switch, SwitchStage};
pub use trace::TraceContext;
pub use trailing::Trailing;
pub use turns::{TurnCause, TurnOutcome, TurnTrace, TurnsReply};
pub use wire::{EncodedTarget, PlainCall};
