//! Serverless runners: web servers that connect when a node asks them to, and run actors while that request lasts.
//!
//! - `web`: the HTTP requests;
//! - `handler`: which version a pool's web server speaks;
//! - `for_actor`: one request for each generation, from RivetKit 2.3 on;
//! - `for_pool`: one request for all actors of a pool, before that.

mod for_actor;
mod for_pool;
mod handler;
mod web;

use std::time::Duration;

use clinch_types::{ActorError, CallError};

pub(crate) use self::for_actor::Requests;
pub(crate) use self::handler::Handlers;
pub(crate) use self::web::Web;
use crate::pools::{PoolChange, Pools, Serverless};
use crate::runners::Runners;

/// How long a runner may take to connect after it was asked.
pub(crate) const CONNECT_MAX: Duration = Duration::from_secs(30);
/// Timeout of a request for the names of a runner's actors.
const METADATA_MAX: Duration = Duration::from_secs(5);
/// Time before the end of a request at which its actors are moved to the next one.
const HAND_OVER: Duration = Duration::from_secs(30);
/// The problem of a request whose runner never came.
const ENDED_EARLY: &str = "its serverless runner has ended the request before it connected";

pub(crate) fn not_connected(pool: &str) -> String {
    format!(
        "the serverless runner of pool {pool:?} did not connect within {CONNECT_MAX:?}: check that it reaches the gateway with a valid \
         token, and whether the log of that node says that it is refused, as a plain one is without `clinch pools set {pool} --allow-plain`"
    )
}

impl Runners {
    /// Asks the serverless runners of a namespace for their names, and stores them. Returns whether `name` is among them. If it is not,
    /// the error says which pool could not be asked.
    pub(crate) async fn ask_serverless(
        &self,
        namespace: &str,
        pools: &Pools,
        name: &str,
    ) -> Result<bool, String> {
        let mut found = Ok(false);
        for (pool, to) in pools
            .pools
            .iter()
            .filter_map(|(name, pool)| Some((name, pool.serverless.as_ref()?)))
        {
            match self
                .web
                .metadata(to, METADATA_MAX)
                .await
                .map(|metadata| metadata.names)
            {
                Ok(names) if names.iter().all(|name| pools.names.contains(name)) => {}
                Ok(names) => {
                    let changed = self
                        .pools
                        .change(namespace, pool, PoolChange::Announce(names))
                        .await;
                    if changed.is_ok_and(|pools| pools.names.contains(name)) {
                        return Ok(true);
                    }
                }
                Err(problem) => {
                    found = Err(format!(
                        "The actors of pool {pool:?} are not known, because {problem}"
                    ))
                }
            }
        }
        found
    }

    /// Asks a serverless runner for the version of its RivetKit.
    ///
    /// # Errors
    /// Why it cannot be used.
    pub async fn check_serverless(&self, to: &Serverless) -> Result<String, String> {
        to.check().map_err(|error| error.message)?;
        Ok(self.web.metadata(to, METADATA_MAX).await?.version)
    }

    /// Asks the serverless runner of a pool for its names again, and stores them.
    ///
    /// # Errors
    /// `validation.invalid_input` if the pool has no such runner that answers, or when the names cannot be committed.
    pub async fn refresh_serverless(&self, namespace: &str, pool: &str) -> Result<(), CallError> {
        let invalid = |problem: String| {
            ActorError::new("validation", "invalid_input", format!("pool {pool:?}: {problem}"))
        };
        let pools = self.pools(namespace).await?;
        let to = pools
            .serverless(pool)
            .ok_or_else(|| invalid("it has no serverless URL".to_owned()))?;
        let names = self.web.metadata(to, METADATA_MAX).await.map_err(invalid)?.names;
        self.pools
            .change(namespace, pool, PoolChange::Announce(names))
            .await
            .map(drop)
    }
}
