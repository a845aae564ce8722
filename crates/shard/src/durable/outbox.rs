//! The outbox: delivers one-way sends of committed turns to their target actors.
//!
//! Invariant: a send is written in the batch of its turn and deleted when its target has answered. Its request id is made of
//! source, target and number, so the target accepts it once, however often it is sent: together this is exactly once. Sends
//! from one actor to the same target leave one after the other, so they arrive in order.
//! A send that has not arrived after [`EXPIRE`] is logged and dropped, before its target could forget that it has received it.
//! Not here: how the call reaches its target (the router).

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use clinch_actor::{Error, OutgoingCall, OwnRequest, SendOut};
use clinch_types::{
    ActorId, Consistency, Reaction, RequestId, SessionId, Target, Version, WallMs, code, codec, group,
    hash_128, limit, limits, planted,
};
use tokio::time::Instant;

use crate::context::Ownership;
use crate::store::commit::Commit;
use crate::store::kinds::RecordKind;
use crate::store::records::{self, SendRecord};
use crate::{Context, Ended, Finished, Release};

/// Sends of one shard that may be in flight at the same time.
const IN_FLIGHT_MAX: usize = 256;
/// Timeout of one attempt.
const TRY_MAX: Duration = Duration::from_secs(30);
/// First pause after a failed attempt. Doubles with each further failure.
const PAUSE_MIN: Duration = Duration::from_millis(100);
/// Longest pause.
const PAUSE_MAX: Duration = Duration::from_secs(5);
/// Age at which a send is dropped: an hour before its target forgets its request id (24 h).
const EXPIRE: Duration = Duration::from_secs(23 * 3600);
/// Number of low bits in the number of a send that count within its turn.
const TURN_BITS: u32 = 12;

/// Source and target of sends that must arrive in order.
pub(crate) type QueueId = (ActorId, u128);

#[derive(Debug, Default)]
struct Waiting {
    numbers: VecDeque<u64>,
    busy: bool,
    tries: u32,
}

/// The sends of a shard that have not arrived.
pub(crate) struct Outbox {
    context: Arc<Context>,
    ownership: Ownership,
    queues: BTreeMap<QueueId, Waiting>,
    /// Number of sends by source, for the limit.
    counts: HashMap<ActorId, usize>,
    /// Queues with a send that may leave, in order.
    ready: VecDeque<QueueId>,
    /// Queues that pause after a failed attempt.
    paused: BTreeMap<(Instant, ActorId, u128), ()>,
    in_flight: usize,
    /// Since when sends may leave. `None` while the cluster is quiet after a restore.
    resumed: Option<WallMs>,
}

/// The end of an attempt to deliver a send.
pub(crate) struct Attempt {
    queue: QueueId,
    number: u64,
    ownership: Ownership,
    result: Result<(), Error>,
}

impl Outbox {
    pub(crate) fn new(context: Arc<Context>, ownership: Ownership, resumed: Option<WallMs>) -> Self {
        Self {
            context,
            ownership,
            queues: BTreeMap::new(),
            counts: HashMap::new(),
            ready: VecDeque::new(),
            paused: BTreeMap::new(),
            in_flight: 0,
            resumed,
        }
    }

    fn add(&mut self, source: ActorId, target: u128, number: u64) {
        let waiting = self.queues.entry((source, target)).or_default();
        waiting.numbers.push_back(number);
        if !waiting.busy && waiting.numbers.len() == 1 {
            self.ready.push_back((source, target));
        }
    }

    /// Whether the actor has sends that have not arrived.
    pub(crate) fn has_sends_of(&self, source: ActorId) -> bool {
        self.count(source) > 0
    }

    /// Number of sends of this actor that have not arrived.
    fn count(&self, source: ActorId) -> usize {
        self.counts.get(&source).copied().unwrap_or(0)
    }

    /// Loads the sends that earlier owners left, except those of actors that are not `served`.
    pub(crate) fn load(
        &mut self,
        commit: &Commit,
        served: impl Fn(ActorId) -> std::io::Result<bool>,
    ) -> std::io::Result<()> {
        if planted!("sends-forgotten") {
            return Ok(());
        }
        for (key, value) in commit.scan_all(RecordKind::Send)? {
            let record: SendRecord = codec::decode(&value).map_err(std::io::Error::other)?;
            let number = records::number(&key).map_err(std::io::Error::other)?;
            let source: Option<[u8; 16]> = key.get(1..17).and_then(|id| id.try_into().ok());
            let source = source.and_then(|id| ActorId::from_bytes(id).ok());
            let source = source.ok_or_else(|| std::io::Error::other("malformed key of a send"))?;
            if served(source)? {
                *self.counts.entry(source).or_default() += 1;
                self.add(source, name_of(&record.target), number);
            }
        }
        Ok(())
    }

    /// Whether `sends` further sends are within the limit.
    pub(crate) fn check(&self, id: ActorId, sends: usize) -> Result<(), Error> {
        let have = self.count(id);
        if sends == 0 || have + sends <= limits::OUTBOX_MAX {
            return Ok(());
        }
        let message = format!(
            "{have} sends of actor {id} have not arrived yet and it adds {sends}, at most {} are allowed",
            limits::OUTBOX_MAX
        );
        Err(Error::new(group::ACTOR, "outbox_full", message))
    }

    /// Writes the sends of a turn into its batch. They leave when the batch is committed.
    pub(crate) fn write(&mut self, commit: &mut Commit, id: ActorId, version: Version, sends: Vec<SendOut>) {
        if sends.is_empty() {
            return;
        }
        let at = self.context.clock.wall();
        let mut numbers = Vec::with_capacity(sends.len());
        for (index, send) in sends.into_iter().enumerate() {
            // The version grows with every turn that writes, across all owners. `OUTBOX_MAX` keeps the index below 2^12.
            let number = (version.0 << TURN_BITS) | index as u64;
            let record = SendRecord {
                at,
                target: send.target,
                op: send.op,
            };
            commit.put_encoded(records::send(id, number), codec::encode(&record), "a send");
            numbers.push(number);
        }
        *self.counts.entry(id).or_default() += numbers.len();
        commit.end_with(id, Release::Sends { source: id, numbers });
    }

    /// The turn of these sends is committed, so they may leave.
    pub(crate) fn committed(&mut self, commit: &mut Commit, source: ActorId, numbers: Vec<u64>) {
        for number in numbers {
            if let Some(record) = read(commit, source, number) {
                self.add(source, name_of(&record.target), number);
            }
        }
        self.pump(commit);
    }

    /// Starts as many sends as allowed. Called after each change, and with every tick.
    pub(crate) fn pump(&mut self, commit: &mut Commit) {
        if self.resumed.is_none() {
            return;
        }
        let now = Instant::now();
        while let Some((&(until, source, target), ())) = self.paused.first_key_value()
            && until <= now
        {
            self.paused.pop_first();
            self.ready.push_back((source, target));
        }
        while self.in_flight < limit!("outbox.in_flight", IN_FLIGHT_MAX)
            && let Some((source, target)) = self.ready.pop_front()
        {
            let queue = self.queues.get(&(source, target));
            let Some(&number) = queue.and_then(|l| l.numbers.front()) else {
                continue;
            };
            match read(commit, source, number) {
                Some(record) => self.launch(commit, (source, target), number, record),
                None => self.arrived(commit, (source, target), number),
            }
        }
    }

    fn launch(&mut self, commit: &mut Commit, queue: QueueId, number: u64, record: SendRecord) {
        let (source, target) = queue;
        // A restored send has not been tried since its backup.
        let resumed = self.resumed.filter(|_| !planted!("restore-old-sends"));
        if record.at.max(resumed.unwrap_or_default()).after(EXPIRE) <= self.context.clock.wall() {
            tracing::error!(%source, target = ?record.target, "a send has not arrived within 23 h; it is given up");
            return self.arrived(commit, queue, number);
        }
        let Some(waiting) = self.queues.get_mut(&queue) else {
            return;
        };
        waiting.busy = true;
        self.in_flight += 1;
        let name = if planted!("send-new-id") {
            self.context.rng.u128()
        } else {
            target
        };
        let session = SessionId(hash_128(&[b"outbox", source.as_bytes(), &name.to_be_bytes()]));
        let id = RequestId { session, seq: number };
        let call = OutgoingCall {
            door: None,
            target: record.target,
            op: record.op,
            timeout: Some(TRY_MAX),
            idempotency_key: None,
            consistency: Consistency::default(),
            if_active: false,
            chain: Vec::new(),
            params: None,
            // All earlier sends have arrived, or will not be sent again.
            request: Some(OwnRequest {
                id,
                acked_below: number,
            }),
        };
        let sent = self.context.caller.call(call);
        let (ended, ownership) = (self.context.ended.clone(), self.ownership);
        self.context.tasks.spawn_until_stop(async move {
            let result = sent.await.map(drop);
            // The shard's task may have ended. The next owner sends again.
            drop(
                ended
                    .send(Finished(Ended::Sent(Attempt {
                        queue,
                        number,
                        ownership,
                        result,
                    })))
                    .await,
            );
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
            number,
            result,
            ..
        } = attempt;
        self.in_flight = self.in_flight.saturating_sub(1);
        match result {
            Ok(()) => self.arrived(commit, queue, number),
            Err(error) if is_final(&error) => {
                if !error.is(group::GUARD, "request_settled") {
                    tracing::warn!(source = %queue.0, %error, "the target of a send refused it");
                }
                self.arrived(commit, queue, number);
            }
            Err(error) => {
                tracing::debug!(source = %queue.0, %error, "a send is tried again");
                if let Some(waiting) = self.queues.get_mut(&queue) {
                    let pause = PAUSE_MIN
                        .saturating_mul(1 << waiting.tries.min(16))
                        .min(PAUSE_MAX);
                    waiting.tries += 1;
                    waiting.busy = false;
                    self.paused.insert((Instant::now() + pause, queue.0, queue.1), ());
                }
            }
        }
        self.pump(commit);
    }

    /// Removes the first send of a queue, and lets the next one leave.
    fn arrived(&mut self, commit: &mut Commit, queue: QueueId, number: u64) {
        if let Some(waiting) = self.queues.get_mut(&queue) {
            waiting.numbers.retain(|n| *n != number);
            (waiting.busy, waiting.tries) = (false, 0);
            if waiting.numbers.is_empty() {
                drop(self.queues.remove(&queue))
            } else {
                self.ready.push_back(queue)
            }
        }
        if let Some(count) = self.counts.get_mut(&queue.0) {
            *count = count.saturating_sub(1);
            if *count == 0 {
                self.counts.remove(&queue.0);
            }
        }
        commit.delete(records::send(queue.0, number));
        commit.end(queue.0);
    }
}

/// Whether another attempt would get the same answer.
fn is_final(error: &Error) -> bool {
    // No node has the actor type now, but a roll-out may bring one.
    error.reaction() == Reaction::Final && !error.is(group::ACTOR, code::NOT_REGISTERED)
}

/// A hash of the target, the same for all sends to it.
fn name_of(target: &Target) -> u128 {
    match target {
        Target::Id(id) => hash_128(&[b"id", id.as_bytes()]),
        Target::Key {
            namespace, name, key, ..
        } => {
            let mut parts: Vec<&[u8]> = vec![b"key", namespace.as_bytes(), name.as_bytes()];
            parts.extend(key.components().iter().map(|c| c.as_bytes()));
            hash_128(&parts)
        }
    }
}

/// Reads a stored send.
fn read(commit: &mut Commit, source: ActorId, number: u64) -> Option<SendRecord> {
    let record = match commit.get(&records::send(source, number)) {
        Ok(bytes) => codec::decode(&bytes?),
        Err(error) => {
            commit.unreadable(&error);
            return None;
        }
    };
    if let Err(error) = &record {
        commit.fail(format!("send {number} of actor {source} cannot be read: {error}"));
    }
    record.ok()
}
