//! The operations on Rust actors that must not reach the storage actor of a TypeScript actor. It would do them without that actor's code.

use clinch_types::{ActorError, CallOp, code, group, hosted};

use crate::PendingCall;

/// The error for such an operation on an actor with this stored name.
pub(crate) fn refusal(name: &str, op: &CallOp, call: &PendingCall, is_paused: bool) -> Option<ActorError> {
    let client = call.caller.as_ref().map(|caller| &caller.client);
    let message = match op {
        _ if !hosted::is_hosted(name) => return None,
        CallOp::Push { .. } => hosted::NO_PUSH,
        CallOp::Destroy if is_paused && client.is_some_and(|client| client.is_marked(hosted::SKIP_HOOK)) => {
            return None;
        }
        CallOp::Destroy => hosted::NO_DESTROY,
        _ => return None,
    };
    let is_of_gateway = client.is_some_and(|client| !client.headers.is_empty());
    Some(match is_of_gateway {
        true => ActorError::new(group::GUARD, code::SERVICE_UNAVAILABLE, hosted::NOT_LEARNED),
        false => ActorError::new(group::ACTOR, code::INVALID_REQUEST, message),
    })
}
