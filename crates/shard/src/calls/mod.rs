//! The calls of a shard that are not answered yet, and the answers that a retry may ask for.
//!
//! Invariant: a call with a request number is in `pending` from its admission until its answer leaves. A retry in that time joins
//! the pending call and is not executed.
//! The folder also has the tables of recorded answers (`dedup`) and of rejected queue messages (`rejections`), where answers go (`reply`),
//! the epochs that they name (`epochs`), idempotency keys (`keyed`), what a rerun must not repeat (`named`, `unfinished`, `reruns`), and reads that need no turn (`stale`).
//! `not_hosted` has what TypeScript actors refuse, `deferred` has their answers until the next batch, and `recall` reads the answers of a promoted copy.
//! Not here: finding the actor of a call (`crate::shard::admission`).

pub(crate) mod dedup;
mod deferred;
pub(crate) mod epochs;
pub(crate) mod keyed;
pub(crate) mod named;
pub(crate) mod not_hosted;
mod recall;
pub(crate) mod rejections;
pub(crate) mod reply;
pub(crate) mod reruns;
pub(crate) mod stale;
mod unfinished;

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;

use clinch_types::keyed::Progress;
use clinch_types::{
    ActorError, ActorId, CallError, CallNames, CallReply, Reaction, RequestId, SessionId, WallMs, codec,
    group, limits, planted, wire,
};
use tokio::time::Instant;

use crate::calls::dedup::{Dedup, Known};
use crate::calls::rejections::{RejectionRecord, Rejections};
use crate::seeded_map::SeededMap;
use crate::store::commit::{Commit, Write};
use crate::store::keys::{self, DedupRecord};
use crate::store::kinds::RecordKind;
use crate::{PendingCall, Release, ReplyTo};

/// Expired records that may wait for the next batch. Above this number, a tick writes their deletion.
const GARBAGE_MAX: usize = 4096;

/// The calls of a shard in one epoch.
#[derive(Default)]
pub(crate) struct Calls {
    dedup: Dedup,
    deferred: deferred::Deferred,
    rejections: Rejections,
    pub(crate) keyed: keyed::Running,
    pub(crate) expiry: keyed::Expiry,
    pub(crate) named: named::NamedCalls,
    pub(crate) unfinished: unfinished::Unfinished,
    /// Calls that are admitted and not answered. The value holds further callers of the same request.
    pending: SeededMap<RequestId, Vec<ReplyTo>>,
    /// Those of them that an unsure retry has joined. A third attempt may still arrive.
    pub(crate) joined_by_unsure: BTreeSet<RequestId>,
}

/// What is to be done with a call that has arrived.
pub(crate) enum Admission {
    /// It must be executed.
    Run(ReplyTo),
    /// It is a retry of a pending call, and gets the answer of that.
    Joined,
    /// It is a retry of an executed call. The answer may leave when batch `seq` is committed.
    Known { seq: u64, answer: Release },
    /// It is a late retry: the caller has acknowledged the answer, or a later send of its queue was admitted. That may not be committed
    /// yet, so the answer waits for all executed turns.
    Settled(Release),
}

/// The code of the error of [`Admission::Settled`].
pub(crate) const SETTLED: &str = "request_settled";

/// Whether this is the error of [`Admission::Settled`].
pub(crate) fn is_settled(error: &CallError) -> bool {
    matches!(error, CallError::Failed(error) if error.is(group::GUARD, SETTLED))
}

impl Calls {
    /// Loads the answers and rejections that earlier owners recorded. Returns the number of answers.
    pub(crate) fn load(&mut self, commit: &Commit, now: WallMs) -> io::Result<usize> {
        let bad = |what: &str, error: &dyn std::fmt::Display| {
            io::Error::new(io::ErrorKind::InvalidData, format!("{what}: {error}"))
        };
        let mut records = 0;
        for (key, value) in commit.store().scan_all(RecordKind::Answer.prefix())? {
            if planted!("dedup-not-durable") {
                break;
            }
            let request = keys::parse_dedup(&key).ok_or_else(|| bad("dedup record", &"malformed key"))?;
            if request.seq == 0 {
                let (floor, _): (u64, WallMs) =
                    codec::decode(&value).map_err(|e| bad("session floor", &e))?;
                self.dedup.load_floor(request.session, floor, now);
            } else {
                let record: DedupRecord = codec::decode(&value).map_err(|e| bad("dedup record", &e))?;
                if let Some(content) = CallNames::content_in(request) {
                    self.named.load(content, &record, 0)?;
                    continue;
                }
                let now = if planted!("dedup-by-wall-clock") {
                    record.at
                } else {
                    now
                };
                self.dedup.load(request, record, now);
            }
            records += 1;
        }
        self.dedup.loaded();
        self.recall_named(commit)?;
        for (key, value) in commit.scan_all(RecordKind::Rejection)? {
            let request = keys::parse_rejection(&key).ok_or_else(|| bad("rejection", &"malformed key"))?;
            let record = codec::decode(&value).map_err(|e| bad("rejection", &e))?;
            self.rejections.add(request, 0, now, record);
        }
        Ok(records)
    }

    /// Recognises retries. The caller has the answers of all its requests below `acked_below`.
    pub(crate) fn admit(&mut self, id: RequestId, acked_below: u64, reply: ReplyTo) -> Admission {
        if id.seq == 0 {
            return Admission::Run(reply);
        }
        self.dedup.acknowledge(id.session, acked_below);
        if self.rejections.acknowledge(id.session, acked_below) {
            self.dedup.keep_floor(id.session, acked_below);
        }
        if let Some(waiting) = self.pending.get_mut(&id)
            && !planted!("no-dedup")
        {
            waiting.push(reply);
            return Admission::Joined;
        }
        let known = match self.rejections.look(id) {
            Some((seq, error)) => Some((seq, Err(CallError::Failed(error.clone())))),
            None => match self.dedup.look(id) {
                Known::New => None,
                Known::Answered { seq, reply } => Some((seq, Ok((*reply).clone()))),
                Known::Settled => {
                    let message = format!("request {id} was answered and acknowledged before");
                    let error = ActorError::new(group::GUARD, SETTLED, message);
                    return Admission::Settled(Release::call(
                        RequestId::default(),
                        reply,
                        Err(error.into()),
                        None,
                    ));
                }
            },
        };
        if let Some((seq, result)) = known {
            let answer = Release::call(id, reply, result, None);
            return Admission::Known { seq, answer };
        }
        self.pending.insert(id, Vec::new());
        Admission::Run(reply)
    }

    /// No turn that has made named calls with a lower number in this session can run again.
    fn acknowledge(&mut self, session: SessionId, acked_below: u64) {
        let had_rejection = self.rejections.acknowledge(session, acked_below);
        self.dedup.acknowledge(session, acked_below);
        if self.named.acknowledge(session, acked_below) || had_rejection {
            self.dedup.keep_floor(session, acked_below);
        }
    }

    /// Call it before a send is admitted. The answer to a send settles all earlier ones of its queue, even in the promoted copy of a
    /// namespace, which has no floors.
    pub(crate) fn settle_earlier_sends(&mut self, session: SessionId) {
        self.dedup.acknowledge(session, self.dedup.last_answered(session));
    }

    /// Drops the answer to the last send of a queue, of which no send can take effect any more.
    pub(crate) fn forget_sends(&mut self, session: SessionId) {
        self.dedup.forget(session);
    }

    /// Records the success of a send whose turn has stored nothing. It could otherwise run again after later sends.
    pub(crate) fn record_send(
        &mut self,
        commit: &mut Commit,
        send: RequestId,
        reply: &CallReply,
        now: WallMs,
    ) {
        // A sender reads only the output of `on_send_failed`, which is one byte.
        let output = reply.output.iter().copied().take(1).collect();
        self.record(
            commit,
            (send, true),
            &CallReply {
                meta: reply.meta,
                output,
            },
            now,
        );
    }

    /// Whether [`Calls::admit`] would take this request for a retry.
    fn knows(&mut self, (id, acked_below): (RequestId, u64)) -> bool {
        self.dedup.acknowledge(id.session, acked_below);
        self.pending.contains_key(&id)
            || self.rejections.look(id).is_some()
            || self.dedup.look(id) != Known::New
    }

    /// The request id of an attempt of this call that may still arrive. Even an answer without effects must be recorded under it.
    pub(crate) fn delayed_attempt(&self, call: &PendingCall) -> Option<RequestId> {
        call.unsure
            .as_deref()
            .or_else(|| self.joined_by_unsure.get(&call.request))
            .copied()
    }

    /// The same, if this error ends the call.
    pub(crate) fn fenced_by(&self, call: &PendingCall, error: &CallError) -> Option<RequestId> {
        self.delayed_attempt(call)
            .filter(|_| error.reaction() == Reaction::Final && wire::redirect_in(error).is_none())
    }

    /// The answer of a request leaves. Returns further callers that wait for it.
    pub(crate) fn answered(&mut self, request: RequestId, reply: &mut ReplyTo) -> Vec<ReplyTo> {
        self.keyed.answered(request);
        self.unfinished.answered(request);
        self.joined_by_unsure.remove(&request);
        let mut others = match request.seq {
            0 => Vec::new(),
            _ => self.pending.remove(&request).unwrap_or_default(),
        };
        if let Some(content) = CallNames::content_in(request) {
            if self.named.is_stored(content) {
                others.iter_mut().chain([reply]).for_each(ReplyTo::mark_stored);
            }
            self.named.answered(content);
        }
        others
    }

    /// Whether a client has stopped waiting for a call that has been queued for long.
    /// A call that was sent just before its client left still runs.
    pub(crate) fn is_abandoned(&self, call: &PendingCall, now: Instant) -> bool {
        now.saturating_duration_since(call.arrived) >= limits::ABANDONED_AFTER
            && call.reply.is_caller_gone()
            && call.send.is_none()
            && !call.is_of_actor
            && self.pending.get(&call.request).is_none_or(Vec::is_empty)
    }

    /// Number of calls with a request number that wait for their answer.
    pub(crate) fn waiting(&self) -> usize {
        self.pending.len()
    }

    /// Removes all further callers of pending requests.
    pub(crate) fn take_all(&mut self) -> impl Iterator<Item = ReplyTo> + use<> {
        std::mem::take(&mut self.pending).into_values().flatten()
    }

    /// Records an answer in the batch that has the effects of the call.
    pub(crate) fn record(
        &mut self,
        commit: &mut Commit,
        (request, long): (RequestId, bool),
        reply: &CallReply,
        now: WallMs,
    ) {
        if request.seq == 0 {
            return;
        }
        let is_again = self.reply_stored(commit, request);
        if let Some(content) = CallNames::content_in(request) {
            let answer = Some(Ok(reply.output.clone()));
            return self.named.store(commit, content, (reply.meta, answer), now);
        }
        if long && self.keyed.has(request) {
            let progress = Progress::Ended(Ok(reply.output.clone()));
            return self.keyed.record(commit, request, reply.meta, progress);
        }
        let record = DedupRecord {
            at: now,
            long,
            reply: reply.clone(),
        };
        match codec::encode(&record) {
            Ok(bytes) => {
                // An idempotency key of the user may have an older record, whose window has passed. This one replaces it.
                let write = if long || is_again {
                    Write::Put(bytes.into())
                } else {
                    Write::PutFresh(bytes.into())
                };
                commit.write(keys::dedup(request), write);
                let reply = Arc::new(record.reply);
                self.dedup.record(request, commit.filling(), now, long, reply);
            }
            // Cannot happen: replies are smaller than the limit of the codec.
            Err(error) => commit.fail(format!("a dedup record cannot be encoded: {error}")),
        }
    }

    /// As [`Calls::record`], for an answer that leaves with a later batch, and is then recorded again.
    pub(crate) fn record_early(
        &mut self,
        commit: &mut Commit,
        request: (RequestId, bool),
        reply: &CallReply,
        now: WallMs,
    ) {
        if request.0.seq > 0 {
            self.unfinished.add(request.0);
            self.record(commit, request, reply, now);
        }
    }

    /// The answers to calls of an actor that leaves, for the next region. They count for the long window there.
    pub(crate) fn answers_of(&self, id: ActorId, now: WallMs) -> Vec<(RequestId, DedupRecord)> {
        let found = self.dedup.of_actor(id).into_iter();
        let found = found.filter(|_| !planted!("answers-left-behind"));
        let record = |reply: Arc<CallReply>| DedupRecord {
            at: now,
            long: true,
            reply: CallReply::clone(&reply),
        };
        let found = found.map(|(request, reply)| (request, record(reply)));
        found.chain(self.named.of_actor(id)).collect()
    }

    /// The records of the floors that move with an actor. Without them, the next region would execute a late copy of a request
    /// whose answer is acknowledged and deleted.
    pub(crate) fn floors_of(&self, id: ActorId, now: WallMs) -> io::Result<Vec<(Vec<u8>, Vec<u8>)>> {
        let floors = self
            .dedup
            .floors_of(id)
            .filter(|_| !planted!("floors-left-behind"));
        let row = |(session, floor)| {
            let value = codec::encode(&(floor, now)).map_err(io::Error::other)?;
            Ok((keys::dedup(RequestId { session, seq: 0 }), value))
        };
        floors.map(row).collect()
    }

    /// Stores one of these records.
    pub(crate) fn take_floor(
        &mut self,
        id: ActorId,
        session: SessionId,
        record: &[u8],
        now: WallMs,
    ) -> io::Result<()> {
        let (floor, _): (u64, WallMs) = codec::decode(record).map_err(io::Error::other)?;
        self.dedup.take_floor(id, session, floor, now);
        Ok(())
    }

    /// Stores an answer of another region. An older copy may be here, if the actor has been here before.
    pub(crate) fn take_answer(
        &mut self,
        commit: &mut Commit,
        request: RequestId,
        record: DedupRecord,
        now: WallMs,
    ) {
        commit.put_encoded(keys::dedup(request), codec::encode(&record), "a dedup record");
        if let Some(content) = CallNames::content_in(request) {
            let loaded = self.named.load(content, &record, commit.filling());
            return loaded.unwrap_or_else(|error| commit.unreadable(&error));
        }
        let reply = Arc::new(record.reply);
        self.dedup
            .record(request, commit.filling(), now, record.long, reply);
    }

    /// Records an answer only in memory, because the effects of the call are only there. It may leave after batch `seq`.
    pub(crate) fn record_in_memory(
        &mut self,
        (request, long): (RequestId, bool),
        reply: &CallReply,
        seq: u64,
        now: WallMs,
    ) {
        if let Some(content) = CallNames::content_in(request) {
            let answer = Some(Ok(reply.output.clone()));
            self.named.remember(content, (reply.meta, answer), seq, now);
        } else if request.seq > 0 {
            self.dedup
                .record(request, seq, now, long, Arc::new(reply.clone()));
        }
    }

    /// Records the error of a rejected queue message for its sender.
    pub(crate) fn record_rejection(
        &mut self,
        commit: &mut Commit,
        (request, long): (RequestId, bool),
        error: &ActorError,
        now: WallMs,
    ) {
        let record = RejectionRecord {
            long,
            error: error.clone(),
        };
        commit.put_encoded(keys::rejection(request), codec::encode(&record), "a rejection");
        self.rejections.add(request, commit.filling(), now, record);
    }

    /// Drops records whose window has passed, and deletes rejections that no retry can ask for any more.
    pub(crate) fn expire(&mut self, commit: &mut Commit, now: WallMs) {
        self.dedup.expire(now);
        self.rejections.expire(now);
        if commit.full() {
            return;
        }
        let garbage = self.rejections.take_garbage();
        if garbage.is_empty() {
            return;
        }
        for request in garbage {
            commit.delete(keys::rejection(request));
        }
        commit.end(ActorId::default());
    }

    /// Whether so many expired answers wait for their deletion that it must not wait for the next batch.
    pub(crate) fn has_much_garbage(&self) -> bool {
        self.dedup.garbage_len() + self.named.garbage_len() > GARBAGE_MAX
    }

    /// Writes deferred answers, and the deletion of expired and acknowledged ones. Called before each batch is cut, so it rarely
    /// needs a batch of its own.
    pub(crate) fn clear(&mut self, commit: &mut Commit, now: WallMs) {
        self.named.clear(commit);
        self.write_deferred(commit);
        let cleared = self.dedup.clear();
        for request in cleared.records {
            commit.write(keys::dedup(request), Write::Delete);
        }
        for (session, floor) in cleared.floors {
            match codec::encode(&(floor, now)) {
                Ok(bytes) => {
                    let key = keys::dedup(RequestId { session, seq: 0 });
                    commit.write(key, Write::Put(bytes.into()));
                }
                Err(error) => commit.fail(format!("a floor cannot be encoded: {error}")),
            }
        }
    }
}
