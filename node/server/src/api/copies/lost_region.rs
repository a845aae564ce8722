//! The commands for a region that is lost: a copy takes over, a copy is dropped, the region is given up. Each of them can lose data.
//!
//! Invariant: a command is refused while the cluster can see that it is wrong, whatever its flags say.
//! Not here: the changes of the cluster state (`clinch-membership`), deleting what a region has after its return (`discard`).

use std::sync::Arc;
use std::time::Duration;

use clinch_gateway::Promotion;
use clinch_membership::{ClusterState, Command, Losses, NodeState, cannot_lose};
use clinch_types::{ActorError, RegionId, WallMs, code, group, planted};
use serde_json::{Value, json};
use tokio::time::Instant;

use super::answering::Answering;
use super::{invalid, region_in};
use crate::api::NodeBackend;
use crate::api::model::{CopyPlace, PromotionReport, RegionLosses, SetBack};
use crate::replicas::copies::complete_until;

/// How long the cluster may take to record silent nodes as down: an election, and then five seconds of silence.
const DOWN_MAX: Duration = Duration::from_secs(20);
/// How long a shard with a copy may be without an owner, and the pause between two questions.
const OWNERS_MAX: Duration = Duration::from_secs(3);
const AGAIN: Duration = Duration::from_millis(250);

impl NodeBackend {
    pub(in crate::api) fn known_state(&self) -> Result<Arc<ClusterState>, ActorError> {
        let state = self.control.state();
        state.ok_or_else(|| invalid("this node is not part of a cluster yet".into()))
    }

    /// Lets the copy of a namespace take over, or only checks whether it could.
    pub(crate) async fn promote_copy(&self, asked: Promotion) -> Result<Value, ActorError> {
        let state = self.known_state()?;
        let (namespace, from) = (asked.namespace.clone(), region_in(&state, &asked.lost)?);
        let command = Command::TakeOver {
            namespace: namespace.clone(),
            from,
        };
        let next = state.apply(command.clone()).map_err(|e| invalid(e.to_string()))?;
        let to = next.pinned_to(&namespace).unwrap_or(from);
        let answer = |complete: Option<WallMs>, is_repeated: bool| {
            json!(PromotionReport {
                namespace: namespace.clone(),
                place: CopyPlace {
                    region: state.name_of(to),
                    complete
                },
                repeated: is_repeated
            })
        };
        if state.copies.lost.get(&namespace) == Some(&from) {
            return Ok(answer(None, true));
        }
        let answering = Answering::ask(&self.control, &state).await;
        if planted!("promote-swapped") && answering.running_in(to).is_none() {
            return self.record(command).await.map(|()| answer(None, false));
        }
        check_regions(&state, &answering, &namespace, (from, to))?;
        self.check_votes(&state, &answering, from)?;
        if !asked.is_dry_run {
            self.until_down(&state, from, |state| state.check_loss(&command).is_ok())
                .await?;
        }
        let complete = self.complete_in(&state, &namespace, (from, to)).await;
        if complete.is_none() && !asked.accepts_incomplete && !planted!("promote-half-copy") {
            let (from, to) = (state.name_of(from), state.name_of(to));
            return Err(invalid(format!(
                "the copy of {namespace} in region {to} is not complete: actors may be missing, or have only a part of their data. Start \
                 region {from} again if you can. If it is lost for good, --incomplete-copy takes the copy as it is"
            )));
        }
        if !asked.is_dry_run {
            self.record(command).await?;
        }
        Ok(answer(complete, false))
    }

    /// The time until which a copy has everything. A shard that reports nothing may be electing its owner.
    async fn complete_in(
        &self,
        state: &ClusterState,
        namespace: &str,
        pair: (RegionId, RegionId),
    ) -> Option<WallMs> {
        let until = Instant::now() + OWNERS_MAX;
        loop {
            let ages = self.ages_in(state, &[pair.1]).await;
            let complete = complete_until(&ages, state, namespace, pair);
            if complete.is_some() || Instant::now() >= until {
                return complete;
            }
            tokio::time::sleep(AGAIN).await;
        }
    }

    /// Refuses a change that the cluster cannot record without the lost region.
    fn check_votes(
        &self,
        state: &ClusterState,
        answering: &Answering<'_>,
        lost: RegionId,
    ) -> Result<(), ActorError> {
        let Some(why) = &answering.no_majority else {
            return Ok(());
        };
        if !cannot_lose(state, &self.voters()).contains(&lost) {
            let text = format!("{why}. Nothing was changed");
            return Err(ActorError::new(group::GUARD, code::SERVICE_UNAVAILABLE, text));
        }
        Err(invalid(format!(
            "region {} has the majority of the votes, so the cluster can record no change without it. Start its nodes again. If it is \
             lost for good, switch its machines off, and run `clinch shards recover-quorum` with `--lose-region`",
            state.name_of(lost)
        )))
    }

    /// Waits until the cluster has recorded that a region is silent. Other nodes may reach it although this one does not.
    async fn until_down(
        &self,
        state: &ClusterState,
        region: RegionId,
        is_down: impl Fn(&ClusterState) -> bool,
    ) -> Result<(), ActorError> {
        let mut states = self.control.watch();
        let down = states.wait_for(|state| state.as_deref().is_some_and(&is_down));
        if matches!(tokio::time::timeout(DOWN_MAX, down).await, Ok(Ok(_))) {
            return Ok(());
        }
        let text = format!(
            "nothing was changed: node {} does not reach region {}, but the cluster has not recorded it as down within {} s. Other nodes \
             may reach it: `clinch status` shows whether they do",
            self.node,
            state.name_of(region),
            DOWN_MAX.as_secs()
        );
        Err(ActorError::new(group::GUARD, code::SERVICE_UNAVAILABLE, text))
    }

    /// Refuses to drop a copy that may be all that is left of its actors.
    pub(super) async fn check_sources(
        &self,
        state: &ClusterState,
        namespace: &str,
    ) -> Result<(), ActorError> {
        if !state.copies.to.contains_key(namespace) {
            return Ok(());
        }
        let answering = Answering::ask(&self.control, state).await;
        let sources = state.homes().regions_of(namespace);
        match sources.iter().find_map(|region| answering.problem_of(*region)) {
            Some(problem) => Err(invalid(format!(
                "the copy of {namespace} is kept: {problem}, so the copy may be all that is left of its actors. `clinch regions promote` \
                 lets it take over. To delete it all the same, add --data-is-not-needed"
            ))),
            None => Ok(()),
        }
    }

    /// Gives a region up, or only says what would be lost.
    pub(crate) async fn give_up_region(&self, name: String, is_dry_run: bool) -> Result<Value, ActorError> {
        let state = self.known_state()?;
        let region = region_in(&state, &name)?;
        if state.is_given_up(region) {
            return Ok(losses_seen(&state, region, &Losses::default()));
        }
        let answering = Answering::ask(&self.control, &state).await;
        if let Some(running) = answering.running_in(region) {
            return Err(invalid(format!(
                "region {} is not lost: {running}. Only a region whose nodes are all off can be given up",
                state.name_of(region)
            )));
        }
        let losses = state.losses_without(region).map_err(|e| invalid(e.to_string()))?;
        self.check_votes(&state, &answering, region)?;
        if !is_dry_run {
            // A node that dies during its drain is not recorded as down.
            let is_down = |state: &ClusterState| {
                let mut states = state.nodes_in(region).map(|node| node.state);
                states.all(|state| matches!(state, NodeState::Down | NodeState::Draining))
            };
            self.until_down(&state, region, is_down).await?;
            let nodes = state
                .nodes_in(region)
                .map(|node| (node.id, Some(node.incarnation), node.state));
            for (node, incarnation, was) in nodes.collect::<Vec<_>>() {
                let set = |state| Command::SetNodeState {
                    node,
                    incarnation,
                    state,
                };
                if was == NodeState::Draining {
                    self.record(set(NodeState::Down)).await?;
                }
                // Refused if the node has come back meanwhile.
                self.record(set(NodeState::Replaced)).await?;
            }
        }
        Ok(losses_seen(&state, region, &losses))
    }
}

/// Refuses a promotion from a region that runs, or to one that does not.
fn check_regions(
    state: &ClusterState,
    answering: &Answering<'_>,
    namespace: &str,
    (from, to): (RegionId, RegionId),
) -> Result<(), ActorError> {
    let can_swap = state.copied_from(to).any(|name| name == namespace);
    let running = answering
        .running_in(from)
        .filter(|_| !planted!("promote-answering"));
    let problem = answering.problem_of(to);
    let (from, to) = (state.name_of(from), state.name_of(to));
    Err(invalid(match (running, problem) {
        (None, None) => return Ok(()),
        (Some(running), Some(problem)) if !can_swap => format!(
            "region {from} is not lost: {running}, and {problem}. Region {to} has only the copy of {namespace}, so nothing has to take over"
        ),
        (Some(running), Some(problem)) => format!(
            "region {from} is not lost: {running}, and {problem}. If region {to} is the lost one, swap the regions: --from {to} --to {from}"
        ),
        (Some(running), None) => format!(
            "region {from} is not lost: {running}. Both regions would serve the same actors, and acknowledged writes would be lost. To \
             let region {to} take over, stop all nodes of region {from} first. `clinch regions switch` needs no stop, and loses nothing"
        ),
        (None, Some(problem)) => format!("region {to} cannot take over: {problem}. Start its nodes first"),
    }))
}

/// The answer of `/cluster/regions/{region}`.
fn losses_seen(state: &ClusterState, region: RegionId, losses: &Losses) -> Value {
    let nodes: Vec<_> = state.nodes_in(region).map(|node| node.id).collect();
    let set_back = losses.set_back.iter();
    let set_back = set_back
        .map(|(name, at)| SetBack {
            namespace: name.clone(),
            region: state.name_of(*at),
        })
        .collect();
    json!(RegionLosses {
        region: state.name_of(region),
        nodes,
        emptied: losses.emptied.clone(),
        set_back,
        spread: losses.spread.clone(),
        uncopied: losses.uncopied.clone()
    })
}
