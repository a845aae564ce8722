//! Reads the actors of a Rivet engine. The engine gives an actor's pages only to its runner, so the import is a runner without code.
//!
//! Invariant: no message that writes pages or KV entries, or asks to destroy an actor, can be sent: `wire` has none.

mod data;
mod database;
mod engine;
mod paging;
mod pool;
mod session;
mod socket;
mod wire;

pub(super) use self::data::Data;
pub(super) use self::engine::{Actor, Engine};
pub(super) use self::pool::{Pool, PoolKind};
