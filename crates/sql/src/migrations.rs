//! Brings a database to the end of a list of migrations.
//!
//! Invariant: the table of a database has the hash of each migration that has run in it. They must be the start of the list.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use ciborium::Value;

use crate::{Access, Connection, Error, Outside};

/// The table of the migrations that have run.
pub(crate) const TABLE: &str = "_clinch_migrations";

impl Connection {
    /// Runs the migrations that the database does not have. Each is given as its text and a hash of that.
    ///
    /// # Errors
    /// When one fails, when one that has run is edited, or when more have run than the list has.
    pub fn migrate(&mut self, migrations: &[(&str, i64)]) -> Result<(), Error> {
        self.own(&format!(
            "CREATE TABLE IF NOT EXISTS {TABLE} (number INTEGER PRIMARY KEY, hash INTEGER NOT NULL)"
        ))?;
        let (select, mut done) = (format!("SELECT hash FROM {TABLE} ORDER BY number"), Vec::new());
        self.run_all(&select, &Value::Null, &mut |_, row, _| {
            done.extend(row);
            Ok(())
        })?;
        if done.len() > migrations.len() {
            return Err(Error::Migration(format!(
                "the database has run {} migrations, and this node's code knows {}: run the newer code",
                done.len(),
                migrations.len()
            )));
        }
        for (at, (sql, hash)) in migrations.iter().enumerate() {
            let name = || {
                format!(
                    "migration {} ({:?})",
                    at + 1,
                    sql.trim().chars().take(60).collect::<String>()
                )
            };
            match done.get(at) {
                Some(known) if *known == Value::from(*hash) => continue,
                Some(_) => {
                    return Err(Error::Migration(format!(
                        "{} differs from the one that has run in this database: restore its text, and add the change to the end of the list",
                        name()
                    )));
                }
                None => {}
            }
            let ran = self.run_all(sql, &Value::Null, &mut |_, _, _| Ok(()));
            ran.map_err(|error| match error {
                Error::Stopped => Error::Migration(format!("{} ran longer than `migrate_timeout`", name())),
                Error::Full | Error::Storage(_) => error,
                Error::Constraint(_) => Error::Migration(format!(
                    "{} fails: {error}. Correct this actor's rows with `clinch actors sql --write`",
                    name()
                )),
                error => Error::Migration(format!("{} fails: {error}", name())),
            })?;
            self.own(&format!("INSERT INTO {TABLE} VALUES ({}, {hash})", at + 1))?;
        }
        Ok(())
    }
}

/// Runs migrations in an empty database, and drops it.
///
/// # Errors
/// Names the migration that fails.
pub fn try_migrations(migrations: &[(&str, i64)]) -> Result<(), Error> {
    let mut connection = Connection::open(Access {
        outside: Arc::new(Empty::default()),
        count: 0,
        count_max: u32::MAX - 1,
        now_ms: 0,
        may_write: true,
    })?;
    connection.migrate(migrations)?;
    connection.finish().map(drop)
}

/// A database without pages. It counts the questions that it gets.
#[derive(Default)]
struct Empty(AtomicU32);

impl Outside for Empty {
    fn page(&self, number: u32) -> Result<Vec<u8>, Error> {
        Err(Error::Storage(format!("an empty database has no page {number}")))
    }

    /// Ends an endless migration after some seconds.
    fn goes_on(&self) -> bool {
        self.0.fetch_add(1, Ordering::Relaxed) < 1_000_000
    }

    fn random(&self) -> u128 {
        u128::from(self.0.fetch_add(1, Ordering::Relaxed))
            .wrapping_mul(0x9e37_79b9_7f4a_7c15_f39c_c060_5ced_c835)
    }
}
