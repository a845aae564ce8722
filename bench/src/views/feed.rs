//! Searches and a feed of the lots. Both use HTTP, so that the nodes do all the work.

use std::time::Duration;

use anyhow::{Context as _, anyhow, ensure};
use clinch_client::percent_encode;
use clinch_harness::load::Http;
use clinch_types::NodeId;
use http::{StatusCode, Uri};
use serde::Deserialize;
use serde_json::{Value, json};

use super::lots::{FIELDS, now_ms};
use crate::actors::LOT;
use crate::bed::Bed;

/// Timeout of a request. A feed or a query may wait for a shard.
const ANSWER_MAX: Duration = Duration::from_secs(60);

/// What is used of a page of a search or of a feed.
#[derive(Deserialize)]
struct Page {
    #[serde(alias = "actors")]
    changes: Vec<Change>,
    cursor: Option<String>,
    #[serde(default)]
    current: bool,
}

/// A `clear` has no fields.
#[derive(Deserialize)]
struct Change {
    fields: Option<Fields>,
}

#[derive(Deserialize)]
struct Fields {
    at: u64,
}

pub(super) fn gateway(bed: &Bed, node: NodeId) -> anyhow::Result<Http> {
    let gateways = bed.cluster.gateways();
    Http::new(gateways.get(&node).context("the node is unknown")?, ANSWER_MAX)
}

async fn ask(http: &mut Http, path: &str, body: &Value) -> anyhow::Result<Page> {
    let (uri, body) = (path.parse::<Uri>()?, body.to_string());
    let answered = http.send("POST", &uri, body.as_bytes()).await;
    let (status, answer) = answered.map_err(|failure| anyhow!("{}: {}", uri.path(), failure.text))?;
    ensure!(
        status == StatusCode::OK,
        "{} answers {status}: {}",
        uri.path(),
        String::from_utf8_lossy(answer)
    );
    Ok(serde_json::from_slice(answer)?)
}

/// Reads all matches of a search, and returns their number.
pub(super) async fn find(bed: &Bed, conditions: &[String]) -> anyhow::Result<usize> {
    const PATH: &str = "/actors/find?namespace=default";
    let body = json!({ "name": LOT, "where": conditions, "fields": FIELDS, "limit": 1000 });
    let (mut http, mut path, mut count) = (gateway(bed, NodeId(1))?, PATH.to_owned(), 0);
    loop {
        let page = ask(&mut http, &path, &body).await?;
        count += page.changes.len();
        let Some(cursor) = page.cursor else {
            return Ok(count);
        };
        path = format!("{PATH}&cursor={}", percent_encode(&cursor));
    }
}

/// A state that a feed has delivered. Both times are milliseconds since 1970.
pub(super) struct Arrival {
    /// When the call that wrote it began.
    pub(super) written: u64,
    pub(super) arrived: u64,
}

/// A consumer of the feed. It begins with a walk, and keeps its cursor from one row to the next.
pub(super) struct Consumer {
    pub(super) http: Http,
    cursor: Option<String>,
    arrivals: Vec<Arrival>,
}

impl Consumer {
    pub(super) fn new(bed: &Bed) -> anyhow::Result<Self> {
        Ok(Self {
            http: gateway(bed, NodeId(1))?,
            cursor: None,
            arrivals: Vec::new(),
        })
    }

    /// Takes the next page, and returns whether it is current. Cancel-safe.
    async fn next(&mut self, waits: bool) -> anyhow::Result<bool> {
        let path = format!("/actors/follow?namespace=default&wait={waits}");
        let body = json!({ "name": LOT, "fields": FIELDS, "cursor": self.cursor });
        let page = ask(&mut self.http, &path, &body).await?;
        let (arrived, states) = (now_ms(), page.changes.into_iter().filter_map(|one| one.fields));
        let arrivals = states.map(|Fields { at: written }| Arrival { written, arrived });
        self.arrivals.extend(arrivals);
        self.cursor = page.cursor;
        Ok(page.current)
    }

    /// Reads until it is current. Returns what has arrived since it last was.
    pub(super) async fn catch_up(&mut self) -> anyhow::Result<Vec<Arrival>> {
        while !self.next(false).await? {}
        Ok(std::mem::take(&mut self.arrivals))
    }

    /// Follows during some work, and then catches up. So it also gets the latest states.
    pub(super) async fn during<T>(
        &mut self,
        work: impl Future<Output = anyhow::Result<T>>,
    ) -> anyhow::Result<(T, Vec<Arrival>)> {
        let mut work = Box::pin(work);
        loop {
            tokio::select! {
                done = &mut work => {
                    let done = done?;
                    return Ok((done, self.catch_up().await?));
                }
                page = self.next(true) => { page?; }
            }
        }
    }
}
