//! The operations that do something themselves: `step`, `update`, `sleep` and `receive`.
//!
//! Invariant: an operation returns only what its record says, and no later one starts before that is committed. So the first execution
//! and each replay see the same.
//! Not here: their typed interface (`flow`), operations around others (`branches`).

use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use clinch_types::{WallMs, code, group, planted};
use futures_util::FutureExt as _;
use serde::de::DeserializeOwned;

use super::GROUP;
use super::answers::StepCalls;
use super::branches::win;
use super::records::{Failure, Kind, Progress, shown};
use super::replay::panic_text;
use super::run::{Change, Operation, Run, Scope, UpdateFn, Wait};
use crate::context::delays::{LATE_MAX, latest_now};
use crate::{BoxFuture, Error, QueueOp, Settle, Stored, Turn, cbor};

/// Bytes of the result of a step, an update, a round or a run, and of the arguments of a run.
pub(super) const RESULT_MAX: usize = 128 << 10;
/// The longest pause between two attempts, unless the first is longer.
const PAUSE_MAX: Duration = Duration::from_secs(60);
/// Waits compare the wall clock at least this often.
const TIMER_MAX: Duration = Duration::from_secs(3600);

/// How a step is tried.
#[derive(Clone, Copy)]
pub(super) struct Policy {
    pub(super) attempts: u32,
    pub(super) first_pause: Duration,
    pub(super) timeout: Option<Duration>,
}

impl Default for Policy {
    /// Ten attempts outlast an outage of two minutes.
    fn default() -> Self {
        Self {
            attempts: 10,
            first_pause: Duration::from_millis(250),
            timeout: None,
        }
    }
}

/// One attempt of a step.
pub(super) struct Attempt {
    pub(super) run: Arc<Run>,
    pub(super) turn: Arc<Turn>,
    pub(super) scope: Arc<Scope>,
    pub(super) path: String,
    pub(super) number: u64,
    pub(super) calls: Arc<StepCalls>,
}

/// The code of a step. Its output is the encoded result; the inner error says that there is one, but it cannot be recorded.
pub(super) type StepFn<'a> =
    Box<dyn FnMut(Attempt) -> BoxFuture<'a, Result<Result<Vec<u8>, Error>, Error>> + Send + 'a>;

/// Checks the size of a value that is to be recorded.
pub(super) fn bounded(what: impl FnOnce() -> String, value: Vec<u8>) -> Result<Vec<u8>, Error> {
    let len = value.len();
    if len <= RESULT_MAX {
        return Ok(value);
    }
    let message = format!(
        "{} has {len} bytes, at most {RESULT_MAX} are allowed: store the data elsewhere, and pass on where it is",
        what()
    );
    Err(Error::new(GROUP, "value_too_large", message))
}

fn result_of(path: &str) -> impl FnOnce() -> String {
    move || format!("the result of {:?}", shown(path))
}

impl Operation {
    /// The recorded result. One that does not fit `T` parks the run.
    pub(super) async fn result<T: DeserializeOwned>(mut self) -> Result<T, Error> {
        self.end();
        match (self.record.progress, &self.record.error) {
            (Progress::Failed, Some(failure)) => Err(failure.to_error()),
            _ => Ok(self.value(cbor::from_slice_strict).await),
        }
    }

    /// The recorded value. One that does not fit `T` parks the run.
    pub(super) async fn value<T>(&self, decode: fn(&[u8]) -> Result<T, cbor::CborError>) -> T {
        let error = match decode(self.record.value.as_deref().unwrap_or_default()) {
            Ok(value) => return value,
            Err(error) => error,
        };
        let (name, expected) = (shown(&self.path), std::any::type_name::<T>());
        let why = format!("has recorded a value for {name:?} that is not a {expected}: {error}");
        self.run.parked(why).await
    }

    /// Tries a step until it has succeeded or failed for good.
    pub(super) async fn step(&mut self, policy: Policy, mut work: StepFn<'_>) {
        let mut calls = None;
        while !self.is_finished() {
            let turn = self.live().await;
            self.is_new = false;
            if self.record.until.is_some() {
                self.wait_for_time(&turn).await;
            }
            self.store_salt().await;
            // Another branch may have parked the run meanwhile.
            self.live().await;
            let calls = calls.get_or_insert_with(|| self.follow_calls(&turn));
            self.record.count += 1;
            self.record.until = None;
            let (error, may_repeat) = match self.attempt(&turn, calls, policy.timeout, &mut work).await {
                Ok(Ok(value)) => {
                    (self.record.value, self.record.answers.0) = (Some(value), None);
                    self.finish(Progress::Done, &turn);
                    return self.commit_result().await;
                }
                Ok(Err(error)) => (error, false),
                Err(error) if error.delays_work() && !error.is(group::GUARD, code::REQUEST_TIMEOUT) => {
                    self.record.version = self.record.version.saturating_add(1);
                    (error, true)
                }
                Err(error) => {
                    let counted = self.record.count.saturating_sub(self.record.version.into());
                    let may_repeat = error.group() != group::USER && counted < policy.attempts.into();
                    (error, may_repeat || self.record.kind == Kind::Undo)
                }
            };
            let attempt = self.record.count;
            if error.group() != group::USER || may_repeat {
                let step = format!("{}/{}", self.run.workflow, shown(&self.path));
                turn.report(crate::trouble::Kind::Step, &step, &error);
            }
            self.record.error = Some(Failure::of(&error));
            if may_repeat {
                let pause = policy.first_pause.saturating_mul(1 << (attempt - 1).min(20));
                let until = turn
                    .host
                    .now()
                    .after(pause.min(PAUSE_MAX.max(policy.first_pause)));
                self.begin_wait(Some(until), None).await;
            } else {
                self.finish(Progress::Failed, &turn);
                self.commit(self.change()).await;
            }
        }
    }

    async fn attempt(
        &mut self,
        turn: &Arc<Turn>,
        calls: &Arc<StepCalls>,
        timeout: Option<Duration>,
        work: &mut StepFn<'_>,
    ) -> Result<Result<Vec<u8>, Error>, Error> {
        let attempt = Attempt {
            run: self.run.clone(),
            turn: turn.clone(),
            scope: self.scope.clone(),
            path: self.path.clone(),
            number: self.record.count,
            calls: calls.clone(),
        };
        calls.begin_attempt();
        self.run
            .state()
            .running
            .insert(self.path.clone(), self.record.clone());
        let work = AssertUnwindSafe(async move { work(attempt).await }).catch_unwind();
        let work = work.map(|outcome| {
            outcome.unwrap_or_else(|panic| {
                Err(Error::internal(format!(
                    "the step panicked: {}",
                    panic_text(&*panic)
                )))
            })
        });
        let work = async {
            tokio::select! {
                biased;
                outcome = work => outcome,
                never = self.store_answers(calls) => never,
            }
        };
        let outcome = match timeout {
            None => work.await,
            Some(limit) => tokio::time::timeout(limit, work).await.unwrap_or_else(|_| {
                let message = format!(
                    "{:?} ran longer than its limit of {} ms",
                    shown(&self.path),
                    limit.as_millis()
                );
                Err(Error::new(GROUP, "step_timed_out", message))
            }),
        };
        let outcome = outcome.map(|encoded| bounded(result_of(&self.path), encoded?));
        if !matches!(outcome, Ok(Ok(_))) {
            calls.end_attempt(&mut self.record).await;
        }
        self.run.state().running.remove(&self.path);
        outcome
    }

    /// Runs `work` in the turn that records its result. If that turn fails, the next one records the error.
    pub(super) async fn update(&mut self, work: UpdateFn) {
        if self.is_finished() {
            return;
        }
        let turn = self.live().await;
        self.store_salt().await;
        (self.record.count, self.record.cause.0) = (1, None);
        self.finish(Progress::Done, &turn);
        let path = self.path.clone();
        let key = self.run.state().salt_at(&path).key(&turn.actor, &path);
        let change = Change {
            update: Some(Box::new(move |state, turn| {
                turn.set_cause(crate::derived_request(&[&key.to_be_bytes()]));
                bounded(result_of(&path), work(state, turn)?)
            })),
            ..self.change()
        };
        match self.try_commit(change).await {
            Ok(()) => {
                let state = self.run.state();
                self.record.value = state
                    .history
                    .get(&self.path)
                    .and_then(|record| record.value.clone());
            }
            Err(error) => {
                self.record.error = Some(Failure::of(&error));
                self.finish(Progress::Failed, &turn);
                self.commit(self.change()).await;
            }
        }
    }

    /// Waits until the time that `until` computes from the present one.
    pub(super) async fn sleep(mut self, until: impl FnOnce(WallMs) -> WallMs) {
        if !self.is_finished() {
            let turn = self.live().await;
            if self.is_new {
                let now = self.start_of_wait().await;
                self.begin_wait(Some(until(now)), None).await;
            }
            self.wait_for_time(&turn).await;
            // The end is recorded, too: the clock of the next owner may be behind.
            self.finish(Progress::Done, &turn);
            self.commit(self.change()).await;
        }
        self.end();
    }

    /// Takes a message, or records that none has come in time.
    pub(super) async fn receive(&mut self, inbox: Inbox, within: Option<Duration>) {
        if self.is_finished() {
            return;
        }
        let turn = self.live().await;
        if self.is_new
            && let Some(time) = within
        {
            self.record.until = Some(self.start_of_wait().await.after(time));
        }
        let (until, mut is_recorded) = (self.record.until, !self.is_new);
        let is_cut_short = planted!("sleep-counts-as-timeout") && is_recorded && until.is_some();
        loop {
            let changed = turn.life.leases().notified();
            // The time is read first, so that every message from before the deadline is seen.
            let is_late = until.is_some_and(|until| turn.host.now() >= until) || is_cut_short;
            let found = match inbox.look(&turn, until) {
                Ok(found) => found,
                Err(error) => return self.cannot("read the queue of", &error).await,
            };
            if found.message.is_some() || is_late {
                self.run.state().waits.remove(&self.path);
                match self.take(&turn, found).await {
                    Ok(()) => return,
                    // Another receiver was faster.
                    Err(error) if error.is(group::QUEUE, "lease_lost") => {}
                    Err(error) => return self.cannot("record", &error).await,
                }
            } else if is_recorded {
                self.note_wait(Some(inbox.clone()));
                tokio::select! {
                    biased;
                    () = changed => {}
                    () = self.reach(&turn, until) => {}
                }
            } else {
                self.begin_wait(until, Some(inbox.clone())).await;
                is_recorded = true;
            }
        }
    }

    /// Ends a `receive` with the message, or with its timeout. A message decides the races around it: a loser must not have taken one.
    async fn take(&mut self, turn: &Turn, found: Found) -> Result<(), Error> {
        let settle = |stored: Stored, how| QueueOp::Settle {
            queue: stored.queue,
            id: stored.id,
            how,
        };
        let mut record = self.record.clone();
        (record.progress, record.ended) = (Progress::Done, Some(turn.host.now()));
        record.value = found.message.as_ref().map(|stored| stored.body.to_vec());
        if let Some(message) = &found.message {
            let state = self.run.state();
            state.note_message(turn, (&self.path, &mut record), message)?;
        }
        let mut change = Change::default();
        change.puts.push((self.path.clone(), record.clone()));
        if let Some(stored) = found.message {
            change
                .messages
                .push(settle(stored, Settle::Complete(Bytes::from_static(&[0xf6]))));
            if planted!("message-taken-without-record") {
                let messages = std::mem::take(&mut change.messages);
                self.try_commit(Change {
                    messages,
                    ..Change::default()
                })
                .await?;
            }
            let state = self.run.state();
            for (race, record) in self
                .scope
                .races
                .iter()
                .filter(|(race, _)| state.history.winner(race).is_none())
            {
                win(&mut change, race, record.clone(), turn.host.now());
            }
        }
        for stored in found.misfits {
            let (actor, queue, id) = (turn.actor.id, &stored.queue, stored.id);
            if turn.may_log(queue) {
                tracing::error!(%actor, queue, %id, "a workflow has skipped a message that does not fit its type; it is kept");
            }
        }
        self.try_commit(change).await?;
        self.record = record;
        Ok(())
    }

    pub(super) async fn begin_wait(&mut self, until: Option<WallMs>, inbox: Option<Inbox>) {
        self.record.until = until;
        self.note_wait(inbox);
        let change = Change {
            begins_wait: true,
            ..self.change()
        };
        self.commit(change).await;
    }

    /// The time from which a new wait counts. It is known only when the clocks of the nodes nearly agree.
    pub(super) async fn start_of_wait(&mut self) -> WallMs {
        const LOOK: Duration = Duration::from_secs(1);
        loop {
            let turn = self.live().await;
            if turn.host.clock_uncertainty() <= LATE_MAX {
                return latest_now(&turn);
            }
            self.record.until = Some(turn.host.now().after(LOOK));
            self.wait_for_time(&turn).await;
        }
    }

    fn note_wait(&self, inbox: Option<Inbox>) {
        let until = self.record.until;
        self.run
            .state()
            .waits
            .insert(self.path.clone(), Wait { until, inbox });
    }

    pub(super) async fn wait_for_time(&self, turn: &Turn) {
        self.note_wait(None);
        self.reach(turn, self.record.until).await;
        self.run.state().waits.remove(&self.path);
    }

    /// Returns when the wall clock shows this time; without one, never.
    async fn reach(&self, turn: &Turn, time: Option<WallMs>) {
        let Some(time) = time else {
            return std::future::pending().await;
        };
        while let left @ 1.. = time.0.saturating_sub(turn.host.now().0) {
            tokio::select! {
                biased;
                () = self.run.fired.notified() => {}
                () = tokio::time::sleep(Duration::from_millis(left).min(TIMER_MAX)) => {}
            }
        }
    }
}

/// A queue, and the messages in it that a `receive` can take.
#[derive(Clone)]
pub(super) struct Inbox {
    pub(super) queue: String,
    pub(super) fits: fn(&[u8]) -> bool,
}

/// The first message that fits, and those before it.
#[derive(Default)]
pub(super) struct Found {
    pub(super) message: Option<Stored>,
    misfits: Vec<Stored>,
}

impl Inbox {
    /// Looks at the messages that were pushed by `until`.
    pub(super) fn look(&self, turn: &Turn, until: Option<WallMs>) -> Result<Found, Error> {
        let (queue, mut misfits) = (&self.queue, Vec::new());
        let search = crate::context::queue_search::Search {
            turn,
            queue,
            committed: false,
        };
        let message = search.find(None, |stored| {
            if until.is_some_and(|until| stored.pushed > until)
                || !turn.life.leases().is_free(queue, stored.id)
            {
                return false;
            }
            let fits = (self.fits)(&stored.body);
            misfits.extend((!fits).then(|| stored.clone()));
            fits
        })?;
        Ok(Found { message, misfits })
    }
}
