//! Elects new leaders soon after a node has fallen silent: all groups that it led hold elections at once, and the
//! candidates of a group take turns.
//!
//! Raft alone waits for the end of the lease and then for a random time, in each group by itself. Two followers that
//! start together split the votes and wait again. A node hears from another node in the heartbeats of every group, so
//! silence in all of them is stronger evidence than silence in one. And the replicas can take turns by rank instead of
//! by chance.
//! Invariant: this code only *requests* elections. openraft refuses one while the lease of the old leader may hold, and
//! asks the other replicas first (pre-vote). So a wrong guess costs only a message. Without this file, elections happen
//! later.
//! Not here: openraft's own election timers. Groups with longer timings have only those: an election there
//! takes longer than the time after which this code asks again, and asking again would restart it.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use clinch_types::NodeId;
use openraft::ServerState;
use openraft::async_runtime::WatchReceiver;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::rejoin::Gate;
use crate::{Raft, RaftDispatcher, Replica, Span};

/// Added to the lease. Messages of the groups arrive at different moments, and the last one counts.
const SLACK: Duration = Duration::from_millis(20);
/// Delay between the attempts of one rank and the next. An election takes a few round trips and two syncs.
const RANK_STEP: Duration = Duration::from_millis(100);
/// Delay between two attempts of the same replica.
const AGAIN: Duration = Duration::from_millis(60);
/// If the task wakes so much later than planned, the process was paused, and messages may wait in its queues.
const STALL: Duration = Duration::from_millis(50);

/// The time of the last message from each node.
#[derive(Debug, Default)]
pub struct Heard(Mutex<BTreeMap<NodeId, Instant>>);

impl Heard {
    /// Notes that a message of this node has arrived.
    pub fn note(&self, node: NodeId) {
        self.0.lock().insert(node, Instant::now());
    }

    /// Whether a message of this node has arrived within this time.
    pub fn within(&self, node: NodeId, time: Duration) -> bool {
        self.0.lock().get(&node).is_some_and(|at| at.elapsed() <= time)
    }

    /// The nodes of which a message has arrived within this time.
    pub fn all_within(&self, time: Duration) -> BTreeSet<NodeId> {
        let heard = self.0.lock();
        heard
            .iter()
            .filter(|(_, at)| at.elapsed() <= time)
            .map(|(node, _)| *node)
            .collect()
    }

    /// The nodes whose last message arrived at `since` or earlier, with its time, and the earliest last message of the
    /// other nodes.
    fn silent_since(&self, since: Instant) -> (Vec<(NodeId, Instant)>, Option<Instant>) {
        let heard = self.0.lock();
        let silent = heard.iter().filter(|(_, at)| **at <= since);
        let next = heard.values().filter(|at| **at > since).min();
        (silent.map(|(node, at)| (*node, *at)).collect(), next.copied())
    }
}

/// Watches the other nodes for as long as this node runs.
pub async fn keep(dispatcher: RaftDispatcher, me: NodeId, lease: Duration) {
    let patience = lease + SLACK;
    let mut wake = Instant::now() + patience;
    loop {
        tokio::time::sleep_until(wake).await;
        let now = Instant::now();
        if now.duration_since(wake) > STALL {
            wake = now + SLACK;
            continue;
        }
        let (silent, next) = match now.checked_sub(patience) {
            Some(since) => dispatcher.heard().silent_since(since),
            None => (Vec::new(), None),
        };
        let mut led = false;
        if !silent.is_empty() {
            let asks = |(group, replica): &(u32, Replica)| {
                replica.span == Span::Region && dispatcher.doubts().gate(*group) == Gate::Open
            };
            for (group, replica) in dispatcher.replicas().into_iter().filter(asks) {
                led |= stand(group, &replica.raft, me, &silent, now - patience).await;
            }
        }
        wake = match (led, next) {
            (true, _) => now + AGAIN,
            (false, Some(heard)) => heard + patience,
            (false, None) => now + patience,
        };
    }
}

/// Requests an election if the group's leader is silent and it is this replica's turn. Returns whether the leader is
/// silent.
async fn stand(group: u32, raft: &Raft, me: NodeId, silent: &[(NodeId, Instant)], due: Instant) -> bool {
    let (leader, rank) = {
        let metrics = raft.server_metrics();
        let metrics = metrics.borrow_watched();
        let leader = metrics.current_leader.map(NodeId);
        if metrics.state != ServerState::Follower {
            return false;
        }
        let voters: Vec<u64> = metrics.membership_config.membership().voter_ids().collect();
        (leader, rank(group, me, leader, &voters))
    };
    let Some((_, heard)) = silent.iter().find(|(node, _)| Some(*node) == leader) else {
        return false;
    };
    if let Some(rank) = rank
        && *heard + RANK_STEP * rank <= due
    {
        tracing::debug!(
            group,
            rank,
            "the group's leader is silent: asking for an election"
        );
        // This fails only when the group has stopped, and then it needs no election.
        let _stopped = raft.trigger().elect(true).await;
    }
    true
}

/// Requests an election at once, because this replica has refused a candidate with a shorter log. A spare follower nearly always has one.
/// Only the last voter beside leader and candidate does so: several would split the votes.
pub(crate) async fn stand_in_for(replica: &Replica, candidate: NodeId) {
    let metrics = replica.raft.server_metrics().borrow_watched().clone();
    let voters = metrics.membership_config.membership().voter_ids();
    let is_last = voters
        .filter(|id| *id != candidate.0 && Some(*id) != metrics.current_leader)
        .eq([metrics.id]);
    if is_last && metrics.state == ServerState::Follower && replica.span == Span::Region {
        let _stopped = replica.raft.trigger().elect(true).await;
    }
}

/// The rank of this node among the remaining voters. The first one differs from group to group, so that the groups of a
/// dead node spread over the remaining nodes.
fn rank(group: u32, me: NodeId, leader: Option<NodeId>, voters: &[u64]) -> Option<u32> {
    let mut left: Vec<NodeId> = voters
        .iter()
        .copied()
        .map(NodeId)
        .filter(|v| Some(*v) != leader)
        .collect();
    left.sort_unstable();
    let place = left.iter().position(|v| *v == me)?;
    let first = group as usize % left.len();
    // The number of voters fits into a `u32`.
    Some(((place + left.len() - first) % left.len()) as u32)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_voter_but_the_leader_has_a_rank_of_its_own_and_groups_differ_in_the_first() {
        let leader = Some(NodeId(2));
        let ranks = |group| {
            [1, 3, 4]
                .map(|n| rank(group, NodeId(n), leader, &[1, 2, 3, 4]))
                .map(Option::unwrap)
        };
        let mut firsts = Vec::new();
        for group in 0..3 {
            let mut sorted = ranks(group);
            firsts.push(ranks(group).iter().position(|r| *r == 0).unwrap());
            sorted.sort_unstable();
            assert_eq!(sorted, [0, 1, 2]);
        }
        firsts.sort_unstable();
        assert_eq!(firsts, [0, 1, 2]);
        assert_eq!(rank(0, NodeId(9), leader, &[1, 2]), None);
    }

    #[test]
    fn a_node_is_silent_from_its_last_message_on() {
        let heard = Heard::default();
        heard.note(NodeId(1));
        let first = heard.0.lock()[&NodeId(1)];
        let (silent, next) = heard.silent_since(first);
        assert_eq!((silent, next), (vec![(NodeId(1), first)], None));
        let (silent, next) = heard.silent_since(first - Duration::from_millis(1));
        assert_eq!((silent, next), (vec![], Some(first)));
    }
}
