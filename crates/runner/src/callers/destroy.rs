//! The destruction of an actor that sleeps. It is started for its `onDestroy`, like for any call.
//!
//! Invariant: the hook is skipped only if the actor has no data, or no code that starts. A pool whose runners are away refuses instead.

use clinch_types::{ActorId, CallError};

use super::{Call, HostedActor, Located, not_executed};
use crate::runners::Runners;
use crate::storage::messages::{Change, Found};
use crate::storage::{change, import};

impl Call<'_> {
    /// For an actor without a place. An earlier failure does not count, because its cause may be over.
    pub(super) async fn cannot_run_hook(&mut self, found: &Found) -> Result<bool, CallError> {
        let first = *self.slept_after.get_or_insert(found.generation);
        let has_failed = found
            .failure
            .as_deref()
            .is_some_and(|message| message == import::UNFINISHED || found.generation > first);
        if found.generation == 0 || has_failed {
            return Ok(true);
        }
        let (runners, namespace, name) = (self.runners, self.actor.namespace(), self.actor.name());
        let of_pool = runners
            .directory
            .all(|runner| runner.namespace == namespace && runner.pool == found.pool);
        if of_pool.iter().any(|runner| runner.runs(name)) {
            return Ok(false);
        }
        let pools = runners.pools.recent(namespace).await.map_err(not_executed)?;
        // Its pool was removed, or its type from the program.
        let is_retired = !pools.pools.contains_key(&found.pool) || !of_pool.is_empty();
        Ok(is_retired && pools.serverless(&found.pool).is_none())
    }
}

pub(super) async fn without_hook(runners: &Runners, id: ActorId) -> Result<Located, CallError> {
    let is_destroyed: bool = change(&runners.router, id, Change::DestroyAsleep).await?;
    Ok(match is_destroyed {
        true => Located::Done,
        false => Located::Wait("it keeps starting".to_owned()),
    })
}

pub(super) fn no_runner(actor: &HostedActor, pool: &str) -> String {
    format!(
        "pool {pool:?} of namespace {:?} has no runner for the `onDestroy` of the actor {:?}: start one, or give the pool up with `clinch pools rm`",
        actor.namespace(),
        actor.name()
    )
}
