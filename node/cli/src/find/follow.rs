//! `clinch actors find --follow`: the pages of `POST /actors/follow`, as lines of JSON.

use std::io::{self, ErrorKind, Write as _};
use std::time::Duration;

use clinch_client::{HttpClient, percent_encode};
use clinch_types::feed::FeedPage;
use clinch_types::find::{Found, Query};
use clinch_types::text::visible;
use clinch_types::{ActorError, group, http_status};
use serde_json::{Value, json};

use super::Search;
use crate::exit::{Failure, Outcome, of_new_route};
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
    /// Go on after the page with this cursor
    #[arg(long, value_name = "TEXT", requires = "follow", conflicts_with = "into")]
    cursor: Option<String>,
    /// Keep this table current, in the PostgreSQL database of the variable CLINCH_POSTGRES_URL
    #[arg(long, value_name = "TABLE", requires = "follow")]
    into: Option<String>,
    /// Ignore the cursor of the table, and replace all rows
    #[arg(long, requires = "into", conflicts_with = "cursor")]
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
    pub(super) fn new(search: &Search, query: &Query) -> Outcome<Self> {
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
                return Err(of_new_route(error));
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
    pub(super) async fn run(&self, search: &Search, mut query: Query) -> Outcome {
        (query.limit, query.is_repeatable) = (None, true);
        let required = query.take_marks();
        if let Some(table) = &self.into {
            #[cfg(feature = "postgres")]
            return Box::pin(super::postgres::run(search, query, required, table, self.restart)).await;
            #[cfg(not(feature = "postgres"))]
            return Err(Failure::usage(format!(
                "this program cannot write the table {table:?}: build it with the feature `postgres` of the crate clinch"
            )));
        }
        let (mut pages, mut cursor) = (Pages::new(search, &query)?, self.cursor.clone());
        if let (None, Some(name)) = (&cursor, &query.name) {
            search.check_type(name).await?;
            // These lines replace no table, and a feed begins while a shard is away.
            if let Err(Failure { error, .. }) = search.check_feed(&required).await {
                say(&visible(&format!("warning: {error}")));
            }
        }
        loop {
            let page = pages.after(cursor.as_deref(), true).await?;
            match write(&page) {
                Err(error) if error.kind() == ErrorKind::BrokenPipe => return Ok(()),
                written => written?,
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
