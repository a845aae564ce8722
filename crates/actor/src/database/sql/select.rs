//! Runs the SQL of a search on stored pages, on this thread and outside of a turn.
//!
//! Invariant: it ends within the limits of one actor, whatever the statement and the pages are.
//! Not here: reading the pages at one moment (`clinch-shard`).

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};

use ciborium::Value;
use clinch_sql::{Access, Connection, Error as SqlError, Outside, PAGE};
use clinch_types::find::{Argument, NOT_REPEATABLE, Query, SHOWN_MAX, invalid};
use clinch_types::{ActorError, WallMs};
use parking_lot::Mutex;

use super::GROUP;
use crate::Error;
use crate::database::distinct;
use crate::stored::{Selected, StoredPages, Surroundings};

/// Bytes of the pages that a statement may read.
const READ_MAX: usize = 16 << 20;
/// Thousands of instructions that it may run.
const STEPS_MAX: u32 = 10_000;

/// Prepares the SQL of a query without a database, so that a mistake fails the search, and not each actor.
pub fn check_sql(query: &Query) -> Result<(), ActorError> {
    let no_pages = StoredPages {
        count: 0,
        page: Box::new(|_| Ok(Vec::new())),
    };
    let no_time = Surroundings {
        now: WallMs(0),
        random: Box::new(|| 0),
        goes_on: Box::new(|| false),
    };
    match run(query, &Limited::new(no_pages, no_time)) {
        Ok(_) | Err(SqlError::Stopped) => Ok(()),
        Err(SqlError::Failed(text)) if text.starts_with("no such table") => Ok(()),
        Err(_) if query.sql.is_none() => Ok(()),
        Err(error) => Err(invalid(format!("the SQL cannot run: {error}"))),
    }
}

/// The rows of the SQL of a query in one database. Only the first one if the query counts.
pub fn select(query: &Query, pages: StoredPages, around: Surroundings) -> Result<Selected, Error> {
    let limited = Limited::new(pages, around);
    run(query, &limited).map_err(|error| {
        let message = match &error {
            SqlError::Stopped if limited.steps.load(Ordering::Relaxed) > STEPS_MAX => format!(
                "the SQL needs more than {} million instructions: narrow it, or add an index",
                STEPS_MAX / 1000
            ),
            SqlError::Failed(text)
                if text.starts_with("no such table") || text.starts_with("no such column") =>
            {
                format!("{text}: check the spelling, or call the actor so that it runs its migrations")
            }
            other => other.to_string(),
        };
        Error::new(GROUP, error.code(), message)
    })
}

fn run(query: &Query, limited: &Arc<Limited>) -> Result<Selected, SqlError> {
    let value = |argument: &Argument| match argument {
        Argument::Blob(bytes) => Ok(Value::Bytes(bytes.clone())),
        other => Value::serialized(other).map_err(|error| SqlError::Parameters(error.to_string())),
    };
    let arguments = Value::Array(query.args.iter().map(value).collect::<Result<_, _>>()?);
    let mut connection = Connection::open(Access {
        outside: limited.clone(),
        count: limited.pages.count,
        count_max: limited.pages.count,
        now_ms: limited.around.now.0,
        may_write: false,
    })?;
    connection.limit_searches()?;
    let (mut names, mut rows, mut total) = (Vec::new(), Vec::<Vec<Value>>::new(), 0);
    let mut each = |columns: &[String], values: Vec<Value>, bytes: usize| {
        if rows.is_empty() {
            names = distinct(columns.to_vec());
        }
        rows.push(values);
        total += bytes + columns.iter().map(String::len).sum::<usize>();
        if query.count {
            return Err(SqlError::Stopped);
        }
        if total > SHOWN_MAX {
            return Err(SqlError::TooLarge(format!(
                "its rows have more than {} KiB: select fewer, with WHERE and LIMIT",
                SHOWN_MAX >> 10
            )));
        }
        Ok(())
    };
    let ran = connection.run(query.sql.as_deref().unwrap_or_default(), &arguments, &mut each);
    // The text does not show what views, arguments and stored values ask for.
    if query.is_repeatable && (connection.has_read_time() || limited.has_drawn.load(Ordering::Relaxed)) {
        return Err(SqlError::Failed(format!("the SQL {NOT_REPEATABLE}")));
    }
    match ran {
        Err(SqlError::Stopped) if query.count && !rows.is_empty() => Ok((names, rows)),
        ran => ran.map(|_| (names, rows)),
    }
}

/// Counts what a statement uses.
struct Limited {
    pages: StoredPages,
    around: Surroundings,
    /// The numbers of the pages that it has read.
    read: Mutex<BTreeSet<u32>>,
    steps: AtomicU32,
    has_drawn: AtomicBool,
}

impl Limited {
    fn new(pages: StoredPages, around: Surroundings) -> Arc<Self> {
        Arc::new(Self {
            pages,
            around,
            read: Mutex::default(),
            steps: AtomicU32::new(0),
            has_drawn: AtomicBool::new(false),
        })
    }
}

impl Outside for Limited {
    fn page(&self, number: u32) -> Result<Vec<u8>, SqlError> {
        let mut read = self.read.lock();
        read.insert(number);
        if read.len() > READ_MAX / PAGE {
            return Err(SqlError::TooLarge(format!(
                "the SQL reads more than {} MiB of its database: narrow it, or add an index",
                READ_MAX >> 20
            )));
        }
        (self.pages.page)(number).map_err(|error| {
            let cause = error.internal_cause();
            SqlError::Storage(cause.map_or_else(|| error.message().to_owned(), ToString::to_string))
        })
    }

    fn goes_on(&self) -> bool {
        self.steps.fetch_add(1, Ordering::Relaxed) <= STEPS_MAX && (self.around.goes_on)()
    }

    fn random(&self) -> u128 {
        self.has_drawn.store(true, Ordering::Relaxed);
        (self.around.random)()
    }
}
