//! Copies the tables of an SQLite file or a dump into a file that has the database of an actor. Only commands use this, never a node.
//!
//! Invariant: the source is only read, and a dump reaches no file but its own temporary database.

mod database;
mod dump;
mod erasing;
mod merge;

use std::fs::File;
use std::io::{BufRead as _, BufReader};
use std::path::Path;

use rusqlite::{Connection, OpenFlags};

pub use self::database::{run, try_migrations};
pub use self::erasing::erase_copies;
pub use self::merge::Merged;
use crate::Error;

const MAGIC: &[u8] = b"SQLite format 3\0";

/// A database whose tables can be copied.
pub struct Source {
    sqlite: Connection,
    /// The file of `sqlite` after a migration.
    copy: Option<tempfile::TempPath>,
}

impl Source {
    /// Opens and checks a database, or runs a dump in a temporary one. A dump that does not create a table takes its definition from
    /// the database in `target`. Without that, such a dump gives `None`.
    ///
    /// # Errors
    /// When the file is neither, is damaged or cut off, or has no tables.
    pub fn open(path: &Path, target: Option<&Path>) -> Result<Option<Self>, Error> {
        let mut file = BufReader::new(File::open(path).map_err(failed)?);
        let is_database = file.fill_buf().map_err(failed)?.starts_with(MAGIC);
        let sqlite = match is_database {
            true => {
                let path = std::path::absolute(path).map_err(failed)?;
                Connection::open_with_flags(
                    path,
                    OpenFlags::SQLITE_OPEN_READ_ONLY | OpenFlags::SQLITE_OPEN_NO_MUTEX,
                )?
            }
            false => match dump::run(file, target.map(Connection::open).transpose()?.as_ref())? {
                Some(sqlite) => sqlite,
                None => return Ok(None),
            },
        };
        // Another program may write to the file meanwhile.
        sqlite.execute_batch("BEGIN")?;
        match sqlite.query_row("PRAGMA quick_check(1)", (), |row| row.get::<_, String>(0)) {
            Ok(result) if result == "ok" => {}
            problem => {
                return Err(failed(format!(
                    "it is damaged: {}",
                    problem.unwrap_or_else(|error| error.to_string())
                )));
            }
        }
        let page: i64 = sqlite.query_row("PRAGMA page_size", (), |row| row.get(0))?;
        if is_database
            && !path
                .metadata()
                .map_err(failed)?
                .len()
                .is_multiple_of(page.unsigned_abs())
        {
            return Err(failed("it is cut off"));
        }
        match merge::objects(&sqlite)?.is_empty() {
            true => Err(failed("it has no tables")),
            false => Ok(Some(Self { sqlite, copy: None })),
        }
    }
}

fn failed(why: impl ToString) -> Error {
    Error::Failed(why.to_string())
}
