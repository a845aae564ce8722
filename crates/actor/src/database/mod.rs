//! The SQL database of an actor. A node sees it as pages, which are effects of turns like any other.
//!
//! Invariant: only the folder `sql` needs SQLite and the feature `sql`. A node without it still stores, moves and deletes pages.
//! Not here: SQLite itself (`clinch-sql`), the records of pages (`clinch-shard`).

mod arguments;
pub mod erasing;
mod export;
mod packing;
mod pages;
mod parameters;
pub mod patching;
mod request;
mod rows;
#[cfg(feature = "sql")]
mod sql;
mod trial;
#[cfg(not(feature = "sql"))]
mod without_sql;

use std::sync::Arc;

use clinch_types::WallMs;

use crate::{BoxFuture, Error, Turn};

pub use self::arguments::arguments;
pub use self::export::{ExportStep, Exported, Watch};
pub use self::packing::{PAGE, pack, unpack};
pub use self::pages::{Database, PageHead, PageStore, PagesOut};
pub use self::request::{SqlRequest, SqlStatement};
pub use self::rows::{distinct, named, read_row};
#[cfg(feature = "sql")]
pub(crate) use self::sql::{Migrations, Session};
#[cfg(feature = "sql")]
pub use self::sql::{Sql, check_sql, select};
pub use self::trial::{TrialError, TrialPages};
#[cfg(not(feature = "sql"))]
pub use self::without_sql::{ViewFile, check_sql, select};
#[cfg(feature = "sql")]
pub use clinch_sql::{ViewFile, files};

/// The SQL of an actor type, as a node runs it.
pub trait Schema: Send + Sync + 'static {
    /// The hash of all migrations, or 0 without any. A database with this hash in its [`PageHead`] needs none.
    fn hash(&self) -> u64;
    /// The text and the hash of each migration.
    fn migrations(&self) -> &[(&'static str, i64)];
    /// Runs the migrations in an empty database.
    ///
    /// # Errors
    /// Names the migration that fails.
    fn check(&self) -> Result<(), String>;
    /// Runs the migrations that a stored database lacks, and drops their changes. It may grow to `bytes_max`.
    ///
    /// # Errors
    /// As [`Schema::migrate`].
    fn try_on(&self, pages: Arc<dyn TrialPages>, bytes_max: usize, now: WallMs) -> Result<(), TrialError>;
    /// Allows SQL in a turn that is about to run. Call it where the effects of turns are written, so that none is half written.
    fn enter(&self, turn: &Turn);
    /// Runs the migrations that the database lacks.
    ///
    /// # Errors
    /// When one fails, or the database has run others.
    fn migrate(&self, turn: &Turn) -> Result<(), Error>;
    /// Runs the statements of an operator. Returns their result as CBOR.
    ///
    /// # Errors
    /// Those of the statements.
    fn operate(&self, turn: &Turn, statement: &SqlStatement) -> Result<Vec<u8>, Error>;
    /// Commits the transaction of a turn that has ended well into its effects.
    fn commit(&self, turn: Arc<Turn>) -> BoxFuture<'static, Result<(), Error>>;
    /// Ends SQL in a turn, and drops what it has not committed.
    fn leave(&self, turn: &Turn);
}
