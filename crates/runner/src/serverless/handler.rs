//! What a node knows about the web server of a pool.

use std::sync::Arc;
use std::time::Duration;

use clinch_client::Recent;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::for_pool::Connected;
use super::{CONNECT_MAX, HAND_OVER};
use crate::pools::Serverless;
use crate::protocol::Protocol;
use crate::runners::Runners;

/// How long the protocol of a web server counts as known. A deploy may change it.
const FRESH: Duration = Duration::from_secs(2);
/// Pools in the cache.
const CACHED: usize = 4096;

/// The protocol in which a web server is asked for an actor. `None` if it must be asked for a runner.
type Spoken = Result<Option<Protocol>, String>;

/// The web servers that this node has used lately, by namespace and pool.
pub(crate) struct Handlers(Recent<(String, String), Arc<Handler>>);

impl Default for Handlers {
    fn default() -> Self {
        Self(Recent::new(CACHED))
    }
}

impl Handlers {
    pub(crate) fn of(&self, namespace: &str, pool: &str, to: &Serverless) -> Arc<Handler> {
        let key = (namespace.to_owned(), pool.to_owned());
        if let Some(known) = self.0.get(&key).filter(|known| known.to == *to) {
            return known;
        }
        let handler = Arc::new(Handler {
            namespace: namespace.to_owned(),
            pool: pool.to_owned(),
            to: to.clone(),
            spoken: Default::default(),
            request: Mutex::default(),
        });
        self.0.insert(key, handler.clone());
        handler
    }
}

/// The web server of a pool.
pub(crate) struct Handler {
    pub(super) namespace: String,
    pub(super) pool: String,
    pub(super) to: Serverless,
    /// Its last answer, and until when that counts.
    spoken: tokio::sync::Mutex<Option<(Spoken, Instant)>>,
    /// The request for a runner, while that runner may get actors.
    pub(super) request: Mutex<Option<Connected>>,
}

impl Handler {
    /// Asks once for all who wait. The protocol is never guessed, because the data of an actor are converted for it.
    pub(crate) async fn protocol(&self, runners: &Runners) -> Spoken {
        let now = Instant::now();
        let mut known = self.spoken.lock().await;
        if let Some((spoken, _)) = known.as_ref().filter(|(_, until)| now < *until) {
            return spoken.clone();
        }
        let spoken = runners
            .web
            .metadata(&self.to, CONNECT_MAX)
            .await
            .map(|metadata| metadata.protocol);
        let lasts = if spoken.is_ok() { FRESH } else { Duration::ZERO };
        *known = Some((spoken.clone(), Instant::now() + lasts));
        spoken
    }

    /// The time from the beginning of a request until its actors must move.
    pub(super) fn time_to_hand_over(&self) -> Duration {
        let lifespan = Duration::from_secs(self.to.lifespan_s.into());
        lifespan - HAND_OVER.min(lifespan / 2)
    }
}
