//! The answers to the writes of a step. An actor remembers a call for a day, and a step may run again much later.
//!
//! The record of the step gets them when an attempt fails, each minute while one runs, and when its driver stops.
//! Invariant: a call that may have written is answered from here, or is repeated while its actor remembers it, or parks the run.
//! A read is never stored, so a step can poll.
//! Not here: the keys of the calls (`call_keys`).

use std::collections::BTreeMap;
use std::future::{pending, ready};
use std::sync::{Arc, Weak};
use std::time::Duration;

use bincode::{Decode, Encode};
use clinch_types::keyed::{self, Answer, CallKey, KeyedOp, OF_STEP, Progress as CallProgress, Step};
use clinch_types::{
    CallMeta, CallOp, CallReply, Reaction, Target, Trailing, WallMs, code, codec, group, hash_128, hosted,
    planted,
};
use futures_util::{StreamExt as _, stream};
use parking_lot::Mutex;

use super::records::{self, Head, Phase, Progress, Record, shown};
use super::run::{Change, Operation, Run};
use crate::context::turn::Effect;
use crate::trouble::Awaited;
use crate::{BoxFuture, Error, Kv, OutgoingCall, Turn};

/// How long an actor remembers a call with a key.
pub(super) const CALLS_KEPT: Duration = Duration::from_secs(24 * 3600);
/// Bytes of the answers of one step, and what each call counts beside its answer.
const BYTES_MAX: usize = 64 << 10;
const CALL_BYTES: usize = 64;
/// Actors that are asked at once whether a call has written, and the time for all of them.
const LOOKS_MAX: usize = 32;
const LOOKS_TIMEOUT: Duration = Duration::from_secs(5);

/// What the record of a step knows of its calls.
#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
pub(super) struct Answers {
    /// By the hash of actor, action and key.
    calls: BTreeMap<u128, Sent>,
    /// The time of the first call that is missing here: it came before layout 10, or there were too many.
    incomplete_since: Option<WallMs>,
    /// A call without an answer has parked the run.
    has_parked: bool,
}

/// A call that may have written.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
struct Sent {
    since: WallMs,
    /// The next attempt gives it another key.
    is_of_attempt: bool,
    /// `None` if it is unknown or too large.
    answer: Option<(CallMeta, Answer)>,
}

impl Answers {
    /// An operator continues the run that has parked here, so the calls without an answer may run again. Returns whether it had parked.
    pub(super) fn accept_repeats(&mut self) -> bool {
        if self.has_parked {
            self.calls.retain(|_, sent| sent.answer.is_some());
            self.incomplete_since = None;
        }
        std::mem::take(&mut self.has_parked)
    }

    fn leave_out(&mut self, since: WallMs) {
        self.incomplete_since = Some(self.incomplete_since.map_or(since, |first| first.min(since)));
    }

    /// The part that fits into a record.
    fn bounded(&self) -> Self {
        let mut kept = Self {
            calls: BTreeMap::new(),
            ..*self
        };
        let mut room = BYTES_MAX.saturating_sub(self.calls.len() * CALL_BYTES);
        for (name, sent) in &self.calls {
            if kept.calls.len() == BYTES_MAX / CALL_BYTES {
                kept.leave_out(sent.since);
                continue;
            }
            let answer = sent.answer.as_ref().filter(|(_, answer)| {
                let len = codec::encode(answer).map_or(usize::MAX, |bytes| bytes.len());
                room.checked_sub(len).map(|left| room = left).is_some()
            });
            let answer = answer.cloned();
            kept.calls.insert(*name, Sent { answer, ..*sent });
        }
        kept
    }
}

/// The calls of one step, over all its attempts in one execution.
pub(crate) struct StepCalls {
    run: Weak<Run>,
    /// That of the driver.
    turn: Arc<Turn>,
    path: String,
    /// The record of the step before these attempts, with its salt.
    record: Record,
    state: Mutex<Calls>,
}

struct Calls {
    answers: Answers,
    /// [`Answers::incomplete_since`] at the beginning of the attempt, which does not repeat its own calls.
    missing_since: Option<WallMs>,
    /// For each call that has an answer: the question whether it has written. Only its actor knows.
    looks: BTreeMap<u128, OutgoingCall>,
}

impl StepCalls {
    /// A new owner may learn the layout later than the one that has stored answers.
    fn has_newest_layout(&self) -> bool {
        self.record.answers.0.is_some() || self.turn.host.has_newest_layout()
    }

    /// Whether an actor may have forgotten a call from this time. After a restore, it counts from the end of the quiet.
    fn is_forgotten(&self, since: WallMs) -> bool {
        let host = &self.turn.host;
        since.max(host.resumed()).after(CALLS_KEPT) <= host.now()
    }

    /// Answers a call, or has `send` carry it.
    pub(crate) fn call(
        self: Arc<Self>,
        call: OutgoingCall,
        send: impl FnOnce(OutgoingCall) -> BoxFuture<'static, Result<CallReply, Error>>,
    ) -> BoxFuture<'static, Result<CallReply, Error>> {
        let Some((name, look)) = look_for(&call) else {
            return send(call);
        };
        let (mut state, now) = (self.state.lock(), self.turn.host.now());
        if !self.has_newest_layout() {
            state.answers.leave_out(now);
            drop(state);
            return send(call);
        }
        let earlier = state.answers.calls.get(&name);
        if let Some((meta, answer)) = earlier.and_then(|sent| sent.answer.clone()) {
            let reply = answer.map(|output| CallReply { meta, output });
            return Box::pin(ready(reply.map_err(Error::from)));
        }
        let earlier = earlier.map(|sent| sent.since).or(state.missing_since);
        if earlier.is_some_and(|since| self.is_forgotten(since)) && !planted!("forgotten-call-repeats") {
            state.answers.has_parked = true;
            drop(state);
            self.park(&call);
            return Box::pin(pending());
        }
        let sent = Sent {
            since: earlier.unwrap_or(now),
            is_of_attempt: matches!(&call.op, CallOp::Action { name, .. } if name == hosted::CALL)
                && (call.idempotency_key.as_ref()).is_some_and(|key| key.starts_with(OF_STEP)),
            answer: None,
        };
        state.answers.calls.insert(name, sent.clone());
        state.looks.remove(&name);
        drop(state);
        let answer = send(call);
        Box::pin(async move {
            let result = answer.await;
            let mut state = self.state.lock();
            match &result {
                Err(error) if error.is(group::GUARD, code::REQUEST_TIMEOUT) => {}
                Err(error) if error.reaction() != Reaction::Final || error.group() == group::GUARD => {
                    // It has not arrived, which says nothing of an earlier attempt.
                    if earlier.is_none() {
                        state.answers.calls.remove(&name);
                    }
                }
                _ => {
                    state.answers.calls.entry(name).or_insert(sent);
                    state.looks.insert(name, look);
                }
            }
            drop(state);
            result
        })
    }

    fn park(&self, call: &OutgoingCall) {
        let (step, call) = (shown(&self.path), Awaited::name_of(call));
        if let Some(run) = self.run.upgrade() {
            run.park(&format!(
                "may have called {call} in {step:?} more than 24 hours ago, and has no answer: check that actor, then retry the run to \
                 make the call again, or cancel it"
            ));
        }
    }

    /// Keeps the answers of the calls that have written, and forgets the others. One whose actor does not say stays unknown.
    async fn sort(&self) {
        let (looks, caller) = (self.state.lock().looks.clone(), self.turn.host.caller());
        let ask = |(name, look)| -> BoxFuture<'static, _> {
            let answer = caller.call(look);
            Box::pin(async move { (name, answer.await) })
        };
        let mut answered = stream::iter(looks).map(ask).buffer_unordered(LOOKS_MAX);
        let all = async {
            while let Some((name, result)) = answered.next().await {
                match result {
                    Ok(reply) => self.note(name, &reply),
                    // No actor has this id.
                    Err(error) if error.is(group::ACTOR, code::NOT_FOUND) => self.forget(name),
                    Err(_) => {}
                }
            }
        };
        let in_time = tokio::time::timeout(LOOKS_TIMEOUT, all);
        self.turn.life.stop().run_until_cancelled(in_time).await;
    }

    fn note(&self, name: u128, look: &CallReply) {
        let answer = match codec::decode(&look.output) {
            Ok(None) => return self.forget(name),
            Ok(Some(CallProgress::Ended(answer))) if !planted!("step-forgets-answers") => Some(answer),
            Ok(Some(_)) | Err(_) => None,
        };
        let mut state = self.state.lock();
        if state.looks.remove(&name).is_some()
            && let Some(sent) = state.answers.calls.get_mut(&name)
        {
            sent.answer = answer.map(|answer| (look.meta, answer));
        }
    }

    /// The actor has no record of a call, so it has only read.
    fn forget(&self, name: u128) {
        let mut state = self.state.lock();
        let since = state.answers.calls.get(&name).map(|sent| sent.since);
        if state.looks.remove(&name).is_some() && !since.is_some_and(|since| self.is_forgotten(since)) {
            state.answers.calls.remove(&name);
        }
    }

    /// Puts the answers into a record of the step, unless the last release may have to read it.
    fn add_to(&self, record: &mut Record) {
        if self.has_newest_layout() {
            record.cause = self.record.cause;
            record.answers = Trailing(Some(Box::new(self.state.lock().answers.bounded())));
        }
    }

    /// The record of the unfinished step with the answers, if they differ from those in it.
    fn changed(&self, stored: Option<&Record>) -> Option<Record> {
        let stored = stored.unwrap_or(&self.record);
        let mut record = stored.clone();
        self.add_to(&mut record);
        let has_changed = match (&record.answers.0, &stored.answers.0) {
            (Some(answers), None) => **answers != Answers::default(),
            (now, before) => now != before,
        };
        (has_changed && stored.progress == Progress::Unfinished).then_some(record)
    }

    pub(super) fn begin_attempt(&self) {
        let mut state = self.state.lock();
        state.missing_since = state.answers.incomplete_since;
    }

    /// An attempt has failed. Its record gets the answers.
    pub(super) async fn end_attempt(&self, record: &mut Record) {
        self.state
            .lock()
            .answers
            .calls
            .retain(|_, sent| !sent.is_of_attempt);
        self.sort().await;
        self.add_to(record);
    }
}

/// The name of a call with a key, and the question whether its actor has recorded it.
fn look_for(call: &OutgoingCall) -> Option<(u128, OutgoingCall)> {
    let text = call.idempotency_key.clone()?;
    if !matches!(call.op, CallOp::Action { .. } | CallOp::Push { .. }) {
        return None;
    }
    let mut target = call.target.clone();
    if let Target::Key { create, .. } = &mut target {
        *create = None;
    }
    let key = CallKey {
        text,
        fingerprint: keyed::fingerprint(&call.op),
        is_http: false,
    };
    let name = hash_128(&[&codec::encode(&(&target, &key)).ok()?]);
    Some((
        name,
        OutgoingCall::new(target, key.with(KeyedOp::Step(Step::Look))),
    ))
}

impl Operation {
    /// Begins to follow the calls of this step, which has its salt.
    pub(super) fn follow_calls(&self, turn: &Arc<Turn>) -> Arc<StepCalls> {
        let answers = match &self.record.answers.0 {
            Some(answers) => Answers::clone(answers),
            None => Answers {
                incomplete_since: (self.record.count > 0).then_some(self.record.began),
                ..Answers::default()
            },
        };
        let mut state = self.run.state();
        let calls = Arc::new(StepCalls {
            run: Arc::downgrade(&self.run),
            turn: turn.clone(),
            path: self.path.clone(),
            record: Record {
                cause: state.salt_at(&self.path).stored(),
                ..self.record.clone()
            },
            state: Mutex::new(Calls {
                answers,
                missing_since: None,
                looks: BTreeMap::new(),
            }),
        });
        state.calls.insert(self.path.clone(), calls.clone());
        calls
    }

    /// Stores the answers of the running attempt whenever the schedule of the run fires, and never returns.
    pub(super) async fn store_answers<T>(&self, calls: &StepCalls) -> T {
        loop {
            self.run.fired.notified().await;
            calls.sort().await;
            let changed = calls.changed(self.run.state().history.get(&self.path));
            if let Some(record) = changed {
                let change = Change {
                    puts: vec![(self.path.clone(), record)],
                    ..Change::default()
                };
                self.commit(change).await;
            }
        }
    }
}

/// Stores the answers of the unfinished steps of an execution that has ended. The run may be continued much later.
pub(super) async fn store_interrupted(turn: &Arc<Turn>, run: &Run, head: &Head) -> Result<(), Error> {
    let mut steps = Vec::from_iter(run.state().calls.values().cloned());
    futures_util::future::join_all(steps.iter().map(|calls| calls.sort())).await;
    steps.retain(|calls| calls.changed(run.state().history.get(&calls.path)).is_some());
    // The answers of so many steps fit into one turn.
    for steps in steps.chunks(32).map(<[_]>::to_vec) {
        let (name, replayed) = (run.workflow.clone(), (head.run, head.began));
        let store = move |turn: &Arc<Turn>| {
            let head = Head::read(turn, &name)?.filter(|now| (now.run, now.began) == replayed);
            if head.is_none_or(|head| matches!(head.phase, Phase::Done(_))) {
                return Ok(());
            }
            for calls in steps {
                // A commit that was in flight may have changed it.
                let key = records::record_key(&name, &calls.path);
                let stored = Kv::new(turn).get_bytes(&key)?;
                let stored = stored.map(|bytes| records::decode(&bytes)).transpose()?;
                if let Some(record) = calls.changed(stored.as_ref()) {
                    turn.record(Effect::Kv(key, Some(records::encode(&record)?)))?;
                }
            }
            Ok(())
        };
        turn.commit_without_state(store).await?;
    }
    Ok(())
}
