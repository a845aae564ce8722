//! `clinch actors find --follow`: the pages of `POST /actors/follow`, as lines of JSON.
//!
//! Invariant: a cursor is stored only after its page is written.

use std::io::{self, ErrorKind, Write as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Context as _;
use clinch_client::{HttpClient, percent_encode};
use clinch_types::feed::FeedPage;
use clinch_types::find::{Found, Query};
use clinch_types::text::visible;
use clinch_types::{ActorError, group, http_status};
use serde_json::{Value, json};

use super::Search;
use crate::exit::{Failure, Outcome};
use crate::terminal::say;

/// The pause before a server is asked again.
pub(super) const AGAIN: Duration = Duration::from_secs(1);

/// The arguments of a feed. Each has the conflicts: clap does not ask for a required flag that would conflict.
#[derive(Debug, clap::Args)]
#[group(conflicts_with_all = ["count", "limit", "from", "at", "sends"])]
pub(super) struct Follow {
    /// Print all matches and then their changes, as lines of JSON, until it is stopped
    #[arg(long)]
    pub(super) follow: bool,
    /// Go on at the cursor in this file, and store each new one there
    #[arg(long, value_name = "FILE", requires = "follow", conflicts_with = "into")]
    cursor_file: Option<PathBuf>,
    /// Keep this table current, in the PostgreSQL database of the variable CLINCH_POSTGRES_URL
    #[arg(long, value_name = "TABLE", requires = "follow")]
    into: Option<String>,
    /// Ignore the stored cursor, and replace all rows
    #[arg(long, requires = "follow")]
    restart: bool,
}

/// Asks a gateway for the pages of a feed.
pub(super) struct Pages {
    client: HttpClient,
    path: String,
    body: Value,
    /// Whether a page has arrived. Before that, a gateway that is away is a wrong address.
    has_begun: bool,
    /// What has last been said about a delay.
    delay: String,
}

impl Pages {
    pub(super) fn new(search: &Search, query: Query) -> Outcome<Self> {
        let query = Query {
            limit: None,
            is_repeatable: true,
            ..query
        };
        query.parse().map_err(|error| Failure::usage(error.message))?;
        Ok(Self {
            client: search.remote.client()?,
            path: format!("/actors/follow?namespace={}", percent_encode(&search.namespace)),
            body: json!(query),
            has_begun: false,
            delay: String::new(),
        })
    }

    /// The page after a cursor, which `waits` for a change. It always waits for a gateway that has gone away, and says on stderr what
    /// delays the feed.
    pub(super) async fn after(
        &mut self,
        cursor: Option<&str>,
        waits: bool,
    ) -> Result<FeedPage<Found<Value>>, ActorError> {
        self.body["cursor"] = json!(cursor);
        // The first page says at once how far the consumer is.
        let path = format!("{}&wait={}", self.path, waits && self.has_begun);
        loop {
            let error = match self.client.post_bytes(&path, self.body.to_string().into()).await {
                Ok(bytes) => return self.read(&bytes),
                Err(error) => error,
            };
            if !self.has_begun || !matches!(http_status(&error.group, &error.code), 429 | 502..=504) {
                return Err(error);
            }
            self.note_delay(error.code.clone(), &format!("its gateway: {error}"));
            tokio::time::sleep(AGAIN).await;
        }
    }

    fn read(&mut self, bytes: &[u8]) -> Result<FeedPage<Found<Value>>, ActorError> {
        let page: FeedPage<Found<Value>> = serde_json::from_slice(bytes).map_err(|error| {
            let text = format!("a page cannot be read ({error}): use the program that its node runs");
            ActorError::new(group::MESSAGE, "malformed", text)
        })?;
        let shards = Vec::from_iter(page.unavailable.iter().map(|away| away.shard.to_string())).join(", ");
        let reason = page.unavailable.first().map_or("", |away| away.reason.as_str());
        self.note_delay(shards.clone(), &format!("shard {shards}: {reason}"));
        self.has_begun = true;
        Ok(page)
    }

    fn note_delay(&mut self, delay: String, text: &str) {
        if !delay.is_empty() && delay != self.delay {
            say(&visible(&format!("warning: the feed waits for {text}")));
        }
        self.delay = delay;
    }
}

impl Follow {
    pub(super) async fn run(&self, search: &Search, query: Query) -> Outcome {
        if let Some(table) = &self.into {
            #[cfg(feature = "postgres")]
            return Box::pin(super::postgres::run(search, query, table, self.restart)).await;
            #[cfg(not(feature = "postgres"))]
            return Err(Failure::usage(format!(
                "this program cannot write the table {table:?}: build it with the feature `postgres` of the crate clinch"
            )));
        }
        let name = query.name.clone().unwrap_or_default();
        let mut pages = Pages::new(search, query)?;
        let mut cursor = match self.cursor_file.as_deref().filter(|_| !self.restart) {
            Some(file) => load(file).with_context(|| format!("{} cannot be read", file.display()))?,
            None => None,
        };
        if cursor.is_none() {
            search.check_type(&name).await?;
        }
        loop {
            let page = pages.after(cursor.as_deref(), true).await?;
            match write(&page) {
                Err(error) if error.kind() == ErrorKind::BrokenPipe => return Ok(()),
                written => written?,
            }
            if let Some(file) = &self.cursor_file {
                store(file, &page.cursor).with_context(|| format!("{} cannot be written", file.display()))?;
            }
            cursor = Some(page.cursor);
        }
    }
}

/// Writes a line for each change, and one that ends the page.
fn write(page: &FeedPage<Found<Value>>) -> io::Result<()> {
    let mut out = io::BufWriter::new(io::stdout().lock());
    for change in &page.changes {
        writeln!(out, "{}", visible(&serde_json::to_string(change)?))?;
    }
    let end = json!({ "op": "page", "cursor": page.cursor, "current": page.current });
    writeln!(out, "{end}")?;
    out.flush()
}

fn load(file: &Path) -> io::Result<Option<String>> {
    match std::fs::read_to_string(file) {
        Ok(text) => Ok(Some(text.trim().to_owned()).filter(|text| !text.is_empty())),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error),
    }
}

/// After a power loss the file may be older or empty. Both only repeat changes.
fn store(file: &Path, cursor: &str) -> io::Result<()> {
    let mut new = file.as_os_str().to_owned();
    new.push(".new");
    std::fs::write(&new, format!("{cursor}\n"))?;
    std::fs::rename(new, file)
}
