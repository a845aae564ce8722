//! The errors of a call that its own target waits for.

use clinch_actor::ActorMeta;
use clinch_actor::trouble::Who;
use clinch_types::{ActorError, ActorId, CallError, code, group};

/// `chain` has the actors that wait for the call.
pub(crate) fn deadlock(target: &ActorMeta, chain: &[ActorId]) -> CallError {
    let (who, id, cycle) = (Who::from(target), target.id, cycle(target, chain));
    let (what, remedy) = match chain.last() == Some(&id) {
        true => (
            "calls itself",
            "Call the method on `self`, or use `.send()` in place of `.await`",
        ),
        false => (
            "is called by an actor that it has called",
            "Use `.send()` in place of `.await` for one of these calls",
        ),
    };
    let message =
        format!("deadlock: {who} {what}, and its running turn waits for the answer ({cycle}). {remedy}");
    ActorError::new(group::ACTOR, code::DEADLOCK, message).into()
}

/// Each actor of `path` waits for the next, and the last for `target`.
pub(super) fn mutual_wait(target: &ActorMeta, path: &[ActorId]) -> CallError {
    let (who, cycle) = (Who::from(target), cycle(target, path));
    let message = format!(
        "deadlock: {who} and its caller wait for each other ({cycle}), so this call has not run. \
         Use `.send()` in place of `.await` for one of these calls, or try again"
    );
    ActorError::new(group::ACTOR, code::DEADLOCK, message).into()
}

fn cycle(target: &ActorMeta, chain: &[ActorId]) -> String {
    Vec::from_iter(chain.iter().chain([&target.id]).map(ToString::to_string)).join(" -> ")
}
