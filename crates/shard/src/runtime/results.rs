//! The result of a turn, as its caller gets it.
//!
//! Invariant: the causes of internal errors go to the log, and not to callers, unless the node is set to expose them.
//! Not here: when the answer leaves (`store::commit`).

use clinch_actor::trouble::{Kind, causes_of};
use clinch_actor::{Error, Turn};
use clinch_types::{ActorId, CallError, RequestId, code, group, limits};

use crate::Context;
use crate::runtime::run::{Outcome, timed_out};

/// Refuses an output that is too large to be sent.
pub(crate) fn check_output(output: Vec<u8>) -> Result<Vec<u8>, Error> {
    if output.len() <= limits::REPLY_MAX {
        return Ok(output);
    }
    let message = format!(
        "the reply has {} bytes, at most {} are allowed",
        output.len(),
        limits::REPLY_MAX
    );
    Err(Error::new(group::MESSAGE, code::OUTGOING_TOO_LONG, message))
}

/// The result of an action that does not hold the state, with errors converted for the caller.
pub(crate) fn answer_of(
    context: &Context,
    turn: &Turn,
    outcome: Outcome<Result<Vec<u8>, Error>>,
    limit: std::time::Duration,
) -> Result<Vec<u8>, CallError> {
    let result = match outcome {
        Outcome::Done(result) => result.and_then(check_output),
        Outcome::Panicked(text) => Err(Error::internal(format!("the action panicked: {text}"))),
        Outcome::TimedOut => Err(timed_out("the action", limit)),
        Outcome::Refused(error) => Err(error),
    };
    result.map_err(|error| failed(context, turn, Kind::Call, &error))
}

/// Reports the error of a turn, and converts it for the caller.
pub(crate) fn failed(context: &Context, turn: &Turn, kind: Kind, error: &Error) -> CallError {
    for_caller(context, error, |reference| {
        turn.report_with(kind, turn.what, error, reference)
    })
}

/// Converts an error for the caller that has come up outside of a turn.
pub(crate) fn explain(context: &Context, id: ActorId, request: RequestId, error: &Error) -> CallError {
    for_caller(context, error, |reference| {
        if error.internal_cause().is_some() {
            tracing::error!(actor = %id, %request, reference, cause = causes_of(error), "internal error in actor code");
        }
    })
}

/// Converts an error for the caller. `log` must log an internal cause under the reference that the caller gets.
pub(crate) fn for_caller(context: &Context, error: &Error, log: impl FnOnce(&str)) -> CallError {
    let reference = format!("{:012x}", context.rng.u128() as u64 & 0xffff_ffff_ffff);
    log(&reference);
    match error.clone().into_definite().into_call_error(&reference) {
        CallError::Failed(mut shown) if context.expose_errors && error.internal_cause().is_some() => {
            shown.message = format!("Internal error: {} (reference {reference})", causes_of(error));
            CallError::Failed(shown)
        }
        shown => shown,
    }
}
