//! The errors that a shard gives to sends and schedules. Their code alone decides whether the work waits ([`clinch_types::delays_work`]),
//! so here the code is changed where only the target knows better.
//!
//! Invariant: work waits only if another run repeats no call and no update.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

use clinch_actor::{BoxFuture, Error, Turn};
use clinch_types::{ActorError, CallError, code, delays_work, group, hosted};

fn not_ready(why: String) -> ActorError {
    ActorError::new(group::ACTOR, code::NOT_READY, why)
}

/// The error of a turn that has failed. That of an ordinary call stays as it is.
pub(crate) fn of_turn(turn: &Turn, error: Error) -> Error {
    if turn.fire.is_none() && !turn.is_sent() {
        return error;
    }
    let is_repeatable = match turn.what {
        hosted::CALL => error.is(group::ACTOR, code::NOT_REGISTERED),
        _ => turn.is_repeatable(),
    };
    if error.delays_work() && !is_repeatable {
        let message = format!(
            "the action is not run again, because it may have had effects before this error: {error}"
        );
        return Error::new(group::ACTOR, code::PARTLY_DONE, message);
    }
    let is_misfit = error.is(group::ACTOR, code::INVALID_REQUEST) && !arguments_fit(turn);
    let is_later_run = clinch_actor::is_workflow_action(turn.what) && error.is("workflow", "already_running");
    match is_misfit || is_later_run {
        true => not_ready(error.to_string()).into(),
        false => error,
    }
}

/// As [`of_turn`], for a `&self` action, whose turn the shard does not keep.
pub(crate) fn around<T: 'static>(
    turn: Arc<Turn>,
    action: BoxFuture<'static, Result<T, Error>>,
) -> BoxFuture<'static, Result<T, Error>> {
    Box::pin(async move { action.await.map_err(|error| of_turn(&turn, error)) })
}

/// Arguments that do not fit may be those of another release of the code.
fn arguments_fit(turn: &Turn) -> bool {
    let actor_type = turn.life.actor_type();
    let fits = |index| actor_type.check_arguments(index, turn.payload()).is_ok();
    catch_unwind(AssertUnwindSafe(|| actor_type.action(turn.what).is_none_or(fits))).unwrap_or(true)
}

/// The error for a send whose target did not start. It waits, unless the application has refused to create the actor.
pub(crate) fn of_start(error: CallError, exists: bool) -> CallError {
    match error {
        CallError::Failed(error) if delays_work(&error) || error.group == group::NAMESPACE => error.into(),
        CallError::Failed(error) if exists || error.group != group::USER => {
            not_ready(format!("the actor cannot start: {error}")).into()
        }
        error => error,
    }
}
