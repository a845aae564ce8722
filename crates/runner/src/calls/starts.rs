//! Generations that fail. The owner of the storage actor reports them, because it also learns when a later one runs on any node.

use std::time::Duration;

use clinch_actor::Ctx;
use clinch_actor::trouble::{FailedStart, Kind};
use clinch_types::{Crash, WallMs, group, hosted};

use super::{FailedCall, Subject};
use crate::callers::{START_FAILED, cause_of_start};
use crate::runners::Runners;
use crate::storage::Record;

/// Begins the message of a generation that has failed after its start.
pub(crate) const WHILE_RUNNING: &str = "it has stopped while it ran: ";

/// The generations in a row that have failed.
pub(crate) struct Failures<'a> {
    pub(crate) count: u32,
    /// That of the last one.
    pub(crate) message: &'a str,
    /// Whether there was no other generation.
    pub(crate) is_new: bool,
}

impl Failures<'_> {
    /// Whether the code has refused to create the actor, with an error for its caller.
    fn is_refusal(&self) -> bool {
        let cause = cause_of_start(self.message);
        let is_failure = ["internal_error: ", "timed out", "timed_out"]
            .iter()
            .any(|word| cause.contains(word));
        self.is_new && cause.len() < self.message.len() && !is_failure
    }
}

/// The reports about the starts of the hosted actor of one storage actor.
pub(crate) struct Starts<'a>(pub(crate) &'a Ctx<Record>);

impl Starts<'_> {
    fn subject(&self) -> Subject {
        Subject {
            namespace: self.0.namespace().into(),
            name: hosted::shown_name(self.0.name()).into(),
            key: self.0.key().clone(),
            id: Some(self.0.id()),
        }
    }

    /// Counts and logs the failure that has just happened.
    pub(crate) fn failed(&self, failures: &Failures<'_>) {
        let Some(runners) = Runners::of(self.0).filter(|_| !failures.is_refusal()) else {
            return;
        };
        let cause = cause_of_start(failures.message);
        let cause = cause
            .split_once("internal_error: ")
            .map_or(cause, |(_, thrown)| thrown);
        // The preload names the hook that has thrown, and RivetKit the one that has timed out.
        let named = cause.strip_prefix('`').and_then(|rest| rest.split_once("`: "));
        let named = named.or_else(|| Some((cause.split_once("callback `")?.1.split_once('`')?.0, cause)));
        let (kind, error, (what, cause)) = match failures.message.starts_with(WHILE_RUNNING) {
            true => (Kind::Background, "actor.crashed".to_owned(), ("run", cause)),
            false => (
                Kind::Start,
                format!("{}.{START_FAILED}", group::GUARD),
                named.unwrap_or(("start", cause)),
            ),
        };
        let failed = FailedCall {
            what: super::cut(what, super::NAME_MAX),
            error,
            cause: cause.to_owned(),
            ..FailedCall::default()
        };
        runners.calls.fail(self.subject(), kind, failed, 1);
    }

    /// Shows the actor as crashed. `pause` is the time until it is started without a caller.
    pub(crate) fn show(&self, failures: &Failures<'_>, pause: Option<Duration>) {
        let Some(runners) = Runners::of(self.0) else {
            return;
        };
        if failures.is_refusal() {
            return runners.failed_starts.forget(self.0.id());
        }
        let now = runners.clock.wall();
        let crash = Crash {
            group: group::GUARD.to_owned(),
            code: START_FAILED.to_owned(),
            failures: failures.count,
            since: now,
            next_try: pause.map(|pause| WallMs(now.0 + pause.as_millis() as u64)),
        };
        let is_new = failures.is_new;
        runners
            .failed_starts
            .note(self.0.id(), FailedStart { crash, is_new });
    }

    /// The actor runs, or is gone.
    pub(crate) fn forget(&self) {
        if let Some(runners) = Runners::of(self.0) {
            runners.failed_starts.forget(self.0.id());
            runners.calls.troubles.started(&self.subject().who());
        }
    }
}
