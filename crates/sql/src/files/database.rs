//! Statements and migrations in a file that has the database of an actor.

use std::fs::File;
use std::os::unix::fs::FileExt as _;
use std::path::Path;

use ciborium::Value;
use fallible_iterator::FallibleIterator as _;
use rusqlite::{Batch, Connection};

use super::{Source, dump, failed};
use crate::migrations::{COMPATIBLE, TABLE};
use crate::versions::{has_table, set_authorizer};
use crate::{EachRow, Error, PAGE, Ran, Snapshot, statement, values};

/// The table in which Drizzle notes the migrations of a TypeScript actor.
const DRIZZLE: &str = "__drizzle_migrations";

/// Runs statements as one transaction. Returns the result of the last one, with the changes of all.
///
/// # Errors
/// Those of the statements and of `each`.
pub fn run(file: &Path, sql: &str, parameters: &Value, each: EachRow<'_>) -> Result<Ran, Error> {
    let mut sqlite = Connection::open(file)?;
    sqlite.execute_batch("PRAGMA journal_mode = MEMORY; PRAGMA synchronous = OFF; BEGIN")?;
    set_authorizer(&mut sqlite, Some(dump::authorize))?;
    let (mut all, mut batch) = (Ran::default(), Batch::new(&sqlite, sql));
    while let Some(mut next) = batch.next()? {
        if next.parameter_count() > 0 {
            values::bind(&mut next, parameters)?;
        }
        let ran = statement::run(&sqlite, &mut next, each)?;
        all = Ran {
            changed: all.changed + ran.changed,
            ..ran
        };
    }
    sqlite.execute_batch("COMMIT")?;
    Ok(all)
}

/// Runs the migrations that the database lacks as its actor would, and drops their changes.
///
/// # Errors
/// Why the actor would not wake.
pub fn try_migrations(file: &Path, migrations: &[(String, i64)], now_ms: u64) -> Result<(), Error> {
    let file = File::open(file).map_err(failed)?;
    let database = Snapshot {
        count: (file.metadata().map_err(failed)?.len() / PAGE as u64) as u32,
        count_max: u32::MAX - 1,
        now_ms,
        goes_on: Box::new(|| true),
        page: Box::new(move |number| {
            let mut page = vec![0; PAGE];
            file.read_exact_at(&mut page, u64::from(number - 1) * PAGE as u64)
                .map_err(|error| error.to_string())?;
            Ok(page)
        }),
    };
    crate::try_migrations_on(
        database,
        &Vec::from_iter(migrations.iter().map(|(text, hash)| (&**text, *hash))),
    )
}

/// `None` if the table is missing.
fn numbers(sqlite: &Connection, column: &str, table: &str) -> Result<Option<Vec<i64>>, Error> {
    if !has_table(sqlite, table)? {
        return Ok(None);
    }
    let mut query = sqlite.prepare(&format!("SELECT {column} FROM {table} ORDER BY _rowid_"))?;
    Ok(Some(
        query.query_map((), |row| row.get(0))?.collect::<Result<_, _>>()?,
    ))
}

impl Source {
    /// Brings a copy of the source to the migrations of the database in a file. Returns how many have run. A source that names no
    /// migrations is taken as it is.
    ///
    /// # Errors
    /// When it has run other migrations, or one fails.
    pub fn migrate_for(&mut self, file: &Path, migrations: &[(String, i64)]) -> Result<usize, Error> {
        let target = Connection::open(file)?;
        if let (Some(theirs), Some(own)) = (
            numbers(&self.sqlite, "1", DRIZZLE)?,
            numbers(&target, "1", DRIZZLE)?,
        ) && theirs.len() != own.len()
            && !theirs.is_empty()
        {
            return Err(failed(format!(
                "it has run {} migrations of Drizzle, and the actor {}: bring both to the same one first",
                theirs.len(),
                own.len()
            )));
        }
        let (Some(theirs), Some(own)) = (
            numbers(&self.sqlite, "hash", TABLE)?,
            numbers(&target, "hash", TABLE)?,
        ) else {
            return Ok(0);
        };
        // The export of another type of actor.
        if !self.shares_table_with(&target)? && theirs.first() != own.first() || theirs.is_empty() {
            return Ok(0);
        }
        let marked = numbers(&self.sqlite, "number", COMPATIBLE)?.unwrap_or_default();
        let fits = |(index, hash): (usize, &i64)| {
            own.get(index)
                .map_or(marked.contains(&(index as i64 + 1)), |own| own == hash)
        };
        if let Some(index) = theirs.iter().enumerate().position(|one| !fits(one)) {
            return Err(failed(format!(
                "it has run a migration {} that the actor has not: deploy the code that has written it and let the actor wake once, or drop its table {TABLE} to take the rows as they are",
                index + 1
            )));
        }
        if theirs.len() >= own.len() {
            return Ok(0);
        }
        let copy = tempfile::NamedTempFile::new().map_err(failed)?.into_temp_path();
        self.sqlite.execute_batch("COMMIT")?;
        self.sqlite.execute("VACUUM INTO ?", [copy.to_string_lossy()])?;
        (self.sqlite, self.copy) = (Connection::open(&copy)?, Some(copy));
        for (index, hash) in own.iter().enumerate().skip(theirs.len()) {
            let (number, known) = (
                index + 1,
                migrations.get(index).filter(|(_, known)| known == hash),
            );
            let (text, _) = known.ok_or_else(|| {
                failed(format!(
                    "it lacks migration {number}, and the cluster has not told its text: upgrade all nodes"
                ))
            })?;
            let ran = self.sqlite.execute_batch(&format!(
                "PRAGMA foreign_keys = ON; {text}\n; INSERT INTO {TABLE} VALUES ({number}, {hash})"
            ));
            ran.map_err(|error| {
                failed(format!(
                    "it lacks migration {number}, which fails on its rows: {error}"
                ))
            })?;
        }
        self.sqlite.execute_batch("BEGIN")?;
        Ok(own.len() - theirs.len())
    }
}
