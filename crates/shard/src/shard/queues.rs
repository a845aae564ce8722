//! Messages for durable queues from outside their actor, and the answers to senders that wait for the completion.
//!
//! Invariant: a message is removed in the batch of the turn that settles it, together with the answer to a waiting sender.
//! Not here: the messages in the store (`crate::durable::queues`), which turn works on which message (`clinch_actor::Leases`).

use std::time::Duration;

use clinch_actor::{Error, MessageId, Settle};
use clinch_types::{ActorId, CallError, CallReply, Version, Wait, code, group, planted};
use tokio::time::Instant;

use super::Shard;
use crate::calls::keyed;
use crate::durable::queue_waiters::QueueWaiter;
use crate::durable::queues::{NewMessage, Settled};
use crate::{PendingCall, Release};

impl Shard {
    /// Adds a message from outside the actor.
    pub(super) fn push(&mut self, id: ActorId, call: PendingCall, queue: &str, body: Vec<u8>, wait: Wait) {
        let request = call.request;
        let waits = wait != Wait::Stored;
        let until = match wait {
            // A time that the clock cannot represent means no timeout.
            Wait::DoneWithin(ms) => Instant::now().checked_add(Duration::from_millis(ms)),
            Wait::Stored | Wait::Done => None,
        };
        let sender = |call| QueueWaiter {
            actor: id,
            call,
            until,
        };
        if waits {
            if request.seq == 0 {
                let message = "a sender that waits needs a request id";
                let error = Error::new(group::QUEUE, "no_request_id", message);
                return self.answer(call, Err(error.into_call_error("")));
            }
            if let Some(actor) = self.actors.get(&id).filter(|_| call.chain.contains(&id)) {
                // Settling the message needs a turn of this actor, and its present turn waits for the settling.
                let error = super::deadlock::deadlock(&actor.meta, &call.chain);
                return self.answer(call, Err(error));
            }
        }
        let room = self.actors.get(&id).map_or(Ok(()), |actor| {
            crate::space::admit_message(&*self.context.room, &actor.meta)
        });
        let Some(queue_counts) = self.actors.queue_counts(&mut self.commit, id) else {
            // The store has failed, and the ownership ends.
            let (shard, reason) = (self.context.id, "the queues of the actor cannot be read".into());
            return self.answer(call, Err(CallError::Unavailable { shard, reason }));
        };
        if waits && queue_counts.has_message_of(request) {
            // A retry after a change of owner. The message exists, and its sender continues to wait.
            return self.queue_waiters.add(request, sender(call));
        }
        if let Err(mut error) = room.and_then(|()| queue_counts.check_room(id, 1)) {
            if call.send.is_some() {
                error = self.outbox.backlogs.with_awaited(id, error);
            }
            let error = self.explain(id, request, &error);
            return self.answer(call, Err(error));
        }
        let cause = clinch_actor::cause_in(call.cause()).filter(|_| !planted!("keys-without-causes"));
        let message = NewMessage {
            cause: Some(clinch_types::hash_128(&[
                &cause.unwrap_or_else(|| self.context.rng.u128()).to_be_bytes(),
                queue.as_bytes(),
                &clinch_actor::with_sorted_maps(&body),
            ])),
            queue,
            body,
            waiter: waits.then_some((request, call.long_dedup)),
        };
        let number = queue_counts.push(&mut self.commit, id, message, self.context.clock.wall());
        self.actors.changes_beside(&self.commit, id);
        if waits {
            let meta = self.call_meta(id, self.version_of(id), call.created);
            self.calls
                .message_queued(&mut self.commit, request, meta, self.clock.steady());
            self.queue_waiters.add(request, sender(call));
            return self.commit.end(id);
        }
        let output = match clinch_actor::encode(&number) {
            Ok(output) => output,
            Err(error) => {
                return self
                    .commit
                    .fail(format!("a message's number cannot be encoded: {error}"));
            }
        };
        let reply = CallReply {
            meta: self.call_meta(id, self.version_of(id), call.created),
            output,
        };
        let release = if planted!("push-again") {
            Release::answer(call, Ok(reply))
        } else {
            self.recorded(call, reply)
        };
        self.commit.end_with(id, release);
    }

    pub(super) fn version_of(&self, id: ActorId) -> Version {
        self.actors.get(&id).map_or_else(Version::default, |s| s.version)
    }

    /// Writes a message that a turn adds to a queue of its own actor.
    pub(super) fn push_own(&mut self, id: ActorId, queue: &str, body: Vec<u8>, cause: Option<u128>) {
        let now = self.context.clock.wall();
        if let Some(queue_counts) = self.actors.queue_counts(&mut self.commit, id) {
            let waiter = None;
            queue_counts.push(
                &mut self.commit,
                id,
                NewMessage {
                    queue,
                    body,
                    waiter,
                    cause,
                },
                now,
            );
        }
    }

    /// Settles a message. Its sender is answered if it waits. Does nothing if the message is gone.
    pub(super) fn settle_message(&mut self, id: ActorId, queue: &str, number: MessageId, how: Settle) {
        if let Some(actor) = self.actors.get(&id) {
            actor.life.leases().settled(queue, number);
        }
        let now = self.context.clock.wall();
        let Some(queue_counts) = self.actors.queue_counts(&mut self.commit, id) else {
            return;
        };
        let Some(settled) = queue_counts.settle(&mut self.commit, id, (queue, number), how, now) else {
            return;
        };
        let Settled { waiter, result } = settled;
        let meta = self.call_meta(id, self.version_of(id), false);
        let actor = self.actors.get(&id).filter(|_| waiter.1);
        let has_key = actor.is_some_and(|actor| {
            keyed::settled(&mut self.commit, &actor.meta, waiter.0, (meta, now), &result)
        });
        let now = self.clock.steady();
        let result = match result {
            result if has_key => result
                .map(|output| CallReply { meta, output })
                .map_err(CallError::Failed),
            Ok(output) => {
                let reply = CallReply { meta, output };
                self.calls.record(&mut self.commit, waiter, &reply, now);
                Ok(reply)
            }
            Err(error) => {
                self.calls
                    .store_error(&mut self.commit, waiter, (meta, &error), now);
                Err(CallError::Failed(error))
            }
        };
        // Without a pending call here, the sender has not reached this owner yet. Its retry finds the recorded answer.
        if let Some(call) = self.queue_waiters.take(waiter.0) {
            self.commit.end_with(id, Release::answer(call, result));
        }
    }

    /// Answers senders whose timeout has passed. Their messages stay in the queue.
    pub(super) fn end_timed_out_senders(&mut self) {
        while let Some(call) = self.queue_waiters.take_timed_out(Instant::now()) {
            let message = "no turn has finished the message before the timeout; it stays in its queue";
            let error = Error::new(group::QUEUE, code::TIMED_OUT, message);
            // The answer waits for the batch that has the message, so the message is stored when the sender gets this error.
            self.answer_after(self.commit.horizon(), call, Err(error.into_call_error("")));
        }
    }

    /// Answers all senders that wait for messages of a destroyed actor.
    pub(super) fn dismiss_senders(&mut self, id: ActorId, seq: u64) {
        for call in self.queue_waiters.take_of(id) {
            let message = format!("actor {id} was destroyed before it dealt with the message");
            let error = Error::new(group::ACTOR, code::NOT_FOUND, message);
            self.answer_after(seq, call, Err(error.into_call_error("")));
        }
    }
}
