//! A connection: statements, and the one transaction around them.
//!
//! Invariant: after a failure that has ended the transaction or concerns a file, every later call returns that failure. So no statement
//! commits alone.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use ciborium::Value;
use fallible_iterator::FallibleIterator as _;
use parking_lot::Mutex;
use rusqlite::config::DbConfig;
use rusqlite::{Batch, Statement};

use crate::file::File;
use crate::foreign_keys::{self, ForeignKeys};
use crate::versions::prepare_one;
use crate::{Access, Changes, EachRow, Error, Outside, PAGE, Ran, rules, searches, statement, values, vfs};

/// Changed pages that a transaction keeps in memory. With few, a large one would write the same pages to its file again and again.
const CHANGED_PAGES: usize = 2000;

/// A connection to one database.
pub struct Connection {
    sqlite: rusqlite::Connection,
    file: Arc<Mutex<File>>,
    is_trusted: Arc<AtomicBool>,
    keys: ForeignKeys,
    has_read_time: bool,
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
            "{} PRAGMA max_page_count = {};",
            rules::settings(CHANGED_PAGES),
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
            has_read_time: false,
            failure: None,
        };
        rules::impose(
            &mut connection.sqlite,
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
            let (mut statement, request) = this.keys.watch(|| prepare_one(&this.sqlite, sql))?;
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

    /// Limits the functions that SQLite cannot interrupt, for a thread that tenants share. A misspelt column in double quotes is no text.
    pub fn limit_searches(&self) -> Result<(), Error> {
        self.sqlite
            .set_db_config(DbConfig::SQLITE_DBCONFIG_DQS_DML, false)?;
        Ok(searches::limit(&self.sqlite)?)
    }

    /// Whether a statement has used the present time.
    pub fn has_read_time(&self) -> bool {
        self.has_read_time
    }

    pub(crate) fn turn_on_foreign_keys(&self) -> Result<(), Error> {
        self.keys.turn_on(&self.sqlite)
    }

    pub(crate) fn check_foreign_keys(&mut self) -> Result<(), Error> {
        let checked = self.guarded(|this| this.keys.check(&this.sqlite));
        self.failure = checked.clone().err();
        checked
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
        self.has_read_time |= vfs::has_read_time();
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
        statement::run(&self.sqlite, statement, each)
    }
}
