//! Turns foreign keys off inside a transaction, which SQLite's pragma cannot do, so that a table can be rebuilt.
//!
//! Invariant: `DROP TABLE` changes no row of another table. A transaction in which foreign keys were off commits only if all of them hold.

use std::cell::Cell;
use std::sync::Arc;

use parking_lot::Mutex;
use rusqlite::config::DbConfig;
use rusqlite::{Connection, OptionalExtension as _};

use crate::Error;

/// A statement that concerns the enforcement of foreign keys.
pub(crate) enum Request {
    DropTable(String),
    /// `PRAGMA foreign_keys = ..`
    Enforce(bool),
}

/// What the authorizer has seen while statements were prepared.
#[derive(Default)]
pub(crate) struct Seen {
    pub(crate) request: Option<Request>,
    /// `PRAGMA defer_foreign_keys`
    pub(crate) defers: bool,
}

/// The foreign keys of one connection.
#[derive(Default)]
pub(crate) struct ForeignKeys {
    pub(crate) seen: Arc<Mutex<Seen>>,
    /// Whether a pragma has turned them off.
    are_off: Cell<bool>,
    /// Whether that pragma was the last statement.
    is_pragma_last: Cell<bool>,
    need_check: Cell<bool>,
}

impl ForeignKeys {
    /// Prepares a statement, and returns what it requests.
    pub(crate) fn watch<T>(
        &self,
        prepare: impl FnOnce() -> rusqlite::Result<T>,
    ) -> Result<(T, Option<Request>), Error> {
        self.seen.lock().request = None;
        let statement = prepare()?;
        Ok((statement, self.seen.lock().request.take()))
    }

    /// Runs that statement.
    pub(crate) fn around<T>(
        &self,
        sqlite: &Connection,
        request: Option<Request>,
        run: impl FnOnce() -> Result<T, Error>,
    ) -> Result<T, Error> {
        self.is_pragma_last.set(false);
        match request {
            Some(_) if sqlite.is_autocommit() => Err(Error::ReadOnly),
            Some(Request::Enforce(on)) => {
                self.enforce(sqlite, on)?;
                self.are_off.set(!on);
                self.is_pragma_last.set(!on);
                run()
            }
            Some(Request::DropTable(table)) if !self.are_off.get() && is_parent(sqlite, &table)? => {
                self.enforce(sqlite, false)?;
                let ran = run();
                self.enforce(sqlite, true)?;
                ran
            }
            _ => run(),
        }
    }

    /// Ends the effect of `PRAGMA foreign_keys = OFF`.
    pub(crate) fn turn_on(&self, sqlite: &Connection) -> Result<(), Error> {
        if self.is_pragma_last.take() {
            return Err(Error::Failed(
                "`PRAGMA foreign_keys = OFF` ends with its turn or migration: put the statements that need it into the same one".into(),
            ));
        }
        if self.are_off.take() {
            self.enforce(sqlite, true)?;
        }
        Ok(())
    }

    /// Checks all foreign keys, if they were off since the last check.
    pub(crate) fn check(&self, sqlite: &Connection) -> Result<(), Error> {
        if !self.need_check.take() {
            return Ok(());
        }
        let first = sqlite.query_row("PRAGMA foreign_key_check", (), |row| {
            <(String, Option<i64>, String)>::try_from(row)
        });
        let Some((child, rowid, parent)) = first.optional()? else {
            return Ok(());
        };
        let row = rowid.map_or("a row".to_owned(), |rowid| format!("row `{rowid}`"));
        Err(Error::Constraint(format!(
            "FOREIGN KEY constraint failed: {row} of {child:?} would have no parent in {parent:?}. To rebuild a table, copy all its rows \
             to a new one, drop it, and then rename the new one. To remove it, delete its rows first"
        )))
    }

    /// SQLite then prepares each statement again before it runs.
    fn enforce(&self, sqlite: &Connection, on: bool) -> Result<(), Error> {
        self.need_check.set(self.need_check.get() || !on);
        sqlite.set_db_config(DbConfig::SQLITE_DBCONFIG_ENABLE_FKEY, on)?;
        Ok(())
    }
}

/// Whether a statement may make a [`Request`], now or later: `DROP TABLE IF EXISTS` makes one only while the table exists.
pub(crate) fn may_request(sql: &str) -> bool {
    let mut words = sql.split(|c: char| !c.is_ascii_alphabetic());
    words.any(|word| word.eq_ignore_ascii_case("drop") || word.eq_ignore_ascii_case("pragma"))
}

/// Whether a foreign key refers to this table.
fn is_parent(sqlite: &Connection, table: &str) -> rusqlite::Result<bool> {
    let sql = "SELECT 1 FROM sqlite_schema s, pragma_foreign_key_list(s.name) k WHERE s.type = 'table' AND k.[table] = ? COLLATE NOCASE";
    sqlite.prepare(sql)?.exists([table])
}
