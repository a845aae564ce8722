//! Deduplication: which requests a shard has answered, and with what.
//!
//! Invariant: a request below the floor of its session is never executed again. A request above it is executed at most once
//! while its record is kept. Records and floors are written in the batch of their effects, so a new owner has them.
//! A record is dropped when its caller acknowledges it, or after its window. Each owner counts the windows by its own clock
//! from its take-over on: by the clock of another node, a new record could look expired.
//! Not here: requests that are being executed now (`calls`).

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use clinch_types::{ActorId, CallReply, RequestId, SessionId, WallMs, limit, planted};

use crate::seeded_map::SeededMap;
use crate::store::keys::DedupRecord;

/// How long an answer is kept for a caller that does not acknowledge it. Routers stop retrying long before (after 70 s).
pub(crate) const WINDOW: Duration = Duration::from_secs(600);
/// How long an answer under an idempotency key of the user is kept.
pub(crate) const WINDOW_LONG: Duration = Duration::from_secs(24 * 3600);

/// An [`Ages`] queue is not tidied while it is shorter than this.
const TIDY_MIN: usize = 1024;
/// Most records that one batch deletes. After a change of owner, all of them expire at the same time.
pub(crate) const CLEAR_MAX: usize = 8192;
/// Most floors that move with an actor.
const FLOORS_MAX: usize = 16_384;
/// Time between two checks of all sessions.
const SWEEP: Duration = Duration::from_secs(30);

/// What is known about a request.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Known {
    /// Not seen before.
    New,
    /// Executed. The answer may be given when batch `seq` is committed.
    Answered { seq: u64, reply: Arc<CallReply> },
    /// The caller has acknowledged the answer, so this is a late retry.
    Settled,
}

#[derive(Debug, Default)]
struct Session {
    floor: u64,
    used: WallMs,
    done: BTreeMap<u64, Done>,
    /// Has the [`bit`] of each actor that the session may have called.
    actors: u64,
}

impl Session {
    /// Drops the answers below the floor. The last send of a queue keeps its answer, so that the floor lasts for the long window too.
    fn drop_settled(&mut self, session: SessionId, garbage: &mut Vec<RequestId>) {
        while let Some((&seq, done)) = self.done.first_key_value()
            && seq < self.floor
            && !(done.long && self.done.len() == 1)
        {
            self.done.pop_first();
            garbage.push(RequestId { session, seq });
        }
    }
}

/// One of 64 bits, by the random end of the id.
fn bit(actor: ActorId) -> u64 {
    1 << (actor.as_bytes()[15] % 64)
}

#[derive(Debug)]
struct Done {
    seq: u64,
    long: bool,
    reply: Arc<CallReply>,
}

/// The deduplication table of a shard, as its owner keeps it.
#[derive(Debug, Default)]
pub(crate) struct Dedup {
    sessions: SeededMap<SessionId, Session>,
    by_age: Ages,
    by_age_long: Ages,
    swept: WallMs,
    garbage: Vec<RequestId>,
    raised: Vec<SessionId>,
}

/// Requests in the order in which they were recorded. Acknowledged requests stay in the queue until it is tidied. By then at
/// least half of it is new, so each request is checked about twice.
#[derive(Debug, Default)]
struct Ages {
    queue: VecDeque<(WallMs, RequestId)>,
    /// Length above which the queue is tidied.
    tidy_at: usize,
}

impl Ages {
    fn push(&mut self, at: WallMs, request: RequestId, sessions: &SeededMap<SessionId, Session>) {
        self.queue.push_back((at, request));
        if self.queue.len() > self.tidy_at {
            self.tidy(sessions);
        }
    }

    /// Removes requests without a record, and frees their memory.
    fn tidy(&mut self, sessions: &SeededMap<SessionId, Session>) {
        self.queue.retain(|(_, request)| {
            sessions
                .get(&request.session)
                .is_some_and(|s| s.done.contains_key(&request.seq))
        });
        self.tidy_at = 2 * self.queue.len() + TIDY_MIN;
        self.queue.shrink_to(self.tidy_at + 1);
    }
}

/// Records to delete and floors to write with the next batch.
#[derive(Debug, Default)]
pub(crate) struct Cleared {
    pub(crate) records: Vec<RequestId>,
    pub(crate) floors: Vec<(SessionId, u64)>,
}

impl Dedup {
    /// Loads a record of an earlier owner. Its window begins anew. Call it once per stored record.
    pub(crate) fn load(&mut self, request: RequestId, record: DedupRecord, now: WallMs) {
        let session = self.sessions.entry(request.session).or_default();
        session.used = session.used.max(now);
        session.actors |= bit(record.reply.meta.actor);
        session.done.insert(
            request.seq,
            Done {
                seq: 0,
                long: record.long,
                reply: Arc::new(record.reply),
            },
        );
        let queue = if record.long {
            &mut self.by_age_long
        } else {
            &mut self.by_age
        };
        queue.queue.push_back((now, request));
    }

    /// Loads a stored floor.
    pub(crate) fn load_floor(&mut self, session: SessionId, floor: u64, now: WallMs) {
        let entry = self.sessions.entry(session).or_default();
        entry.floor = entry.floor.max(floor);
        entry.used = entry.used.max(now);
        entry.actors = u64::MAX;
    }

    /// The floors of the sessions that may have called an actor: at most [`FLOORS_MAX`], of those that were used last.
    pub(crate) fn floors_of(&self, actor: ActorId) -> impl Iterator<Item = (SessionId, u64)> {
        let sessions = self.sessions.iter();
        let mut found: Vec<_> = sessions
            .filter(|(_, session)| session.floor > 0 && session.actors & bit(actor) != 0)
            .collect();
        found.sort_unstable_by_key(|(id, session)| (session.used, **id));
        found
            .into_iter()
            .rev()
            .take(FLOORS_MAX)
            .map(|(id, session)| (*id, session.floor))
    }

    /// Stores a floor that has come with an actor from another region. The next batch writes it.
    pub(crate) fn take_floor(&mut self, actor: ActorId, session: SessionId, floor: u64, now: WallMs) {
        let entry = self.sessions.entry(session).or_default();
        entry.used = now;
        entry.actors |= bit(actor);
        self.acknowledge(session, floor);
        self.raised.push(session);
    }

    /// Stores a floor that replaces a rejection, or the answer to a named call. The session may have no answer here.
    pub(crate) fn keep_floor(&mut self, session: SessionId, floor: u64) {
        self.load_floor(session, floor, self.swept.after(SWEEP));
        self.raised.push(session);
    }

    /// Whether a call of this ownership may run. A fence is a session whose floor is the latest ownership of its callers.
    pub(crate) fn pass_fence(&mut self, fence: SessionId, ownership: u64, now: WallMs) -> bool {
        let entry = self.sessions.entry(fence).or_default();
        if ownership < entry.floor {
            return false;
        }
        if ownership > entry.floor {
            self.raised.push(fence);
        }
        (entry.floor, entry.used, entry.actors) = (ownership, now, u64::MAX);
        true
    }

    /// Ends the loading: sorts the ages, which expiry needs. Call it after the last [`Dedup::load`].
    pub(crate) fn loaded(&mut self) {
        self.by_age.queue.make_contiguous().sort_unstable();
        self.by_age_long.queue.make_contiguous().sort_unstable();
    }

    pub(crate) fn look(&self, request: RequestId) -> Known {
        if planted!("no-dedup") {
            return Known::New;
        }
        let Some(session) = self.sessions.get(&request.session) else {
            return Known::New;
        };
        match session.done.get(&request.seq) {
            Some(done) => Known::Answered {
                seq: done.seq,
                reply: done.reply.clone(),
            },
            None if request.seq < session.floor && !planted!("no-floor") => Known::Settled,
            None => Known::New,
        }
    }

    /// The recorded answers of an actor.
    pub(crate) fn of_actor(&self, id: ActorId) -> Vec<(RequestId, Arc<CallReply>)> {
        let sessions = self.sessions.iter();
        let all = sessions.flat_map(|(session, known)| {
            known.done.iter().map(|(seq, done)| {
                let request = RequestId {
                    session: *session,
                    seq: *seq,
                };
                (request, &done.reply)
            })
        });
        let mut found: Vec<_> = all
            .filter(|(_, reply)| reply.meta.actor == id)
            .map(|(request, reply)| (request, reply.clone()))
            .collect();
        found.sort_unstable_by_key(|(request, _)| *request);
        found
    }

    /// The caller has received all answers below `acked_below`.
    pub(crate) fn acknowledge(&mut self, session: SessionId, acked_below: u64) {
        let Some(entry) = self.sessions.get_mut(&session) else {
            return;
        };
        if acked_below <= entry.floor {
            return;
        }
        entry.floor = acked_below;
        if entry
            .done
            .first_key_value()
            .is_some_and(|(seq, _)| *seq < acked_below)
        {
            entry.drop_settled(session, &mut self.garbage);
            self.raised.push(session);
        }
    }

    /// Drops the answers of a session whose requests can no longer take effect.
    pub(crate) fn forget(&mut self, session: SessionId) {
        if let Some(entry) = self.sessions.get_mut(&session) {
            let numbers = std::mem::take(&mut entry.done).into_keys();
            self.garbage.extend(numbers.map(|seq| RequestId { session, seq }));
        }
    }

    /// The highest number of a session that has an answer, or 0.
    pub(crate) fn last_answered(&self, session: SessionId) -> u64 {
        let last = self
            .sessions
            .get(&session)
            .and_then(|session| session.done.last_key_value());
        last.map_or(0, |(seq, _)| *seq)
    }

    /// Records an answer whose effects are in batch `seq`.
    pub(crate) fn record(
        &mut self,
        request: RequestId,
        seq: u64,
        now: WallMs,
        long: bool,
        reply: Arc<CallReply>,
    ) {
        let session = self.sessions.entry(request.session).or_default();
        session.used = now;
        session.actors |= bit(reply.meta.actor);
        session.done.insert(request.seq, Done { seq, long, reply });
        if long && request.seq == session.floor {
            session.drop_settled(request.session, &mut self.garbage);
        }
        let queue = if long {
            &mut self.by_age_long
        } else {
            &mut self.by_age
        };
        queue.push(now, request, &self.sessions);
    }

    /// Drops records whose window has passed. Cheap if there are none.
    pub(crate) fn expire(&mut self, now: WallMs) {
        for (ages, window) in [(&mut self.by_age, WINDOW), (&mut self.by_age_long, WINDOW_LONG)] {
            let queue = &mut ages.queue;
            while let Some(&(at, request)) = queue.front() {
                let Some(session) = self.sessions.get_mut(&request.session) else {
                    queue.pop_front();
                    continue;
                };
                if !session.done.contains_key(&request.seq) {
                    queue.pop_front();
                    continue;
                }
                if at.after(window) >= now {
                    break;
                }
                session.done.remove(&request.seq);
                self.garbage.push(request);
                queue.pop_front();
            }
        }
        // There may be many sessions (one per idempotency key), so all of them are checked only every `SWEEP`.
        if self.swept.after(SWEEP) > now {
            return;
        }
        self.swept = now;
        self.by_age.tidy(&self.sessions);
        self.by_age_long.tidy(&self.sessions);
        let garbage = &mut self.garbage;
        self.sessions.retain(|&id, session| {
            let idle = session.done.is_empty() && session.used.after(WINDOW) < now;
            if idle && session.floor > 0 {
                // The floor is stored under number 0.
                garbage.push(RequestId { session: id, seq: 0 });
            }
            !idle
        });
    }

    /// Number of records that wait for their deletion.
    pub(crate) fn garbage_len(&self) -> usize {
        self.garbage.len()
    }

    /// Records that the next batch must delete, and floors that it must write with that.
    pub(crate) fn clear(&mut self) -> Cleared {
        self.raised.sort_unstable();
        self.raised.dedup();
        let floors = self
            .raised
            .drain(..)
            .filter_map(|id| self.sessions.get(&id).map(|session| (id, session.floor)))
            .collect();
        // The same batch has all floors, so the records may be deleted in any order.
        let mut records = self.garbage.split_off(
            self.garbage
                .len()
                .saturating_sub(limit!("dedup.clear", CLEAR_MAX)),
        );
        // Does not delete records that were written again in the meantime: a new answer under the same idempotency key, or the
        // floor of a session.
        records.retain(|request| {
            let session = self.sessions.get(&request.session);
            session.is_none_or(|session| match request.seq {
                0 => session.floor == 0,
                seq => !session.done.contains_key(&seq),
            })
        });
        Cleared { records, floors }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use clinch_types::{CallMeta, Epoch, ShardId, Version};

    fn reply(version: u64) -> CallReply {
        let meta = CallMeta {
            actor: ActorId::default(),
            shard: ShardId(0),
            epoch: Epoch(1),
            version: Version(version),
            created: false,
        };
        CallReply { meta, output: vec![] }
    }

    fn request(seq: u64) -> RequestId {
        RequestId {
            session: SessionId(9),
            seq,
        }
    }

    #[test]
    fn g5_request_is_new_once_then_answered_then_settled() {
        let mut dedup = Dedup::default();
        assert_eq!(dedup.look(request(1)), Known::New);
        dedup.record(request(1), 4, WallMs(0), false, Arc::new(reply(1)));
        assert_eq!(
            dedup.look(request(1)),
            Known::Answered {
                seq: 4,
                reply: Arc::new(reply(1))
            }
        );
        dedup.acknowledge(SessionId(9), 2);
        assert_eq!(dedup.look(request(1)), Known::Settled);
        let cleared = dedup.clear();
        assert_eq!(
            (cleared.records, cleared.floors),
            (vec![request(1)], vec![(SessionId(9), 2)])
        );
    }

    #[test]
    fn g5_idempotency_key_reused_after_its_window_keeps_the_new_answer() {
        let mut dedup = Dedup::default();
        dedup.record(request(1), 1, WallMs(0), true, Arc::new(reply(1)));
        let later = WallMs(0).after(WINDOW_LONG + Duration::from_secs(1));
        dedup.expire(later);
        assert_eq!(dedup.look(request(1)), Known::New);
        dedup.record(request(1), 2, later, true, Arc::new(reply(2)));
        assert_eq!(
            dedup.clear().records,
            [],
            "the record has the new answer and must stay"
        );
        assert!(matches!(dedup.look(request(1)), Known::Answered { seq: 2, .. }));
    }

    /// A batch must fit into a frame, however many records expire at the same time.
    #[test]
    fn dedup_records_are_deleted_in_parts() {
        let mut dedup = Dedup::default();
        for seq in 1..=2 * CLEAR_MAX as u64 + 1 {
            dedup.record(request(seq), 0, WallMs(0), false, Arc::new(reply(1)));
        }
        dedup.expire(WallMs(0).after(WINDOW + Duration::from_secs(1)));
        let parts = [(); 4].map(|()| dedup.clear().records.len());
        assert_eq!(parts, [CLEAR_MAX, CLEAR_MAX, 1, 0]);
    }

    #[test]
    fn g5_new_owner_that_loads_the_floor_refuses_a_late_copy() {
        let mut dedup = Dedup::default();
        dedup.load_floor(SessionId(9), 2, WallMs(5));
        dedup.load(
            request(2),
            DedupRecord {
                at: WallMs(5),
                long: false,
                reply: reply(2),
            },
            WallMs(5),
        );
        dedup.loaded();
        assert_eq!(dedup.look(request(1)), Known::Settled);
        assert!(matches!(dedup.look(request(2)), Known::Answered { seq: 0, .. }));
        assert_eq!(dedup.look(request(3)), Known::New);
    }

    #[test]
    fn g5_records_of_an_owner_whose_clock_was_behind_last_a_whole_window() {
        let mut dedup = Dedup::default();
        let record = DedupRecord {
            at: WallMs(0),
            long: false,
            reply: reply(1),
        };
        let now = WallMs(1_000_000);
        dedup.load(request(1), record, now);
        dedup.loaded();
        dedup.expire(now.after(WINDOW));
        assert!(matches!(dedup.look(request(1)), Known::Answered { .. }));
        dedup.expire(now.after(WINDOW + Duration::from_millis(1)));
        assert_eq!(dedup.look(request(1)), Known::New);
    }

    #[test]
    fn acknowledged_answers_take_no_memory() {
        let mut dedup = Dedup::default();
        for seq in 1..=100_000 {
            dedup.record(request(seq), seq, WallMs(seq / 100), false, Arc::new(reply(seq)));
            dedup.acknowledge(SessionId(9), seq.saturating_sub(15));
            dedup.clear();
        }
        assert!(dedup.by_age.queue.capacity() < 4 * TIDY_MIN);
        let answered = |seq| matches!(dedup.look(request(seq)), Known::Answered { .. });
        assert!(answered(100_000) && answered(99_985) && !answered(99_984));
    }

    #[test]
    fn answers_outlive_the_short_window_only_with_an_idempotency_key() {
        let mut dedup = Dedup::default();
        dedup.record(request(1), 1, WallMs(0), false, Arc::new(reply(1)));
        dedup.record(request(2), 1, WallMs(0), true, Arc::new(reply(2)));
        dedup.expire(WallMs(600_001));
        assert_eq!(dedup.look(request(1)), Known::New);
        assert!(matches!(dedup.look(request(2)), Known::Answered { .. }));
        dedup.expire(WallMs(24 * 3600 * 1000 + 1));
        assert_eq!(dedup.look(request(2)), Known::New);
        assert_eq!(dedup.clear().records, vec![request(1), request(2)]);
    }
}
