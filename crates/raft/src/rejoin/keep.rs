//! Brings replicas in doubt back into their groups, step by step, while the node runs.
//!
//! Not here: which step the reports allow (`hearing`), the requests to other nodes (`ask`).

use std::collections::BTreeSet;
use std::time::Duration;

use clinch_storage::GroupId;
use clinch_storage::raft::{LeaderId, NO_NODE, Vote, log_id};
use clinch_transport::Transport;
use clinch_types::NodeId;
use openraft::raft::VoteRequest;

use super::ask::ask;
use super::hearing::{Ballot, Hearing, Stage, Voters, at};
use super::{Doubts, Gate};
use crate::Replica;
use crate::{Raft, RaftDispatcher};

/// Pause between two rounds.
const ROUND: Duration = Duration::from_millis(200);
/// Once in this many rounds, nodes that have already reported are asked again, to keep them informed about this node. A round takes more
/// than a second while a node is missing, and the others forget after five.
const TOLD_EVERY: u32 = 3;

/// Asks the nodes that have not reported, and updates what each replica may do, until no replica is in doubt.
///
/// # Errors
/// When the disk fails.
pub(crate) async fn keep(dispatcher: &RaftDispatcher, transport: &Transport) -> anyhow::Result<()> {
    let doubts = dispatcher.doubts();
    let mut round = 0u32;
    let has_waited = !doubts.is_over(dispatcher)?;
    while !doubts.is_over(dispatcher)? {
        let mut open = Vec::new();
        for (group, replica) in dispatcher.replicas() {
            if doubts.gate(group) != Gate::Open
                && let Some(voters) = doubts.voters_of(group, &replica).await
            {
                open.push((group, replica, voters));
            }
        }
        let missing = doubts.missing(&open);
        if let Some(silent) = super::moved::too_few_answer(dispatcher, transport, &open).await {
            doubts.say(open.len(), &silent);
            tokio::time::sleep(ROUND).await;
            continue;
        }
        // Each request contains the explanation of this node, so that the other nodes can show it to their clients.
        let others = open.iter().flat_map(|(.., voters)| voters.sets.iter().flatten());
        let told = others.filter(|node| round.is_multiple_of(TOLD_EVERY) && **node != doubts.inner.node.0);
        let asked: BTreeSet<u64> = missing.iter().chain(told).copied().collect();
        round += 1;
        let asks = asked.into_iter().map(|node| async move {
            let node = NodeId(node);
            (node, ask(dispatcher, transport, node).await)
        });
        for (node, answer) in futures_util::future::join_all(asks).await {
            // Only the first report counts. The node continues to work, so later reports would name ever later entries.
            if let Some(testimony) = answer
                && (missing.contains(&node.0) || doubts.has_later_voters(node, &testimony))
            {
                doubts.note(node, &testimony)?;
            }
        }
        for (group, replica, voters) in &open {
            doubts.settle(dispatcher, *group, &replica.raft, voters).await?;
        }
        let left = open
            .iter()
            .filter(|(group, ..)| doubts.gate_by_reports(*group) != Gate::Open);
        doubts.say(left.count(), &doubts.missing(&open));
        tokio::time::sleep(ROUND).await;
    }
    // A recovery may have ended the last doubt between two rounds.
    if has_waited {
        doubts.explain(None);
    }
    Ok(())
}

impl Doubts {
    /// The nodes that have not reported on one of these groups.
    fn missing(&self, open: &[(u32, Replica, Voters)]) -> BTreeSet<u64> {
        let kept = self.inner.kept.lock();
        let in_doubt = open.iter().filter_map(|(group, _, voters)| {
            let hearing = kept.groups.get(group)?;
            Some(hearing.missing(self.inner.node.0, voters))
        });
        in_doubt.flatten().collect()
    }

    /// Lets a replica do what the reports allow so far.
    pub(super) async fn settle(
        &self,
        dispatcher: &RaftDispatcher,
        group: u32,
        raft: &Raft,
        voters: &Voters,
    ) -> anyhow::Result<()> {
        let hearing = self.inner.kept.lock().groups.get(&group).cloned();
        let Some(hearing) = hearing else { return Ok(()) };
        let stage = hearing.stage(self.inner.node.0, voters);
        let Some(gate) = self.gate_after(group, raft, stage, &hearing).await? else {
            return Ok(());
        };
        if gate != Gate::Open {
            self.put_gate(dispatcher, group, gate);
            return Ok(());
        }
        let may_be_old = self.inner.kept.lock().reason != super::moved::REASON;
        if may_be_old && hearing == Hearing::default() {
            tracing::warn!(
                group = %GroupId(group),
                "this node alone has the group, and its data directory is a copy or was damaged: later writes are lost"
            );
        }
        let doubted: Vec<u64> = hearing.doubted().collect();
        if may_be_old && !doubted.is_empty() {
            tracing::warn!(
                group = %GroupId(group), nodes = ?doubted,
                "the data of these nodes may be older than what they have acknowledged as well: what only they and this node had is lost"
            );
        }
        self.change(|kept| drop(kept.groups.remove(&group)))?;
        self.put_gate(dispatcher, group, gate);
        Ok(())
    }

    /// What a replica may do at this stage. `None` if nothing changes yet.
    pub(super) async fn gate_after(
        &self,
        group: u32,
        raft: &Raft,
        stage: Stage,
        hearing: &Hearing,
    ) -> anyhow::Result<Option<Gate>> {
        if stage == Stage::Silent || !self.catch_up(group, raft, hearing.term()).await {
            return Ok(None);
        }
        if stage == Stage::Follows {
            return Ok(Some(Gate::Follows));
        }
        let (storage, needed) = (&self.inner.storage, hearing.last());
        let (_, last) = storage.standing(GroupId(group));
        storage.sync_log().await?;
        Ok(Some(if last.map(at) >= needed {
            Gate::Open
        } else {
            Gate::Votes(needed)
        }))
    }

    /// Raises the vote of the replica to this term without voting for a candidate, because the replica may have voted
    /// in any term up to this one. Returns whether its vote has reached the term.
    async fn catch_up(&self, group: u32, raft: &Raft, term: u64) -> bool {
        let standing = || self.inner.storage.standing(GroupId(group));
        let is_there = || {
            let (vote, _) = standing();
            vote.map_or(0, |vote| Ballot::of(vote).term) >= term
        };
        if is_there() {
            return true;
        }
        let vote = Vote {
            leader_id: LeaderId {
                term,
                voted_for: NO_NODE,
            },
            committed: false,
        };
        // The request claims the longest possible log, so that the replica accepts it. Only the vote matters.
        let request = VoteRequest::new(vote, Some(log_id(u64::MAX, u64::MAX)));
        // An error means that this replica has been closed, or that the store has failed, which ends the node.
        raft.vote(request).await.is_ok() && is_there()
    }
}
