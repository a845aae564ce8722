//! Turns foreign keys off inside a transaction, which SQLite's pragma cannot do, so that a table can be rebuilt.
//!
//! Invariant: a transaction in which foreign keys were off commits only if all of them hold.
//! Not here: the `ON DELETE` actions of a table that stays dropped (`dropped`).

use std::cell::{Cell, RefCell};
use std::sync::Arc;

use parking_lot::Mutex;
use rusqlite::config::DbConfig;
use rusqlite::{Connection, OptionalExtension as _};

use crate::Error;
use crate::dropped::{Dropped, has_rows, quoted};

/// A statement that concerns the enforcement of foreign keys.
pub(crate) enum Request {
    DropTable(String),
    AlterTable(String),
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
    dropped: RefCell<Dropped>,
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
            Some(Request::AlterTable(table)) => self.dropped.borrow_mut().alter_table(sqlite, &table, run),
            Some(_) if sqlite.is_autocommit() => Err(Error::ReadOnly),
            Some(Request::Enforce(on)) => {
                self.dropped.borrow_mut().forget_restored(sqlite)?;
                self.enforce(sqlite, on)?;
                self.are_off.set(!on);
                self.is_pragma_last.set(!on);
                run()
            }
            Some(Request::DropTable(table)) if !self.are_off.get() && is_parent(sqlite, &table)? => {
                self.need_check.set(true);
                self.dropped.borrow_mut().drop_table(sqlite, &table, run)
            }
            Some(Request::DropTable(table)) => run().inspect(|_| self.dropped.borrow_mut().forget(&table)),
            None => run(),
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

    /// Runs the actions of dropped tables and checks all foreign keys, if they were off since the last check.
    pub(crate) fn check(&self, sqlite: &Connection) -> Result<(), Error> {
        let dropped = self.dropped.take();
        if !self.need_check.take() {
            return Ok(());
        }
        dropped.settle(sqlite, || refuse_orphans(sqlite))
    }

    /// SQLite then prepares each statement again before it runs.
    fn enforce(&self, sqlite: &Connection, on: bool) -> Result<(), Error> {
        self.need_check.set(self.need_check.get() || !on);
        sqlite.set_db_config(DbConfig::SQLITE_DBCONFIG_ENABLE_FKEY, on)?;
        Ok(())
    }
}

fn refuse_orphans(sqlite: &Connection) -> Result<(), Error> {
    let children =
        "SELECT DISTINCT s.name FROM sqlite_schema s, pragma_foreign_key_list(s.name) WHERE s.type = 'table'";
    for child in sqlite
        .prepare(children)?
        .query_map((), |row| row.get::<_, String>(0))?
    {
        let child = child?;
        // The pragma fails for a key that does not fit its parent, even in a table that was never used.
        if !has_rows(sqlite, &child, "1")? {
            continue;
        }
        let first = sqlite.query_row(
            &format!("PRAGMA foreign_key_check({})", quoted(&child)),
            (),
            |row| <(String, Option<i64>, String)>::try_from(row),
        );
        if let Some((_, rowid, parent)) = first.optional()? {
            let row = rowid.map_or("a row".to_owned(), |rowid| format!("row `{rowid}`"));
            return Err(Error::Constraint(format!(
                "FOREIGN KEY constraint failed: {row} of {child:?} would have no parent in {parent:?}. To rebuild a table, copy all its \
                 rows to a new one, drop it, and then rename the new one. To remove it, delete its rows first"
            )));
        }
    }
    Ok(())
}

/// Whether a statement may make a [`Request`], now or later: `DROP TABLE IF EXISTS` makes one only while the table exists.
pub(crate) fn may_request(sql: &str) -> bool {
    let mut words = sql.split(|c: char| !c.is_ascii_alphabetic());
    words.any(|word| crate::rules::is_among(&["alter", "drop", "pragma"], word))
}

/// Whether a foreign key refers to this table.
fn is_parent(sqlite: &Connection, table: &str) -> rusqlite::Result<bool> {
    let sql = "SELECT 1 FROM sqlite_schema s, pragma_foreign_key_list(s.name) k WHERE s.type = 'table' AND k.[table] = ? COLLATE NOCASE";
    sqlite.prepare(sql)?.exists([table])
}
