//! The methods with which a driver runs a shard. The driver has the log, the lease and the clock.
//!
//! Invariant: the driver takes the next batch, proposes it, and calls [`Shard::committed`] when it is applied. Answers with
//! effects leave there, and answers without effects in [`Shard::release`]. Only errors that depend on no uncommitted turn, and the
//! answers of hosted actors (`calls::deferred`), leave at once.
//! Not here: the state of the shard (`super`).

use std::fmt;

use clinch_storage::Batch;
use clinch_types::{ActorId, CallError, CallRequest, Epoch, Key, Target};
use tokio::time::Instant;

use super::Shard;
use crate::runtime::host::Internal;
use crate::store::keys::KeyHash;
use crate::store::preload::{By, Callee};
use crate::{Ended, Fault, Release, ReplyTo};

/// The end of a turn that ran in its own task.
pub struct Finished(pub(crate) Ended);

/// A request of a running turn to its shard.
pub struct Asked(pub(crate) Internal);

/// An answer that may leave if this node is still the owner.
pub struct Held(Release);

/// What [`Shard::prefetch`] has computed for the target of a call. The default is nothing.
#[derive(Debug, Clone, Copy, Default)]
pub struct Prefetched {
    key: Option<KeyHash>,
    /// Only a hint: an earlier call may destroy the actor.
    id: Option<ActorId>,
    pub(super) lacks_memory: bool,
}

impl Prefetched {
    /// For a call whose actor has waited in vain for memory. It is refused, unless its answer is known.
    pub const WITHOUT_MEMORY: Self = Self {
        key: None,
        id: None,
        lacks_memory: true,
    };

    /// Whether the call is by key, and its actor was awake a moment ago.
    pub fn was_awake(&self) -> bool {
        self.key.is_some() && self.id.is_some()
    }

    /// The hash of the key of the call.
    pub(super) fn hash_of(&self, namespace: &str, name: &str, key: &Key) -> KeyHash {
        let hash = || KeyHash::of(namespace, name, key);
        debug_assert!(
            self.key.is_none_or(|known| known == hash()),
            "the hash of another call"
        );
        self.key.unwrap_or_else(hash)
    }
}

/// The size of the batch being filled.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct WaitingBatch {
    /// Number of turns in it.
    pub turns: usize,
    /// Whether the batch is full.
    pub is_full: bool,
}

impl fmt::Debug for Finished {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Finished")
    }
}

impl fmt::Debug for Asked {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Asked")
    }
}

impl fmt::Debug for Held {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Held")
    }
}

impl fmt::Debug for Shard {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Shard")
            .field("id", &self.context.id)
            .field("epoch", &self.epoch)
            .finish_non_exhaustive()
    }
}

impl Shard {
    /// The term of the group in which this ownership began.
    pub fn term(&self) -> Epoch {
        self.term
    }

    /// The epoch of this ownership. It is the term of the group, plus one for each split of the shard, and grows with each owner of
    /// an actor.
    pub fn epoch(&self) -> Epoch {
        self.epoch
    }

    /// Admits a call.
    pub fn call(&mut self, request: CallRequest, deadline: Instant, reply: ReplyTo) {
        self.admit(Box::new(request), Prefetched::default(), deadline, reply);
    }

    /// Loads what calls to these targets will need into the caches of the processor. Adds one result for each target to `found`.
    ///
    /// Among many actors, each call would wait for several reads of memory, one after the other. Here the reads of all calls overlap.
    pub fn prefetch<'a>(&self, targets: impl Iterator<Item = &'a Target>, found: &mut Vec<Prefetched>) {
        let first = found.len();
        found.extend(targets.map(|target| match target {
            Target::Id(id) => Prefetched {
                key: None,
                id: Some(*id),
                lacks_memory: false,
            },
            Target::Key {
                namespace, name, key, ..
            } => Prefetched {
                key: Some(KeyHash::of(namespace, name, key)),
                id: None,
                lacks_memory: false,
            },
        }));
        let found = &mut found[first..];
        for target in found.iter_mut() {
            target.id = target.id.or_else(|| self.actors.with_key(target.key?));
        }
        self.actors.prefetch(found.iter().filter_map(|target| target.id));
    }

    /// As [`Shard::call`], with what [`Shard::prefetch`] has found for the target of this request.
    pub fn call_prefetched(
        &mut self,
        request: Box<CallRequest>,
        found: Prefetched,
        deadline: Instant,
        reply: ReplyTo,
    ) {
        self.admit(request, found, deadline, reply);
    }

    /// Handles the end of a turn.
    pub fn turn_ended(&mut self, finished: Finished) {
        self.ended(finished.0);
    }

    /// Handles a request of a running turn.
    pub fn asked(&mut self, asked: Asked) {
        self.internal(asked.0);
    }

    /// Puts actors to sleep that asked for it, and reports a fault. Call it before taking a batch.
    ///
    /// # Errors
    /// The reason why the ownership must end: the store or the shard's own records cannot be trusted.
    pub fn settle_all(&mut self) -> Result<(), Fault> {
        self.put_to_sleep();
        if self.copies.is_draining() {
            self.save_all();
        }
        self.commit.take_fault().map_or(Ok(()), Err)
    }

    /// Gives all actors a new time slice, and continues those that wait for it. Then admits the next sends of batches.
    pub fn next_round(&mut self) {
        for id in self.slices.next_round() {
            self.pump(id);
        }
        for _ in 0..crate::sends::incoming::ROUND_MAX {
            let Some((request, deadline, reply)) = self.incoming.next(&mut self.commit) else {
                return;
            };
            self.admit(request, Prefetched::default(), deadline, reply);
        }
    }

    /// Whether an actor or a send waits for [`Shard::next_round`].
    pub fn has_deferred(&self) -> bool {
        self.slices.has_deferred() || self.incoming.is_ready()
    }

    /// Whether the batch being filled takes more turns.
    pub fn has_room(&self) -> bool {
        !self.commit.full()
    }

    /// Number of turns in the batch being filled.
    pub fn turns_waiting(&self) -> usize {
        self.commit.turns()
    }

    /// The batch being filled, unless it is empty or another batch is in flight.
    pub fn waiting_batch(&self) -> Option<WaitingBatch> {
        self.commit.may_cut().then(|| WaitingBatch {
            turns: self.commit.turns(),
            is_full: self.commit.full(),
        })
    }

    /// Takes the batch being filled, so that the driver can propose it.
    ///
    /// # Errors
    /// When the batch is too long to be sent to a follower. The ownership must end.
    pub fn next_batch(&mut self) -> Result<Batch, Fault> {
        self.outbox.delete_arrived(&mut self.commit);
        self.calls.clear(&mut self.commit, self.context.clock.wall());
        self.purges.weigh(&self.commit);
        self.calls.expiry.weigh(&self.commit);
        self.exports.note(&self.commit);
        if self.commit.is_too_long() {
            Err(Fault::new("a batch is too long to be sent"))
        } else {
            let batch = self.commit.cut();
            self.connections().put_unwritten();
            Ok(batch)
        }
    }

    /// The batch is proposed. Ends of connections and turns that waited for room in it continue.
    pub fn proposed(&mut self) {
        self.end_closing_connections();
        self.resume();
    }

    /// Answers that wait only for a check of the lease.
    pub fn take_held(&mut self) -> Vec<Held> {
        self.commit.ready_reads().into_iter().map(Held).collect()
    }

    /// Sends an answer. Call it only while this node is the owner.
    pub fn release(&mut self, held: Held) {
        self.let_go(held.0);
    }

    /// Answers a call with an error in place of its result.
    pub fn refuse(&mut self, held: Held, error: CallError) {
        self.turn_away(held.0, error);
    }

    /// The number of awake actors.
    pub fn awake_count(&self) -> usize {
        self.actors.len()
    }

    /// The id of an actor, if it is awake.
    pub fn awake(&self, callee: Callee) -> Option<ActorId> {
        match callee.0 {
            By::Id(id) => self.actors.contains(&id).then_some(id),
            By::Key(hash) => self.actors.with_key(hash),
        }
    }

    /// Whether an actor of this shard runs a turn or has calls waiting.
    pub fn is_busy(&self, id: ActorId) -> bool {
        self.actors.get(&id).is_some_and(|activation| !activation.idle())
    }

    /// Whether a call, a firing or a batch is unfinished. Calls that are held back do not count, nor do senders that wait for the
    /// completion of their queue message.
    pub fn has_work(&self) -> bool {
        if self.commit.busy() || self.slow_calls.interrupts() {
            return self.commit.busy();
        }
        let held = self.slow_calls.held().iter().filter_map(|(_, work)| work.call());
        self.calls.waiting() > self.queue_waiters.len() + held.filter(|call| call.request.seq > 0).count()
            || self.diagnostics.running.iter().any(|turn| turn.fire.is_some())
    }
}
