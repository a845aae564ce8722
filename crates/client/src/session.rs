//! Sessions: the source of request ids. They track which of them are settled.
//!
//! Owners keep the answers of a session from its lowest open number on. So when a call stays open, new calls get another session, and the
//! old one is used again when all its calls have ended.
//! Invariant: a sequence number is settled only when its caller has the answer or has given up for good. No id is given out twice.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use clinch_types::{RequestId, SessionId, hash_128};
use parking_lot::Mutex;
use tokio::time::Instant;

/// A call that is open for so long is slow.
const SLOW: Duration = Duration::from_secs(1);
/// Numbers that a session gives out from its lowest open one on. The sessions with slow calls share it: where those are frequent, each
/// keeps only a few answers. A small window has its price too, because owners write a floor for each session.
const WINDOW: u64 = 1024;
const WINDOW_MIN: u64 = 4;
/// When so many sessions have open calls, the last one takes all further calls.
const SESSIONS_MAX: usize = 4096;

/// The source of request ids.
#[derive(Debug)]
pub(crate) struct Sessions(Mutex<Pool>);

/// Sessions are named by their index in `all`. Each is the current one, free, or *retired*: it only waits for its open calls.
#[derive(Debug)]
struct Pool {
    all: Vec<Session>,
    current: usize,
    /// The last one is used first, so that its answers are soon acknowledged.
    free: Vec<usize>,
    /// The retired sessions that do not count as slow yet, by [`Session::floor_since`].
    recent: BTreeSet<(Instant, usize)>,
}

#[derive(Debug)]
struct Session {
    id: SessionId,
    next: u64,
    /// The open numbers, as bits of words of 64 numbers. No word is zero.
    open: BTreeMap<u64, u64>,
    /// The floor of its last request, and when a request first had it.
    last_floor: u64,
    floor_since: Instant,
}

/// A request id in use. Dropping the ticket settles its number.
#[derive(Debug)]
pub(crate) struct Ticket<'a> {
    sessions: &'a Sessions,
    index: usize,
    request: RequestId,
}

impl Session {
    fn new(id: SessionId, now: Instant) -> Self {
        Self {
            id,
            next: 1,
            open: BTreeMap::new(),
            last_floor: 0,
            floor_since: now,
        }
    }

    /// The number below which all are settled.
    fn floor(&mut self, now: Instant) -> u64 {
        let first = self.open.first_key_value();
        let floor = first.map_or(self.next, |(word, bits)| {
            word * 64 + u64::from(bits.trailing_zeros())
        });
        if floor != self.last_floor {
            (self.last_floor, self.floor_since) = (floor, now);
        }
        floor
    }
}

impl Pool {
    /// Retires the current session if its lowest open number is far behind.
    fn rotate(&mut self, now: Instant) {
        while self.recent.first().is_some_and(|(since, _)| *since + SLOW <= now) {
            self.recent.pop_first();
        }
        let slow = self.all.len() - 1 - self.free.len() - self.recent.len();
        let window = (WINDOW / slow.max(1) as u64).max(WINDOW_MIN);
        let session = &mut self.all[self.current];
        let (floor, since) = (session.floor(now), session.floor_since);
        if session.next - floor < window && now < since + SLOW {
            return;
        }
        if self.free.is_empty() && self.all.len() < SESSIONS_MAX {
            let (first, index) = (self.all[0].id.0, self.all.len());
            let id = hash_128(&[b"session", &first.to_be_bytes(), &(index as u64).to_be_bytes()]);
            self.all.push(Session::new(SessionId(id), now));
            self.free.push(index);
        }
        if let Some(next) = self.free.pop() {
            self.recent
                .insert((since, std::mem::replace(&mut self.current, next)));
        }
    }
}

impl Sessions {
    /// The first session has this id, and the ids of the others are derived from it. No other router may use it.
    pub(crate) fn new(id: SessionId) -> Self {
        Self(Mutex::new(Pool {
            all: vec![Session::new(id, Instant::now())],
            current: 0,
            free: Vec::new(),
            recent: BTreeSet::new(),
        }))
    }

    /// Opens a request id. Also returns the number below which all of its session are settled.
    pub(crate) fn open(&self, now: Instant) -> (Ticket<'_>, u64) {
        let mut pool = self.0.lock();
        pool.rotate(now);
        let index = pool.current;
        let session = &mut pool.all[index];
        let (seq, floor) = (session.next, session.floor(now));
        session.next += 1;
        *session.open.entry(seq / 64).or_default() |= 1 << (seq % 64);
        let ticket = Ticket {
            sessions: self,
            index,
            request: RequestId {
                session: session.id,
                seq,
            },
        };
        (ticket, floor)
    }
}

impl Ticket<'_> {
    pub(crate) fn request(&self) -> RequestId {
        self.request
    }
}

impl Drop for Ticket<'_> {
    fn drop(&mut self) {
        let (pool, seq) = (&mut *self.sessions.0.lock(), self.request.seq);
        let session = &mut pool.all[self.index];
        if let Entry::Occupied(mut word) = session.open.entry(seq / 64) {
            *word.get_mut() &= !(1 << (seq % 64));
            if *word.get() == 0 {
                word.remove();
            }
        }
        if session.open.is_empty() && self.index != pool.current {
            pool.recent.remove(&(session.floor_since, self.index));
            pool.free.push(self.index);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;

    use super::*;

    #[test]
    fn the_floor_is_the_lowest_open_number_in_any_order_of_answers() {
        let (sessions, now) = (Sessions::new(SessionId(7)), Instant::now());
        let mut open: Vec<_> = (0..300).map(|_| sessions.open(now).0).collect();
        for step in 0..300 {
            assert_eq!(sessions.open(now).1, open[0].request.seq);
            open.remove(step * 37 % open.len());
        }
        assert!(sessions.0.lock().all[0].open.is_empty());
    }

    /// Makes 2,000 calls a second for 30 s. One of `period` takes 10 s, and the others 8 ms. Returns the number of sessions, and of the
    /// answers that an owner has after that.
    fn with_slow_calls(period: u32) -> (usize, usize) {
        let (sessions, began) = (Sessions::new(SessionId(7)), Instant::now());
        let (mut open, mut ids) = ([VecDeque::new(), VecDeque::new()], BTreeSet::new());
        let mut kept = BTreeMap::<SessionId, BTreeSet<u64>>::new();
        for step in 0..60_000 {
            let (ticket, floor) = sessions.open(began + Duration::from_micros(500) * step);
            assert!(ids.insert(ticket.request));
            let answers = kept.entry(ticket.request.session).or_default();
            *answers = answers.split_off(&floor);
            answers.insert(ticket.request.seq);
            match step % period == period - 1 {
                true => open[0].push_back((step + 20_000, ticket)),
                false => open[1].push_back((step + 16, ticket)),
            }
            for (_, ticket) in open
                .iter_mut()
                .filter_map(|calls| calls.pop_front_if(|call| call.0 == step))
            {
                assert!(
                    kept[&ticket.request.session].contains(&ticket.request.seq),
                    "an open call was acknowledged"
                );
            }
        }
        (kept.len(), kept.values().map(BTreeSet::len).sum())
    }

    #[test]
    fn slow_calls_keep_few_answers_and_their_sessions_are_used_again() {
        assert_eq!(with_slow_calls(u32::MAX), (1, 17));
        // One session would keep 15,000 to 20,000.
        for period in [45_000, 2000, 100, 30] {
            let (sessions, answers) = with_slow_calls(period);
            assert!(
                sessions <= 20_000 / period as usize + 10 && answers < 3000,
                "{period}: {sessions}, {answers}"
            );
        }
    }

    #[test]
    fn sessions_are_limited_even_if_no_call_ends() {
        let (sessions, began) = (Sessions::new(SessionId(7)), Instant::now());
        let _open: Vec<_> = (0..5000).map(|step| sessions.open(began + SLOW * step)).collect();
        assert_eq!(sessions.0.lock().all.len(), SESSIONS_MAX);
    }
}
