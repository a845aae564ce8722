//! Durable queues: messages for an actor that are kept until they are settled.
//!
//! Invariant: a message leaves its queue only in a committed turn that settles it. A receiver holds a lease on its
//! message. No other receiver gets the message while the lease lasts. If the lease ends before the message is settled,
//! the message is delivered again (at least once). A message settled inside the turn that changes the state affects the
//! state exactly once.
//! Not here: storing messages, waking their actors (`clinch-shard`).

use std::marker::PhantomData;
use std::ops::Deref;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use clinch_types::{ActorError, CallOp, Wait, WallMs, code, group, limits};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::time::Instant;

use super::leases::Leases;
use super::queue_search::Search;
use super::turn::Effect;
use crate::{ActionKind, Call, Ctx, Error, Origin, RawHandle, Turn, cbor};

/// Default time for which a received message is reserved for its receiver; see [`Queue::lease`].
pub const LEASE_DEFAULT: Duration = Duration::from_secs(60);

/// Interval at which a message is tried again that does not fit the receiver's type.
const MISFIT_PAUSE: Duration = Duration::from_secs(60);
/// Pause before a wait is refused because its actor stops. A loop that ignores the error then does not block its thread.
const REFUSAL_PAUSE: Duration = Duration::from_millis(10);

/// Identifies one message of one queue of one actor. Other queues have the same ids: see [`Message::key`].
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, serde::Deserialize,
)]
#[serde(transparent)]
pub struct MessageId(pub u64);

impl std::fmt::Display for MessageId {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}", self.0)
    }
}

/// A stored message.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Stored {
    /// The queue's name.
    pub queue: String,
    /// The message id, unique in the queue.
    pub id: MessageId,
    /// When the message was pushed.
    pub pushed: WallMs,
    /// The message is not delivered before this time.
    pub not_before: WallMs,
    /// How often the message was returned with [`Message::retry`].
    pub retries: u32,
    /// The content, as CBOR.
    pub body: Bytes,
    /// What has pushed it. `None` before layout 8.
    pub cause: Option<u128>,
}

/// How a message is settled.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Settle {
    /// Completed. Holds the result, as CBOR, for a sender that waits.
    Complete(Bytes),
    /// Rejected. A sender that waits gets the error.
    Reject(ActorError),
    /// Deliver it again, after this delay.
    Retry(Duration),
}

/// A change of the actor's queues.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum QueueOp {
    /// Adds a message at the end.
    Push {
        /// The queue.
        queue: String,
        /// CBOR of the content.
        body: Bytes,
        /// As [`Stored::cause`].
        cause: Option<u128>,
    },
    /// Settles a message.
    Settle {
        /// The queue.
        queue: String,
        /// The message.
        id: MessageId,
        /// The outcome.
        how: Settle,
    },
}

impl QueueOp {
    pub(crate) fn bytes(&self) -> usize {
        match self {
            Self::Push { queue, body, .. } => queue.len() + body.len() + 40,
            Self::Settle { queue, how, .. } => {
                queue.len()
                    + 16
                    + match how {
                        Settle::Complete(value) => value.len(),
                        Settle::Reject(error) => error.message.len(),
                        Settle::Retry(_) => 0,
                    }
            }
        }
    }
}

pub(crate) fn check_name(queue: &str) -> Result<(), Error> {
    match queue.len() {
        1..=limits::QUEUE_NAME_MAX => Ok(()),
        len => Err(Error::new(
            group::QUEUE,
            "invalid_name",
            format!(
                "queue name has {len} bytes, it must have 1 to {}",
                limits::QUEUE_NAME_MAX
            ),
        )),
    }
}

fn encode_body<M: Serialize + ?Sized>(message: &M) -> Result<Vec<u8>, Error> {
    let body = cbor::to_vec(message)?;
    match body.len() {
        len if len <= limits::QUEUE_MESSAGE_MAX => Ok(body),
        len => Err(Error::new(
            group::QUEUE,
            code::MESSAGE_TOO_LARGE,
            format!(
                "queue message has {len} bytes, at most {} are allowed",
                limits::QUEUE_MESSAGE_MAX
            ),
        )),
    }
}

/// A queue of an actor, to push messages to: from another actor or from outside the cluster.
pub struct QueueHandle<M> {
    actor: RawHandle,
    queue: String,
    message: PhantomData<fn(M)>,
}

impl<M: Serialize> QueueHandle<M> {
    pub(crate) fn new(actor: RawHandle, queue: String) -> Self {
        Self {
            actor,
            queue,
            message: PhantomData,
        }
    }

    fn op(&self, message: &M, wait: Wait) -> Result<CallOp, Error> {
        check_name(&self.queue)?;
        Ok(CallOp::Push {
            queue: self.queue.clone(),
            body: encode_body(message)?,
            wait,
        })
    }

    /// Pushes a message. Awaited, the call returns when the message is durable. With [`Call::send`] inside a turn, the
    /// message is sent when that turn commits.
    ///
    /// Fails with `queue.full` when the actor holds its maximum of messages.
    #[allow(
        clippy::needless_pass_by_value,
        reason = "a message is given away: `push(job)` reads better than `push(&job)`"
    )]
    pub fn push(&self, message: M) -> Call<MessageId> {
        self.actor.call(self.op(&message, Wait::Stored))
    }

    /// Pushes a message and waits until it is settled: [`Message::complete`] sets the result, [`Message::reject`] the
    /// error. Like every call, it survives a change of the actor's owner.
    #[allow(clippy::needless_pass_by_value, reason = "as `push`")]
    pub fn push_and_wait<R>(&self, message: M) -> Call<R> {
        self.actor.call(self.op(&message, Wait::Done))
    }
}

/// The actor's own queues, inside its code: [`Ctx::queue`].
///
/// ```
/// # extern crate clinch_actor as clinch;
/// # use clinch::{Ctx, Result};
/// # #[derive(Default, serde::Serialize, serde::Deserialize)]
/// # struct Tally { sum: u64 }
/// #[clinch::actor]
/// impl Tally {
///     /// Removes the next message in the same commit that changes the state.
///     #[action]
///     fn add_next(&mut self, c: &Ctx<Self>) -> Result<u64> {
///         self.sum += c.queue::<u64>("numbers").pop()?.unwrap_or(0);
///         Ok(self.sum)
///     }
/// }
/// # fn main() {}
/// ```
pub struct Queue<M> {
    turn: Arc<Turn>,
    names: Vec<String>,
    lease: Duration,
    message: PhantomData<fn() -> M>,
}

impl<M> Queue<M> {
    pub(crate) fn new(turn: Arc<Turn>, name: String) -> Self {
        Self {
            turn,
            names: Vec::new(),
            lease: LEASE_DEFAULT,
            message: PhantomData,
        }
        .or(name)
    }

    /// Also receives from another queue when the previously named queues are empty. Earlier queues have priority.
    #[must_use]
    pub fn or(mut self, name: impl Into<String>) -> Self {
        self.names.push(name.into());
        // Background work cannot push outside of an update, so it opens a queue to receive, perhaps after a long preparation.
        if self.turn.is_beside() {
            self.leases().note_receiver(&self.names);
        }
        self
    }

    /// Sets how long a received message is reserved for its receiver. Default: 60 s. Choose more than the work takes.
    #[must_use]
    pub fn lease(mut self, time: Duration) -> Self {
        self.lease = time;
        self
    }

    /// The number of messages in the queues, including those being processed. It reads them all, unlike [`Queue::is_empty`].
    ///
    /// # Errors
    /// When the store cannot be read.
    pub fn len(&self) -> Result<usize, Error> {
        let mut count = 0;
        for name in &self.names {
            check_name(name)?;
            count += self.turn.host.queue(self.turn.actor.id, name, false)?.len();
        }
        Ok(count)
    }

    /// Whether the queues are empty.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub fn is_empty(&self) -> Result<bool, Error> {
        for name in &self.names {
            if self.search(name, false).find(None, |_| true)?.is_some() {
                return Ok(false);
            }
        }
        Ok(true)
    }

    fn search<'a>(&'a self, queue: &'a str, committed: bool) -> Search<'a> {
        Search {
            turn: &self.turn,
            queue,
            committed,
        }
    }

    fn leases(&self) -> &Leases {
        self.turn.life.leases()
    }

    /// The first available message. If there is none: the time at which the next delayed message becomes available.
    fn look(&self, committed: bool) -> Result<Result<Stored, Option<WallMs>>, Error> {
        let now = self.turn.host.now();
        let mut soonest: Option<WallMs> = None;
        for name in &self.names {
            let is_available = |stored: &Stored| {
                if stored.not_before > now {
                    soonest = Some(soonest.map_or(stored.not_before, |s| s.min(stored.not_before)));
                    return false;
                }
                self.leases().is_free(name, stored.id) && !self.settled_here(stored)
            };
            if let Some(stored) = self
                .search(name, committed)
                .find(self.last_popped(name), is_available)?
            {
                return Ok(Ok(stored));
            }
        }
        Ok(Err(soonest))
    }

    /// The last message that this turn has popped. Other settled messages have a lease.
    fn last_popped(&self, name: &str) -> Option<MessageId> {
        let last = self.turn.peek(|effects| {
            effects.queue.iter().rev().find_map(|op| match op {
                QueueOp::Settle { queue, id, .. } if queue == name => Some(*id),
                QueueOp::Settle { .. } | QueueOp::Push { .. } => None,
            })
        });
        last.filter(|id| self.leases().is_free(name, *id))
    }

    fn settled_here(&self, stored: &Stored) -> bool {
        self.turn.peek(|effects| {
            effects.queue.iter().any(
                |op| matches!(op, QueueOp::Settle { queue, id, .. } if *id == stored.id && *queue == stored.queue),
            )
        })
    }
}

impl<M: Serialize> Queue<M> {
    /// Pushes a message when this turn commits.
    ///
    /// # Errors
    /// When the message or the turn's effects exceed their limit, or outside a turn that commits.
    pub fn push(&self, message: &M) -> Result<(), Error> {
        let queue = self.names[0].clone();
        check_name(&queue)?;
        let body: Bytes = encode_body(message)?.into();
        let cause = Some(self.turn.cause_of(&[b"message", queue.as_bytes()], &body));
        self.turn
            .record(Effect::Queue(QueueOp::Push { queue, body, cause }))
    }
}

impl<M: DeserializeOwned> Queue<M> {
    /// Removes the next message from the queue when this turn commits. Only for `&mut self` actions.
    ///
    /// # Errors
    /// When the message does not fit `M` (it stays in the queue), the store cannot be read, or in any other kind of
    /// action.
    pub fn pop(&self) -> Result<Option<M>, Error> {
        if self.turn.kind != ActionKind::Exclusive {
            let text =
                "`pop` takes a message with the turn, so it is for `&mut self` actions; elsewhere use `next`";
            return Err(Error::internal(text));
        }
        if self.turn.origin == Origin::Background {
            self.leases().note_receiver(&self.names);
        }
        let Ok(stored) = self.look(false)? else {
            return Ok(None);
        };
        let message = cbor::decode("the queue message", &stored.body)?;
        self.turn.note_popped(&stored);
        self.turn.record(Effect::Queue(QueueOp::Settle {
            queue: stored.queue,
            id: stored.id,
            how: Settle::Complete(nothing()),
        }))?;
        Ok(Some(message))
    }

    /// Waits for the next message and takes a lease on it. Returns `None` when the actor is about to stop: end the
    /// loop.
    ///
    /// For `run`, [`Ctx::spawn`] and actions without `self`. A message that does not fit `M` is logged and tried again
    /// every minute, until code is deployed that can read it.
    ///
    /// # Errors
    /// When the store cannot be read or the shard has moved.
    pub async fn next(&mut self) -> Result<Option<Message<M>>, Error> {
        self.receive(None).await
    }

    /// As [`Queue::next`], with a timeout. `None` means only that no message arrived within `time`.
    ///
    /// The wait is in memory, and does not keep the actor awake. For a deadline that outlasts sleep and restarts, use a schedule.
    ///
    /// # Errors
    /// `queue.wait_interrupted` when the actor stops first: return it from `run`, which then ends. Otherwise as [`Queue::next`].
    pub async fn next_within(&mut self, time: Duration) -> Result<Option<Message<M>>, Error> {
        let stop = self.turn.life.stop();
        if stop.is_cancelled() {
            tokio::time::sleep(REFUSAL_PAUSE).await;
        }
        match self.receive(Instant::now().checked_add(time)).await? {
            None if stop.is_cancelled() => Err(self.interrupted(time)),
            received => Ok(received),
        }
    }

    /// The error of a wait that has ended before its timeout.
    fn interrupted(&self, time: Duration) -> Error {
        static HAS_WARNED: AtomicBool = AtomicBool::new(false);
        let (actor, queue) = (&self.turn.actor, &self.names[0]);
        let sleep_after = self.turn.life.actor_type().options().sleep_after;
        if sleep_after.is_some_and(|after| after < time) && !HAS_WARNED.swap(true, Ordering::Relaxed) {
            tracing::warn!(
                actor = %actor.id, name = %actor.name, queue, ?time,
                "`next_within` waits longer than `sleep_after`, and the actor has stopped first: use a schedule for this deadline"
            );
        }
        let message = format!(
            "the actor has stopped during a wait of {time:?} for queue {queue:?}: use a schedule for a deadline that outlasts sleep"
        );
        Error::new(group::QUEUE, "wait_interrupted", message)
    }

    /// As [`Queue::next`], without waiting.
    ///
    /// # Errors
    /// As [`Queue::next`].
    pub async fn try_next(&mut self) -> Result<Option<Message<M>>, Error> {
        self.receive(Some(Instant::now())).await
    }

    /// Receives up to `max` messages: waits for the first and adds those that are available.
    ///
    /// # Errors
    /// As [`Queue::next`].
    pub async fn next_batch(&mut self, max: usize) -> Result<Vec<Message<M>>, Error> {
        let mut batch = Vec::new();
        batch.extend(self.next().await?);
        while !batch.is_empty()
            && batch.len() < max
            && let Some(message) = self.try_next().await?
        {
            batch.push(message);
        }
        Ok(batch)
    }

    async fn receive(&self, until: Option<Instant>) -> Result<Option<Message<M>>, Error> {
        if self.turn.kind != ActionKind::Interleaved {
            return Err(Error::internal(
                "waiting for a message would hold the actor: receive in `run`, `c.spawn` or an action without `self`, or `pop`",
            ));
        }
        let stop = self.turn.life.stop().clone();
        loop {
            let changed = self.leases().notified();
            if stop.is_cancelled() {
                return Ok(None);
            }
            let put_off = match self.look(true)? {
                Ok(stored) => {
                    let has_cause = stored.cause.is_some();
                    // Another receiver may have taken the message since `look`.
                    if let Some(token) = self.leases().take(&stored.queue, stored.id, self.lease)
                        && let Some(message) = self.deliver(stored, token).await?
                    {
                        // The work on this message does not share its request id with the work before.
                        self.turn.pass_on_request();
                        self.turn
                            .note_received(&message.queue, message.id, message.key, has_cause);
                        return Ok(Some(message));
                    }
                    continue;
                }
                Err(soonest) => soonest.map(|at| {
                    Instant::now() + Duration::from_millis(at.0.saturating_sub(self.turn.host.now().0))
                }),
            };
            let wake = [until, put_off, self.leases().next_end()]
                .into_iter()
                .flatten()
                .min();
            if until.is_some_and(|until| until <= Instant::now()) {
                return Ok(None);
            }
            tokio::select! {
                biased;
                () = stop.cancelled() => return Ok(None),
                () = changed => {}
                () = sleep_until(wake) => {}
            }
        }
    }

    async fn deliver(&self, stored: Stored, token: u64) -> Result<Option<Message<M>>, Error> {
        let message = Message {
            key: stored.key(&self.turn.actor),
            turn: self.turn.clone(),
            queue: stored.queue,
            id: stored.id,
            pushed: stored.pushed,
            retries: stored.retries,
            token,
            body: Arc::new(()),
        };
        match cbor::decode::<M>("the queue message", &stored.body) {
            Ok(body) => Ok(Some(message.with(body))),
            Err(error) => {
                let (actor, queue) = (self.turn.actor.id, &message.queue);
                if self.turn.may_log(queue) {
                    tracing::error!(%actor, queue, id = %message.id, %error, "a queue message does not fit its type; it is kept");
                }
                message.retry(MISFIT_PAUSE).await?;
                Ok(None)
            }
        }
    }
}

/// CBOR `null`.
fn nothing() -> Bytes {
    Bytes::from_static(&[0xf6])
}

async fn sleep_until(at: Option<Instant>) {
    match at {
        Some(at) => tokio::time::sleep_until(at).await,
        None => std::future::pending().await,
    }
}

/// A received message, reserved by a lease. Dereferences to its content. If it is dropped without being settled, it is
/// delivered again when the lease ends.
pub struct Message<M> {
    turn: Arc<Turn>,
    queue: String,
    id: MessageId,
    pushed: WallMs,
    retries: u32,
    token: u64,
    key: u128,
    body: Arc<M>,
}

impl<M> Clone for Message<M> {
    fn clone(&self) -> Self {
        Self {
            turn: self.turn.clone(),
            queue: self.queue.clone(),
            body: self.body.clone(),
            ..*self
        }
    }
}

impl<M> Deref for Message<M> {
    type Target = M;

    fn deref(&self) -> &M {
        &self.body
    }
}

impl<M> Message<M> {
    fn with<N>(self, body: N) -> Message<N> {
        Message {
            turn: self.turn,
            queue: self.queue,
            id: self.id,
            pushed: self.pushed,
            retries: self.retries,
            token: self.token,
            key: self.key,
            body: Arc::new(body),
        }
    }

    /// The idempotency key for effects outside of the actor: 32 hexadecimal digits. It is the same at each delivery, and differs between
    /// the messages of all queues and actors.
    pub fn key(&self) -> String {
        format!("{:032x}", self.key)
    }

    /// The message id, the same at each delivery. It is unique only in its queue: outside of the actor, use [`Message::key`].
    pub fn id(&self) -> MessageId {
        self.id
    }

    /// The queue it was received from.
    pub fn queue(&self) -> &str {
        &self.queue
    }

    /// When it was pushed.
    pub fn pushed(&self) -> WallMs {
        self.pushed
    }

    /// How often the message was returned with [`Message::retry`].
    pub fn retries(&self) -> u32 {
        self.retries
    }

    fn op(&self, leases: &Leases, how: Settle) -> Result<Effect, Error> {
        if !leases.holds(&self.queue, self.id, self.token) {
            let message = format!(
                "the lease on message {} of queue {:?} has ended: another receiver may have it",
                self.id, self.queue
            );
            return Err(Error::new(group::QUEUE, "lease_lost", message));
        }
        Ok(Effect::Queue(QueueOp::Settle {
            queue: self.queue.clone(),
            id: self.id,
            how,
        }))
    }

    async fn settle(self, how: Settle) -> Result<(), Error> {
        let op = self.op(self.turn.life.leases(), how)?;
        let settled = self.turn.commit_without_state(|turn| turn.record(op)).await;
        self.turn
            .life
            .leases()
            .give_back(&self.queue, self.id, self.token);
        settled
    }

    /// Completes the message: removes it from the queue, in a separate commit.
    ///
    /// # Errors
    /// `queue.lease_lost` when the lease has ended; an error when the commit failed. The message is then delivered
    /// again.
    pub async fn ack(self) -> Result<(), Error> {
        self.settle(Settle::Complete(nothing())).await
    }

    /// Completes the message. A sender that waits gets `value`.
    ///
    /// # Errors
    /// As [`Message::ack`].
    pub async fn complete<R: Serialize>(self, value: R) -> Result<(), Error> {
        let value = crate::define::args::bounded_reply(&value)?;
        self.settle(Settle::Complete(value.into())).await
    }

    /// Rejects the message: removes it from the queue. A sender that waits gets the error.
    ///
    /// # Errors
    /// As [`Message::ack`].
    pub async fn reject(self, error: Error) -> Result<(), Error> {
        self.settle(Settle::Reject(error.into_definite().to_actor_error()))
            .await
    }

    /// Returns the message to the queue. It is delivered again after `delay`.
    ///
    /// # Errors
    /// As [`Message::ack`].
    pub async fn retry(self, delay: Duration) -> Result<(), Error> {
        self.settle(Settle::Retry(delay)).await
    }

    /// As [`Message::ack`], in the turn of `c`: the message leaves the queue in the same commit as the turn's other
    /// effects, so these happen exactly once. For [`Ctx::try_update`].
    ///
    /// # Errors
    /// `queue.lease_lost` when the lease has ended. Return the error, so that the turn fails.
    pub fn ack_in<A>(&self, c: &Ctx<A>) -> Result<(), Error> {
        self.settle_in(c, Settle::Complete(nothing()))
    }

    /// As [`Message::complete`], with the turn of `c`; see [`Message::ack_in`].
    ///
    /// # Errors
    /// As [`Message::ack_in`].
    pub fn complete_in<A, R: Serialize>(&self, c: &Ctx<A>, value: R) -> Result<(), Error> {
        let value = crate::define::args::bounded_reply(&value)?;
        self.settle_in(c, Settle::Complete(value.into()))
    }

    fn settle_in<A>(&self, c: &Ctx<A>, how: Settle) -> Result<(), Error> {
        let turn = c.turn();
        turn.record(self.op(turn.life.leases(), how)?)
    }
}
