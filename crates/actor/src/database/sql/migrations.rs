//! The [`Schema`] of an actor type: its list of migrations.

use std::sync::Arc;

use clinch_sql::{Error as SqlError, Snapshot};
use clinch_types::{WallMs, hash_128};

use super::{Session, session};
use crate::database::{PAGE, Schema, SqlStatement, TrialError, TrialPages};
use crate::{BoxFuture, Error, Turn};

/// The migrations of an actor type, each with its hash.
pub(crate) struct Migrations {
    list: Vec<(&'static str, i64)>,
    hash: u64,
}

impl Migrations {
    pub(crate) fn new(texts: &[&'static str]) -> Self {
        // Stored hashes: never change how they are made. They ignore the kind and amount of white space, which formatters change.
        let hash_of = |text: &str| {
            hash_128(
                &text
                    .split_ascii_whitespace()
                    .map(str::as_bytes)
                    .collect::<Vec<_>>(),
            ) as i64
        };
        let list: Vec<_> = texts.iter().map(|text| (*text, hash_of(text))).collect();
        let chain =
            |all: u64, (_, hash): &(_, i64)| hash_128(&[&all.to_le_bytes(), &hash.to_le_bytes()]) as u64;
        let hash = list.iter().fold(0, chain);
        Self { list, hash }
    }
}

impl Schema for Migrations {
    fn hash(&self) -> u64 {
        self.hash
    }

    fn migrations(&self) -> &[(&'static str, i64)] {
        &self.list
    }

    fn check(&self) -> Result<(), String> {
        clinch_sql::try_migrations(&self.list).map_err(|error| error.to_string())
    }

    fn try_on(&self, pages: Arc<dyn TrialPages>, bytes_max: usize, now: WallMs) -> Result<(), TrialError> {
        let timed = pages.clone();
        let database = Snapshot {
            count: pages.count(),
            count_max: (bytes_max / PAGE) as u32,
            now_ms: now.0,
            page: Box::new(move |number| pages.page(number)),
            goes_on: Box::new(move || timed.goes_on()),
        };
        clinch_sql::try_migrations_on(database, &self.list).map_err(|error| match error {
            SqlError::Storage(why) => TrialError::Unread(why),
            SqlError::Full => TrialError::Refused(format!(
                "the migrations need more than {bytes_max} bytes (`sql_max`)"
            )),
            error => TrialError::Refused(error.to_string()),
        })
    }

    fn enter(&self, turn: &Turn) {
        *turn.sql.lock() = Some(Box::new(Session::new(turn)));
    }

    fn migrate(&self, turn: &Turn) -> Result<(), Error> {
        session::migrate(turn, &self.list, self.hash)
    }

    fn operate(&self, turn: &Turn, statement: &SqlStatement) -> Result<Vec<u8>, Error> {
        statement.answer(|parameters, each| {
            session::with(turn, |connection| {
                connection.run_all(&statement.sql, parameters, each)
            })
        })
    }

    fn commit(&self, turn: Arc<Turn>) -> BoxFuture<'static, Result<(), Error>> {
        Box::pin(session::commit(turn))
    }

    fn leave(&self, turn: &Turn) {
        turn.sql.lock().take();
    }
}
