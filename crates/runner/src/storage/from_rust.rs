//! Calls from Rust to a hosted actor. They go to its storage actor, which passes them on to the runner.
//!
//! Invariant: a call reaches the runner at most once. The action runs again after a change of owner, so it first commits a mark with its
//! request id. The mark is deleted when the shard has surely recorded the answer. A call with an idempotency key needs no mark (`keyed`).

use std::collections::VecDeque;
use std::time::Duration;

use clinch_actor::{Any, Args, Ctx, Error, Kv};
use clinch_types::{CallError, code, group, hosted};
use parking_lot::Mutex;
use tokio::time::Instant;

use super::actor::refuse_clients;
use super::keys::call_mark;
use super::record::Record;
use crate::callers::{HostedActor, NO_RUNNER, START_FAILED, not_executed};
use crate::runners::Runners;

/// Timeout of a call, with the start of the actor.
pub(super) const CALL_MAX: Duration = Duration::from_secs(65);
/// Time between the end of a call and the deletion of its mark.
const MARK_STAYS: Duration = Duration::from_secs(5);
/// Marks that one turn deletes.
const DELETE_MAX: usize = 10_000;

/// The marks of calls that have ended, oldest first.
#[derive(Default)]
pub(super) struct Finished(Mutex<VecDeque<(Instant, Vec<u8>)>>);

impl Finished {
    /// For an actor without running calls.
    pub(super) fn delete_all(&self, kv: &Kv<'_>) -> Result<(), Error> {
        self.delete(kv, Duration::ZERO)
    }

    fn delete(&self, kv: &Kv<'_>, age: Duration) -> Result<(), Error> {
        let mut marks = self.0.lock();
        let old = marks.partition_point(|(ended, _)| ended.elapsed() >= age);
        marks
            .drain(..old.min(DELETE_MAX))
            .try_for_each(|(_, mark)| kv.delete(mark))
    }
}

pub(super) async fn call(c: Ctx<Record>, mut args: Args) -> Result<Vec<u8>, Error> {
    refuse_clients(&c)?;
    let action: String = args.take("action")?;
    let Any(ciborium::Value::Bytes(arguments)) = args.take("arguments")? else {
        return Err(Error::internal(
            "the arguments for a TypeScript actor are not bytes",
        ));
    };
    let runners = Runners::of(&c).ok_or_else(|| Error::internal("the node is stopping"))?;
    let actor =
        HostedActor::by_id(c.id(), c.namespace(), hosted::shown_name(c.name())).with_key(c.key().clone());
    let (call, source) = ((&*action, &*arguments), clinch_actor::trace::source_of(&c));
    if let key @ Some(_) = args.take("idempotency key")? {
        let result = runners.action(&actor, call, (key, source), CALL_MAX).await;
        // The next attempt of a send finds the outcome by its key.
        let result = if c.is_sent() {
            result.map_err(not_executed)
        } else {
            result
        };
        return Ok(result.map_err(|error| not_run(&error, c.is_sent()).unwrap_or_else(|| error.into()))??);
    }
    let mark = call_mark(c.request_id());
    let key = mark.clone();
    let is_first = c.try_update(move |_, c| {
        c.vars().finished.delete(&c.kv(), MARK_STAYS)?;
        let is_first = c.kv().get_bytes(&key)?.is_none();
        c.kv().put_bytes(key, Vec::new()).map(|()| is_first)
    });
    let result = match is_first.await? {
        true => runners.action(&actor, call, (None, source), CALL_MAX).await,
        false => Err(CallError::Perhaps {
            reason: format!("the owner of the actor changed while `{action}` ran"),
        }),
    };
    if let Some(error) = result
        .as_ref()
        .err()
        .and_then(|error| not_run(error, c.is_sent()))
    {
        c.try_update(move |_, c| c.kv().delete(mark)).await?;
        return Err(error);
    }
    c.vars().finished.0.lock().push_back((Instant::now(), mark));
    Ok(result??)
}

/// The error of a call that has found no runner, or of a send that has not reached its actor. After its code, a send is tried again.
fn not_run(error: &CallError, is_sent: bool) -> Option<Error> {
    let waits = match error {
        CallError::Failed(error) if error.group == group::GUARD => {
            error.code == NO_RUNNER
                || (is_sent && [START_FAILED, code::SERVICE_UNAVAILABLE].contains(&&*error.code))
        }
        CallError::Unavailable { .. } | CallError::Overloaded { .. } => is_sent,
        _ => false,
    };
    waits.then(|| {
        Error::new(
            group::ACTOR,
            code::NOT_REGISTERED,
            error.clone().into_actor_error().message,
        )
    })
}
