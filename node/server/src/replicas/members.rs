//! Brings the members of the groups that this node leads in line with the cluster state, step by step.
//!
//! A new replica first gets the data as a learner, without a vote. When it has nearly the whole log, it becomes a voter together
//! with the others that are added. The steps come from `clinch_membership::moves`, which has no memory: after any failure, the
//! next leader continues from what it finds.
//! Invariant: only the leader of a group changes its members, one change at a time. A node that leaves a group deletes its data
//! (`unopened`), but keeps its vote, so it may become a member again under the same id.
//! Not here: which nodes should have a replica (`control::leader`), who leads (`super`).

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use clinch_membership::moves::{self, MovesInput, NodeView, ShardView, Step};
use clinch_membership::{ClusterState, ShardPlacement};
use clinch_raft::Group;
use clinch_types::{NodeId, ShardId, planted};
use openraft::async_runtime::WatchReceiver;
use openraft::{BasicNode, ChangeMembers};

/// Maximum number of log entries that a learner may lack when it becomes a voter.
const LAG_MAX: u64 = 16;
/// Timeout of one step. The next round looks at what has become of it.
const STEP_MAX: Duration = Duration::from_secs(10);

/// Carries out the next step of each group that this node leads. Returns the shards that other nodes should lead, because this
/// node must leave their groups.
pub(crate) async fn adjust(
    me: NodeId,
    state: &ClusterState,
    groups: &[(ShardId, Group)],
) -> Vec<(ShardId, NodeId)> {
    let mut transfers = Vec::new();
    let mut input = MovesInput::default();
    for (&node, record) in &state.nodes {
        let (alive, code_version) = (record.state.is_reachable(), record.code_version);
        input.nodes.insert(node, NodeView { alive, code_version });
    }
    let mut led = BTreeMap::new();
    for (shard, group) in groups {
        let Some(placement) = state.shards.get(shard) else {
            continue;
        };
        let Some(Members { view, is_joint }) = members(me, placement, group) else {
            continue;
        };
        // Everything is in place, as nearly always.
        if view.voters == view.desired && view.learners.is_empty() && !view.changing {
            continue;
        }
        if is_joint {
            if !planted!("joint-left") {
                finish(*shard, group).await;
            }
            continue;
        }
        input.shards.insert(*shard, view);
        led.insert(*shard, group);
    }
    if input.shards.is_empty() {
        return transfers;
    }
    for (shard, step) in moves::plan(&input).steps {
        let (Some(group), Some(view)) = (led.get(&shard), input.shards.get(&shard)) else {
            continue;
        };
        if let Step::TransferLeader { to } = step {
            transfers.push((shard, to));
            continue;
        }
        let stays = |node: &NodeId| {
            let record = state.nodes.get(node);
            record.is_some_and(|node| node.state.is_reachable() && node.state.keeps_replicas())
        };
        let done = tokio::time::timeout(STEP_MAX, carry_out(group, view, stays, step));
        match done.await {
            Ok(Ok(None)) => {}
            Ok(Ok(Some(done))) => crate::info!(%shard, "{done}"),
            // Usually the leadership is just moving to another node.
            Ok(Err(error)) => {
                crate::debug!(%shard, %error, "the members of a shard's group could not be changed")
            }
            Err(_) => {
                crate::warn!(%shard, "a change of the members of a shard's group takes longer than {STEP_MAX:?}")
            }
        }
    }
    transfers
}

struct Members {
    view: ShardView,
    /// The change of the voters has lost its leader halfway. It works, but needs two majorities.
    is_joint: bool,
}

/// The members of a group. `None` if another node leads it.
fn members(me: NodeId, placement: &ShardPlacement, group: &Group) -> Option<Members> {
    let metrics = group.raft.metrics();
    let metrics = metrics.borrow_watched();
    if metrics.current_leader != Some(me.0) {
        return None;
    }
    let last = metrics.last_log_index.unwrap_or(0);
    let (newest, committed) = (&metrics.membership_config, &metrics.committed_membership_config);
    let has_log = |node: &u64| {
        let matching = metrics.replication.as_ref().and_then(|all| all.get(node));
        let matching = matching.and_then(|matching| matching.as_ref());
        matching.is_some_and(|matching| matching.index + LAG_MAX >= last)
    };
    let learners = newest.membership().non_write_voter_ids();
    let is_open = newest.log_id() != committed.log_id();
    let is_joint = !is_open && newest.membership().get_joint_config().len() > 1;
    Some(Members {
        view: ShardView {
            desired: placement.desired.iter().copied().collect(),
            preferred: me,
            voters: committed.membership().voter_ids().map(NodeId).collect(),
            learners: learners.map(|node| (NodeId(node), has_log(&node))).collect(),
            leader: Some(me),
            changing: is_open || is_joint,
        },
        is_joint,
    })
}

/// Ends a change of the voters whose leader has failed.
async fn finish(shard: ShardId, group: &Group) {
    let change = ChangeMembers::AddVoterIds(BTreeSet::new());
    let finished = group.raft.change_membership(change, true);
    if let Ok(Err(error)) = tokio::time::timeout(STEP_MAX, finished).await {
        crate::debug!(%shard, %error, "a change of voters could not be finished");
    }
}

/// Returns what was done, for operators.
async fn carry_out(
    group: &Group,
    view: &ShardView,
    stays: impl Fn(&NodeId) -> bool,
    step: Step,
) -> anyhow::Result<Option<String>> {
    match step {
        Step::AddLearner { node } => {
            group
                .raft
                .add_learner(node.0, BasicNode::default(), false)
                .await?;
            Ok(Some(format!("a replica on node {node} gets the data")))
        }
        Step::ChangeVoters { voters } => {
            if moves::waits_for_odd(view, &voters, stays) {
                return Ok(None);
            }
            let names: Vec<String> = voters.iter().map(ToString::to_string).collect();
            let voters = voters.iter().map(|node| node.0).collect();
            let change = ChangeMembers::ReplaceAllVoters(voters);
            group.raft.change_membership(change, false).await?;
            Ok(Some(format!(
                "the replicas on nodes {} vote from now on",
                names.join(", ")
            )))
        }
        Step::RemoveLearner { node } => {
            let change = ChangeMembers::RemoveNodes(BTreeSet::from([node.0]));
            group.raft.change_membership(change, false).await?;
            Ok(Some(format!(
                "the replica on node {node} gets no more data: it is not needed"
            )))
        }
        // The caller hands the shard over.
        Step::TransferLeader { .. } => Ok(None),
    }
}
