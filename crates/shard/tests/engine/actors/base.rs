//! Actors with an SQL database that run the statements of their callers.

use std::time::Duration;

use clinch::Any;
use serde::{Deserialize, Serialize};

use crate::prelude::*;

pub const SCHEMA: [&str; 2] = [
    "CREATE TABLE t (id INTEGER PRIMARY KEY, a INTEGER UNIQUE, b TEXT)",
    "CREATE TABLE turns (number INTEGER PRIMARY KEY)",
];

/// How a turn ends after its statements.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum End {
    Well,
    Error,
    Panic,
    Timeout,
    /// SQLite commits, and then the state is refused for its size.
    AfterCommit,
}

/// The rows of a statement, or the code of its error.
pub type Rows = Result<Vec<Vec<Any>>, String>;

#[derive(Default, Serialize, Deserialize)]
pub struct Base {
    pub turns: i64,
    ballast: String,
}

fn rows(c: &Ctx<Base>, sql: &str) -> Rows {
    c.sql().query(sql, ()).map_err(|error| error.code().to_owned())
}

#[clinch::actor(name = "base", sql = SCHEMA, state_max = "1KiB", action_timeout = "5s", reentrant)]
impl Base {
    /// Counts the turn in state, KV and a table, and runs the statements. Their errors do not end the turn.
    #[action]
    async fn run(&mut self, c: &Ctx<Self>, statements: Vec<String>, end: End) -> Result<Vec<Rows>> {
        self.turns += 1;
        c.kv().put("turns", &self.turns)?;
        c.sql().execute("INSERT INTO turns VALUES (?)", (self.turns,))?;
        let results = statements.iter().map(|sql| rows(c, sql)).collect();
        match end {
            End::Well => {}
            End::Error => return Err(Error::user("on_purpose", "the turn fails")),
            End::Panic => std::panic::resume_unwind(Box::new("on purpose")),
            End::Timeout => tokio::time::sleep(Duration::from_secs(3600)).await,
            End::AfterCommit => self.ballast = "x".repeat(2000),
        }
        Ok(results)
    }

    #[action]
    fn read(&self, c: &Ctx<Self>, sql: String) -> Result<Vec<Vec<Any>>> {
        c.sql().query(&sql, ())
    }

    /// The number of turns by the state, the KV store and the table.
    #[action]
    fn counts(&self, c: &Ctx<Self>) -> Result<[i64; 3]> {
        let rows = c.sql().query_one("SELECT count(*) FROM turns", ())?;
        Ok([self.turns, c.kv().get("turns")?.unwrap_or_default(), rows])
    }

    /// Inserts a row, and returns the number of rows that it sees, and that a reentrant read sees.
    #[action]
    async fn reenter(&mut self, c: &Ctx<Self>) -> Result<[i64; 2]> {
        self.turns += 1;
        c.sql().execute("INSERT INTO turns VALUES (?)", (self.turns,))?;
        let [.., theirs] = c.me().counts().await?;
        Ok([c.sql().query_one("SELECT count(*) FROM turns", ())?, theirs])
    }

    /// Runs a statement directly, in `try_read` and in `try_update`. Returns the code of each error, or "".
    #[action]
    async fn beside(c: Ctx<Self>, sql: String) -> [String; 3] {
        let (read, update) = (sql.clone(), sql.clone());
        [
            c.sql().execute(&sql, ()),
            c.try_read(move |_, c| c.sql().execute(&read, ())).await,
            c.try_update(move |_, c| c.sql().execute(&update, ())).await,
        ]
        .map(|result| {
            result
                .err()
                .map(|error| error.code().to_owned())
                .unwrap_or_default()
        })
    }
}
