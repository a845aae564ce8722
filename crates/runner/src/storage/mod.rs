//! The storage actor: the built-in actor that keeps the data of one hosted actor, under its id and key.
//!
//! Its stored name is `@` and the name of the hosted actor. `actor` has its turns; `client`, `sqlite` and `kv` call them from the node of
//! a runner.

mod actor;
mod assignment;
mod client;
mod database;
mod eraser;
mod fork;
mod from_rust;
pub mod import;
mod input;
mod keys;
mod kv;
pub(crate) mod messages;
mod page_entries;
mod patches;
mod read_ahead;
mod record;
mod snapshot;
mod sqlite;
mod stored_database;
mod supervisor;
mod unpatching;
mod upgrade;

pub(crate) use self::actor::{INSPECTOR_TOKEN, READ, WRITE, answer, request};
pub(crate) use self::client::{Store, StoreError, ask, ask_with_meta, change, query};
pub use self::input::{DEFAULT_POOL, creation_input};
pub(crate) use self::input::{REPLACE as REPLACE_INPUT, pool_in};
pub(crate) use self::record::{Fence, Hibernating, Outcome, Place, Record, SocketId};
pub(crate) use self::snapshot::Snapshot;
pub(crate) use self::sqlite::Sqlite;
pub use self::stored_database::HostedDatabase;
pub(crate) use self::unpatching::UNPATCHER;
pub(crate) use self::upgrade::{OldData, STATE as OLD_STATE};

/// The group of the errors of storage actors.
const ERRORS: &str = "runner";
/// The code of a request of a generation that has ended.
const REPLACED: &str = "replaced";

/// Bytes of pages or entries in one request or answer. The limit of both is 1 MiB.
pub(crate) const PIECE_BYTES: usize = 880 << 10;
