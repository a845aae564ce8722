//! The idempotency keys of the calls that a step makes without a key of its own.
//!
//! Invariant: calls of two attempts share a key only if actor, action and arguments are equal, so no other call is ever skipped.

use clinch_types::keyed::OF_STEP;
use clinch_types::{CallOp, Consistency, codec, hash_128, hosted};

use super::control::{RESULT, RUNS};
use crate::{OutgoingCall, Turn};

/// Whether this is a built-in action that waits for a run, or lists runs.
pub(crate) fn only_reads(action: &str) -> bool {
    action == RESULT || action == RUNS
}

/// `None` outside a step, and for calls that take no key.
pub(crate) fn of_call(turn: &Turn, call: &OutgoingCall) -> Option<String> {
    let attempt = turn.attempt_of_step()?;
    let attempt = match &call.op {
        _ if call.client.is_some() || call.consistency != Consistency::Linearizable => return None,
        CallOp::Action { name, .. } if only_reads(name) => return None,
        // A TypeScript actor does not say which actions only read. A step that polls one must get a new answer after each failure.
        CallOp::Action { name, .. } if name == hosted::CALL => attempt,
        CallOp::Action { .. } | CallOp::Push { .. } => 0,
        _ => return None,
    };
    let mut op = call.op.clone();
    if let CallOp::Action { args: value, .. } | CallOp::Push { body: value, .. } = &mut op {
        *value = turn.value_in_key(value).into_owned();
    }
    let what = hash_128(&[&codec::encode(&(&*turn.target_in_key(&call.target), op, attempt)).ok()?]);
    Some(format!(
        "{OF_STEP}{}-{what:x}-{}",
        turn.request_id(),
        turn.count_start(what)
    ))
}
