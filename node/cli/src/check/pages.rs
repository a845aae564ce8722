//! Fetches the pages of `/actors/stored`, one at a time.

use std::time::Duration;

use clinch_client::{HttpClient, percent_encode};
use clinch_shard::stored::StoredActor;
use clinch_types::{ActorError, ActorId, code};
use http::Method;
use serde::Deserialize;
use serde::de::DeserializeOwned;

/// Attempts for a page that the gateway refuses because of its load or its limits, and the pause between them.
const ATTEMPTS: u32 = 20;
const PAUSE: Duration = Duration::from_millis(500);

/// The pages that are left.
pub(crate) struct Pages<'a> {
    client: &'a HttpClient,
    query: String,
    /// `None` after the last page.
    cursor: Option<String>,
    /// The namespaces that were read, after the last page. A gateway of 0.1.3 does not name them.
    pub(super) namespaces: Option<Vec<String>>,
}

#[derive(Deserialize)]
struct Page {
    actors: Vec<StoredActor>,
    cursor: Option<String>,
    namespaces: Option<Vec<String>>,
}

impl<'a> Pages<'a> {
    /// The actors with their contents, in all namespaces unless one is named.
    pub(super) fn of_contents(client: &'a HttpClient, namespace: Option<&str>) -> Self {
        let query = format!("namespace={}", percent_encode(namespace.unwrap_or_default()));
        let cursor = Some(String::new());
        Self {
            client,
            query,
            cursor,
            namespaces: None,
        }
    }

    /// One actor, with the pages of its database from the number `first` on.
    pub(super) fn of_database(client: &'a HttpClient, namespace: &str, id: ActorId, first: u32) -> Self {
        Self {
            cursor: Some(format!("sql.{id}.{first}")),
            ..Self::of_contents(client, Some(namespace))
        }
    }

    /// The actors for whose type the running program has no code.
    pub(crate) fn without_code(client: &'a HttpClient) -> Self {
        Self {
            query: "without_code=true".to_owned(),
            ..Self::of_contents(client, None)
        }
    }

    /// The next page, which may be empty. `None` after the last one.
    pub(crate) async fn next(&mut self) -> Result<Option<Vec<StoredActor>>, ActorError> {
        let Some(cursor) = &self.cursor else {
            return Ok(None);
        };
        let path = format!("/actors/stored?{}&cursor={}", self.query, percent_encode(cursor));
        let page: Page = get(self.client, &path).await?;
        (self.cursor, self.namespaces) = (page.cursor, page.namespaces);
        Ok(Some(page.actors))
    }
}

/// Asks again while the gateway refuses because of its load or its limits.
pub(super) async fn get<T: DeserializeOwned>(client: &HttpClient, path: &str) -> Result<T, ActorError> {
    let mut attempts = 1;
    let answer = loop {
        match client.request(Method::GET, path, None).await {
            Err(error) if matches!(&*error.code, code::OVERLOADED | "rate_limit") && attempts < ATTEMPTS => {
                attempts += 1;
                tokio::time::sleep(PAUSE).await;
            }
            answer => break answer?,
        }
    };
    serde_json::from_value(answer).map_err(|error| {
        ActorError::new(
            "api",
            "bad_response",
            format!("the gateway's page cannot be read: {error}"),
        )
    })
}
