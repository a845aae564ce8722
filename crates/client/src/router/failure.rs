//! The failure of one attempt of a call, and what it says about the node that was asked.
//!
//! Not here: what the router does next (`router`).

use std::ops::ControlFlow;

use clinch_transport::{RefusalCode, TransportError};
use clinch_types::keyed::Idempotency;
use clinch_types::wire::RefusalReason;
use clinch_types::{
    ActorError, CallError, CallReply, CallResponse, NodeId, Outcome, ShardId, Target, code, group, hosted,
    planted,
};

use super::owners::KnownOwners;

/// The `reason` of a failure at a node of an earlier release.
pub(crate) const NOT_SUPPORTED: &str = "not_supported";

/// The `reason` of a failure before anything was sent.
pub(crate) const NOT_SENT: &str = "not_sent";

/// The response of the node that was asked, or why there is none.
pub(crate) type Attempt<T = CallReply> = Result<CallResponse<T>, Failure>;

/// The failure of one attempt.
pub(crate) struct Failure {
    pub(crate) error: CallError,
    /// The label of the metric.
    pub(crate) reason: &'static str,
}

impl From<CallError> for Failure {
    fn from(error: CallError) -> Self {
        let reason = match error {
            CallError::Moved { .. } => "moved",
            CallError::Unavailable { .. } => "unavailable",
            CallError::Overloaded { .. } => "overloaded",
            CallError::Perhaps { .. } => "perhaps",
            CallError::Failed(_) | CallError::Deadlock { .. } => "final",
        };
        Self { error, reason }
    }
}

impl Failure {
    /// Whether the node may not have answered at all.
    pub(crate) fn may_be_silence(&self) -> bool {
        self.reason == NOT_SENT || matches!(self.error, CallError::Perhaps { .. })
    }

    /// The failure of a request to a node. A node that may be gone is avoided from now on.
    pub(crate) fn of_transport(known: &KnownOwners, node: NodeId, error: TransportError) -> Failure {
        let text = format!("node {node}: {error}");
        if let TransportError::Refused { code, reason, .. } = &error
            && let is_unreadable = *reason == Some(RefusalReason::UnreadableCall)
            && (*code == RefusalCode::UnknownKind || *code == RefusalCode::Invalid && is_unreadable)
        {
            let text = match is_unreadable {
                true => format!(
                    "node {node} runs an earlier release, which does not know this operation: upgrade it first"
                ),
                false => text,
            };
            // The same node would give the same answer again.
            return Failure {
                error: ActorError::new(group::GUARD, code::NOT_SUPPORTED, text).into(),
                reason: NOT_SUPPORTED,
            };
        }
        if may_be_gone(&error) {
            known.suspect(node);
        }
        if error.perhaps_done() && !planted!("unsure-is-no") {
            Failure {
                error: CallError::Perhaps { reason: text },
                reason: "perhaps",
            }
        } else {
            Failure {
                // The caller fills in the shard.
                error: CallError::Unavailable {
                    shard: ShardId(0),
                    reason: text,
                },
                reason: NOT_SENT,
            }
        }
    }
}

/// The failure of an attempt, and what became of its idempotency key. A reply or a redirect ends the attempts at this shard.
pub(crate) fn failure_in<T>(
    attempt: Attempt<T>,
) -> ControlFlow<CallResponse<T>, (Failure, Option<Idempotency>)> {
    match attempt {
        Ok(CallResponse {
            outcome: Outcome::Failed(error),
            idempotency,
        }) => ControlFlow::Continue((error.into(), idempotency)),
        Ok(response) => ControlFlow::Break(response),
        Err(failure) => ControlFlow::Continue((failure, None)),
    }
}

/// Whether a failure suggests that the node is gone. The caller's own timeout does not, nor does a full queue:
/// otherwise all callers would avoid an owner that serves them.
fn may_be_gone(error: &TransportError) -> bool {
    match error {
        TransportError::NotSent { .. } | TransportError::Perhaps { .. } => true,
        TransportError::Refused { code, .. } => {
            !matches!(code, RefusalCode::Overloaded | RefusalCode::ReplyTooLarge)
        }
        TransportError::Deadline { .. }
        | TransportError::Overloaded { .. }
        | TransportError::TooLarge { .. } => false,
    }
}

/// The error of an attempt, with its shard. `may_be_known`: the node does not know the request, but another replica may.
pub(crate) fn of_shard(error: CallError, shard: ShardId, may_be_known: bool) -> CallError {
    let reason = match error {
        CallError::Unavailable { reason, .. } => reason,
        other if may_be_known => other.to_string(),
        other => return other,
    };
    CallError::Unavailable { shard, reason }
}

/// The error of a call that is given up with an unknown outcome. `unanswered` has its actor and the node, if that had the call until its time was up.
pub(crate) fn unknown(reason: &str, shard: ShardId, unanswered: Option<(&Target, NodeId)>) -> CallError {
    let Some((target, node)) = unanswered else {
        let reason = format!("shard {shard}: {reason}");
        return CallError::Perhaps { reason };
    };
    let actor = match target {
        Target::Id(id) => id.to_string(),
        Target::Key {
            namespace, name, key, ..
        } => format!("{namespace}/{}/{}", hosted::shown_name(name), key.escaped()),
    };
    let reason = format!(
        "actor {actor} has not answered in time (shard {shard} on node {node}). `clinch actors inspect` shows what it does"
    );
    CallError::Perhaps { reason }
}

/// The error of a call. `perhaps` is why an earlier attempt may have been executed. Only the owner of the actor knows whether it was, so
/// no other answer may say that nothing was done.
pub(crate) fn after(perhaps: Option<String>, error: CallError) -> CallError {
    let is_of_owner = match &error {
        CallError::Failed(error) => ![
            (group::GUARD, code::SERVICE_UNAVAILABLE),
            (group::GUARD, code::NOT_SUPPORTED),
            (group::ACTOR, code::OVERLOADED),
        ]
        .iter()
        .any(|(group, code)| error.is(group, code)),
        CallError::Deadlock { .. } => true,
        _ => false,
    };
    match perhaps {
        Some(before) if !is_of_owner => CallError::Perhaps {
            reason: format!("{before}; {error}"),
        },
        _ => error,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn after_an_attempt_that_may_have_run_only_the_owner_can_say_that_nothing_was_done() {
        let perhaps = || Some("node 1 is silent".to_owned());
        let (shard, reason) = (ShardId(1), "no connection".to_owned());
        let unavailable = CallError::Unavailable { shard, reason };
        for error in [unavailable.clone(), unavailable.into_actor_error().into()] {
            assert_eq!(after(None, error.clone()), error);
            assert!(matches!(after(perhaps(), error), CallError::Perhaps { .. }));
        }
        let refused: CallError = ActorError::new("user", "sold_out", "nothing is left").into();
        assert_eq!(after(perhaps(), refused.clone()), refused);
    }
}
