//! A connection: statements, and the one transaction around them.
//!
//! Invariant: after a failure that has ended the transaction or concerns a file, every later call returns that failure. So no statement
//! commits alone.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use ciborium::Value;
use parking_lot::Mutex;
use rusqlite::fallible_iterator::FallibleIterator as _;
use rusqlite::{Batch, Statement};

use crate::file::File;
use crate::foreign_keys::{self, ForeignKeys};
use crate::{Access, Changes, Error, Outside, PAGE, rules, values, vfs};

/// KiB of pages that a connection keeps in memory.
const CACHE_KIB: usize = 256;
/// Changed pages that a transaction keeps in memory. With few, a large one would write the same pages to its file again and again.
const CHANGED_PAGES: usize = 2000;
/// Prepared statements that a connection keeps.
const STATEMENTS: usize = 32;

/// Takes a row: the names of the columns, the values, and their size in bytes.
pub type EachRow<'a> = &'a mut dyn FnMut(&[String], Vec<Value>, usize) -> Result<(), Error>;

/// What a statement has done.
#[derive(Debug, Default)]
pub struct Ran {
    /// The names of its columns.
    pub columns: Vec<String>,
    /// The number of rows that it has returned.
    pub rows: usize,
    /// The rows that it has inserted, changed or deleted, without those of triggers.
    pub changed: u64,
}

/// A connection to one database.
pub struct Connection {
    sqlite: rusqlite::Connection,
    file: Arc<Mutex<File>>,
    is_trusted: Arc<AtomicBool>,
    keys: ForeignKeys,
    failure: Option<Error>,
}

impl Drop for Connection {
    /// SQLite rolls an open transaction back. Without its file, that ends at once.
    fn drop(&mut self) {
        self.file.lock().detach();
    }
}

impl Connection {
    /// Opens a connection, as [`Connection::resume`] continues one.
    ///
    /// # Errors
    /// When the pages cannot be read.
    pub fn open(access: Access) -> Result<Self, Error> {
        let mut settings = format!(
            "PRAGMA locking_mode = EXCLUSIVE; PRAGMA page_size = {PAGE}; PRAGMA journal_mode = TRUNCATE; PRAGMA synchronous = OFF; \
             PRAGMA cache_size = -{CACHE_KIB}; PRAGMA cache_spill = {CHANGED_PAGES}; PRAGMA cache_spill = ON; \
             PRAGMA temp_store = FILE; PRAGMA foreign_keys = ON; PRAGMA max_page_count = {};",
            access.count_max.max(1)
        );
        if access.may_write {
            // The file shrinks with its rows. This can only be chosen for a new database.
            if access.count == 0 {
                settings.insert_str(
                    0,
                    &format!("PRAGMA page_size = {PAGE}; PRAGMA auto_vacuum = FULL;"),
                );
            }
            settings += "BEGIN";
        }
        let file = Arc::new(Mutex::new(File::default()));
        file.lock().attach(access);
        let (sqlite, failure) = vfs::at_time(0, || vfs::connect(file.clone()));
        let mut connection = Self {
            sqlite: sqlite.map_err(|error| failure.unwrap_or(error.into()))?,
            file,
            is_trusted: Arc::default(),
            keys: ForeignKeys::default(),
            failure: None,
        };
        connection
            .sqlite
            .set_prepared_statement_cache_capacity(STATEMENTS);
        rules::impose(
            &connection.sqlite,
            &connection.file,
            connection.is_trusted.clone(),
            connection.keys.seen.clone(),
        )?;
        connection.own(&settings)?;
        Ok(connection)
    }

    /// Continues after [`Connection::finish`]. The caller must have stored those changes, and no others since.
    ///
    /// # Errors
    /// When the transaction cannot begin.
    pub fn resume(mut self, access: Access) -> Result<Self, Error> {
        let may_write = access.may_write;
        self.file.lock().attach(access);
        vfs::forget_last_insert(&self.sqlite);
        if may_write {
            self.own("BEGIN")?;
        }
        Ok(self)
    }

    /// Continues the transaction with another caller that has the same pages.
    pub fn continue_with(&mut self, outside: Arc<dyn Outside>) {
        self.file.lock().continue_with(outside);
    }

    /// Commits, and returns the changed pages.
    ///
    /// # Errors
    /// An earlier failure of the transaction, or a deferred constraint. The connection cannot be used any more.
    pub fn finish(&mut self) -> Result<Changes, Error> {
        self.failure.clone().map_or(Ok(()), Err)?;
        if !self.sqlite.is_autocommit() {
            self.turn_on_foreign_keys()?;
            self.check_foreign_keys()?;
            self.own("COMMIT")?;
        }
        // SQLite resets it only at the end of a transaction, and a read has none.
        if std::mem::take(&mut self.keys.seen.lock().defers) {
            self.own("PRAGMA defer_foreign_keys = OFF")?;
        }
        Ok(self.file.lock().detach())
    }

    /// Runs one statement. `parameters` is a list, a map by name, null for none, or the only one.
    ///
    /// # Errors
    /// Those of the statement and of `each`.
    pub fn run(&mut self, sql: &str, parameters: &Value, each: EachRow<'_>) -> Result<Ran, Error> {
        self.statements(|this| {
            let (mut statement, request) = this.keys.watch(|| this.sqlite.prepare_cached(sql))?;
            let ran = this.keys.around(&this.sqlite, request, || {
                this.step(&mut statement, parameters, each)
            });
            // The authorizer does not see a statement that comes from the cache.
            if statement.parameter_count() == 0 && foreign_keys::may_request(sql) {
                statement.discard();
            }
            ran
        })
    }

    /// Runs several statements until one fails. Each that has parameters gets these. `each` gets the rows of all.
    /// Returns the columns and the number of rows of the last one, and the changes of all.
    ///
    /// # Errors
    /// Those of the statements and of `each`.
    pub fn run_all(&mut self, sql: &str, parameters: &Value, each: EachRow<'_>) -> Result<Ran, Error> {
        self.statements(|this| {
            let (mut all, mut batch) = (Ran::default(), Batch::new(&this.sqlite, sql));
            while let (Some(mut statement), request) = this.keys.watch(|| batch.next())? {
                let own = if statement.parameter_count() > 0 {
                    parameters
                } else {
                    &Value::Null
                };
                let ran = this
                    .keys
                    .around(&this.sqlite, request, || this.step(&mut statement, own, each))?;
                all = Ran {
                    changed: all.changed + ran.changed,
                    ..ran
                };
            }
            Ok(all)
        })
    }

    /// The rowid of the row that was last inserted in this transaction, or 0.
    pub fn last_insert_id(&self) -> i64 {
        self.sqlite.last_insert_rowid()
    }

    pub(crate) fn turn_on_foreign_keys(&self) -> Result<(), Error> {
        self.keys.turn_on(&self.sqlite)
    }

    pub(crate) fn check_foreign_keys(&mut self) -> Result<(), Error> {
        self.guarded(|this| this.keys.check(&this.sqlite))
    }

    /// Runs statements of this crate, for which the rules do not hold.
    pub(crate) fn own(&mut self, sql: &str) -> Result<(), Error> {
        self.is_trusted.store(true, Ordering::Relaxed);
        let result = self.guarded(|this| Ok(this.sqlite.execute_batch(sql)?));
        self.is_trusted.store(false, Ordering::Relaxed);
        result
    }

    fn statements(&mut self, calls: impl FnOnce(&Self) -> Result<Ran, Error>) -> Result<Ran, Error> {
        let was_open = !self.sqlite.is_autocommit();
        let result = self.guarded(calls);
        if let Err(error) = &result
            && was_open
            && self.sqlite.is_autocommit()
        {
            self.failure.get_or_insert(error.clone());
        }
        result
    }

    fn guarded<T>(&mut self, calls: impl FnOnce(&Self) -> Result<T, Error>) -> Result<T, Error> {
        self.failure.clone().map_or(Ok(()), Err)?;
        let now_ms = self.file.lock().access()?.now_ms;
        let (result, failure) = vfs::at_time(now_ms, || calls(self));
        self.failure = failure.or(matches!(result, Err(Error::Stopped)).then_some(Error::Stopped));
        self.failure.clone().map_or(result, Err)
    }

    fn step(
        &self,
        statement: &mut Statement<'_>,
        parameters: &Value,
        each: EachRow<'_>,
    ) -> Result<Ran, Error> {
        match self.file.lock().access()? {
            access if !access.may_write && !statement.readonly() => return Err(Error::ReadOnly),
            access if !access.outside.goes_on() => return Err(Error::Stopped),
            _ => {}
        }
        values::bind(statement, parameters)?;
        let names =
            |statement: &Statement<'_>| statement.column_names().into_iter().map(str::to_owned).collect();
        let (before, mut columns, mut count) = (self.sqlite.total_changes(), Vec::new(), 0);
        let mut rows = statement.raw_query();
        while let Some(row) = rows.next()? {
            // The first step prepares the statement again if the schema has changed, so the columns are known only now.
            if columns.is_empty() {
                columns = names(row.as_ref());
            }
            let (mut values, mut bytes) = (Vec::with_capacity(columns.len()), 0);
            for column in 0..columns.len() {
                let (value, size) = values::read(row.get_ref(column)?);
                values.push(value);
                bytes += size;
            }
            each(&columns, values, bytes)?;
            count += 1;
        }
        drop(rows);
        Ok(Ran {
            rows: count,
            columns: if columns.is_empty() {
                names(statement)
            } else {
                columns
            },
            // For other statements SQLite repeats the number of the last one that changed rows.
            changed: if self.sqlite.total_changes() == before {
                0
            } else {
                self.sqlite.changes()
            },
        })
    }
}
