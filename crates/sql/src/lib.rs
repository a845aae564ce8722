//! SQLite on pages that its caller stores. A transaction ends as a set of changed pages, and the caller makes them durable.
//!
//! Invariant: outside of [`files`] and [`ViewFile`], SQLite gets pages, time and random numbers only from its caller, and opens no file by name.
//! No type of rusqlite is public.
//! Not here: turns and the conversion of rows (`clinch-actor`), the records of pages (`clinch-shard`). Most tests are those of the engine.

mod connection;
mod dropped;
mod error;
mod file;
pub mod files;
mod foreign_keys;
mod idle;
mod memory;
mod migrations;
mod rules;
mod scratch;
mod searches;
mod session;
mod statement;
mod values;
mod versions;
mod vfs;
mod views;

pub use connection::Connection;
pub use error::Error;
pub use file::{Access, Changes, Outside};
pub use idle::Slot;
pub use memory::limit_statement_memory;
pub use migrations::{Snapshot, try_migrations, try_migrations_on};
pub use scratch::use_scratch_folder;
pub use session::{Request, Rows, Session};
pub use statement::{EachRow, Ran, check_result};
pub use views::ViewFile;

/// Bytes of a page.
pub const PAGE: usize = 4096;
/// Most bytes of a value, and of a row.
pub const VALUE_MAX: usize = 16 << 20;
