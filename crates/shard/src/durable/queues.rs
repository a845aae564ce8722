//! The messages in the durable queues of an actor.
//!
//! Invariant: a message has the request id of the sender that waits for it, so a retry finds the message and does not add another
//! one.
//! Not here: which turn works on which message (`clinch_actor::Leases`), answers to senders (`shard::queues`).

use std::collections::BTreeMap;
use std::io;

use clinch_actor::{Error, MessageId, QueueOp, Settle};
use clinch_types::{ActorError, ActorId, RequestId, Trailing, WallMs, code, codec, group, limits, planted};

use crate::store::commit::Commit;
use crate::store::kinds::RecordKind;
use crate::store::records::{self, MessageRecord, Prefix};

/// Low bits of a message number that count within a millisecond. Together with 41 bits of time, the number stays below 2^53,
/// which JavaScript represents exactly.
const COUNT_BITS: u32 = 10;

/// Counts of an awake actor's queues. Loaded when first needed.
#[derive(Debug, Default)]
pub(crate) struct QueueCounts {
    /// Number of messages in all queues.
    messages: usize,
    /// The last message number of each queue, and the number of its messages.
    queues: BTreeMap<String, (u64, usize)>,
    /// Messages whose sender waits for the completion.
    waiters: BTreeMap<RequestId, (String, MessageId)>,
}

/// A new message.
pub(crate) struct NewMessage<'a> {
    pub(crate) queue: &'a str,
    pub(crate) body: Vec<u8>,
    pub(crate) cause: Option<u128>,
    /// The request of a sender that waits for the completion, and whether its answer is kept for the long window.
    pub(crate) waiter: Option<(RequestId, bool)>,
}

/// A message that has left its queue, and the result for the sender that waits for it.
pub(crate) struct Settled {
    pub(crate) waiter: (RequestId, bool),
    pub(crate) result: Result<Vec<u8>, ActorError>,
}

impl QueueCounts {
    pub(crate) fn load(commit: &Commit, id: ActorId) -> io::Result<Self> {
        let range = Prefix::of_actor(RecordKind::QueueMessage, id);
        let mut queue_counts = Self::default();
        for (key, value) in commit.scan(range.start(), range.end(), usize::MAX)? {
            let record: MessageRecord = codec::decode(&value).map_err(io::Error::other)?;
            let Some((queue, number)) = records::parse_message(&key) else {
                return Err(io::Error::other("malformed key"));
            };
            queue_counts.messages += 1;
            let (tail, len) = queue_counts.queues.entry(queue.to_owned()).or_default();
            (*tail, *len) = (number.0, *len + 1);
            if let Some((request, _)) = record.waiter {
                queue_counts.waiters.insert(request, (queue.to_owned(), number));
            }
        }
        Ok(queue_counts)
    }

    /// The queues that have messages.
    pub(crate) fn filled(&self) -> impl Iterator<Item = &str> {
        let filled = self.queues.iter().filter(|(_, (_, len))| *len > 0);
        filled.map(|(queue, _)| queue.as_str())
    }

    /// Whether there is a message whose sender waits with this request.
    pub(crate) fn has_message_of(&self, request: RequestId) -> bool {
        self.waiters.contains_key(&request)
    }

    /// Whether `pushes` further messages are within the limit.
    pub(crate) fn check_room(&self, id: ActorId, pushes: usize) -> Result<(), Error> {
        let have = self.messages;
        if have + pushes <= limits::QUEUE_MESSAGES_MAX {
            return Ok(());
        }
        let message = format!(
            "the queues of actor {id} hold {have} messages, at most {} are allowed",
            limits::QUEUE_MESSAGES_MAX
        );
        Err(Error::new(group::QUEUE, code::FULL, message))
    }

    /// Writes a message at the end of a queue.
    pub(crate) fn push(
        &mut self,
        commit: &mut Commit,
        id: ActorId,
        message: NewMessage<'_>,
        now: WallMs,
    ) -> MessageId {
        let NewMessage {
            queue,
            body,
            waiter,
            cause,
        } = message;
        let (tail, len) = self.queues.entry(queue.to_owned()).or_default();
        *len += 1;
        *tail = (*tail + 1).max(now.0 << COUNT_BITS);
        let number = MessageId(*tail);
        self.messages += 1;
        if let Some((request, _)) = waiter {
            self.waiters.insert(request, (queue.to_owned(), number));
        }
        let record = MessageRecord {
            pushed: now,
            not_before: now,
            retries: 0,
            cause: Trailing(cause),
            waiter,
            body,
        };
        put(commit, id, queue, number, &record);
        number
    }

    /// Settles a message. Returns the result if a sender waits for it. Does nothing if the message is gone.
    pub(crate) fn settle(
        &mut self,
        commit: &mut Commit,
        id: ActorId,
        (queue, number): (&str, MessageId),
        how: Settle,
        now: WallMs,
    ) -> Option<Settled> {
        let key = records::message(id, queue, number);
        let record = match commit.get(&key) {
            Ok(bytes) => codec::decode::<MessageRecord>(&bytes?),
            Err(error) => {
                commit.unreadable(&error);
                return None;
            }
        };
        let mut record = match record {
            Ok(record) => record,
            Err(error) => {
                commit.fail(format!("message {number} of actor {id} cannot be read: {error}"));
                return None;
            }
        };
        let result = match how {
            Settle::Retry(delay) => {
                record.not_before = now.after(delay);
                record.retries = record.retries.saturating_add(1);
                put(commit, id, queue, number, &record);
                return None;
            }
            Settle::Complete(value) => Ok(Vec::from(value)),
            Settle::Reject(error) => Err(error),
        };
        // The planted bug keeps only every fourth message, so that most messages are still removed.
        if !(planted!("settled-stays") && number.0.is_multiple_of(4)) {
            commit.delete(key);
        }
        self.messages = self.messages.saturating_sub(1);
        if let Some((_, len)) = self.queues.get_mut(queue) {
            *len = len.saturating_sub(1);
        }
        let waiter = record.waiter?;
        self.waiters.remove(&waiter.0);
        Some(Settled { waiter, result })
    }
}

fn put(commit: &mut Commit, id: ActorId, queue: &str, number: MessageId, record: &MessageRecord) {
    let key = records::message(id, queue, number);
    commit.put_encoded(key, codec::encode(record), "a queue message");
}

/// Refuses a turn that settles a message which another turn has settled in the meantime. Its effects would happen twice.
pub(crate) fn check_settled(commit: &Commit, id: ActorId, ops: &[QueueOp]) -> Result<(), Error> {
    for op in ops {
        let QueueOp::Settle {
            queue, id: number, ..
        } = op
        else {
            continue;
        };
        let there = commit.get(&records::message(id, queue, *number));
        if there.map_err(Error::internal)?.is_none() && !planted!("settled-twice") {
            let message =
                format!("message {number} of queue {queue:?} was settled by another turn meanwhile");
            return Err(Error::new(group::QUEUE, "lease_lost", message));
        }
    }
    Ok(())
}
