//! Whether the replicas of a node could confirm a write now. Only then may another node be stopped or given up.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;
use std::time::Duration;

use clinch_membership::ClusterState;
use clinch_raft::{GroupParts, RaftDispatcher};
use clinch_storage::{GroupId, Space};
use clinch_types::NodeId;
use tokio::time::Instant;

use super::{Health, Problem, ProblemKind, ROUND};

/// Each election and each start leaves replicas behind for a moment. After this time, it is a problem.
const BEHIND_AFTER: Duration = Duration::from_secs(5);

/// Since when a condition has held at each look.
#[derive(Default)]
pub(super) struct Lasting(Option<Instant>);

impl Lasting {
    fn note(&mut self, holds: bool) {
        self.0 = holds.then(|| self.0.unwrap_or_else(Instant::now));
    }

    fn is_problem(&self) -> bool {
        self.0.is_some_and(|since| since.elapsed() >= BEHIND_AFTER)
    }
}

fn name(group: GroupId) -> String {
    group
        .0
        .checked_sub(1)
        .map_or("the cluster state".to_owned(), |shard| format!("shard {shard}"))
}

impl Health {
    /// Whether the disk has stalled or is too full for the entries of leaders, or the log stays full.
    pub(crate) fn takes_no_writes(&self) -> bool {
        self.is_disk_stalled() || self.disk.space() == Space::Exhausted || self.full_log.lock().is_problem()
    }

    /// The groups in which this node has a vote, and could not confirm a write.
    pub(crate) fn behind(&self, state: &ClusterState, raft: &RaftDispatcher) -> Vec<GroupId> {
        let (takes_no_writes, votes) = (self.takes_no_writes(), !raft.is_learner(GroupId::CONTROL));
        let shards = state.shards.iter().filter(|(_, at)| at.votes_on(self.me));
        let groups = shards
            .map(|(shard, _)| GroupId::shard(*shard))
            .chain(votes.then_some(GroupId::CONTROL));
        groups
            .filter(|group| takes_no_writes || !raft.keeps_up(*group))
            .collect()
    }

    /// A shard whose missed entries this node has got since its start, but not applied yet. Later backlogs do not count: a bulk load
    /// slows all replicas alike.
    pub(super) fn applying(&self, state: &ClusterState, raft: &RaftDispatcher) -> Option<GroupId> {
        if self.has_caught_up.load(Ordering::Relaxed) {
            return None;
        }
        let mut groups = state.shards.keys().map(|shard| GroupId::shard(*shard));
        let late = groups.find(|group| raft.applies_late(*group));
        let is_over = late.is_none() && !self.is_unverified() && self.behind(state, raft).is_empty();
        self.has_caught_up.fetch_or(is_over, Ordering::Relaxed);
        late
    }

    /// The problem of replicas that stay behind. A group without a leader is no problem of this node.
    pub(super) fn replica_problem(&self, state: &ClusterState, parts: &GroupParts) -> Option<Problem> {
        self.full_log.lock().note(parts.storage.log_is_full());
        let raft = &parts.dispatcher;
        let silent = raft.silent(self.me, Duration::from_millis(parts.config.heartbeat_ms));
        let mut groups = self.behind(state, raft);
        groups.retain(|group| !silent.contains(&group.0) || raft.doubts().has(*group));
        let mut lasting = self.stays_behind.lock();
        lasting.note(!groups.is_empty());
        let is_reported = (lasting.is_problem() || self.takes_no_writes()) && !self.is_disk_stalled();
        let first = groups.first().filter(|_| is_reported)?;
        let lost = parts.storage.needs_rebuild();
        Some(match groups.iter().find(|group| lost.contains(group)) {
            Some(group) => Problem::state_lost(self.me, &name(*group), groups.len() - 1),
            None => Problem::replica_behind(self.me, &name(*first), groups.len() - 1),
        })
    }

    /// The problem for which a node that answers has confirmed no writes for some seconds.
    pub(crate) fn lasting_problem(&self, node: NodeId) -> Option<Problem> {
        let mut problems = self.problems(node).into_iter();
        problems.find(|problem| {
            matches!(
                problem.kind,
                ProblemKind::DiskStalled | ProblemKind::ReplicaBehind
            )
        })
    }

    /// The nodes with such a problem.
    pub(crate) fn not_confirming(&self) -> BTreeSet<NodeId> {
        let nodes = Vec::from_iter(self.peers.lock().answers.keys().copied().chain([self.me]));
        nodes
            .into_iter()
            .filter(|node| self.lasting_problem(*node).is_some())
            .collect()
    }

    /// Fails unless a node of this region has said in the last round that all its replicas could confirm a write.
    pub(crate) fn check_confirms(
        &self,
        node: NodeId,
        state: &ClusterState,
        raft: &RaftDispatcher,
    ) -> Result<(), String> {
        if let Some(problem) = self.lasting_problem(node) {
            return Err(problem.found);
        }
        // If the last verified node were stopped, no node could own a shard.
        if self.is_verifying(node) {
            return Err(Problem::verifying(node).found);
        }
        let (behind, applying) = if node == self.me {
            (
                self.behind(state, raft).first().copied(),
                self.applying(state, raft),
            )
        } else {
            let peers = self.peers.lock();
            let answer = peers
                .answer(node)
                .filter(|answer| answer.at.elapsed() < ROUND * 3 / 2);
            let answer = answer.ok_or_else(|| format!("node {node} does not answer"))?;
            let report = &answer.report;
            (report.behind.map(GroupId), report.applying.map(GroupId))
        };
        // The next node to stop would hand it shards.
        if let (None, Some(group)) = (behind, applying) {
            return Err(format!("node {node} still applies the log of {}", name(group)));
        }
        behind.map_or(Ok(()), |group| {
            Err(format!(
                "node {node} cannot confirm writes of {} yet",
                name(group)
            ))
        })
    }
}
