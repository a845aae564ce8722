//! Pools that have had neither a runner nor settings, as after a typing error.
//!
//! Invariant: no client creates an actor in such a pool. One that is in such a pool, and has never started, takes that of its next caller.

use std::time::Duration;

use clinch_types::{ActorError, ActorId, CallError, group};
use tokio::time::Instant;

use super::if_exists;
use crate::callers::{HostedActor, NO_RUNNER, RUNNER_WAIT, not_executed};
use crate::runners::Runners;
use crate::storage::messages::{Change, Found, Query};
use crate::storage::{change, query};

/// Time between two looks at the pools, which another node may change.
const LOOK: Duration = Duration::from_millis(500);

/// The rule for one call.
pub struct UnknownPools<'a>(pub &'a Runners);

impl UnknownPools<'_> {
    /// Returns the actor when the pool in which its caller would create it is known. An actor that exists does not wait, and is then
    /// not created again.
    ///
    /// # Errors
    /// `guard.no_runner` if the pool gets no runner in time, or as any call.
    pub async fn check(&self, actor: HostedActor) -> Result<HostedActor, CallError> {
        let known = || self.0.pools.known(actor.namespace());
        match actor.wanted_pool() {
            Some(pool) if !known().is_some_and(|pools| pools.pools.contains_key(pool)) => {
                Box::pin(self.wait(&actor, pool)).await.map_err(not_executed)
            }
            _ => Ok(actor),
        }
    }

    async fn wait(&self, actor: &HostedActor, pool: &str) -> Result<HostedActor, CallError> {
        let (runners, namespace) = (self.0, actor.namespace());
        let (until, mut changes) = (Instant::now() + RUNNER_WAIT, runners.directory.changes());
        let existing = actor.clone().without_creation();
        while !self.is_known(namespace, pool).await? {
            if if_exists(query::<Found>(&runners.router, existing.target(), Query::Locate).await)?.is_some() {
                return Ok(existing);
            }
            if Instant::now() >= until {
                runners.pools.check_complete(namespace)?;
                let message = format!(
                    "pool {pool:?} of namespace {namespace:?} has never had a runner, so the actor {:?} was not created: check the \
                     name of the pool, start a runner in it, or create it with `{}`. {}",
                    actor.name(),
                    super::set_command(namespace, pool),
                    crate::REFUSAL_HINT
                );
                return Err(ActorError::new(group::GUARD, NO_RUNNER, message).into());
            }
            drop(tokio::time::timeout(LOOK, changes.changed()).await);
        }
        Ok(actor.clone())
    }

    async fn is_known(&self, namespace: &str, pool: &str) -> Result<bool, CallError> {
        let has_runner = self
            .0
            .directory
            .any(|runner| runner.namespace == namespace && runner.pool == pool);
        Ok(has_runner || self.0.pools.recent(namespace).await?.pools.contains_key(pool))
    }

    /// Moves an actor that has never started from an unknown pool to that of its caller. Returns whether it did.
    pub(crate) async fn leave(&self, actor: &HostedActor, id: ActorId, found: &Found) -> bool {
        let (pools, namespace) = (&self.0.pools, actor.namespace());
        let Some(pool) = actor
            .wanted_pool()
            .filter(|pool| found.generation == 0 && *pool != found.pool)
        else {
            return false;
        };
        // The cache may be a second old, and the pool newer.
        let is_unknown = !self.is_known(namespace, &found.pool).await.unwrap_or(true)
            && pools
                .read(namespace)
                .await
                .is_ok_and(|read| !read.pools.contains_key(&found.pool))
            && pools.check_complete(namespace).is_ok();
        let take = Change::TakePool {
            from: found.pool.clone(),
            to: pool.to_owned(),
        };
        // An owner of the last release refuses it.
        is_unknown && change::<bool>(&self.0.router, id, take).await.unwrap_or(false)
    }
}
