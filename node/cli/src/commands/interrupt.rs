//! The flag `--interrupt` of the commands that wait for a planned change.

use std::time::Duration;

use clinch_client::HttpClient;
use http::Method;
use tokio::time::Instant;

use crate::exit::Outcome;

/// The nodes forget the permission after ten seconds, and with each change of an owner.
const AGAIN: Duration = Duration::from_secs(2);

/// Repeats the permission to cut off slow actions.
pub(super) struct Interrupter {
    /// `None` without the flag.
    path: Option<String>,
    sent: Option<Instant>,
}

impl Interrupter {
    /// `query` names the node or the shard.
    pub(super) fn new(is_wanted: bool, query: &str) -> Self {
        Self {
            path: is_wanted.then(|| format!("/cluster/interrupt{query}")),
            sent: None,
        }
    }

    /// Call it each time that the change has not ended.
    pub(super) async fn repeat(&mut self, client: &HttpClient) -> Outcome {
        if let Some(path) = &self.path
            && self.sent.is_none_or(|sent| sent.elapsed() >= AGAIN)
        {
            client.request(Method::POST, path, None).await?;
            self.sent = Some(Instant::now());
        }
        Ok(())
    }
}
