//! The outbox: delivers one-way sends of committed turns to their target actors.
//!
//! Invariant: a send is written in the batch of its turn and deleted when its target has answered. Its request id is made of
//! source, target and number, so the target accepts it once, however often it is sent: together this is exactly once. Sends
//! from one actor to the same target form a queue, which has one call in flight, so they arrive in order.
//! A send waits for as long as its target asks for that. One whose target says nothing for [`EXPIRE`] fails, before the target could
//! forget that it has received it. The target is first asked whether it still knows the send.
//! Not here: how the call reaches its target (the router), sends that have failed (`failed`).

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use clinch_actor::{Error, OutgoingCall, OwnRequest, SendOut, Turn};
use clinch_types::sends::{SendId, SendStatus};
use clinch_types::{
    ActorError, ActorId, BatchedSend, CallOp, Dedup, Reaction, RequestId, SendBatch, Trailing, Version,
    WallMs, code, group, limit, limits, planted, wire,
};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::backlog::Backlogs;
use super::failed::{FailedSends, bounded};
use super::gauges::{Counts, Gauges, Labels, labels_of};
use super::pending::{First, Pending};
use super::places::Places;
use super::stored::{StoredSend, id_in, is_dismissal, own_queue, queue_to, session_of, with_own_key};
use super::traces::SendTraces;
use crate::calls::SETTLED;
use crate::context::Ownership;
use crate::store::commit::Commit;
use crate::store::kinds::RecordKind;
use crate::store::records::{self, SendRecord};
use crate::{Context, Ended, Finished, Release};

/// Calls of one shard that may be in flight at the same time.
const IN_FLIGHT_MAX: usize = 512;
/// Sends in one call, and the bytes of their records. A larger send travels alone.
const BATCH_MAX: usize = 256;
const BATCH_BYTES: usize = limits::ARGS_MAX - (64 << 10);
/// Sends that have arrived, and may wait for the next batch of turns to be deleted.
const ARRIVED_MAX: usize = 1024;
/// Timeout of one attempt.
const TRY_MAX: Duration = Duration::from_secs(30);
/// First pause after a failed attempt. Doubles with each further failure.
const PAUSE_MIN: Duration = Duration::from_millis(100);
/// Longest pause.
const PAUSE_MAX: Duration = Duration::from_secs(5);
/// How long the outcome of a send may be unknown: until an hour before its target forgets its request id (24 h).
const EXPIRE: Duration = Duration::from_secs(23 * 3600);
/// How often the record of a send gets the time at which it had surely not arrived.
const RENEW: Duration = Duration::from_secs(3600);
/// The age from which a send is listed as waiting, although no attempt has failed.
const LATE: Duration = Duration::from_secs(10);
/// Number of low bits in the number of a send that count within its turn.
pub(crate) const TURN_BITS: u32 = 12;

/// Source and target of sends that must arrive in order.
pub(crate) type QueueId = (ActorId, u128);

/// A queue is ready, paused or in flight, and only one of these.
#[derive(Default)]
struct Queue {
    numbers: VecDeque<u64>,
    first: First,
    /// None of its sends had arrived at this time.
    unsent_at: WallMs,
    delay: Option<Box<Delay>>,
    /// Limits the next call after one whose sends have not all arrived. They would otherwise travel many times.
    window: Option<usize>,
    /// Whether the target was asked for an expired send, and has confirmed none since.
    has_inquired: bool,
}

/// The failed attempts of the first send of a queue.
struct Delay {
    tries: u32,
    since: WallMs,
    error: ActorError,
    labels: Labels,
}

/// The sends of a shard that have not arrived.
pub(crate) struct Outbox {
    context: Arc<Context>,
    ownership: Ownership,
    queues: BTreeMap<QueueId, Queue>,
    pub(crate) backlogs: Backlogs,
    pub(crate) failed: FailedSends,
    places: Places,
    traces: SendTraces,
    /// Sends that have arrived and are still stored. Their deletion is not worth a round of its own.
    arrived: Vec<SendId>,
    /// Queues that pause after a failed attempt.
    paused: BTreeSet<(Instant, QueueId)>,
    /// Since when sends may leave. `None` while the cluster is quiet after a restore.
    resumed: Option<WallMs>,
    /// The sends that wait after an error, and when they were counted.
    waiting: (Gauges, Instant),
    pending: Pending,
    /// Ends the attempts with the ownership. They could otherwise reach a namespace that was set back meanwhile.
    lost: CancellationToken,
}

/// The end of an attempt to deliver the first sends of a queue.
pub(crate) struct Attempt {
    queue: QueueId,
    first: SendId,
    sent: usize,
    is_inquiry: bool,
    /// Whether the region of the target is unreachable.
    is_cut_off: bool,
    ownership: Ownership,
    /// An error is that of the first send.
    result: Result<Arrived, Error>,
}

enum Arrived {
    /// So many sends that [may be batched](StoredSend::may_be_batched).
    Batched(usize),
    Alone,
    /// The call of `on_send_failed`, which has dismissed its send.
    Dismissal,
    /// That call, which has left its send.
    Notice,
}

impl Drop for Outbox {
    fn drop(&mut self) {
        self.lost.cancel();
    }
}

impl Outbox {
    pub(crate) fn new(context: Arc<Context>, ownership: Ownership, resumed: Option<WallMs>) -> Self {
        Self {
            pending: Pending::new(context.clone()),
            context,
            ownership,
            queues: BTreeMap::new(),
            backlogs: Backlogs::default(),
            failed: FailedSends::new(),
            places: Places::default(),
            traces: SendTraces::default(),
            arrived: Vec::new(),
            paused: BTreeSet::new(),
            lost: CancellationToken::new(),
            resumed,
            waiting: (Gauges::new(SendStatus::Waiting), Instant::now()),
        }
    }

    fn add(&mut self, id: SendId, send: &StoredSend) {
        let queue = (id.source, send.queue(id.number));
        let Queue { numbers, first, .. } = self.queues.entry(queue).or_default();
        numbers.push_back(id.number);
        if numbers.len() == 1 {
            *first = First {
                number: id.number,
                at: send.record.at,
                place: self.pending.place_of(&send.record.target),
            };
            self.places.of(queue).push(queue);
        }
    }

    /// Loads the sends that earlier owners left, except those that are not `served`.
    pub(crate) fn load(
        &mut self,
        commit: &Commit,
        served: impl Fn(ActorId, &StoredSend) -> std::io::Result<bool>,
    ) -> std::io::Result<()> {
        if planted!("sends-forgotten") {
            return Ok(());
        }
        for (key, value) in commit.scan_all(RecordKind::Send)? {
            let (id, send) = (
                id_in(&key)?,
                StoredSend::from_bytes(&value).map_err(std::io::Error::other)?,
            );
            if served(id.source, &send)? {
                self.backlogs.add(id.source, 1);
                self.add(id, &send);
            }
        }
        Ok(())
    }

    /// Whether a turn that has run may commit with these sends. Those that wait for a region count only against further sends to their
    /// targets.
    pub(crate) fn check(&mut self, turn: &Turn, sends: &[SendOut]) -> Result<(), Error> {
        let (source, places) = (turn.actor.id, &self.places);
        self.backlogs.check(turn, sends.len(), || {
            if sends
                .iter()
                .any(|send| places.is_cut_off((source, queue_to(&send.target))))
            {
                return 0;
            }
            let queues = places.cut_off_of(source).filter_map(|id| self.queues.get(id));
            queues.map(|queue| queue.numbers.len()).sum()
        })
    }

    /// Writes the sends of a turn into its batch. They leave when the batch is committed.
    pub(crate) fn write(
        &mut self,
        commit: &mut Commit,
        (source, namespace): (ActorId, &str),
        version: Version,
        sends: Vec<SendOut>,
    ) {
        if sends.is_empty() {
            return;
        }
        let at = self.context.clock.wall();
        let mut numbers = Vec::with_capacity(sends.len());
        for (
            index,
            SendOut {
                target,
                op,
                cause,
                trace,
            },
        ) in sends.into_iter().enumerate()
        {
            // The version grows with every turn that writes, across all owners. `OUTBOX_MAX` keeps the index below 2^12.
            let number = (version.0 << TURN_BITS) | index as u64;
            let op = with_own_key(op, SendId { source, number }, 0);
            let record = SendRecord { at, target, op };
            let mut send = StoredSend {
                record,
                retries: 0,
                cause: Trailing(cause),
                namespace: Trailing(None),
                mark: Trailing(None),
            };
            send.set_namespace(SendId { source, number }, namespace);
            send.write(commit, SendId { source, number });
            self.traces.add(SendId { source, number }, trace);
            numbers.push(number);
        }
        self.leave_after(commit, source, numbers);
    }

    /// As [`Outbox::write`], for a send that takes the place of a failed one.
    pub(super) fn send_alone(&mut self, commit: &mut Commit, id: SendId, send: &StoredSend) {
        send.write(commit, id);
        self.leave_after(commit, id.source, vec![id.number]);
    }

    fn leave_after(&mut self, commit: &mut Commit, source: ActorId, numbers: Vec<u64>) {
        self.backlogs.add(source, numbers.len());
        commit.end_with(source, Release::Sends { source, numbers });
    }

    /// The turn of these sends is committed, so they may leave with the next [`Outbox::pump`].
    pub(crate) fn committed(&mut self, commit: &mut Commit, source: ActorId, numbers: Vec<u64>) {
        for id in numbers.into_iter().map(|number| SendId { source, number }) {
            match StoredSend::read(commit, id) {
                Some(send) => self.add(id, &send),
                None => {
                    self.backlogs.remove(source, 1);
                    self.traces.forget(source, [id.number].into_iter());
                }
            }
        }
    }

    /// Whether sends of this actor are stored.
    pub(crate) fn has(&self, source: ActorId) -> bool {
        self.backlogs.has(source) || self.arrived.iter().any(|id| id.source == source)
    }

    /// Adds the deletion of the sends that have arrived to the batch being filled.
    pub(crate) fn delete_arrived(&mut self, commit: &mut Commit) {
        for id in self.arrived.drain(..) {
            commit.delete(records::send(id.source, id.number));
        }
    }

    /// Since when and why a send waits. `with_late`: also if it is only [`LATE`].
    pub(super) fn delay_of(
        &self,
        id: SendId,
        send: &StoredSend,
        with_late: bool,
    ) -> Option<(WallMs, ActorError)> {
        let queue = self
            .queues
            .get(&(id.source, send.queue(id.number)))
            .filter(|queue| queue.numbers.front() <= Some(&id.number))?;
        if let Some(delay) = &queue.delay {
            return Some((delay.since, delay.error.clone()));
        }
        let since = send.record.at.max(self.resumed?);
        (with_late && since.after(LATE) <= self.context.clock.wall()).then(|| {
            let count = queue.numbers.len();
            let message = format!("the target is slow or busy; it has a backlog of {count} from this sender");
            (since, ActorError::new(group::ACTOR, code::NOT_READY, message))
        })
    }

    /// Whether the call of `on_send_failed` for a send is under way, even if it was dropped.
    pub(super) fn has_notice(&self, id: SendId, retries: u32) -> bool {
        self.queues
            .contains_key(&(id.source, own_queue(id.number, retries, true)))
    }

    /// Ends the pauses that are over, and counts the sends that have not arrived.
    pub(crate) fn tick(&mut self, commit: &mut Commit) {
        self.delete_arrived(commit);
        self.pump(commit);
        let now = self.context.clock.wall();
        if let Err(error) = self.failed.step(commit, now, self.resumed.unwrap_or(now)) {
            commit.unreadable(&error);
        }
        let (gauges, counted) = &mut self.waiting;
        if counted.elapsed() >= PAUSE_MAX {
            let mut counts = Counts::new();
            for queue in self.queues.values() {
                if let Some(delay) = &queue.delay {
                    *counts.entry(delay.labels.clone()).or_default() += queue.numbers.len();
                }
            }
            self.pending.report_missing_code(&counts);
            gauges.set(counts);
            *counted = Instant::now();
            let queues = self
                .queues
                .values()
                .map(|queue| (queue.first, queue.numbers.len()));
            self.pending.report(queues, self.resumed.unwrap_or(now), now);
        }
    }

    /// Starts as many sends as allowed.
    pub(crate) fn pump(&mut self, commit: &mut Commit) {
        let (Some(resumed), now) = (self.resumed, Instant::now()) else {
            return;
        };
        while let Some(&(until, queue)) = self.paused.first()
            && until <= now
        {
            self.paused.pop_first();
            self.places.of(queue).push(queue);
        }
        while let Some(queue) = self.places.pop(limit!("outbox.in_flight", IN_FLIGHT_MAX)) {
            let Some((id, mut send)) = self.first_of(commit, queue) else {
                self.advance(queue, 1);
                continue;
            };
            let Queue {
                unsent_at,
                has_inquired,
                first,
                ..
            } = self.queues.entry(queue).or_default();
            if first.number != id.number {
                (first.number, first.at) = (id.number, send.record.at);
            }
            // A restored send has not been tried since its backup.
            let resumed = if planted!("restore-old-sends") {
                WallMs(0)
            } else {
                resumed
            };
            *unsent_at = send.record.at.max(resumed).max(*unsent_at);
            let is_expired = unsent_at.after(EXPIRE) <= self.context.clock.wall();
            let is_renewed = send.record.at.after(RENEW) <= *unsent_at;
            if (is_expired || is_renewed) && commit.full() {
                self.paused.insert((now + PAUSE_MIN, queue));
            } else if is_expired && send.may_be_batched() && !std::mem::replace(has_inquired, true) {
                // It may have arrived just before this shard went down.
                send.make_inquiry();
                self.launch(commit, queue, (id, send), true);
            } else if is_expired {
                let message = "the target has not answered for 23 hours; the send may have arrived";
                self.fail(
                    commit,
                    queue,
                    ActorError::new(group::GUARD, code::REQUEST_TIMEOUT, message),
                );
            } else {
                if is_renewed {
                    send.record.at = *unsent_at;
                    send.write(commit, id);
                    commit.end(id.source);
                }
                self.launch(commit, queue, (id, send), false);
            }
        }
    }

    /// The first send of a queue. `None` if an operator has dropped it.
    fn first_of(&self, commit: &mut Commit, queue: QueueId) -> Option<(SendId, StoredSend)> {
        let (source, number) = (queue.0, *self.queues.get(&queue)?.numbers.front()?);
        let id = SendId { source, number };
        Some((id, StoredSend::read(commit, id)?))
    }

    /// The sends behind the first of a queue that may share its call.
    fn followers(&self, commit: &mut Commit, id: QueueId, first: &StoredSend) -> Vec<BatchedSend> {
        let Some(queue) = self.queues.get(&id).filter(|queue| queue.numbers.len() > 1) else {
            return Vec::new();
        };
        let size = |send: &StoredSend| send.to_bytes().map_or(BATCH_BYTES, |bytes| bytes.len());
        let (mut bytes, most) = (size(first), limit!("outbox.batch", BATCH_MAX));
        let numbers = queue.numbers.iter().take(queue.window.unwrap_or(most).min(most));
        let followers = numbers.skip(1).map_while(|&number| {
            let send = StoredSend::read(commit, SendId { source: id.0, number })?;
            bytes += size(&send);
            let fits =
                bytes <= BATCH_BYTES && send.may_be_batched() && send.record.target == first.record.target;
            fits.then(|| send.into_call(number).1)
        });
        followers.collect()
    }

    fn launch(
        &mut self,
        commit: &mut Commit,
        queue: QueueId,
        (first, send): (SendId, StoredSend),
        is_inquiry: bool,
    ) {
        let name = if planted!("send-new-id") {
            self.context.rng.u128()
        } else {
            queue.1
        };
        let (session, seq, is_notice) = (session_of(first.source, name), first.number, send.is_notice());
        let is_batched = send.may_be_batched();
        let mut sends = match is_batched && !is_inquiry {
            true => self.followers(commit, queue, &send),
            false => Vec::new(),
        };
        let (target, send) = send.into_call(seq);
        let sent = 1 + sends.len();
        let numbers = [seq].into_iter().chain(sends.iter().map(|send| send.number));
        let trace = self.traces.of(first.source, numbers);
        // A single send stays an ordinary call.
        let (op, cause) = if sends.is_empty() {
            (send.op, send.cause)
        } else {
            sends.insert(0, send);
            (CallOp::SendBatch(SendBatch(sends)), None)
        };
        self.places.of(queue).launched(queue);
        // Without a timeout of its own, the attempt does not wait for an unreachable region. The next one does, in another place.
        let (was_cut_off, began) = (self.places.is_cut_off(queue), Instant::now());
        let waits =
            was_cut_off || !(self.context.regions)().are_several() || planted!("region-sends-share-places");
        let call = self.context.caller.call(OutgoingCall {
            cause,
            trace,
            timeout: waits.then_some(TRY_MAX),
            // All earlier sends have arrived, or will not be sent again.
            request: Some(OwnRequest {
                id: RequestId { session, seq },
                dedup: Dedup::Send,
            }),
            ..OutgoingCall::new(target, op)
        });
        let call = self.lost.clone().run_until_cancelled_owned(call);
        let (ended, ownership) = (self.context.ended.clone(), self.ownership);
        self.context.tasks.spawn_until_stop(async move {
            let Some(result) = call.await else { return };
            let result = match result.map(|reply| reply.output) {
                Ok(output) if sent > 1 => Ok(Arrived::Batched(wire::arrived_in(&output).min(sent))),
                Ok(_) if is_batched => Ok(Arrived::Batched(1)),
                Ok(output) if is_notice && is_dismissal(&output) => Ok(Arrived::Dismissal),
                Ok(_) if is_notice => Ok(Arrived::Notice),
                Err(error) if !error.is(group::GUARD, SETTLED) => Err(error),
                Ok(_) | Err(_) => Ok(Arrived::Alone),
            };
            // The router retries all other such errors until its timeout.
            let is_unheard =
                |error: &Error| matches!(error.reaction(), Reaction::Elsewhere | Reaction::SameRequest);
            let is_cut_off = result.as_ref().is_err_and(is_unheard)
                && (was_cut_off || !waits && began.elapsed() < TRY_MAX);
            let attempt = Attempt {
                queue,
                first,
                sent,
                is_inquiry,
                is_cut_off,
                ownership,
                result,
            };
            // The shard's task may have ended. The next owner sends again.
            drop(ended.send(Finished(Ended::Sent(attempt))).await);
        });
    }

    /// Handles the end of an attempt.
    pub(crate) fn ended(&mut self, commit: &mut Commit, attempt: Attempt) {
        // An earlier ownership has begun the attempt: this ownership sends by itself.
        if attempt.ownership != self.ownership {
            return;
        }
        let Attempt {
            queue,
            first,
            sent,
            is_inquiry,
            is_cut_off,
            result,
            ..
        } = attempt;
        self.places.of(queue).ended(queue);
        self.places.set_cut_off(queue, is_cut_off);
        if let Some(queue) = self.queues.get_mut(&queue) {
            match result {
                Ok(_) => queue.has_inquired = false,
                Err(_) => queue.window = Some(1),
            }
        }
        match result {
            Ok(Arrived::Batched(count)) => self.batch_arrived(commit, queue, count, sent),
            Ok(Arrived::Dismissal) => {
                self.failed.delete(commit, first);
                self.arrived(commit, queue, first);
            }
            Ok(Arrived::Notice) if (self.context.has_newest_layout)() => self.told(commit, queue, first),
            Ok(Arrived::Alone | Arrived::Notice) => self.arrived(commit, queue, first),
            Err(_) if is_inquiry => self.places.of(queue).push(queue),
            // With a full batch, the next attempt gets the same error.
            Err(error) if error.delays_work() || commit.full() => self.delay(commit, queue, &error),
            Err(error) => self.fail(commit, queue, error.to_actor_error()),
        }
        self.pump(commit);
    }

    fn batch_arrived(&mut self, commit: &mut Commit, id: QueueId, count: usize, sent: usize) {
        if let Some(queue) = self.queues.get_mut(&id) {
            let numbers = queue.numbers.iter().take(count);
            self.arrived
                .extend(numbers.map(|&number| SendId { source: id.0, number }));
            queue.window = (count < sent).then_some(2 * count);
        }
        if self.arrived.len() >= ARRIVED_MAX {
            self.delete_arrived(commit);
        }
        self.advance(id, count);
    }

    /// Tries the first send of a queue again after a pause.
    fn delay(&mut self, commit: &mut Commit, id: QueueId, error: &Error) {
        tracing::debug!(source = %id.0, %error, "a send is tried again");
        let (Some((_, send)), Some(queue)) = (self.first_of(commit, id), self.queues.get_mut(&id)) else {
            return self.advance(id, 1);
        };
        let now = self.context.clock.wall();
        // The target's owner has looked for an earlier answer before it gave such an error.
        if error.reaction() == Reaction::Final
            && error.group() != group::GUARD
            && error.code() != code::OVERLOADED
        {
            queue.unsent_at = now;
        }
        self.backlogs.refused(id.0, error);
        let (tries, since) = queue
            .delay
            .as_ref()
            .map_or((0, now), |delay| (delay.tries.saturating_add(1), delay.since));
        let error = bounded(error.to_actor_error());
        let labels = labels_of(&send.record, &error);
        queue.delay = Some(Box::new(Delay {
            tries,
            since,
            error,
            labels,
        }));
        let pause = PAUSE_MIN.saturating_mul(1 << tries.min(16)).min(PAUSE_MAX);
        self.paused.insert((Instant::now() + pause, id));
    }

    /// Ends the first send of a queue, and keeps it.
    fn fail(&mut self, commit: &mut Commit, queue: QueueId, error: ActorError) {
        let Some((id, send)) = self.first_of(commit, queue) else {
            return self.advance(queue, 1);
        };
        if send.is_notice() {
            tracing::error!(send = %id, error = error.to_string(), "on_send_failed has failed; the send is not dismissed");
            return self.arrived(commit, queue, id);
        }
        match self.failed.keep((commit, &self.context), id, send, error) {
            Ok(Some(notice)) => self.send_alone(commit, id, &notice),
            Ok(None) => commit.delete(records::send(id.source, id.number)),
            Err(error) => return commit.unreadable(&error),
        }
        // The next send would acknowledge this one. After that, another owner could not learn that it has failed.
        commit.end_with(id.source, Release::NextSend(queue));
    }

    /// Ends the call of `on_send_failed`, and marks the record of its send.
    fn told(&mut self, commit: &mut Commit, queue: QueueId, id: SendId) {
        if commit.full() {
            // The next attempt gets the same answer.
            self.paused.insert((Instant::now() + PAUSE_MIN, queue));
        } else if let Err(error) = self.failed.note_told(commit, id) {
            commit.unreadable(&error);
        } else {
            self.arrived(commit, queue, id);
        }
    }

    fn arrived(&mut self, commit: &mut Commit, queue: QueueId, id: SendId) {
        commit.delete(records::send(id.source, id.number));
        commit.end(id.source);
        self.advance(queue, 1);
    }

    /// Removes the first sends of a queue, and lets the next ones leave.
    pub(crate) fn advance(&mut self, id: QueueId, count: usize) {
        self.backlogs.remove(id.0, count);
        self.places.set_cut_off(id, false);
        let numbers = self.queues.get(&id).into_iter().flat_map(|queue| &queue.numbers);
        self.traces.forget(id.0, numbers.take(count).copied());
        match self.queues.get_mut(&id) {
            Some(queue) if queue.numbers.len() > count => {
                queue.numbers.drain(..count);
                queue.delay = None;
                self.places.of(id).push(id);
            }
            _ => drop(self.queues.remove(&id)),
        }
    }
}
