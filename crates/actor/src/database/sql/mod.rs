//! `c.sql()`: statements on the SQLite database of an actor.
//!
//! Not here: the transaction of a turn (`session`), the SQL of a search (`select`), what a node asks for (`migrations`).

mod migrations;
mod operator;
mod outside;
mod select;
mod session;

use clinch_sql::{Error as SqlError, check_result};
use serde::Serialize;
use serde::de::DeserializeOwned;

pub(crate) use self::migrations::Migrations;
pub use self::select::{check_sql, select};
pub(crate) use self::session::Session;
use super::parameters::value_of;
use super::read_row;
use crate::{Ctx, Error, Turn};

/// The group of the errors of SQL.
const GROUP: &str = "sql";
/// Most bytes of the rows that one statement returns.
const RESULT_MAX: usize = 16 << 20;

/// The SQLite database of an actor. All statements of a turn are one transaction, which commits with the turn.
///
/// Parameters are a tuple for `?`, a struct or map for `:name`, or `()` for none. A row is read as a struct by the names of its columns,
/// as a tuple, or as its only value.
///
/// ```
/// # extern crate clinch_actor as clinch;
/// # use clinch::{Ctx, Result};
/// # #[derive(Default, serde::Serialize, serde::Deserialize)]
/// # struct Tenant;
/// const SCHEMA: &[&str] = &["CREATE TABLE invoices (id INTEGER PRIMARY KEY, city TEXT)"];
///
/// #[clinch::actor(sql = SCHEMA)]
/// impl Tenant {
///     #[action]
///     fn add(&mut self, c: &Ctx<Self>, city: String) -> Result<u64> {
///         c.sql().execute("INSERT INTO invoices (city) VALUES (?)", (&city,))?;
///         c.sql().query_one("SELECT count(*) FROM invoices WHERE city = ?", (&city,))
///     }
/// }
/// # fn main() {}
/// ```
#[derive(Clone, Copy)]
pub struct Sql<'a> {
    turn: &'a Turn,
}

impl<A> Ctx<A> {
    /// The actor's SQLite database. The type needs `#[clinch::actor(sql = MIGRATIONS)]`.
    pub fn sql(&self) -> Sql<'_> {
        Sql { turn: self.turn() }
    }
}

impl Sql<'_> {
    /// Runs one statement. Returns the number of rows that it has inserted, changed or deleted.
    ///
    /// # Errors
    /// An error of the group `sql`, such as `sql.constraint`. `actor.read_only` for a statement that writes in a turn that reads.
    pub fn execute(&self, sql: &str, parameters: impl Serialize) -> Result<u64, Error> {
        let parameters = value_of(&parameters)?;
        let ran = session::with(self.turn, |connection| {
            connection.run(sql, &parameters, &mut |_, _, _| Ok(()))
        });
        Ok(ran?.changed)
    }

    /// Runs one statement, and returns its rows.
    ///
    /// # Errors
    /// As [`Sql::execute`]. `sql.invalid_row` when a row does not fit `T`, and `sql.too_large` for more than 16 MiB.
    pub fn query<T: DeserializeOwned>(&self, sql: &str, parameters: impl Serialize) -> Result<Vec<T>, Error> {
        let (parameters, mut found, mut total) = (value_of(&parameters)?, Vec::new(), 0);
        let mut each = |columns: &[String], values, bytes| {
            total += bytes;
            check_result(total, RESULT_MAX)?;
            found.push(read_row(columns, values).map_err(SqlError::Row)?);
            Ok(())
        };
        session::with(self.turn, |connection| {
            connection.run(sql, &parameters, &mut each)
        })?;
        Ok(found)
    }

    /// As [`Sql::query`], for a statement that returns one row or none.
    ///
    /// # Errors
    /// As [`Sql::query`]. `sql.invalid_row` for more than one row.
    pub fn query_optional<T: DeserializeOwned>(
        &self,
        sql: &str,
        parameters: impl Serialize,
    ) -> Result<Option<T>, Error> {
        let (parameters, mut found) = (value_of(&parameters)?, None);
        let mut each = |columns: &[String], values, _| match found
            .replace(read_row(columns, values).map_err(SqlError::Row)?)
        {
            None => Ok(()),
            Some(_) => Err(SqlError::Row(
                "the statement returns more than one row: add LIMIT 1, or use `query`".into(),
            )),
        };
        session::with(self.turn, |connection| {
            connection.run(sql, &parameters, &mut each)
        })?;
        Ok(found)
    }

    /// As [`Sql::query`], for a statement that returns exactly one row.
    ///
    /// # Errors
    /// As [`Sql::query_optional`]. `sql.no_row` without a row.
    pub fn query_one<T: DeserializeOwned>(&self, sql: &str, parameters: impl Serialize) -> Result<T, Error> {
        let row = self.query_optional(sql, parameters)?;
        row.ok_or_else(|| Error::new(GROUP, "no_row", "the statement returns no row"))
    }

    /// Runs several statements without parameters, until one fails. Returns the number of rows that they have changed.
    ///
    /// # Errors
    /// As [`Sql::execute`].
    pub fn batch(&self, sql: &str) -> Result<u64, Error> {
        let none = ciborium::Value::Null;
        let ran = session::with(self.turn, |connection| {
            connection.run_all(sql, &none, &mut |_, _, _| Ok(()))
        });
        Ok(ran?.changed)
    }

    /// The rowid of the row that this turn has last inserted, or 0 if it has inserted none.
    ///
    /// # Errors
    /// Where the turn may not use SQL.
    pub fn last_insert_id(&self) -> Result<i64, Error> {
        session::with(self.turn, |connection| Ok(connection.last_insert_id()))
    }
}
