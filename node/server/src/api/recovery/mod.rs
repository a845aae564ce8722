//! Recovers the groups that have lost their majority, each from its latest replica, while the other groups serve.
//!
//! Invariant: it needs no majority of the control group, and changes nothing unless the operator has named every lost node.
//! Not here: the recovery of a whole cluster from one stopped node (`node::recover`).

mod plan;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use clinch_gateway::RouteRequest;
use clinch_membership::{ClusterState, Command, Desired, Fact};
use clinch_raft::{Remains, kinds};
use clinch_storage::GroupId;
use clinch_transport::{Class, Handler as _, Inbound, PeerId};
use clinch_types::{ActorError, NodeId, RegionId, ShardId, code, codec, group};
use futures_util::future::try_join_all;
use serde::Deserialize;

use self::plan::{Stuck, judge};
use crate::api::model::{RecoveredGroup, Recovery};
use crate::api::{NodeBackend, invalid};
use crate::control::{CHANGE_MAX, nodes_that};
use crate::replicas::recovery::{Report, Request, outline};
use crate::replicas::rewrite::needs_copy;

/// Timeouts of a report, and of the recovery of one group, which writes the state of each actor.
const LOOK_MAX: Duration = Duration::from_secs(5);
const REFOUND_MAX: Duration = Duration::from_secs(600);

/// The body of `POST /cluster/recovery`.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
struct Consent {
    lost: BTreeSet<NodeId>,
    #[serde(default)]
    lose_shards: bool,
    #[serde(default)]
    lose_regions: BTreeSet<String>,
}

fn unavailable(reason: String) -> ActorError {
    ActorError::new(group::GUARD, code::SERVICE_UNAVAILABLE, reason)
}

/// Says what a recovery would do.
pub(crate) async fn look(node: &NodeBackend, _: &RouteRequest) -> Result<Recovery, ActorError> {
    Ok(shown(&find(node).await?.0))
}

/// Recovers the groups. It can be repeated after a failure.
pub(crate) async fn recover(node: &NodeBackend, request: &RouteRequest) -> Result<Recovery, ActorError> {
    let consent: Consent = request.json()?;
    let (groups, answering) = find(node).await?;
    let mut recovery = shown(&groups);
    if recovery.lost != consent.lost {
        let lost = Vec::from_iter(recovery.lost.iter().map(|node| node.0));
        return Err(invalid(format!(
            "the lost nodes are {lost:?}, and `lost` must name exactly these: nothing was changed"
        )));
    }
    if let Some(refusal) = recovery.without_replica().filter(|_| !consent.lose_shards) {
        return Err(invalid(refusal));
    }
    let state = node
        .control
        .state()
        .ok_or_else(|| unavailable(node.lacks_state()))?;
    let silent = silent_regions(&state, &recovery, &answering);
    if let Some(region) = silent
        .iter()
        .find(|region| !consent.lose_regions.contains(&state.name_of(**region)))
    {
        let name = state.name_of(*region);
        return Err(invalid(format!(
            "the recovery needs region {name}, and none of its nodes answers: start them. If it is lost for good, add \
             --lose-region {name} (`loseRegions`): its nodes must then never start again. Nothing was changed"
        )));
    }
    request.audit(serde_json::json!(recovery).to_string());
    let of_silent = silent.iter().flat_map(|region| state.nodes_in(*region));
    let barred: BTreeSet<NodeId> = of_silent
        .map(|record| record.id)
        .filter(|id| !answering.contains(id))
        .collect();
    let give_up = Request::GiveUp(&consent.lost | &barred);
    try_join_all(answering.iter().map(|id| ask(node, *id, &give_up, LOOK_MAX))).await?;
    let recovered = BTreeMap::from_iter(
        groups
            .iter()
            .filter_map(|(planned, _)| Some((planned.shard?, planned.node))),
    );
    // As soon as the control group has a majority, and before a shard forgets the keys of these nodes.
    if groups.iter().all(|(planned, _)| planned.shard.is_some()) {
        bar(node, &barred).await?;
    }
    for (planned, stuck) in groups {
        if let Some(shard) = planned.shard {
            place(node, shard, planned.node).await?;
        }
        let refound = Request::Refound {
            group: planned.shard.map_or(GroupId::CONTROL, GroupId::shard).0,
            whole: stuck.best.map(|(_, last)| last),
            highest: stuck.highest,
            recovered: recovered.clone(),
            silent: silent.clone(),
        };
        ask(node, planned.node, &refound, REFOUND_MAX).await?;
        if planned.shard.is_none() {
            bar(node, &barred).await?;
        }
    }
    recovery.lost_regions = silent.iter().map(|region| state.name_of(*region)).collect();
    // The caller removes these one by one, which is refused for a whole region.
    recovery.lost.retain(|id| {
        state
            .nodes
            .get(id)
            .is_none_or(|record| !silent.contains(&record.region))
    });
    Ok(recovery)
}

/// Keeps these nodes out for good. The fence alone lets a node in after its next start.
async fn bar(node: &NodeBackend, nodes: &BTreeSet<NodeId>) -> Result<(), ActorError> {
    for id in nodes {
        let barred = node
            .control
            .propose(Command::Record(Fact::Barred(*id)), CHANGE_MAX)
            .await;
        barred.map_err(|error| {
            unavailable(format!(
                "node {id} is not barred from the cluster ({error}): run the command again"
            ))
        })?;
    }
    Ok(())
}

/// The regions in which no node with replicas answers, if a recovered shard would ask them for their keys, or they have a lost voter.
fn silent_regions(state: &ClusterState, recovery: &Recovery, answering: &[NodeId]) -> BTreeSet<RegionId> {
    let has_shards = recovery.groups.iter().any(|group| group.shard.is_some());
    let answers = |region: &RegionId| {
        let mut records = answering.iter().filter_map(|id| state.nodes.get(id));
        records.any(|record| {
            record.region == *region && (record.capacity > 0 || state.shards_on(record.id).next().is_some())
        })
    };
    let regions = state.living_regions().map(|region| region.id);
    let has_lost = |region| {
        state
            .nodes_in(region)
            .any(|record| recovery.lost.contains(&record.id))
    };
    regions
        .filter(|region| (has_shards || has_lost(*region)) && !answers(region))
        .collect()
}

fn shown(groups: &[(RecoveredGroup, Stuck)]) -> Recovery {
    Recovery {
        lost: groups
            .iter()
            .flat_map(|(_, stuck)| &stuck.lost)
            .copied()
            .collect(),
        groups: groups.iter().map(|(planned, _)| planned.clone()).collect(),
        lost_regions: Vec::new(),
    }
}

/// The groups without a majority, the control group first, and the nodes that answer. It leaves out regions in which none does.
async fn find(node: &NodeBackend) -> Result<(Vec<(RecoveredGroup, Stuck)>, Vec<NodeId>), ActorError> {
    let state = node
        .control
        .state()
        .ok_or_else(|| unavailable(node.lacks_state()))?;
    let reports = reports(node, &state).await?;
    let shards = state
        .shards
        .iter()
        .filter(|(shard, _)| !state.is_shard_given_up(**shard));
    let shards = shards.map(|(shard, at)| {
        (
            Some(*shard),
            if at.actual.is_empty() {
                &at.desired
            } else {
                &at.actual
            }
            .clone(),
        )
    });
    let groups = [(None, Vec::new())].into_iter().chain(shards);
    let planned = groups.filter_map(|(shard, voters)| {
        let remains = remains_of(&state, &reports, shard);
        let mut stuck = judge(&voters, &remains)?;
        if stuck.best.is_none() {
            let removed = state.nodes.values().filter(|record| record.state.is_gone());
            let (term, index) = Remains::above_earlier_gaps(removed.count() as u64);
            stuck.highest = (stuck.highest.0.max(term), stuck.highest.1.max(index));
        }
        let may_begin = |id: &&NodeId| {
            let record = &state.nodes[id];
            record.capacity > 0
                && record.state.gains_replicas()
                && shard.is_some_and(|shard| state.region_of(shard) == record.region)
        };
        let chosen = stuck
            .best
            .map(|(id, _)| id)
            .or_else(|| reports.keys().find(may_begin).copied())?;
        let planned = RecoveredGroup {
            shard,
            node: chosen,
            entry: stuck.best.map(|(_, (_, index))| index),
            may_be_old: remains[&chosen].is_doubted || shard.is_some() && !voters.contains(&chosen),
        };
        Some((planned, stuck))
    });
    Ok((planned.collect(), reports.keys().copied().collect()))
}

/// What each node has of a shard, or of the control group.
fn remains_of(
    state: &ClusterState,
    reports: &BTreeMap<NodeId, Report>,
    shard: Option<ShardId>,
) -> BTreeMap<NodeId, Remains> {
    let group = shard.map_or(GroupId::CONTROL, GroupId::shard).0;
    let given = |from| {
        reports
            .values()
            .filter_map(|report| report.given.get(&from).cloned())
            .collect()
    };
    let copied = shard.filter(|shard| needs_copy(state, *shard, given));
    let of_node = |(id, report): (&NodeId, &Report)| {
        let mut remains = report.groups.get(&group).cloned().unwrap_or_default();
        if copied.is_some_and(|shard| !report.given.contains_key(&shard)) {
            remains.whole = None;
        }
        (*id, remains)
    };
    reports.iter().map(of_node).collect()
}

/// A running node that knows nodes or shards which this state lacks. A plan without them could discard the latest replicas.
fn later_node(state: &ClusterState, reports: &BTreeMap<NodeId, Report>) -> Option<NodeId> {
    let mut members = reports
        .values()
        .flat_map(|report| report.members.union(&report.heard));
    let is_later = |report: &Report| {
        report
            .state
            .as_ref()
            .is_some_and(|(version, theirs)| *version > state.version && *theirs != outline(state))
    };
    let later = reports.keys().find(|node| is_later(&reports[node]));
    later
        .or(members.find(|node| !state.nodes.contains_key(node)))
        .copied()
}

/// The reports of all nodes that answer.
async fn reports(node: &NodeBackend, state: &ClusterState) -> Result<BTreeMap<NodeId, Report>, ActorError> {
    let silent = node.control.roll_call(state).await.silent;
    let answering = Vec::from_iter(state.nodes.keys().copied().filter(|id| !silent.contains(id)));
    let reports = try_join_all(
        answering
            .iter()
            .map(|id| ask(node, *id, &Request::Look, LOOK_MAX)),
    )
    .await?;
    let heard: BTreeSet<NodeId> = reports
        .iter()
        .flat_map(|report| &report.heard & &silent)
        .collect();
    if !heard.is_empty() {
        let nodes = nodes_that(heard, "is", "are");
        return Err(unavailable(format!(
            "{nodes} not lost, but cannot be reached from node {}: repair the network",
            node.node
        )));
    }
    let reports = answering.into_iter().zip(reports).collect();
    match later_node(state, &reports) {
        Some(later) => Err(invalid(format!(
            "node {} has missed changes of the cluster that node {later} knows: run the command with the gateway of node {later}. Nothing was changed",
            node.node
        ))),
        None => check_splits(state, &reports).map(|()| reports),
    }
}

/// Refuses a state that lacks a split which a replica has made. No shard would serve the slots that have left.
fn check_splits(state: &ClusterState, reports: &BTreeMap<NodeId, Report>) -> Result<(), ActorError> {
    for (node, report) in reports {
        let mut ahead = state
            .split_ahead(|shard, slot| report.given.get(&shard).is_some_and(|slots| slots.contains(slot)));
        ahead.retain(|shard| state.split.is_none_or(|split| split.from != *shard));
        if let Some(shard) = ahead.first() {
            return Err(invalid(format!(
                "node {node} has split shard {shard}, and no running node has that in its cluster state: start one that has, or stop all \
                 nodes and run `clinch shards recover` on node {node}. Nothing was changed"
            )));
        }
    }
    Ok(())
}

/// Lets a node keep its replica of a shard, unless it does already.
async fn place(node: &NodeBackend, shard: ShardId, on: NodeId) -> Result<(), ActorError> {
    let lacks = |state: &ClusterState| state.shards.get(&shard).is_some_and(|at| !at.holds(on));
    let Some(state) = node.control.state().filter(|state| lacks(state)) else {
        return Ok(());
    };
    let desired = Desired {
        replicas: vec![on],
        leader: on,
    };
    let command = Command::SetDesired {
        base: state.version,
        shards: [(shard, desired)].into(),
    };
    let placed = node.control.propose(command, CHANGE_MAX).await;
    placed.map_err(|error| {
        unavailable(format!(
            "shard {shard} is not recovered ({error}): run the command again"
        ))
    })?;
    // The next command must be based on this change.
    let mut states = node.control.watch();
    let known = states.wait_for(|state| !state.as_deref().is_some_and(lacks));
    drop(tokio::time::timeout(LOOK_MAX, known).await);
    Ok(())
}

async fn ask(
    node: &NodeBackend,
    to: NodeId,
    request: &Request,
    timeout: Duration,
) -> Result<Report, ActorError> {
    let asked = async {
        let body = Bytes::from(codec::encode(request)?);
        let answer = if to == node.node {
            let (inbound, answer) =
                Inbound::local(PeerId::Node(to), Class::Control, kinds::RECOVER, body, None);
            node.overview.dispatcher.request(inbound);
            tokio::time::timeout(timeout, answer.wait())
                .await?
                .map_err(|refusal| anyhow::anyhow!(refusal.message))?
        } else {
            node.transport
                .call(to, Class::Control, kinds::RECOVER, body, timeout)
                .await?
        };
        anyhow::Ok(codec::decode(&answer)?)
    };
    asked.await.map_err(|error| {
        unavailable(format!(
            "node {to} cannot take part in the recovery ({error}): run the command again when it runs"
        ))
    })
}
