//! What the preload reports: why code has failed, and the handlers that run for long.
//!
//! Invariant: a report speaks only of hosted types of its runner's namespace, and each text of it is cut to a limit.

use std::time::Duration;

use base64::Engine as _;
use clinch_actor::trouble::Kind;
use clinch_types::{ActorId, Key, hash_128};
use serde::Deserialize;
use tokio::time::Instant;

use super::log::{Call, Handler};
use super::watch::kind_of;
use super::{FailedCall, NAME_MAX, Subject, cut};
use crate::run_error::RunError;
use crate::runners::Runners;

/// Failures and handlers that are taken from one report, callees of each, and how often one failure counts.
const ENTRIES_MAX: usize = 128;
const CALLEES_MAX: usize = 3;
const TIMES_MAX: u32 = 1000;
/// Bytes that are kept of a callee, and of causes or stacks.
const CALLEE_MAX: usize = 200;
const TEXT_MAX: usize = 4096;

/// The body of `POST /runners/reports`. Preloads of other releases may have other members.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct Report {
    /// A text that the process has drawn.
    runner: String,
    failures: Vec<Entry>,
    running: Vec<Entry>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Entry {
    actor: String,
    name: String,
    key: Vec<String>,
    what: String,
    callees: Vec<String>,
    /// Of a handler: when it began by the clock of the runner, its age, and its timeout if it has one.
    began: u64,
    ms: u32,
    timeout: u32,
    kind: String,
    count: u32,
    code: String,
    cause: String,
    stack: String,
    /// Of a workflow: the CBOR of its error, in Base64.
    record: String,
}

impl Entry {
    fn callees(&self) -> Vec<String> {
        Vec::from_iter(
            self.callees
                .iter()
                .take(CALLEES_MAX)
                .map(|callee| cut(callee, CALLEE_MAX)),
        )
    }

    fn failure(mut self) -> Option<(Kind, FailedCall)> {
        let kind = match &*self.kind {
            "call" => kind_of(&self.code),
            "schedule" => Kind::Schedule,
            "workflow" => Kind::Workflow,
            "background" => Kind::Background,
            _ => return None,
        };
        if kind == Kind::Workflow {
            let cbor = base64::engine::general_purpose::STANDARD.decode(&self.record);
            (self.cause, self.stack) = match cbor.ok().and_then(|cbor| RunError::read(&cbor)) {
                Some(error) if error.refusal().is_some() => return None,
                Some(RunError {
                    name, message, stack, ..
                }) => (format!("{name}: {message}"), stack.unwrap_or_default()),
                None => (
                    "the history of the workflow has its error".to_owned(),
                    String::new(),
                ),
            };
        }
        let failed = FailedCall {
            what: cut(&self.what, NAME_MAX),
            error: cut(&self.code, NAME_MAX),
            cause: cut(&self.cause, TEXT_MAX),
            stack: cut(&self.stack, TEXT_MAX),
            called: self.callees().join(" and "),
            ..FailedCall::default()
        };
        Some((kind, failed))
    }
}

impl Runners {
    /// Takes the report of a runner whose token holds for this namespace.
    pub fn take_report(&self, namespace: &str, report: Report) {
        let (calls, now) = (&self.calls, Instant::now());
        let pools = self.pools.known(namespace);
        let subject_of = |entry: &Entry| {
            // The name becomes the label of a metric.
            let is_hosted = pools
                .as_ref()
                .is_some_and(|pools| pools.names.contains(&entry.name))
                || self
                    .directory
                    .any(|runner| runner.namespace == namespace && runner.runs(&entry.name));
            (is_hosted && !self.is_own_type(&entry.name)).then_some(())?;
            Some(Subject {
                namespace: namespace.into(),
                name: entry.name.as_str().into(),
                key: Key::new(&entry.key).ok()?,
                id: Some(entry.actor.parse::<ActorId>().ok()?),
            })
        };
        for entry in report.failures.into_iter().take(ENTRIES_MAX) {
            let times = entry.count.clamp(1, TIMES_MAX);
            if let Some((subject, (kind, failed))) = subject_of(&entry).zip(entry.failure()) {
                calls.log.lock().note_explained(&subject, &failed.error, now);
                calls.fail(subject, kind, failed, times);
            }
        }
        let mut handlers = Vec::<Handler>::new();
        for entry in report.running.iter().take(ENTRIES_MAX) {
            let Some(subject) = subject_of(entry) else {
                continue;
            };
            // Several may begin in one millisecond.
            let first = entry.began.wrapping_mul(ENTRIES_MAX as u64);
            let is_twin = |one: &&Handler| {
                one.number.wrapping_sub(first) < ENTRIES_MAX as u64 && one.call.subject.is(&subject)
            };
            let number = first.wrapping_add(handlers.iter().filter(is_twin).count() as u64);
            let began = now
                .checked_sub(Duration::from_millis(entry.ms.into()))
                .unwrap_or(now);
            let what = cut(&entry.what, NAME_MAX);
            handlers.push(Handler {
                call: Call { subject, what, began },
                number,
                waits_for: entry.callees(),
                timeout: Duration::from_millis(entry.timeout.into()),
            });
        }
        let runner = hash_128(&[namespace.as_bytes(), report.runner.as_bytes()]);
        calls.log.lock().set_reported(runner, handlers, now);
        calls.has_work.notify_one();
    }
}
