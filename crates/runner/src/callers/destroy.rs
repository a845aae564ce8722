//! The destruction of an actor that sleeps. It is started for its `onDestroy`, like for any call.
//!
//! Invariant: the hook is skipped only if the actor has never had data of its own, or if the caller has asked for that. Otherwise a
//! destruction whose hook cannot run is refused.

use clinch_types::{ActorError, ActorId, CallError, code, group};

use super::{Call, Located, NO_RUNNER, START_FAILED, start_failed};
use crate::runners::Runners;
use crate::storage::messages::{Change, Found};
use crate::storage::{change, import};

/// Whether an actor that sleeps is started for its `onDestroy`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OnDestroy {
    /// It is, or the destruction is refused.
    Run,
    /// It is not.
    Skip,
}

impl Call<'_> {
    /// Whether an actor without a place must be started. An earlier failure does not count, because its cause may be over.
    pub(super) fn needs_hook(&mut self, found: &Found) -> Result<bool, CallError> {
        let first = *self.slept_after.get_or_insert(found.generation);
        match found.failure.as_deref() {
            _ if found.generation == 0 || self.on_destroy == OnDestroy::Skip => Ok(false),
            Some(message) if message == import::UNFINISHED => Ok(false),
            Some(message) if found.generation > first => Err(start_failed(self.actor.name(), message)),
            _ => Ok(true),
        }
    }
}

pub(super) async fn without_hook(runners: &Runners, id: ActorId) -> Result<Located, CallError> {
    let is_destroyed: bool = change(&runners.router, id, Change::DestroyAsleep).await?;
    Ok(match is_destroyed {
        true => Located::Done,
        false => Located::Wait("it keeps starting".to_owned()),
    })
}

/// Adds the way out to an error which says that the hook cannot run.
pub(super) fn with_advice(error: CallError) -> CallError {
    match error {
        CallError::Failed(error)
            if error.is(group::GUARD, NO_RUNNER)
                || error.is(group::GUARD, START_FAILED)
                || error.is(group::ACTOR, code::PAUSED) =>
        {
            let message = format!(
                "{}. So its `onDestroy` cannot run: `clinch actors destroy --skip-hook` destroys it without",
                error.message
            );
            CallError::Failed(ActorError { message, ..error })
        }
        error => error,
    }
}
