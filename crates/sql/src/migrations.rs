//! Brings a database to the end of a list of migrations.
//!
//! Invariant: the table of a database has the hash of each migration that has run in it. They agree with the list as far as both go, and
//! all beyond the list are marked as backward-compatible.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use ciborium::Value;

use crate::{Access, Connection, Error, Outside};

/// The table of the migrations that have run.
pub(crate) const TABLE: &str = "_clinch_migrations";
/// The table of the numbers of those that have the [`MARK`]. It exists once there is one. Earlier releases cannot write [`TABLE`] with a
/// further column.
pub(crate) const COMPATIBLE: &str = "_clinch_compatible_migrations";
/// The beginning of a migration that older code may ignore.
const MARK: &str = "/* clinch:backward-compatible */";

impl Connection {
    /// Runs the migrations that the database does not have. Each is given as its text and a hash of that. Returns whether the database
    /// has exactly these now, and no later ones.
    ///
    /// # Errors
    /// When one fails, when one that has run is edited, or when one has run that the list lacks and that is not backward-compatible.
    pub fn migrate(&mut self, migrations: &[(&str, i64)]) -> Result<bool, Error> {
        self.own(&format!(
            "CREATE TABLE IF NOT EXISTS {TABLE} (number INTEGER PRIMARY KEY, hash INTEGER NOT NULL)"
        ))?;
        let done = self.column(&format!("SELECT hash FROM {TABLE} ORDER BY number"))?;
        if done.len() > migrations.len() {
            self.check_ignorable(migrations.len(), done.len())?;
        }
        for (number, (sql, hash)) in (1..).zip(migrations) {
            match done.get(number - 1) {
                Some(known) if *known == Value::from(*hash) => continue,
                Some(_) => {
                    return Err(Error::Migration(format!(
                        "{} differs from the one that has run in this database: restore its text, and add the change to the end of the list",
                        name(number, sql)
                    )));
                }
                None => {}
            }
            self.run_all(sql, &Value::Null, &mut |_, _, _| Ok(()))
                .and_then(|_| self.turn_on_foreign_keys())
                .map_err(|error| blame(&name(number, sql), error))?;
            self.own(&format!("INSERT INTO {TABLE} VALUES ({number}, {hash})"))?;
            if is_marked(sql) {
                self.own(&format!(
                    "CREATE TABLE IF NOT EXISTS {COMPATIBLE} (number INTEGER PRIMARY KEY); INSERT INTO {COMPATIBLE} VALUES ({number})"
                ))?;
            }
        }
        // Not earlier: the rebuild of a table may consist of several migrations.
        self.check_foreign_keys().map_err(|error| {
            blame(
                &format!("the check of foreign keys after migration {}", migrations.len()),
                error,
            )
        })?;
        Ok(done.len() <= migrations.len())
    }

    /// Checks that code which has `known` migrations may ignore the others.
    fn check_ignorable(&mut self, known: usize, done: usize) -> Result<(), Error> {
        let table = self.column(&format!(
            "SELECT 1 FROM sqlite_schema WHERE name = '{COMPATIBLE}'"
        ))?;
        let marked = match table.is_empty() {
            true => Vec::new(),
            false => self.column(&format!("SELECT number FROM {COMPATIBLE}"))?,
        };
        match (known + 1..=done).rfind(|number| !marked.contains(&Value::from(*number as u64))) {
            None => Ok(()),
            Some(needed) => Err(Error::Migration(format!(
                "the database has run {done} migrations, and this node's code knows {known}. Migration {needed} is not marked as \
                 backward-compatible: run the newer code, or add the migrations up to that one to this code"
            ))),
        }
    }

    fn column(&mut self, select: &str) -> Result<Vec<Value>, Error> {
        let mut values = Vec::new();
        self.run_all(select, &Value::Null, &mut |_, row, _| {
            values.extend(row);
            Ok(())
        })?;
        Ok(values)
    }
}

fn is_marked(sql: &str) -> bool {
    sql.trim_start().starts_with(MARK)
}

fn name(number: usize, sql: &str) -> String {
    let start: String = sql
        .trim()
        .trim_start_matches(MARK)
        .trim()
        .chars()
        .take(60)
        .collect();
    format!("migration {number} ({start:?})")
}

fn blame(what: &str, error: Error) -> Error {
    match error {
        Error::Stopped => Error::Migration(format!("{what} ran longer than `migrate_timeout`")),
        Error::Full | Error::Storage(_) => error,
        Error::Constraint(_) => Error::Migration(format!(
            "{what} fails: {error}. Correct this actor's rows with `clinch actors sql --write`"
        )),
        error => Error::Migration(format!("{what} fails: {error}")),
    }
}

/// Runs migrations in an empty database, and drops it.
///
/// # Errors
/// Names the migration that fails, or whose mark is misspelt.
pub fn try_migrations(migrations: &[(&str, i64)]) -> Result<(), Error> {
    for (number, (sql, _)) in (1..).zip(migrations) {
        let packed = sql.split_whitespace().collect::<String>().to_ascii_lowercase();
        if packed.contains("clinch:backward") && !is_marked(sql) {
            return Err(Error::Migration(format!(
                "{} must begin with exactly `{MARK}` to be marked",
                name(number, sql)
            )));
        }
    }
    let questions = AtomicU32::new(0);
    let empty = Snapshot {
        page: Box::new(|number| Err(format!("an empty database has no page {number}"))),
        // Ends an endless migration after some seconds.
        goes_on: Box::new(move || questions.fetch_add(1, Ordering::Relaxed) < 1_000_000),
        count: 0,
        count_max: u32::MAX - 1,
        now_ms: 0,
    };
    try_migrations_on(empty, migrations)
}

/// Runs migrations on top of a database, and drops their changes.
///
/// # Errors
/// As [`Connection::migrate`]. [`Error::Storage`] says nothing about the migrations.
pub fn try_migrations_on(database: Snapshot, migrations: &[(&str, i64)]) -> Result<(), Error> {
    let mut connection = Connection::open(Access {
        count: database.count,
        count_max: database.count_max,
        now_ms: database.now_ms,
        may_write: true,
        outside: Arc::new(Trial(database, AtomicU32::new(1))),
    })?;
    connection.migrate(migrations)?;
    connection.finish().map(drop)
}

/// A database on which migrations are tried.
pub struct Snapshot {
    /// As [`Outside::page`].
    pub page: Box<dyn Fn(u32) -> Result<Vec<u8>, String> + Send + Sync>,
    /// As [`Outside::goes_on`].
    pub goes_on: Box<dyn Fn() -> bool + Send + Sync>,
    /// As [`Access::count`].
    pub count: u32,
    /// As [`Access::count_max`].
    pub count_max: u32,
    /// As [`Access::now_ms`].
    pub now_ms: u64,
}

/// A snapshot, and a counter for its random numbers.
struct Trial(Snapshot, AtomicU32);

impl Outside for Trial {
    fn page(&self, number: u32) -> Result<Vec<u8>, Error> {
        (self.0.page)(number).map_err(Error::Storage)
    }

    fn goes_on(&self) -> bool {
        (self.0.goes_on)()
    }

    fn random(&self) -> u128 {
        u128::from(self.1.fetch_add(1, Ordering::Relaxed))
            .wrapping_mul(0x9e37_79b9_7f4a_7c15_f39c_c060_5ced_c835)
    }
}
