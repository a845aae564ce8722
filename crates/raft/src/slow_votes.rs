//! Decides when a group needs longer election timeouts, and when the usual ones are enough again.
//!
//! A voter answers after it has synced its vote, and openraft waits for the answer less than one election timeout. So on slow disks no
//! election succeeds. A term begins only after a majority has answered a pre-vote, which needs no sync. Several terms in a row in which
//! nothing is applied therefore show a majority that is there, but too slow.
//! Invariant: the timeouts change only while the group has no leader, or on a follower. A working owner is never disturbed.
//! Not here: opening the group again, which openraft needs for other timeouts (`clinch`).

use std::time::Duration;

use clinch_storage::raft::term_of;
use clinch_types::{fp, limit};
use openraft::async_runtime::WatchReceiver as _;

use crate::{Group, Span};

/// Terms in a row in which nothing was applied, after which the timeouts get longer. Split votes cause one or two.
const FAILED_MAX: u32 = 3;
/// How long a follower keeps the longer timeouts in a term that works. They delay the next failover.
const KEPT_S: usize = 60;

impl Group {
    /// Waits until the group should be opened again with other timings, and returns them. Never returns after the group has stopped.
    pub async fn next_span(&self) -> Span {
        match self.span {
            Span::Region => {
                self.elections_fail().await;
                tracing::warn!(
                    group = %self.id,
                    "{FAILED_MAX} elections in a row have failed although a majority answers: votes take longer than \
                     raft.election-min-ms, usually because a disk syncs slowly (`clinch doctor` measures it). The group gets longer \
                     election timeouts"
                );
                Span::SlowVotes
            }
            Span::SlowVotes => {
                self.follows_for_long().await;
                fp!("group.usual_timeouts");
                tracing::info!(group = %self.id, "the group gets its usual election timeouts again");
                Span::Region
            }
            Span::Regions => std::future::pending().await,
        }
    }

    fn term(&self) -> u64 {
        self.raft.server_metrics().borrow_watched().vote.leader_id.term
    }

    /// Whether an entry of this term, or of a later one, is applied here.
    fn has_worked(&self, term: u64) -> bool {
        let applied = self.raft.data_metrics().borrow_watched().last_applied;
        applied.is_some_and(|id| term_of(&id) >= term)
    }

    async fn elections_fail(&self) {
        // The server metrics change with each append.
        let mut votes = self.raft.watch_vote_progress();
        let (mut term, mut failed) = (self.term(), 0);
        while failed < FAILED_MAX {
            let Ok(vote) = votes.next().await else {
                return std::future::pending().await;
            };
            let before = std::mem::replace(&mut term, vote.map_or(0, |vote| vote.leader_id.term));
            if term != before {
                failed = if self.has_worked(before) { 0 } else { failed + 1 };
            }
        }
    }

    async fn follows_for_long(&self) {
        loop {
            let term = self.term();
            tokio::time::sleep(Duration::from_secs(limit!("slow_votes.kept_s", KEPT_S) as u64)).await;
            if self.term() == term && self.has_worked(term) && !self.raft.is_leader() {
                return;
            }
        }
    }
}
