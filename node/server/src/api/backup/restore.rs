//! The steps of a restore, as the gateway's node takes them.
//!
//! Not here: the stages (`clinch-membership`), writing to a shard (`crate::replicas::backup`).

use std::time::Duration;

use clinch_backup::protocol::{Fill, Filled, Problem, Saved};
use clinch_membership::{ClusterState, Command, Rejected, RestoreCommand, RestoreStage};
use clinch_types::ActorError;

use super::{Answer, CHANGE_MAX, known_state, later, owner, replicas};
use crate::api::model::{RestoreStatus, SeenStage};
use crate::api::{NodeBackend, refused};
use crate::replicas::backup::Ask;

/// How long the leader of a shard may take for one part. It counts the records after the last one.
const FILL_MAX: Duration = Duration::from_secs(60);

/// Places the shards of a cut, or only says whether the cluster would.
pub(super) async fn begin(node: &NodeBackend, cut: Saved, is_dry_run: bool) -> Answer<()> {
    let state = known_state(node)?;
    let Saved { id, at, state: saved } = cut;
    let command = Command::Restore(RestoreCommand::Begin { cut: id, at, saved });
    let is_other = |restore: &&clinch_membership::Restore| restore.cut != id && !state.shards.is_empty();
    match state.apply(command.clone()) {
        Err(why @ Rejected::TooFewNodes { .. }) => Err(later(format!(
            "{why}: start another node, or begin again with empty data directories and a lower `cluster.expect-nodes`"
        ))),
        Err(why @ Rejected::NoNodeIn { .. }) => Err(later(why)),
        Err(why) => Err(Problem::Refused(match state.restore.as_ref().filter(is_other) {
            Some(other) => format!(
                "{why}. Its cut is that of {}",
                clinch_backup::time::show(other.at)
            ),
            None => why.to_string(),
        })),
        Ok(_) if is_dry_run => Ok(()),
        // If the leader refuses it, the next attempt finds the reason in the state of this node.
        Ok(_) => node.control.propose(command, CHANGE_MAX).await.map_err(later),
    }
}

/// Passes a part to the leader of its shard.
pub(super) async fn fill(node: &NodeBackend, fill: Fill, rows: &[u8]) -> Answer<Filled> {
    let (state, shard) = (known_state(node)?, fill.shard);
    let (mut nodes, owner) = (replicas(node, &state, shard), owner(node, &state, shard));
    nodes.sort_by_key(|id| Some(*id) != owner);
    let (ask, mut problems) = (Ask::Fill(fill), Vec::new());
    for id in nodes {
        match node.backups.ask(id, (&ask, rows), FILL_MAX).await {
            Ok((filled, _)) => {
                node.router.learn_owner(shard, id);
                if matches!(filled, Filled::Whole(_)) {
                    let command = Command::Restore(RestoreCommand::Filled(shard));
                    node.control.propose(command, CHANGE_MAX).await.map_err(later)?;
                }
                return Ok(filled);
            }
            Err(error) => problems.push(format!("; {error:#}")),
        }
    }
    Err(later(format!(
        "no node takes the writes of shard {shard}{}. Start the nodes that `clinch status` misses",
        problems.concat()
    )))
}

/// Makes the cluster quiet. Returns when this node knows that.
pub(super) async fn finish(node: &NodeBackend, cut: Saved, with_tokens: bool) -> Answer<()> {
    known_state(node)?.check_same_cut(cut.id).map_err(later)?;
    let saved = with_tokens.then_some(cut.state);
    let command = Command::Restore(RestoreCommand::Finish { saved });
    node.control.propose(command, CHANGE_MAX).await.map_err(later)?;
    until(node, |state| state.restore_progress().is_none()).await;
    Ok(())
}

/// Ends the quiet. Returns whether the cluster was quiet.
pub(in crate::api) async fn resume(node: &NodeBackend) -> Result<bool, ActorError> {
    let was_quiet = node
        .control
        .state()
        .is_some_and(|state| state.resumed().is_none());
    let command = Command::Restore(RestoreCommand::Resume(node.clock.wall()));
    node.control
        .propose(command, crate::api::CHANGE_MAX)
        .await
        .map_err(refused)?;
    until(node, |state| state.resumed().is_some()).await;
    Ok(was_quiet)
}

/// Waits a moment until this node has a change that the leader has committed. The next command may ask this node.
async fn until(node: &NodeBackend, has_it: fn(&ClusterState) -> bool) {
    let mut states = node.control.watch();
    let known = states.wait_for(|state| state.as_deref().is_some_and(has_it));
    drop(tokio::time::timeout(CHANGE_MAX, known).await);
}

/// The field `restore` of `GET /cluster`.
pub(in crate::api) fn restore_seen(state: &ClusterState) -> Option<RestoreStatus> {
    let restore = state.restore.as_ref()?;
    let stage = match restore.stage {
        RestoreStage::Waiting => SeenStage::Waiting,
        RestoreStage::Restoring(_) => SeenStage::Restoring,
        RestoreStage::Quiet => SeenStage::Quiet,
        RestoreStage::Resumed(_) => SeenStage::Resumed,
    };
    let at = (restore.stage != RestoreStage::Waiting).then_some(restore.at);
    Some(RestoreStatus {
        stage,
        at,
        progress: state.restore_progress(),
    })
}
