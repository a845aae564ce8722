//! Sends fewer, larger appends to a follower whose answers the commits do not need.
//!
//! An append costs both nodes the same whatever it carries. So a follower that has confirmed entries only after their commit gets its next
//! append a few milliseconds later, with all entries since. If another replica slows down, this one's answer is needed again, and it pauses no more.
//! Invariant: appends are only delayed. A commit that needs this follower waits for at most one pause.

use std::sync::Arc;
use std::time::Duration;

use clinch_storage::TypeConfig;
use clinch_storage::raft::EntryPayload;
use clinch_types::limit;
use futures_util::{Stream, StreamExt as _, stream};
use openraft::raft::AppendEntriesRequest;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep_until};

use crate::group::APPEND_ENTRIES;

/// The time between two appends to a spare follower. Where an append takes half of it, pauses would save little.
const INTERVAL: Duration = Duration::from_millis(10);
/// The same in round trips. A replica that lacks more than 16 entries would not count as caught up for a hand-over.
const ROUNDS_MAX: u32 = 8;
/// A larger append is worth its cost, and a follower that catches up must not pause.
const BYTES_MAX: usize = 32 << 10;
/// Of each `CYCLE` appends, the last `UNPAUSED` follow at once. So the faster follower takes over, whichever was late first.
const CYCLE: u32 = 64;
const UNPAUSED: u32 = 3;

type Append = AppendEntriesRequest<TypeConfig>;

/// The pauses of one follower. Cheap to clone.
#[derive(Debug, Clone, Default)]
pub(crate) struct SpareFollower(Arc<Mutex<Pauses>>);

#[derive(Debug, Default)]
struct Pauses {
    /// The number of late answers in this cycle.
    late: u32,
    until: Option<Instant>,
}

impl SpareFollower {
    /// Notes an answer that came after the commit. Call it before openraft gets the answer, which may itself cause the commit.
    pub(crate) fn was_late(&self, append: &Append, sent: Instant) {
        let mut pauses = self.0.lock();
        pauses.late = (pauses.late + 1) % CYCLE;
        let should_pause =
            pauses.late < CYCLE - UNPAUSED && is_small(append) && sent.elapsed() < INTERVAL / 2;
        pauses.until = should_pause.then(|| sent + (sent.elapsed() * ROUNDS_MAX).min(INTERVAL));
    }

    /// The appends of one session, with pauses. openraft reads the entries of an append only when it is asked for.
    pub(crate) fn pace(
        self,
        appends: impl Stream<Item = Append> + Send + Unpin + 'static,
    ) -> impl Stream<Item = Append> + Send + Unpin + 'static {
        Box::pin(stream::unfold(
            (appends, self),
            async |(mut appends, follower)| {
                let until = follower.0.lock().until.take();
                if let Some(until) = until {
                    sleep_until(until).await;
                }
                Some((appends.next().await?, (appends, follower)))
            },
        ))
    }
}

fn is_small(append: &Append) -> bool {
    let bytes = append.entries.iter().map(|entry| match &entry.payload {
        EntryPayload::Normal(batch) => batch.as_bytes().len(),
        EntryPayload::Blank | EntryPayload::Membership(_) => BYTES_MAX,
    });
    append.entries.len() < limit!("raft.append_entries", APPEND_ENTRIES) && bytes.sum::<usize>() < BYTES_MAX
}

#[cfg(test)]
mod tests {
    use clinch_storage::BatchBuilder;
    use clinch_storage::raft::{Entry, Vote, log_id};

    use super::*;

    /// The number of pauses in a cycle of appends with these entries, whose answers take so long.
    async fn pauses(entries: usize, bytes: usize, answer_ms: u64, is_late: bool) -> u32 {
        let mut batch = BatchBuilder::new();
        batch.put(b"key", &vec![1; bytes]);
        let entry = Entry {
            log_id: log_id(1, 1),
            payload: EntryPayload::Normal(batch.finish()),
        };
        let append = Append {
            vote: Vote::new_committed(1, 1),
            prev_log_id: None,
            entries: vec![entry; entries],
            leader_commit: None,
        };
        let follower = SpareFollower::default();
        let mut appends = follower.clone().pace(stream::repeat(append.clone()));
        let mut pauses = 0;
        for _ in 0..CYCLE {
            let sent = Instant::now();
            tokio::time::sleep(Duration::from_millis(answer_ms)).await;
            if is_late {
                follower.was_late(&append, sent);
            }
            appends.next().await.unwrap();
            assert!(sent.elapsed() <= INTERVAL.min(Duration::from_millis(answer_ms) * ROUNDS_MAX));
            pauses += u32::from(sent.elapsed() > Duration::from_millis(answer_ms));
        }
        pauses
    }

    #[tokio::test(start_paused = true)]
    async fn a_follower_pauses_only_after_a_small_quick_append_that_no_commit_needed() {
        assert_eq!(pauses(1, 100, 1, true).await, CYCLE - UNPAUSED);
        assert_eq!(pauses(1, 100, 1, false).await, 0);
        assert_eq!(pauses(1, 100, 6, true).await, 0);
        assert_eq!(pauses(1, BYTES_MAX, 1, true).await, 0);
        assert_eq!(pauses(APPEND_ENTRIES, 1, 1, true).await, 0);
    }
}
