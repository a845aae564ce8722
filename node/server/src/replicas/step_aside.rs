//! Hands the shards and the control group of a node with a problem to healthy nodes. The balancer hands the shards back afterwards.

use std::sync::Arc;
use std::time::Duration;

use clinch_membership::{ClusterState, NodeState};
use clinch_raft::Group;
use clinch_types::NodeId;
use openraft::async_runtime::WatchReceiver as _;

use super::{BALANCE, LAG_MAX, LocalReplicas};
use crate::driver::{Occasion, ShardMsg};

/// The interval while this node is not verified. A shard that has elected it serves no call meanwhile.
const UNVERIFIED: Duration = Duration::from_millis(100);

/// Runs until the node stops.
pub(super) async fn run(replicas: Arc<LocalReplicas>) {
    loop {
        let is_unverified = replicas.dispatcher.health.is_unverified();
        tokio::time::sleep(if is_unverified { UNVERIFIED } else { BALANCE }).await;
        force_elections(&replicas);
        let Some(state) = replicas
            .control
            .state()
            .filter(|_| replicas.dispatcher.health.steps_aside(replicas.config.node))
        else {
            continue;
        };
        for (shard, group) in replicas.open_groups() {
            // The new shard of a split follows the old one.
            if let Some(to) = successor(&replicas, &state, &group).filter(|_| state.has_slots(shard))
                && let Some(shard) = replicas.dispatcher.shard(shard)
            {
                let why = match replicas.dispatcher.health.is_disk_stalled() {
                    true => Occasion::Stall,
                    false => Occasion::Planned,
                };
                drop(shard.tx.try_send(ShardMsg::HandOff { to, why }));
            }
        }
        let control = replicas.control.group();
        if let Some(to) = successor(&replicas, &state, &control)
            && let Err(error) = control.raft.trigger().transfer_leader(to.0).await
        {
            crate::debug!(%error, "the control group could not be handed over");
        }
    }
}

/// Lets the other nodes elect leaders for the groups that this node still leads on a stalled disk.
fn force_elections(replicas: &LocalReplicas) {
    let is_forced = replicas.dispatcher.health.has_withdrawn();
    let state = replicas.control.state().filter(|_| is_forced);
    let shards = replicas.open_groups().into_iter().map(|(_, group)| group);
    for group in shards.chain([replicas.control.group()]) {
        let next = state
            .as_ref()
            .and_then(|state| successor(replicas, state, &group));
        group.suspend_appends(next.is_some());
    }
}

/// A healthy voter with nearly the whole log and no older code, if this node leads the group.
fn successor(replicas: &LocalReplicas, state: &ClusterState, group: &Group) -> Option<NodeId> {
    let metrics = group.raft.metrics().borrow_watched().clone();
    let (matched, me) = (
        metrics.replication.as_ref()?,
        state.nodes.get(&replicas.config.node)?,
    );
    let voters = metrics
        .membership_config
        .membership()
        .voter_ids()
        .filter_map(|id| state.nodes.get(&NodeId(id)));
    let fit = voters.filter(|node| {
        let last = matched.get(&node.id.0).copied().flatten();
        let is_recent = last.is_some_and(|last| Some(last.index + LAG_MAX) >= metrics.last_log_index);
        // A stalled disk may keep the last entries from all voters.
        (is_recent || replicas.dispatcher.health.is_disk_stalled())
            && node.state == NodeState::Up
            // Code that has not served has written nothing.
            && (node.code_version >= me.code_version || replicas.dispatcher.health.is_unverified())
            && !replicas.dispatcher.leaving().has(node)
    });
    let health = &replicas.dispatcher.health;
    let (mut fit, others): (Vec<NodeId>, Vec<NodeId>) =
        fit.map(|node| node.id).partition(|node| health.is_healthy(*node));
    // An unverified node serves nothing, so even a node with a full disk is better.
    if fit.is_empty() && health.is_unverified() {
        let may_serve = |node: &NodeId| health.runs(*node) && !health.is_verifying(*node);
        fit.extend(others.into_iter().filter(may_serve));
    }
    Some(fit[(group.id.0 as usize).checked_rem(fit.len())?])
}
