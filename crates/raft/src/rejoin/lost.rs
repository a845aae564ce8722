//! Replicas that have lost everything: the disk of this node was replaced, and the node has kept its id.
//!
//! The other voters still count this replica as one that remembers its votes and its entries. It takes no part until they have
//! reported, as after a restored backup (`hearing`), with two differences:
//! - It has no list of the voters of its own, so it goes by the newest one that was reported.
//! - Replicas that are in doubt themselves do not replace those that are not. If too many disks are lost, the group stands still,
//!   instead of going on without entries that were acknowledged.
//!
//! Invariant: every group that existed when the node was admitted is in this list, on disk, before the first replica is opened. It
//! stays there until its replica has all that the others have reported, also if the replica is opened much later. The reports are
//! only in memory, so they are never older than the start of the node.
//! Not here: who may come back with an empty disk (`clinch-membership`, `disk`).

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use clinch_membership::ClusterState;
use clinch_storage::{GroupId, Storage};
use clinch_transport::Transport;
use clinch_types::NodeId;
use clinch_types::codec::{self, Decode, Encode};

use super::ask::ask;
use super::hearing::{Hearing, Stage, Voters};
use super::{Doubts, Gate};
use crate::{RaftDispatcher, Replica, stored_state};

/// The key of the [`Lost`] in the metadata of the node.
const KEY: &str = "lost-disk";
/// Pause between two rounds.
const ROUND: Duration = Duration::from_millis(200);
/// The same while none of the replicas is open.
const IDLE: Duration = Duration::from_secs(1);

/// What the node has lost with its disk, as stored on the new one.
#[derive(Debug, Clone, PartialEq, Eq, Default, Encode, Decode)]
pub(super) struct Lost {
    /// Whether the node is still getting its data.
    is_returning: bool,
    /// The groups whose replica here may have forgotten something.
    groups: BTreeSet<u32>,
    /// The nodes of the cluster when this one was admitted.
    nodes: BTreeSet<u64>,
}

impl Lost {
    pub(super) fn read(storage: &Storage) -> anyhow::Result<Self> {
        let bytes = storage.node_meta_get(KEY);
        Ok(bytes.map_or_else(|| Ok(Self::default()), |bytes| codec::decode(&bytes))?)
    }

    pub(super) fn delete(storage: &Storage) -> anyhow::Result<()> {
        Ok(storage.node_meta_put(KEY, &codec::encode(&Self::default())?)?)
    }

    pub(super) fn groups(&self) -> impl Iterator<Item = u32> {
        self.groups.iter().copied()
    }

    pub(super) fn has(&self, group: u32) -> bool {
        self.groups.contains(&group)
    }
}

impl Doubts {
    /// Whether the disk of this node was replaced, and it does not have all its data yet.
    pub fn is_returning(&self) -> bool {
        self.inner.lost.borrow().is_returning
    }

    /// Notes that this node may have been in the cluster with another disk. Called before the node asks for admission as such.
    ///
    /// # Errors
    /// When the disk fails.
    pub fn begin_return(&self) -> anyhow::Result<()> {
        self.change_lost(|lost| lost.is_returning = true)
    }

    /// Puts the replicas of all groups of the cluster in doubt. Called before the first of them is opened.
    ///
    /// # Errors
    /// When the disk fails.
    pub fn forget_all(&self, state: &ClusterState) -> anyhow::Result<()> {
        let shards = state.shards.keys().map(|shard| GroupId::shard(*shard).0);
        let groups: BTreeSet<u32> = shards.chain([GroupId::CONTROL.0]).collect();
        self.inner
            .gates
            .write()
            .extend(groups.iter().map(|group| (*group, Gate::Closed)));
        self.change_lost(|lost| {
            lost.groups = groups;
            lost.nodes = state.nodes.keys().map(|node| node.0).collect();
        })
    }

    /// Notes that this node has its data again.
    ///
    /// # Errors
    /// When the disk fails.
    pub fn end_return(&self) -> anyhow::Result<()> {
        self.change_lost(|lost| lost.is_returning = false)
    }

    pub(super) fn end_loss(&self, group: u32) -> anyhow::Result<()> {
        self.change_lost(|lost| lost.groups.retain(|other| *other != group))
    }

    /// Changes the record on disk. The change is durable on return.
    fn change_lost(&self, change: impl FnOnce(&mut Lost)) -> anyhow::Result<()> {
        let mut next = self.inner.lost.borrow().clone();
        change(&mut next);
        self.inner.storage.node_meta_put(KEY, &codec::encode(&next)?)?;
        self.inner.lost.send_replace(next);
        Ok(())
    }

    /// The nodes that may know something about the groups of this one.
    pub(super) fn witnesses(&self) -> BTreeSet<u64> {
        let mut nodes = self.inner.lost.borrow().nodes.clone();
        if let Ok(Some(state)) = stored_state(&self.inner.storage) {
            nodes.extend(state.nodes.keys().map(|node| node.0));
            nodes.retain(|node| {
                let record = state.nodes.get(&NodeId(*node));
                record.is_none_or(|record| !record.state.is_gone())
            });
        }
        nodes.remove(&self.inner.node.0);
        nodes
    }

    /// Lets a replica do what the reports allow so far.
    async fn readmit(
        &self,
        dispatcher: &RaftDispatcher,
        group: u32,
        replica: &Replica,
        reports: &Hearing,
    ) -> anyhow::Result<()> {
        let stage = stage(reports, self.inner.node.0);
        let Some(gate) = self.gate_after(group, &replica.raft, stage, reports).await? else {
            return Ok(());
        };
        if gate == Gate::Open {
            self.end_loss(group)?;
        }
        self.put_gate(dispatcher, group, gate);
        Ok(())
    }
}

/// What a replica without data may do after these reports.
///
/// Let N be the number of voters, and Q the size of a majority. N - Q + 1 replicas include a member of each majority that this
/// replica was part of, and with it every entry that was committed with its help.
fn stage(reports: &Hearing, me: u64) -> Stage {
    let others = reports.others(me, &Voters::default());
    let is_sure = |voter: &u64| {
        let report = reports.of(*voter);
        // A replica that is not open does not report the voters. It may have left the group.
        report.is_some_and(|report| !report.is_doubted && report.voters.is_some())
    };
    let enough = |others: &BTreeSet<u64>| {
        let voters = others.len() + 1;
        others.iter().filter(|voter| is_sure(voter)).count() > voters - (voters / 2 + 1)
    };
    if others.is_empty() || !others.iter().all(enough) {
        Stage::Silent
    } else if others.iter().flatten().all(|voter| reports.of(*voter).is_some()) {
        Stage::Votes
    } else {
        Stage::Follows
    }
}

/// Brings the replicas back into their groups, for as long as the node runs.
///
/// # Errors
/// When the disk fails.
pub(super) async fn keep(dispatcher: &RaftDispatcher, transport: &Transport) -> anyhow::Result<()> {
    let doubts = dispatcher.doubts();
    let me = doubts.inner.node.0;
    let mut lost = doubts.inner.lost.subscribe();
    let mut reports: BTreeMap<u32, Hearing> = BTreeMap::new();
    while let Ok(now) = lost
        .wait_for(|lost| !lost.groups.is_empty())
        .await
        .map(|now| now.clone())
    {
        let replicas = dispatcher.replicas().into_iter();
        let open: BTreeMap<u32, Replica> = replicas.filter(|(group, _)| now.has(*group)).collect();
        // A replica that is opened again later needs new reports.
        reports.retain(|group, _| open.contains_key(group));
        for group in open.keys() {
            reports.entry(*group).or_default();
        }
        // Once a replica may vote, later reports would only name ever later entries.
        let is_waiting = |reports: &Hearing| stage(reports, me) != Stage::Votes;
        if reports.values().any(is_waiting) {
            // Nodes that joined after this one was admitted may vote by now. Only the reports name them.
            let voters = reports
                .values()
                .flat_map(|reports| reports.others(me, &Voters::default()));
            let asked: BTreeSet<u64> = doubts.witnesses().into_iter().chain(voters.flatten()).collect();
            let asks = asked.into_iter().map(|node| async move {
                let node = NodeId(node);
                (node, ask(dispatcher, transport, node).await)
            });
            for (node, answer) in futures_util::future::join_all(asks).await {
                let Some(testimony) = answer else {
                    continue;
                };
                for (group, reports) in reports.iter_mut().filter(|(_, reports)| is_waiting(reports)) {
                    let standing = testimony.groups.get(group).cloned();
                    reports.note(node.0, standing.unwrap_or_default());
                }
            }
        }
        for (group, replica) in &open {
            doubts
                .readmit(dispatcher, *group, replica, &reports[group])
                .await?;
        }
        let left = open
            .keys()
            .filter(|group| doubts.gate(**group) != Gate::Open)
            .count();
        let silent = reports.values().filter(|reports| is_waiting(reports)).count();
        doubts.explain((left > 0).then(|| sentence(me, left, silent)));
        tokio::time::sleep(if open.is_empty() { IDLE } else { ROUND }).await;
    }
    Ok(())
}

fn sentence(node: u64, left: usize, silent: usize) -> String {
    let what = format!(
        "node {node} does not vote with {left} of its replicas, because its disk was replaced or its log was damaged"
    );
    if silent == 0 {
        format!("{what}: it is getting its data")
    } else {
        format!("{what}: start all other nodes, so that it learns what is missing here")
    }
}

#[cfg(test)]
mod tests {
    use super::super::hearing::{Ballot, Standing};
    use super::*;

    const ME: u64 = 3;

    /// A report of a replica that knows these voters, since the entry at this index.
    fn report(since: u64, voters: &[u64]) -> Standing {
        Standing {
            vote: Some(Ballot {
                term: 4,
                node: 1,
                has_won: true,
            }),
            last: Some((4, 100)),
            voters: Some(Voters {
                since: Some((1, since)),
                sets: vec![voters.iter().copied().collect()],
            }),
            ..Standing::default()
        }
    }

    fn doubted(since: u64, voters: &[u64]) -> Standing {
        Standing {
            is_doubted: true,
            ..report(since, voters)
        }
    }

    fn stage_after(reports: &[(u64, Standing)]) -> Stage {
        let mut hearing = Hearing::default();
        for (node, standing) in reports {
            hearing.note(*node, standing.clone());
        }
        stage(&hearing, ME)
    }

    #[test]
    fn of_three_both_others_must_report_and_have_their_data() {
        let three = [1, 2, 3];
        assert_eq!(stage_after(&[]), Stage::Silent);
        assert_eq!(stage_after(&[(1, report(1, &three))]), Stage::Silent);
        let both = [(1, report(1, &three)), (2, report(1, &three))];
        assert_eq!(stage_after(&both), Stage::Votes);
        let second_disk = [(1, report(1, &three)), (2, doubted(1, &three))];
        assert_eq!(
            stage_after(&second_disk),
            Stage::Silent,
            "an entry that 2 and 3 had acknowledged may be lost"
        );
        let not_open = [(1, report(1, &three)), (2, Standing::default())];
        assert_eq!(stage_after(&not_open), Stage::Silent, "2 may know later voters");
    }

    #[test]
    fn of_five_two_may_lose_their_disks_at_a_time() {
        let five = [1, 2, 3, 4, 5];
        let mut reports = vec![(1, report(1, &five)), (2, report(1, &five))];
        assert_eq!(stage_after(&reports), Stage::Silent);
        reports.push((4, report(1, &five)));
        assert_eq!(stage_after(&reports), Stage::Follows);
        reports.push((5, doubted(1, &five)));
        assert_eq!(stage_after(&reports), Stage::Votes);
    }

    #[test]
    fn the_newest_voters_count() {
        let moved = [(1, report(1, &[1, 2, 3])), (2, report(9, &[2, 3, 4]))];
        assert_eq!(stage_after(&moved), Stage::Silent, "4 has not reported");
        let all = [moved[0].clone(), moved[1].clone(), (4, report(9, &[2, 3, 4]))];
        assert_eq!(stage_after(&all), Stage::Votes);
    }

    #[test]
    fn a_group_whose_only_voter_was_this_replica_stands_still() {
        assert_eq!(stage_after(&[(1, report(1, &[ME]))]), Stage::Silent);
        assert_eq!(stage_after(&[(1, Standing::default())]), Stage::Silent);
    }
}
