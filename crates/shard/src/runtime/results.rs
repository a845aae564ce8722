//! The result of a turn, as its caller gets it.
//!
//! Invariant: the causes of internal errors go to the log, and not to callers, unless the node is set to expose them.
//! Not here: when the answer leaves (`store::commit`).

use clinch_actor::Error;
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
    id: ActorId,
    request: RequestId,
    outcome: Outcome<Result<Vec<u8>, Error>>,
    limit: std::time::Duration,
) -> Result<Vec<u8>, CallError> {
    let result = match outcome {
        Outcome::Done(result) => result.and_then(check_output),
        Outcome::Panicked(text) => Err(Error::internal(format!("the action panicked: {text}"))),
        Outcome::TimedOut => Err(timed_out("the action", limit)),
        Outcome::Refused(error) => Err(error),
    };
    result.map_err(|error| explain(context, id, request, &error))
}

/// Converts an error for the caller. Internal causes go to the log, under a reference that the caller gets.
pub(crate) fn explain(context: &Context, id: ActorId, request: RequestId, error: &Error) -> CallError {
    let reference = format!("{:012x}", context.rng.u128() as u64 & 0xffff_ffff_ffff);
    let shown = error.clone().into_definite().into_call_error(&reference);
    let Some(cause) = error.internal_cause() else {
        return shown;
    };
    tracing::error!(actor = %id, %request, reference, cause = %cause, "internal error in actor code");
    match shown {
        CallError::Failed(mut shown) if context.expose_errors => {
            let causes = std::iter::successors(Some(cause as &dyn std::error::Error), |cause| cause.source());
            let causes: Vec<String> = causes.map(ToString::to_string).collect();
            shown.message = format!("Internal error: {} (reference {reference})", causes.join(": "));
            CallError::Failed(shown)
        }
        shown => shown,
    }
}
