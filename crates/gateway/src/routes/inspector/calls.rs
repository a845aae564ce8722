//! The calls of a hosted actor in its inspector. The nodes know them, so neither the actor nor its runner is asked.
//!
//! Invariant: only a secret token gets the text of an exception. The inspector token of an actor does not: a scoped token may read that.

use std::time::Duration;

use clinch_runner::{ActorCalls, FailedCall, HostedActor, Runners, RunningCall};
use http::HeaderMap;
use serde_json::{Value, json};

use crate::backend::Scope;
use crate::call::bearer;
use crate::state::Gateway;

/// Running calls that get a warning, and the age from which they do.
const WARNINGS_MAX: usize = 5;
const WARNED_MS: u64 = 1000;
/// A failure gets a warning for this time.
const RECENT_MS: u64 = 15 * 60 * 1000;
/// The time between two looks for a call that has run for long, and the age of such a call.
const LOOK: Duration = Duration::from_secs(2);
const LONG_MS: u64 = 3000;

/// The calls of one actor, as one request may see them.
pub(super) struct Calls<'a> {
    runners: &'a Runners,
    actor: &'a HostedActor,
    shows_causes: bool,
}

impl<'a> Calls<'a> {
    pub(super) fn of(
        gateway: &Gateway,
        headers: &HeaderMap,
        runners: &'a Runners,
        actor: &'a HostedActor,
    ) -> Self {
        let admitted = gateway
            .backend
            .authorize(bearer(headers), Scope::Secret, Some(actor.namespace()));
        Self {
            runners,
            actor,
            shows_causes: admitted.is_ok(),
        }
    }

    pub(super) async fn read(&self) -> ActorCalls {
        let mut calls = self.runners.calls_of(self.actor).await;
        for failure in calls.failures.iter_mut().filter(|_| !self.shows_causes) {
            (failure.cause, failure.stack) = Default::default();
        }
        calls
    }

    /// Waits until a call has run for so long that it may be what keeps the runner from answering. Returns that as a sentence.
    pub(super) async fn until_busy(&self) -> String {
        loop {
            tokio::time::sleep(LOOK).await;
            if let Some(call) = self
                .read()
                .await
                .running
                .first()
                .filter(|call| call.ran_ms >= LONG_MS)
            {
                return format!("its runner does not answer while `{}` runs", call.what);
            }
        }
    }

    /// The long calls and the last failure, in the form of a Rust actor's warnings.
    pub(super) async fn warnings(&self) -> Value {
        let ActorCalls {
            running, failures, ..
        } = self.read().await;
        let long = running
            .iter()
            .filter(|call| call.ran_ms >= WARNED_MS)
            .take(WARNINGS_MAX);
        let recent = failures.first().filter(|failure| failure.ago_ms < RECENT_MS);
        let all = long.map(|call| ("turn-running", running_text(call)));
        let all = all.chain(recent.map(|failure| ("actor-failed", failure_text(failure))));
        all.map(|(code, message)| json!({ "code": code, "message": message }))
            .collect()
    }
}

fn running_text(call: &RunningCall) -> String {
    let text = format!("`{}` has run for {} s", call.what, call.ran_ms / 1000);
    match call.waits_for.is_empty() {
        true => text,
        false => format!("{text}, and waits for {}", call.waits_for.join(" and ")),
    }
}

fn failure_text(failure: &FailedCall) -> String {
    let FailedCall { what, error, .. } = failure;
    let mut text = format!("`{what}` has failed {} s ago with {error}", failure.ago_ms / 1000);
    for (word, part) in [(", after it called ", &failure.called), (": ", &failure.cause)] {
        if !part.is_empty() {
            text.extend([word, part]);
        }
    }
    text
}
