//! A connection whose user begins and ends the transactions, over several requests.
//!
//! Invariant: the caller gets only pages of committed transactions. If a limit rolls back the user's transaction, or a file fails, the
//! session is broken: otherwise the next statements of that transaction would commit alone.

mod rules;

use std::cell::Cell;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use ciborium::Value;
use fallible_iterator::FallibleIterator as _;
use parking_lot::Mutex;
use rusqlite::hooks::AuthContext;
use rusqlite::{Batch, Statement};

use self::rules::Author;
use crate::file::File;
use crate::memory::Held;
use crate::versions::{is_empty_text, prepare_one, set_authorizer, set_commit_hook};
use crate::{Access, Changes, Error, Outside, PAGE, searches, statement, values, vfs};

/// Changed pages that a transaction keeps in memory.
const CHANGED_PAGES: usize = 500;
/// Bytes by which a transaction may grow the database, and bytes of all temporary tables.
const GROWTH_MAX: usize = 128 << 20;
/// Bytes of the rows of one request.
const RESULT_MAX: usize = 15 << 20;
/// Bytes of the longest statement that stays prepared.
const CACHED_MAX: usize = 2 << 10;

/// The result of a statement.
#[derive(Debug, Default)]
pub struct Rows {
    /// The names of its columns.
    pub columns: Vec<String>,
    /// The values of each row.
    pub rows: Vec<Vec<Value>>,
    /// The rows that it has inserted, changed or deleted.
    pub changed: u64,
    /// The rowid of the last insert, if it has changed rows.
    pub last_insert: Option<i64>,
}

/// See the module.
pub struct Session {
    sqlite: rusqlite::Connection,
    file: Arc<Mutex<File>>,
    author: Arc<Mutex<Author>>,
    /// Turns a commit among the statements of a batch into a rollback.
    refuses_commit: Arc<AtomicBool>,
    held: Held,
    failure: Option<Error>,
    /// The size of the database when its growth was last limited.
    limited_at: Option<u32>,
}

impl Drop for Session {
    fn drop(&mut self) {
        self.file.lock().detach();
    }
}

/// The statements of one request.
pub struct Request<'a> {
    session: &'a Session,
    commit: &'a dyn Fn(Changes),
    result_bytes: Cell<usize>,
    /// Whether the last statement began inside a transaction of the user.
    was_open: Cell<bool>,
}

impl Session {
    /// Opens a database with `count` pages.
    ///
    /// # Errors
    /// When the pages cannot be read.
    pub fn open(outside: Arc<dyn Outside>, count: u32) -> Result<Self, Error> {
        let file = Arc::new(Mutex::new(File::default()));
        file.lock().attach(Access {
            outside,
            count,
            count_max: u32::MAX,
            now_ms: 0,
            may_write: true,
        });
        let mut held = Held::default();
        let (sqlite, failure) = vfs::at_time(0, || {
            let mut sqlite = vfs::connect(file.clone())?;
            crate::rules::set_limits(&mut sqlite, &file)?;
            searches::limit(&sqlite)?;
            let settings = crate::rules::settings(CHANGED_PAGES);
            sqlite.execute_batch(&format!(
                "{settings} PRAGMA temp.max_page_count = {}",
                GROWTH_MAX / PAGE
            ))?;
            held.add_call().map_err(Error::TooLarge).map(|()| sqlite)
        });
        let (mut sqlite, author) = (failure.map_or(sqlite, Err)?, Arc::new(Mutex::new(Author::User)));
        let current = author.clone();
        set_authorizer(
            &mut sqlite,
            Some(move |context: AuthContext<'_>| rules::authorize(&context.action, *current.lock())),
        )?;
        let refuses_commit = Arc::new(AtomicBool::new(false));
        let refuses = refuses_commit.clone();
        set_commit_hook(&mut sqlite, move || refuses.load(Ordering::Relaxed))?;
        Ok(Self {
            sqlite,
            file,
            author,
            refuses_commit,
            held,
            failure: None,
            limited_at: None,
        })
    }

    /// Whether the user has a transaction open.
    pub fn is_in_transaction(&self) -> bool {
        !self.sqlite.is_autocommit()
    }

    /// Whether each further request fails.
    pub fn is_broken(&self) -> bool {
        self.failure.is_some()
    }

    /// Runs a request at this time. `commit` gets what is committed, also before an error. From then on, `outside` must have those pages.
    ///
    /// # Errors
    /// Those of the statements.
    pub fn request<T>(
        &mut self,
        outside: Arc<dyn Outside>,
        now_ms: u64,
        commit: &dyn Fn(Changes),
        statements: impl FnOnce(&Request<'_>) -> Result<T, Error>,
    ) -> Result<T, Error> {
        self.failure.clone().map_or(Ok(()), Err)?;
        self.file.lock().continue_with(outside);
        let (result, failure) = vfs::at_time(now_ms, || {
            self.limit_growth()?;
            let request = Request {
                session: self,
                commit,
                result_bytes: Cell::new(0),
                was_open: Cell::new(self.is_in_transaction()),
            };
            let result = statements(&request).map_err(explained);
            if request.was_open.get() && !self.is_in_transaction() {
                // With `OR ROLLBACK`, the user has asked for it.
                self.failure = result
                    .as_ref()
                    .err()
                    .filter(|error| !matches!(error, Error::Constraint(_)))
                    .cloned();
            }
            if let Err(message) = self.held.add_call() {
                self.failure = Some(Error::TooLarge(message));
            }
            result
        });
        self.failure = failure.or(self.failure.take());
        self.failure.clone().map_or(Ok(()), Err)?;
        if !self.is_in_transaction() {
            self.hand_over(commit);
        }
        result
    }

    fn hand_over(&self, commit: &dyn Fn(Changes)) {
        let changes = self.file.lock().take_changes();
        changes.into_iter().for_each(commit);
    }

    fn limit_growth(&mut self) -> Result<(), Error> {
        let count = self.file.lock().access()?.count;
        if self.limited_at != Some(count) {
            let limit = format!("PRAGMA max_page_count = {}", count as usize + GROWTH_MAX / PAGE);
            self.written_by(Author::Session, || self.sqlite.execute_batch(&limit))?;
            self.limited_at = Some(count);
        }
        Ok(())
    }

    fn written_by<T>(&self, author: Author, calls: impl FnOnce() -> T) -> T {
        *self.author.lock() = author;
        let result = calls();
        *self.author.lock() = Author::User;
        result
    }
}

impl Request<'_> {
    /// Runs one statement. Parameters without a value are null.
    ///
    /// # Errors
    /// Those of the statement.
    pub fn statement(&self, sql: &str, parameters: &[Value]) -> Result<Rows, Error> {
        let mut statement = match prepare_one(&self.session.sqlite, sql) {
            Err(error) if is_empty_text(&error) && parameters.is_empty() => return Ok(Rows::default()),
            other => other?,
        };
        let rows = self.run(&mut statement, parameters);
        if sql.len() > CACHED_MAX {
            statement.discard();
        }
        rows
    }

    /// Runs statements until one fails. Returns the result of the last one that has columns.
    ///
    /// # Errors
    /// Those of the statements. The earlier ones keep their effect.
    pub fn script(&self, sql: &str) -> Result<Rows, Error> {
        let (mut last, mut batch) = (Rows::default(), Batch::new(&self.session.sqlite, sql));
        while let Some(mut statement) = batch.next()? {
            let rows = self.run(&mut statement, &[])?;
            if !rows.columns.is_empty() {
                last = rows;
            }
        }
        Ok(last)
    }

    /// Runs statements in a transaction of their own.
    ///
    /// # Errors
    /// Those of the statements, of which none then has an effect. Fails while a transaction is open.
    pub fn batch(&self, statements: &[(String, Vec<Value>)]) -> Result<Vec<Rows>, Error> {
        self.statement("BEGIN", &[])?;
        let sqlite = &self.session.sqlite;
        let ended = || Error::Failed("a batch is one transaction: remove COMMIT and ROLLBACK from it".into());
        self.session.refuses_commit.store(true, Ordering::Relaxed);
        let each = statements.iter().map(|(sql, parameters)| {
            let rows = self.statement(sql, parameters)?;
            self.session.is_in_transaction().then_some(rows).ok_or_else(ended)
        });
        let all: Result<Vec<Rows>, Error> = each.collect();
        self.session.refuses_commit.store(false, Ordering::Relaxed);
        let committed = all.and_then(|all| self.statement("COMMIT", &[]).map(|_| all));
        if self.session.is_in_transaction() {
            sqlite.execute_batch("ROLLBACK")?;
        }
        self.was_open.set(false);
        committed
    }

    fn run(&self, statement: &mut Statement<'_>, parameters: &[Value]) -> Result<Rows, Error> {
        let Session { sqlite, file, .. } = self.session;
        if !file.lock().access()?.outside.goes_on() {
            return Err(Error::Stopped);
        }
        self.count(0)?;
        let (wanted, given) = (statement.parameter_count(), parameters.len());
        if given > wanted {
            return Err(Error::Parameters(format!(
                "the statement has {wanted} parameters, but {given} are given"
            )));
        }
        // Only comments and white space.
        if wanted == 0 && statement.readonly() && statement.expanded_sql().is_none() {
            return Ok(Rows::default());
        }
        (1..)
            .zip(parameters)
            .try_for_each(|(at, value)| values::bind_one(statement, at, value))?;
        let mut rows = Vec::new();
        let mut each = |_: &[String], values: Vec<Value>, bytes: usize| {
            match self.count(bytes + 2 * values.len()) {
                Ok(()) => rows.push(values),
                // Unlike an error from here, this undoes a statement with `RETURNING`.
                Err(_) => sqlite.get_interrupt_handle().interrupt(),
            }
            Ok(())
        };
        let ran = self
            .session
            .written_by(Author::Sqlite, || statement::run(sqlite, statement, &mut each));
        self.count(0)?;
        let ran = ran?;
        self.result_bytes
            .update(|bytes| bytes + ran.columns.iter().map(|name| name.len() + 2).sum::<usize>());
        if !self.was_open.replace(self.session.is_in_transaction()) && self.was_open.get() {
            // The new transaction has written nothing yet, and may outlast the request.
            self.session.hand_over(self.commit);
        }
        let last_insert = (ran.changed > 0).then(|| sqlite.last_insert_rowid());
        Ok(Rows {
            columns: ran.columns,
            rows,
            changed: ran.changed,
            last_insert,
        })
    }

    fn count(&self, bytes: usize) -> Result<(), Error> {
        self.result_bytes.update(|total| total + bytes);
        statement::check_result(self.result_bytes.get(), RESULT_MAX)
    }
}

/// The rules and limits of a session are not those of a turn.
fn explained(error: Error) -> Error {
    match error {
        Error::Denied => Error::Failed(rules::DENIED.into()),
        Error::Full => Error::TooLarge(format!(
            "a transaction adds more than {} MiB, or the temporary tables have that many: write in smaller parts",
            GROWTH_MAX >> 20
        )),
        other => other,
    }
}
