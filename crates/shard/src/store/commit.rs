//! The only way to write to the store of a shard: effects of turns are packed into batches, and answers and events leave when
//! their batch is committed.
//!
//! Invariant (G1, G6): an answer or event leaves only after the commit of the batch that has its effects, and of every batch
//! that its turn has seen. Batches are numbered from 1, and batch `n` commits before batch `n + 1`. Later turns see a write at
//! once.
//! There is no timer: a batch contains all turns that were executed while the batch before it was in flight.
//! Not here: proposing a batch and waiting for its commit (the driver of the shard), the view of turns on uncommitted writes
//! (`provisional`).

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::io;
use std::ops::Bound;
use std::sync::{Arc, Weak};

use bytes::Bytes;
use clinch_storage::{Batch, BatchBuilder};
use clinch_types::codec::CodecError;
use clinch_types::{ActorId, CallError, CallReply, limits, planted};
use tokio::sync::oneshot;

use crate::overview::census::Census;
use crate::store::changes::Changes;
use crate::store::kinds::RecordKind;
use crate::store::records::Prefix;
use crate::{EventBatch, Fault, PendingCall, ProposerConfig, Provisional, Release};

/// Most bytes that a write takes in an entry besides its key and value.
const WRITE_COST: usize = 16;
/// Longest entry. One append must fit into a frame, together with its header.
const BATCH_MAX: usize = limits::FRAME_MAX - (64 << 10);
/// Bytes from which the largest turn may not fit into a batch any more. It has up to 14 MiB: its state, connections, effects and answer.
const CROWDED: usize = 1 << 20;
/// Answers without effects that usually leave together. Growing their list would copy them several times.
const READS_USUAL: usize = 16;

/// One write of a batch.
#[derive(Debug)]
pub(crate) enum Write {
    Put(Bytes),
    /// A key that certainly does not exist yet.
    PutFresh(Bytes),
    Delete,
}

/// Effects that are not proposed yet.
#[derive(Default)]
struct Pending {
    writes: Vec<(Vec<u8>, Write)>,
    bytes: usize,
    turns: usize,
    releases: Vec<Release>,
    events: Vec<EventBatch>,
    /// Keys to remove from the provisional view when the batch is applied.
    provisional: Vec<Vec<u8>>,
    /// Positions of the writes that [`Commit::put_once`] may replace.
    replaceable: BTreeMap<Vec<u8>, usize>,
    actors: Vec<ActorId>,
}

impl Pending {
    /// An empty batch with room for as much as this one has: the next batch is likely to be as large.
    fn with_same_room(&self) -> Self {
        Self {
            writes: Vec::with_capacity(self.writes.len()),
            releases: Vec::with_capacity(self.releases.len()),
            actors: Vec::with_capacity(self.actors.len()),
            ..Self::default()
        }
    }
}

/// A batch that is proposed and not committed.
pub(crate) struct InFlight {
    pub(crate) seq: u64,
    pub(crate) releases: Vec<Release>,
    pub(crate) events: Vec<EventBatch>,
    provisional: Vec<Vec<u8>>,
    /// Actors with a turn in this batch.
    pub(crate) actors: Vec<ActorId>,
    /// All keys of the batch, while a copy needs them.
    keys: Vec<Vec<u8>>,
}

/// The batches of one epoch, and the store as the turns of this epoch see it.
pub(crate) struct Commit {
    config: Arc<ProposerConfig>,
    store: Arc<Provisional>,
    pending: Pending,
    /// One batch at a time, because each builds on the one before. With two in flight, the log could refuse the first (because
    /// the lease of the leader had lapsed) and accept the second. The states in the second contain the effects of the first,
    /// but the deduplication records of the first would be missing, and retries of its calls would take effect twice.
    in_flight: Option<InFlight>,
    /// Number of the batch being filled.
    filling: u64,
    committed: u64,
    /// Answers without effects, by the batch that they wait for.
    reads: BTreeMap<u64, Vec<Release>>,
    /// Gets the keys of each applied batch, while a copy of the store is under way.
    changes: Weak<Changes>,
    /// A copy that waits until the batch in flight is applied.
    copy: Option<(oneshot::Sender<Arc<Changes>>, Arc<Changes>)>,
    /// Why the store or the shard's own records cannot be trusted. The ownership must end.
    fault: Option<Fault>,
    /// Follows the writes of the records of actors.
    census: Census,
}

impl Commit {
    pub(crate) fn new(config: Arc<ProposerConfig>, store: Arc<Provisional>) -> Self {
        Self {
            config,
            store,
            pending: Pending::default(),
            in_flight: None,
            filling: 1,
            committed: 0,
            reads: BTreeMap::new(),
            changes: Weak::new(),
            copy: None,
            fault: None,
            census: Census::default(),
        }
    }

    /// The store, as the last executed turn has left it.
    pub(crate) fn store(&self) -> &Provisional {
        &self.store
    }

    /// The same, for a part of the shard that keeps it.
    pub(crate) fn shared_store(&self) -> Arc<Provisional> {
        self.store.clone()
    }

    /// The value of a key, as the last executed turn has left it.
    pub(crate) fn get(&self, key: &[u8]) -> io::Result<Option<Bytes>> {
        self.store.get(key)
    }

    /// As [`Commit::get`], for up to `limit` pairs of a range, in order.
    pub(crate) fn scan(
        &self,
        start: Bound<&[u8]>,
        end: Bound<&[u8]>,
        limit: usize,
    ) -> io::Result<Vec<(Bytes, Bytes)>> {
        self.store.scan(start, end, limit, false)
    }

    /// All pairs of a kind of record. Only for the take-over.
    pub(crate) fn scan_all(&self, kind: RecordKind) -> io::Result<Vec<(Bytes, Bytes)>> {
        if kind.is_copied() && self.store.inheritance().is_some() {
            let all = Prefix::of_kind(kind);
            return self.scan(all.start(), all.end(), usize::MAX);
        }
        self.store.scan_all(kind.prefix())
    }

    /// Adds a write to the batch being filled. Later turns see it at once.
    pub(crate) fn put(&mut self, key: Vec<u8>, value: Bytes) {
        let copy = self.replaced_copy(&key);
        self.set(key, Some(value));
        self.delete_copy(copy);
    }

    /// Puts or deletes a record, whatever a promoted copy has of it.
    pub(crate) fn set(&mut self, key: Vec<u8>, value: Option<Bytes>) {
        self.show(&key, value.clone());
        self.push(key, value.map_or(Write::Delete, Write::Put));
    }

    /// Call it before each write. Returns the key in a promoted copy that has been shown for this record.
    fn replaced_copy(&mut self, key: &[u8]) -> Option<Vec<u8>> {
        let inheritance = self.store.inheritance()?.clone();
        inheritance.before_write(self, key).unwrap_or_else(|error| {
            self.unreadable(&error);
            None
        })
    }

    /// Call it after the write is shown, so that a turn that reads meanwhile finds one of both.
    fn delete_copy(&mut self, copy: Option<Vec<u8>>) {
        if let Some(copy) = copy {
            self.set(copy, None);
        }
    }

    /// As [`Commit::put`], for a record that many turns may write. If the last write of the key is such a put in the batch being filled,
    /// it is replaced. So the order of this record and others in the batch must not matter.
    pub(crate) fn put_once(&mut self, key: Vec<u8>, value: Bytes) {
        let copy = self.replaced_copy(&key);
        self.store.put(key.clone(), self.filling, Some(value.clone()));
        self.delete_copy(copy);
        match self.pending.replaceable.entry(key) {
            Entry::Occupied(earlier) => {
                let at = *earlier.get();
                self.rewrite(at, value);
            }
            Entry::Vacant(place) => {
                let key = place.insert_entry(self.pending.writes.len()).key().clone();
                self.pending.provisional.push(key.clone());
                self.push(key, Write::Put(value));
            }
        }
    }

    /// As [`Commit::put`], for a record that may fail to be encoded. `what` names it in the error.
    pub(crate) fn put_encoded(&mut self, key: Vec<u8>, record: Result<Vec<u8>, CodecError>, what: &str) {
        match record {
            Ok(bytes) => self.put(key, bytes.into()),
            Err(error) => self.fail(format!("{what} cannot be encoded: {error}")),
        }
    }

    /// As [`Commit::put`], for a deletion.
    pub(crate) fn delete(&mut self, key: Vec<u8>) {
        let copy = self.replaced_copy(&key);
        self.set(key, None);
        self.delete_copy(copy);
    }

    /// Deletes all entries under a prefix. Only for prefixes with few entries.
    pub(crate) fn delete_all(&mut self, prefix: Vec<u8>) {
        let range = Prefix::of(prefix);
        match self.scan(range.start(), range.end(), usize::MAX) {
            Ok(rows) => rows.into_iter().for_each(|(key, _)| self.delete(key.to_vec())),
            Err(error) => self.unreadable(&error),
        }
    }

    /// Shows a write to later turns until it is applied.
    fn show(&mut self, key: &[u8], value: Option<Bytes>) {
        if let Err(error) = self.census.follow(&self.store, key, value.as_deref()) {
            self.unreadable(&error);
        }
        self.pending.replaceable.remove(key);
        self.store.put(key.to_vec(), self.filling, value);
        self.pending.provisional.push(key.to_vec());
    }

    /// Takes the next step of the census. With `begins`, also the first one.
    pub(crate) fn count_actors(&mut self, begins: bool) {
        if let Err(error) = self.census.step(&self.store, begins) {
            self.unreadable(&error);
        }
    }

    pub(crate) fn census(&self) -> &Census {
        &self.census
    }

    /// Notes that the store or the shard's own records cannot be trusted. The ownership ends soon, with the first reason noted.
    pub(crate) fn fail(&mut self, reason: String) {
        self.fault.get_or_insert(Fault::new(reason));
    }

    /// As [`Commit::fail`], for an error of the store.
    pub(crate) fn unreadable(&mut self, error: &io::Error) {
        self.fault.get_or_insert(Fault::unreadable(error));
    }

    pub(crate) fn take_fault(&mut self) -> Option<Fault> {
        self.fault.take()
    }

    /// Records the keys of all writes from now on. `begun` gets them when the batch in flight is applied, whose keys are not among
    /// them.
    pub(crate) fn record_changes(&mut self, begun: oneshot::Sender<Arc<Changes>>) {
        let changes = Arc::new(Changes::default());
        self.changes = Arc::downgrade(&changes);
        self.copy = Some((begun, changes));
        if self.in_flight.is_none() {
            self.begin_copy();
        }
    }

    fn begin_copy(&mut self) {
        if let Some((begun, changes)) = self.copy.take() {
            // An error means that nothing waits for the copy any more.
            let _gone = begun.send(changes);
        }
    }

    /// Number of the batch that is being filled.
    pub(crate) fn filling(&self) -> u64 {
        self.filling
    }

    pub(crate) fn committed(&self) -> u64 {
        self.committed
    }

    /// The last batch that carries an effect of a turn executed so far.
    pub(crate) fn horizon(&self) -> u64 {
        if self.has_pending() {
            self.filling
        } else {
            self.filling - 1
        }
    }

    /// Adds a write that turns do not read from the store: states and recorded answers, which are in memory. Returns its
    /// position for [`Commit::rewrite`].
    pub(crate) fn write(&mut self, key: Vec<u8>, write: Write) -> usize {
        if let Some(copy) = self.replaced_copy(&key) {
            // The promotion must not move the copy over this write.
            let value = match &write {
                Write::Put(value) | Write::PutFresh(value) => Some(value.clone()),
                Write::Delete => None,
            };
            self.show(&key, value);
            self.set(copy, None);
        }
        self.push(key, write)
    }

    fn push(&mut self, key: Vec<u8>, write: Write) -> usize {
        self.pending.bytes += key.len() + write.len();
        self.pending.writes.push((key, write));
        self.pending.writes.len() - 1
    }

    /// Replaces the value of a put in the batch being filled, so that several turns of an actor write its state once.
    pub(crate) fn rewrite(&mut self, at: usize, value: Bytes) {
        let (_, write) = &mut self.pending.writes[at];
        self.pending.bytes = self.pending.bytes + value.len() - write.len();
        *write = Write::Put(value);
    }

    /// Ends a change of an actor whose writes are added.
    pub(crate) fn end(&mut self, actor: ActorId) {
        self.end_turn(actor, None, None);
    }

    /// As [`Commit::end`], with something that leaves after the commit.
    pub(crate) fn end_with(&mut self, actor: ActorId, release: Release) {
        self.end_turn(actor, Some(release), None);
    }

    /// Ends a turn whose writes are added. Its answer and events leave with this batch.
    pub(crate) fn end_turn(&mut self, actor: ActorId, release: Option<Release>, events: Option<EventBatch>) {
        self.pending.turns += 1;
        self.pending.releases.extend(release);
        self.pending.events.extend(events);
        self.pending.actors.push(actor);
    }

    /// Adds an answer without effects. It has seen batches up to `seq`.
    pub(crate) fn after(&mut self, seq: u64, release: Release) {
        let seq = if planted!("read-at-once") { 0 } else { seq };
        // All answers that need not wait share one entry.
        self.reads
            .entry(seq.max(self.committed))
            .or_insert_with(|| Vec::with_capacity(READS_USUAL))
            .push(release);
    }

    /// As [`Commit::after`], for the answer to a call.
    pub(crate) fn answer_after(&mut self, seq: u64, call: PendingCall, result: Result<CallReply, CallError>) {
        if planted!("answer-lost") && call.request.seq % 16 == 7 {
            return;
        }
        self.after(seq, Release::answer(call, result));
    }

    /// Whether the batch being filled has any writes.
    pub(crate) fn has_pending(&self) -> bool {
        !self.pending.writes.is_empty()
    }

    /// The keys and values that the batch being filled puts.
    pub(crate) fn puts(&self) -> impl Iterator<Item = (&[u8], &[u8])> {
        self.writes().filter_map(|(key, value)| Some((key, value?)))
    }

    /// All writes of the batch being filled, in order. A deletion has no value.
    pub(crate) fn writes(&self) -> impl Iterator<Item = (&[u8], Option<&[u8]>)> {
        self.pending.writes.iter().map(|(key, write)| match write {
            Write::Put(value) | Write::PutFresh(value) => (&key[..], Some(&value[..])),
            Write::Delete => (&key[..], None),
        })
    }

    /// Size of the writes in the batch being filled.
    pub(crate) fn pending_bytes(&self) -> usize {
        self.pending.bytes
    }

    /// Whether a batch is in flight or being filled.
    pub(crate) fn busy(&self) -> bool {
        self.has_pending() || self.in_flight.is_some()
    }

    /// Whether the batch being filled is full. Without writes it never is, because only a batch with writes is proposed.
    pub(crate) fn full(&self) -> bool {
        let (turns, bytes) = (self.pending.turns, self.pending.bytes);
        let bytes_max = self.config.batch_bytes_max.min(CROWDED);
        self.has_pending() && (turns >= self.config.batch_turns_max || bytes >= bytes_max)
    }

    /// Whether one more turn could make the batch being filled too long. Such a batch is also full.
    pub(crate) fn is_crowded(&self) -> bool {
        self.pending.bytes >= CROWDED
    }

    /// Whether the batch being filled is longer than a follower can receive. The limits of turns prevent that. This check is a
    /// safeguard, because such an entry would block the shard for ever.
    pub(crate) fn is_too_long(&self) -> bool {
        self.pending.bytes + self.pending.writes.len() * WRITE_COST > BATCH_MAX
    }

    /// Number of turns in the batch being filled.
    pub(crate) fn turns(&self) -> usize {
        self.pending.turns
    }

    /// Whether a batch can be cut now.
    pub(crate) fn may_cut(&self) -> bool {
        self.has_pending() && self.in_flight.is_none()
    }

    /// Cuts the batch being filled. The caller proposes it.
    pub(crate) fn cut(&mut self) -> Batch {
        let next = self.pending.with_same_room();
        let pending = std::mem::replace(&mut self.pending, next);
        // The log keeps the batch in memory for a while, so it is allocated with its exact size.
        let bytes = pending.writes.iter().map(|(key, write)| match write {
            Write::Put(value) | Write::PutFresh(value) => BatchBuilder::room_for(key, value),
            Write::Delete => BatchBuilder::room_for(key, &[]),
        });
        let mut builder = BatchBuilder::with_capacity(1 + bytes.sum::<usize>());
        for (key, write) in &pending.writes {
            match write {
                Write::Put(value) => builder.put(key, value),
                Write::PutFresh(value) => builder.put_fresh(key, value),
                Write::Delete => builder.delete(key),
            }
        }
        let keys = if self.changes.strong_count() > 0 {
            pending.writes.into_iter().map(|(key, _)| key).collect()
        } else {
            Vec::new()
        };
        self.in_flight = Some(InFlight {
            keys,
            seq: self.filling,
            releases: pending.releases,
            events: pending.events,
            provisional: pending.provisional,
            actors: pending.actors,
        });
        self.filling += 1;
        builder.finish()
    }

    /// The batch in flight is committed and applied.
    pub(crate) fn applied(&mut self) -> Option<InFlight> {
        let mut batch = self.in_flight.take()?;
        self.committed = batch.seq;
        self.store
            .applied(batch.seq, std::mem::take(&mut batch.provisional));
        if let Some(changes) = self.changes.upgrade()
            && !planted!("split-misses-writes")
        {
            changes.add(std::mem::take(&mut batch.keys));
        }
        self.begin_copy();
        Some(batch)
    }

    /// Only for a planted bug: takes the answers of the batch in flight before the commit.
    #[cfg(feature = "planted")]
    pub(crate) fn take_releases(&mut self) -> Vec<Release> {
        self.in_flight
            .as_mut()
            .map_or_else(Vec::new, |batch| std::mem::take(&mut batch.releases))
    }

    /// Only for a planted bug: takes the deliveries to connections of the batch in flight before the commit.
    #[cfg(feature = "planted")]
    pub(crate) fn take_deliveries(&mut self) -> Vec<Release> {
        let Some(batch) = self.in_flight.as_mut() else {
            return Vec::new();
        };
        batch
            .releases
            .extract_if(.., |release| matches!(release, Release::Deliver(_)))
            .collect()
    }

    /// Only for a planted bug: takes the events of the batch in flight before the commit.
    #[cfg(feature = "planted")]
    pub(crate) fn take_events(&mut self) -> Vec<EventBatch> {
        self.in_flight
            .as_mut()
            .map_or_else(Vec::new, |batch| std::mem::take(&mut batch.events))
    }

    /// Answers without effects whose batches are committed. They wait only for a check of the lease.
    pub(crate) fn ready_reads(&mut self) -> Vec<Release> {
        match self.reads.first_key_value() {
            Some((&seq, _)) if seq <= self.committed => {}
            _ => return Vec::new(),
        }
        let later = self.reads.split_off(&(self.committed + 1));
        let ready = std::mem::replace(&mut self.reads, later);
        let mut ready = ready.into_values();
        let mut all = ready.next().unwrap_or_default();
        all.extend(ready.flatten());
        all
    }

    /// The ownership is lost. Returns the answers whose batch may be committed, then those whose batch is certainly not.
    pub(crate) fn abandon(&mut self) -> (Vec<Release>, Vec<Release>) {
        let mut perhaps: Vec<Release> = self
            .in_flight
            .take()
            .into_iter()
            .flat_map(|b| b.releases)
            .collect();
        // Some of these repeat the answer of a turn in the batch in flight.
        perhaps.extend(std::mem::take(&mut self.reads).into_values().flatten());
        (perhaps, std::mem::take(&mut self.pending).releases)
    }
}

impl Write {
    fn len(&self) -> usize {
        match self {
            Self::Put(value) | Self::PutFresh(value) => value.len(),
            Self::Delete => 0,
        }
    }
}
