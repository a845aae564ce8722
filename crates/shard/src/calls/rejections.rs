//! Rejections of queue messages whose sender waits: a retry of the sender gets the same error, and does not add the message again.
//! Sends that have failed for good are rejections too, as are failed retries whose earlier attempt may still arrive. So no late copy takes effect.
//!
//! Invariant: a rejection is written in the batch that removes its message, and kept as long as the answers in `dedup`.
//! Not here: the answers of completed messages, and of calls (`dedup`). Any other call that failed had no effect, so its retry may run again.

use std::collections::{BTreeMap, BTreeSet};

use bincode::{Decode, Encode};
use clinch_types::{ActorError, RequestId, SessionId, WallMs};

use crate::calls::dedup::{CLEAR_MAX, WINDOW, WINDOW_LONG};

/// A rejection, as stored. Its age is counted by the present owner alone, as in `dedup`.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub(crate) struct RejectionRecord {
    /// Whether it is kept for the long window.
    pub(crate) long: bool,
    pub(crate) error: ActorError,
}

/// A rejection that a retry may ask for.
#[derive(Debug)]
struct Rejected {
    /// The batch that it is in.
    seq: u64,
    until: WallMs,
    error: ActorError,
}

/// The rejections of a shard.
#[derive(Debug, Default)]
pub(crate) struct Rejections {
    all: BTreeMap<RequestId, Rejected>,
    /// In the order in which they expire.
    by_end: BTreeSet<(WallMs, RequestId)>,
    /// Rejections to delete from the store.
    garbage: Vec<RequestId>,
}

impl Rejections {
    pub(crate) fn add(&mut self, request: RequestId, seq: u64, now: WallMs, record: RejectionRecord) {
        self.remove(request);
        let until = now.after(if record.long { WINDOW_LONG } else { WINDOW });
        self.by_end.insert((until, request));
        let error = record.error;
        self.all.insert(request, Rejected { seq, until, error });
    }

    fn remove(&mut self, request: RequestId) {
        if let Some(rejected) = self.all.remove(&request) {
            self.by_end.remove(&(rejected.until, request));
        }
    }

    /// The error of a request, and the batch that must be committed before it may leave.
    pub(crate) fn look(&self, request: RequestId) -> Option<(u64, &ActorError)> {
        let rejected = self.all.get(&request)?;
        Some((rejected.seq, &rejected.error))
    }

    /// The caller has the answers of all its requests below `acked_below`. Returns whether one of them was a rejection.
    pub(crate) fn acknowledge(&mut self, session: SessionId, acked_below: u64) -> bool {
        if self.all.is_empty() || acked_below == 0 {
            return false;
        }
        let request = |seq| RequestId { session, seq };
        let known = self.all.range(request(0)..request(acked_below));
        let known: Vec<RequestId> = known.map(|(request, _)| *request).collect();
        for &request in &known {
            self.remove(request);
            self.garbage.push(request);
        }
        !known.is_empty()
    }

    pub(crate) fn expire(&mut self, now: WallMs) {
        while let Some(&(until, request)) = self.by_end.first()
            && until < now
        {
            self.remove(request);
            self.garbage.push(request);
        }
    }

    /// What to delete next: no more than fits into one batch, and nothing that has been written again.
    pub(crate) fn take_garbage(&mut self) -> Vec<RequestId> {
        let mut garbage = self
            .garbage
            .split_off(self.garbage.len().saturating_sub(CLEAR_MAX));
        garbage.retain(|request| !self.all.contains_key(request));
        garbage
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn request(seq: u64) -> RequestId {
        RequestId {
            session: SessionId(9),
            seq,
        }
    }

    fn rejections() -> Rejections {
        let mut rejections = Rejections::default();
        for (seq, long) in [(1, false), (2, false), (3, true)] {
            let error = ActorError::new("user", "no", "not this one");
            let record = RejectionRecord { long, error };
            rejections.add(request(seq), 7, WallMs(1000), record);
        }
        rejections
    }

    #[test]
    fn rejection_is_kept_until_it_is_acknowledged_or_old() {
        let mut rejections = rejections();
        let first = rejections.look(request(1));
        assert_eq!(first.map(|(seq, error)| (seq, &*error.code)), Some((7, "no")));
        rejections.acknowledge(SessionId(9), 2);
        rejections.acknowledge(SessionId(8), 9);
        assert!(rejections.look(request(1)).is_none() && rejections.look(request(2)).is_some());
        rejections.expire(WallMs(1000).after(WINDOW));
        assert!(rejections.look(request(2)).is_some(), "it has its whole window");
        rejections.expire(WallMs(1001).after(WINDOW));
        assert!(rejections.look(request(2)).is_none() && rejections.look(request(3)).is_some());
        assert_eq!(rejections.take_garbage(), [request(1), request(2)]);
        assert_eq!(rejections.by_end.len(), 1);
    }

    #[test]
    fn rejection_that_is_written_again_is_not_deleted() {
        let mut rejections = rejections();
        rejections.acknowledge(SessionId(9), 2);
        let error = ActorError::new("user", "no", "again");
        let record = RejectionRecord { long: true, error };
        rejections.add(request(1), 8, WallMs(2000), record);
        assert_eq!(rejections.take_garbage(), []);
    }
}
