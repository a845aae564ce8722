//! `clinch actors find --follow --into`: the sink, which keeps a table in PostgreSQL current.
//!
//! Invariant: the sink keeps no cursor of its own. After each failure, it goes on from the one beside the table.

mod address;
mod batch;
mod table;

use std::time::Duration;

use clinch_types::find::Query;
use clinch_types::text::visible;
use serde_json::json;
use tokio::time::Instant;

use self::address::{Address, first_failure};
use self::batch::Batch;
use self::table::Table;
use super::Search;
use super::follow::{AGAIN, Pages};
use crate::exit::{Failure, Outcome};
use crate::terminal::say;

/// A page only vouches for the time when it was asked for. After one that took longer than this, the next one does not wait.
const FRESH: Duration = Duration::from_secs(1);
/// The beginnings of the codes of errors that pass: connections, standbys, timeouts, deadlocks, space, locks, shutdowns and disks.
const PASSING: [&str; 8] = ["08", "25006", "25P03", "40", "53", "55P03", "57", "58"];

/// Why a connection is given up.
enum Stop {
    /// Another one may succeed.
    Away(String),
    Failed(Failure),
}

impl From<tokio_postgres::Error> for Stop {
    fn from(error: tokio_postgres::Error) -> Self {
        let Some(refusal) = error.as_db_error() else {
            return Self::Away(format!("{:#}", anyhow::Error::new(error)));
        };
        // Without the detail, which may quote a row.
        let (code, text) = (refusal.code().code(), visible(refusal.message()));
        if PASSING.iter().any(|start| code.starts_with(start)) {
            return Self::Away(text.into_owned());
        }
        failed(format!("PostgreSQL says: {text} ({code})"))
    }
}

fn failed(text: impl Into<String>) -> Stop {
    Stop::Failed(Failure::failed(text))
}

struct Sink<'a> {
    search: &'a Search,
    query: Query,
    /// What some actor must have before the query gets a table.
    required: Query,
    pages: Pages,
    /// Whether the stored cursor must still be replaced.
    restart: bool,
    /// Before that, a server that is away is a wrong address.
    has_connected: bool,
    /// Whether the table has been seen with this query.
    has_table: bool,
    /// What has been said about PostgreSQL since the last page.
    delay: String,
}

pub(super) async fn run(
    search: &Search,
    query: Query,
    required: Query,
    into: &str,
    restart: bool,
) -> Outcome {
    let (name, address) = (table::name_in(into)?, Address::of_this_process()?);
    let mut sink = Sink {
        search,
        pages: Pages::new(search, &query)?,
        query,
        required,
        restart,
        has_connected: false,
        has_table: false,
        delay: String::new(),
    };
    let Failure { kind, error } = loop {
        let Err(stop) = sink.connect(&address, name).await;
        match stop {
            Stop::Failed(failure) => break failure,
            Stop::Away(why) if !sink.has_connected => break first_failure(&why),
            Stop::Away(why) if why == sink.delay => {}
            Stop::Away(why) => {
                say(&format!(
                    "warning: the table {into:?} waits for PostgreSQL: {why}"
                ));
                sink.delay = why;
            }
        }
        tokio::time::sleep(AGAIN).await;
    };
    let error = error.context(format!("the table {into:?} is left as it is"));
    Err(Failure { kind, error })
}

impl Sink<'_> {
    /// Writes pages for as long as one connection lasts.
    async fn connect(&mut self, address: &Address, name: (&str, &str)) -> Result<!, Stop> {
        let client = address.connect().await?;
        let table = Table::locate(client, name, json!(self.query).to_string()).await?;
        self.has_connected = true;
        loop {
            Box::pin(self.write_pages(&table)).await?;
            tokio::time::sleep(AGAIN).await;
        }
    }

    /// Goes on from the stored cursor, until another sink has been faster.
    async fn write_pages(&mut self, table: &Table) -> Result<(), Stop> {
        let stored = table.cursor().await?;
        let is_new = !matches!(stored, Some((_, true)));
        let mut expected = match stored {
            None => None,
            Some((_, false)) if self.has_table => {
                let text = "a command with another query has taken it over: give each query its own table with --into";
                return Err(failed(text));
            }
            Some(_) if self.restart => Some(String::new()),
            Some((cursor, has_this_query)) => {
                self.has_table = has_this_query;
                Some(cursor)
            }
        };
        // A misspelt type or path must not empty the table.
        if let Some(name) = self.query.name.as_ref().filter(|_| !self.has_table) {
            self.search.check_type(name).await.map_err(Stop::Failed)?;
            if is_new {
                self.search
                    .check_feed(&self.required)
                    .await
                    .map_err(Stop::Failed)?;
            }
        }
        let mut waits = false;
        loop {
            let asked = Instant::now();
            let page = self.pages.after(expected.as_deref(), waits).await;
            let page = page.map_err(|error| Stop::Failed(error.into()))?;
            waits = asked.elapsed() < FRESH;
            let batch = Batch::of(page.changes, &self.query);
            let current = page.current.then_some(asked);
            if !table
                .write(expected.as_deref(), &batch, &page.cursor, current)
                .await?
            {
                return Ok(());
            }
            (self.restart, self.has_table) = (false, true);
            self.delay.clear();
            expected = Some(page.cursor);
        }
    }
}
