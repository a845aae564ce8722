//! SQLite on the pages of hosted actors. Both the statements and the pages are a tenant's input.
//!
//! - `job`: a thread that runs SQLite, and asks its task for pages;
//! - `engine`: the SQL of a runner that has no SQLite;
//! - `guarded`: the engine's own statements in a copy of a database;
//! - `reader`: queries for operators.
//!
//! Without the feature `sql`, `absent.rs` is this module.

mod engine;
mod guarded;
mod job;
mod reader;

pub(crate) use self::engine::Engine;
pub(crate) use self::guarded::{read_guarded, write_guarded};
pub(crate) use self::job::Threads;
pub(crate) use self::reader::{answer, answer_in_file, fold, fold_stored, rows_in_file};
