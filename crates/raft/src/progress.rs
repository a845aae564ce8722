//! Whether a replica keeps up with its leader. One that only answers heartbeats could not confirm the next write.

use std::time::Duration;

use clinch_storage::GroupId;
use openraft::async_runtime::WatchReceiver as _;
use tokio::time::Instant;

use crate::RaftDispatcher;

/// How far a replica may be behind, unless its elections take longer.
const BEHIND_MAX: Duration = Duration::from_secs(2);
/// Committed entries that a replica may have left to apply when it becomes the owner.
const UNAPPLIED_MAX: u64 = 64;

/// How far one replica is.
#[derive(Debug, Default)]
pub(crate) struct Progress {
    /// The replica has all that was committed at this time.
    complete_at: Option<Instant>,
    /// A committed index that it lacks, and when it has heard of it.
    awaited: Option<(u64, Instant)>,
}

impl Progress {
    /// The leader has committed this index, and the replica has confirmed that one.
    pub(crate) fn note(&mut self, committed: u64, confirmed: Option<u64>) {
        if confirmed >= Some(committed) {
            return self.note_complete();
        }
        if let Some((_, heard)) = self.awaited.take_if(|(index, _)| confirmed >= Some(*index)) {
            self.complete_at = Some(heard);
        }
        self.awaited.get_or_insert_with(|| (committed, Instant::now()));
    }

    pub(crate) fn note_complete(&mut self) {
        (self.complete_at, self.awaited) = (Some(Instant::now()), None);
    }

    fn is_within(&self, time: Duration) -> bool {
        self.complete_at.is_some_and(|at| at.elapsed() < time)
    }
}

impl RaftDispatcher {
    /// Whether this node leads a group.
    pub fn leads(&self, group: GroupId) -> bool {
        self.replica(group)
            .is_some_and(|replica| replica.raft.is_leader())
    }

    /// Whether the replica of a group is open, and knows that it has no vote.
    pub fn is_learner(&self, group: GroupId) -> bool {
        self.replica(group)
            .is_some_and(|replica| replica.raft.server_metrics().borrow_watched().state.is_learner())
    }

    /// Whether the replica of a group has many committed entries left to apply. As an owner, it would serve nothing before that.
    pub fn applies_late(&self, group: GroupId) -> bool {
        self.replica(group).is_some_and(|replica| {
            let data = replica.raft.data_metrics().borrow_watched().clone();
            let [committed, applied] =
                [data.local_committed, data.last_applied].map(|id| id.map_or(0, |id| id.index));
            committed > applied + UNAPPLIED_MAX
        })
    }

    /// Whether the replica of a group is open, may vote, and has nearly all that is committed.
    pub fn keeps_up(&self, group: GroupId) -> bool {
        self.replica(group).is_some_and(|replica| {
            let election = Duration::from_millis(replica.raft.config().election_timeout_max);
            replica.raft.is_leader() || replica.unheard.progress().is_within(BEHIND_MAX.max(2 * election))
        }) && !self.doubts().has(group)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn progress_counts_a_follower_that_is_always_a_little_behind_but_no_slower_one() {
        let (mut close, mut slow) = (Progress::default(), Progress::default());
        for step in 1..200 {
            tokio::time::advance(Duration::from_millis(100)).await;
            close.note(step * 10, Some(step * 10 - 5));
            slow.note(step * 10, Some(step * 5));
            assert_eq!(close.is_within(BEHIND_MAX), step > 1);
        }
        assert!(!slow.is_within(BEHIND_MAX));
        slow.note(2000, Some(2000));
        assert!(slow.is_within(BEHIND_MAX));
    }
}
