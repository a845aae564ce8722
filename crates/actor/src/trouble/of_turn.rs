//! The failures of Rust actors: which errors count as one, and how a turn reports them.

use std::error::Error as StdError;

use clinch_types::{code, group, hosted, text};

use super::{Failure, Kind, LOG, Troubles, Who};
use crate::{ActorMeta, Error, Turn};

/// Causes in a chain that are logged. A chain may be a circle.
const CAUSES_MAX: usize = 32;

/// Whether the error of a call is a failure of the code. Other errors are answers: the code refuses on purpose, the request is wrong, or the
/// caller must wait.
pub fn is_failure(error: &Error) -> bool {
    match error.group() {
        group::INTERNAL => error.code() == code::INTERNAL_ERROR,
        group::GUARD => error.code() == code::REQUEST_TIMEOUT,
        group::MESSAGE => error.code() == code::OUTGOING_TOO_LONG,
        group::ACTOR => matches!(
            error.code(),
            code::ACTION_TIMED_OUT
                | code::HOOK_TIMED_OUT
                | code::CRASHED_PROCESS
                | code::DEADLOCK
                | code::PARTLY_DONE
                | code::STATE_TOO_LARGE
                | code::STATE_TOO_NEW
                | "turn_too_large"
                | "read_only"
                | "no_turn"
        ),
        _ => false,
    }
}

/// The whole chain of causes of an internal error, or else the message.
pub fn causes_of(error: &Error) -> String {
    let Some(cause) = error.internal_cause() else {
        return error.message().to_owned();
    };
    let mut all = String::new();
    for cause in std::iter::successors(Some(cause as &dyn StdError), |&cause| cause.source()).take(CAUSES_MAX)
    {
        let text = cause.to_string();
        // Many errors repeat their source.
        if !all.ends_with(&text) {
            all += if all.is_empty() { "" } else { ": " };
            all += &text;
        }
    }
    all
}

fn is_timeout(error: &Error) -> bool {
    error.is(group::ACTOR, code::ACTION_TIMED_OUT)
        || error.is(group::ACTOR, code::HOOK_TIMED_OUT)
        || error.is(group::GUARD, code::REQUEST_TIMEOUT)
}

impl From<&ActorMeta> for Who {
    fn from(actor: &ActorMeta) -> Self {
        Self {
            id: actor.id,
            namespace: actor.namespace.to_string(),
            name: hosted::shown_name(&actor.name).to_owned(),
            key: actor.key.escaped(),
        }
    }
}

impl Troubles {
    /// Reports an error of the code of a Rust actor, with the reference that its caller gets. `turn` is the turn that has failed, if there is one.
    ///
    /// An actor that cannot wake is only counted, because its shard names it.
    pub fn of_rust(
        &self,
        who: &Who,
        turn: Option<&Turn>,
        (kind, action): (Kind, &str),
        error: &Error,
        reference: &str,
    ) {
        let name = format!("{}.{}", error.group(), error.code());
        let is_new = turn.is_some_and(|turn| turn.origin == crate::Origin::Create);
        let is_asked = kind == Kind::Call || kind == Kind::Start && is_new;
        let is_refusal = kind == Kind::Workflow && error.group() == group::USER;
        if is_refusal || is_asked && !is_failure(error) {
            tracing::debug!(
                target: LOG,
                r#type = %who.name, key = %text::field(&who.key), %action, namespace = %who.namespace, actor = %who.id, error = %name,
                cause = error.message(), "an actor has answered with an error"
            );
            return;
        }
        let called = turn
            .map(|turn| turn.failed_call(is_timeout(error)))
            .unwrap_or_default();
        let (cause, is_hidden) = (causes_of(error), error.internal_cause().is_some());
        let kind = match kind {
            Kind::Call if is_timeout(error) => Kind::Timeout,
            kind => kind,
        };
        let failure = Failure {
            message: if error.code() == code::INTERNAL_ERROR {
                ""
            } else {
                error.message()
            },
            reference: if is_hidden { reference } else { "" },
            called: &called,
            ..Failure::new(kind, action, &name, &cause)
        };
        match kind == Kind::Start && !is_new {
            true => self.count(who, failure),
            false => self.failed(who, failure),
        }
    }
}

impl Turn {
    /// Reports that this action, hook or workflow has failed.
    pub fn report(&self, kind: Kind, action: &str, error: &Error) {
        self.report_with(kind, action, error, "");
    }

    /// As [`Troubles::may_log`], for a line about a queue of this actor.
    pub(crate) fn may_log(&self, queue: &str) -> bool {
        let troubles = self.host.troubles();
        troubles.is_none_or(|troubles| troubles.may_log(&self.actor.name, queue, ""))
    }

    /// As [`Turn::report`], with the reference that the caller gets.
    pub fn report_with(&self, kind: Kind, action: &str, error: &Error, reference: &str) {
        // The turns of a built-in actor run no user code. The runners report the failures of TypeScript actors.
        if self.actor.name.starts_with(hosted::PREFIX) && error.internal_cause().is_none() {
            return;
        }
        if let Some(troubles) = self.host.troubles() {
            troubles.of_rust(
                &Who::from(&*self.actor),
                Some(self),
                (kind, action),
                error,
                reference,
            );
        }
    }
}
