//! Finds a cut: one moment at which no owner of any region commits anything.
//!
//! 1. A rehearsal without a pause finds the owners, and how long they take. So a shard that cannot answer delays no other one.
//! 2. All owners pause, and name their last entries. Then all continue, and confirm that they have paused all the time.
//!
//! Invariant: a cut counts only if each slot is in exactly one of its shards, and the cluster state is the same before and after it.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use clinch_backup::protocol::{Cut, Region, ShardCut};
use clinch_membership::ClusterState;
use clinch_types::{NodeId, ShardId, WallMs, planted};
use futures_util::StreamExt as _;
use futures_util::future::join_all;
use futures_util::stream::FuturesUnordered;
use tokio::time::Instant;

use super::{Answer, advice, known_state, later, left_out};
use crate::api::NodeBackend;
use crate::replicas::backup::{Ask, Paused};

/// Timeout of a question that pauses nothing.
const ASK_MAX: Duration = Duration::from_secs(4);
/// Owners continue by themselves after this time and twice that of the rehearsal, but not later than [`PAUSE_MAX`].
const PAUSE_MIN: Duration = Duration::from_millis(100);
const PAUSE_MAX: Duration = Duration::from_secs(2);

/// For each shard, the node that has answered as its owner, and its answer.
type Owners = BTreeMap<ShardId, (NodeId, Paused)>;

pub(super) async fn find(node: &NodeBackend, without: &[String]) -> Answer<Cut> {
    let (state, is_confirmed) = match latest(node).await {
        Ok(state) => (state, true),
        // The control group may be on the other side of a partition. The owners still tell whether their slots fit this state.
        Err(_) if !without.is_empty() => (ClusterState::clone(&*known_state(node)?), false),
        Err(problem) => return Err(problem),
    };
    let without = left_out(&state, without)?;
    let saved = state.for_backup(&without);
    let places = saved.shards.keys().filter_map(|shard| state.shards.get(shard));
    let nodes = places
        .flat_map(|at| at.actual.iter().chain(&at.desired))
        .copied()
        .collect();
    let began = Instant::now();
    let owners = gather(node, (&state, &saved), nodes, None, ASK_MAX).await?;
    let within = PAUSE_MAX.min(PAUSE_MIN + 2 * began.elapsed());
    check(&state, &owners)?;
    let nodes = owners.values().map(|(node, _)| *node).collect();
    let (owners, at, pause) = pause(node, (&state, &saved), nodes, within).await?;
    check(&state, &owners)?;
    let afterwards = match is_confirmed {
        true => latest(node).await?.for_backup(&without),
        false => known_state(node)?.for_backup(&without),
    };
    if afterwards != saved {
        return Err(later("the cluster has changed during the cut"));
    }
    let regions = state.each_region().map(|region| Region {
        number: region.id.0,
        name: state.name_of(region.id),
        is_left_out: without.contains(&region.id) || state.is_given_up(region.id),
    });
    let shards = owners.into_values().map(|(_, paused)| ShardCut {
        shard: paused.shard,
        index: paused.index,
        last_record: paused.last_record,
    });
    Ok(Cut {
        cluster: state.cluster,
        name: state.name.clone(),
        at,
        pause_us: pause.as_micros() as u64,
        regions: regions.collect(),
        state: saved.encode().map_err(later)?,
        shards: shards.collect(),
    })
}

/// The cluster state with all changes so far.
async fn latest(node: &NodeBackend) -> Answer<ClusterState> {
    let unknown = |why: String| {
        later(format!(
            "the cluster state cannot be confirmed ({why}): `clinch status` shows which nodes are missing"
        ))
    };
    let leader = node
        .control
        .leader()
        .ok_or_else(|| unknown("no node leads".to_owned()))?;
    let asked = node
        .backups
        .ask::<Vec<u8>>(leader, (&Ask::State, &[]), ASK_MAX)
        .await;
    let (state, _) = asked.map_err(|error| unknown(format!("{error:#}")))?;
    ClusterState::decode(&state).map_err(later)
}

/// Asks these nodes until each shard of the backup has an owner.
async fn gather(
    node: &NodeBackend,
    (state, saved): (&ClusterState, &ClusterState),
    nodes: BTreeSet<NodeId>,
    id: Option<u128>,
    within: Duration,
) -> Answer<Owners> {
    let ask = &Ask::Pause { id, within };
    let asked = |to: NodeId| async move {
        (
            to,
            node.backups
                .ask::<Vec<Paused>>(to, (ask, &[]), within + PAUSE_MIN)
                .await,
        )
    };
    let mut answers: FuturesUnordered<_> = nodes.into_iter().map(asked).collect();
    let (mut owners, mut problems) = (Owners::new(), Vec::new());
    while let Some(&shard) = saved.shards.keys().find(|shard| !owners.contains_key(shard)) {
        match answers.next().await {
            Some((from, Ok((paused, _)))) => {
                let wanted = paused
                    .into_iter()
                    .filter(|paused| saved.shards.contains_key(&paused.shard));
                owners.extend(wanted.map(|paused| (paused.shard, (from, paused))));
            }
            Some((_, Err(error))) => problems.push(format!("; {error:#}")),
            None => {
                let (problems, advice) = (problems.concat(), advice(state, shard));
                return Err(later(format!(
                    "no owner of shard {shard} has answered in time{problems}. {advice}"
                )));
            }
        }
    }
    Ok(owners)
}

/// Pauses the owners on these nodes, and lets them continue. Returns them, a time at which all paused, and how long it took to pause them.
async fn pause(
    node: &NodeBackend,
    states: (&ClusterState, &ClusterState),
    nodes: BTreeSet<NodeId>,
    within: Duration,
) -> Answer<(Owners, WallMs, Duration)> {
    let (id, began) = (node.rng.u128(), Instant::now());
    let owners = gather(node, states, nodes.clone(), Some(id), within).await;
    let (at, pause, ask) = (node.clock.wall(), began.elapsed(), &Ask::Continue { id });
    let held = join_all(nodes.into_iter().map(|to| async move {
        let held = node.backups.ask::<Vec<ShardId>>(to, (ask, &[]), ASK_MAX).await;
        held.into_iter()
            .flat_map(|(held, _)| held)
            .map(move |shard| (shard, to))
    }));
    let held: BTreeSet<(ShardId, NodeId)> = held.await.into_iter().flatten().collect();
    let owners = owners?;
    match owners
        .iter()
        .find(|(shard, (owner, _))| !held.contains(&(**shard, *owner)))
    {
        Some((shard, _)) => Err(later(format!(
            "shard {shard} has not paused until all others did, or has lost its majority. {}",
            advice(states.0, *shard)
        ))),
        None => Ok((owners, at, pause)),
    }
}

/// Refuses a moment between two steps of a split or a promotion.
fn check(state: &ClusterState, owners: &Owners) -> Answer<()> {
    for (shard, (_, paused)) in owners {
        // The old shard commits that the slots have left before the cluster state knows it.
        if state.slots_in(*shard).any(|slot| paused.given.contains(slot)) && !planted!("cut-between-slots") {
            return Err(later(format!("the split of shard {shard} is about to end")));
        }
        // The copied records are the only data of the namespace then.
        let is_promoted = |name: &&String| state.pinned_to(name) == Some(state.region_of(*shard));
        if let Some(namespace) = paused.copied.iter().find(is_promoted) {
            return Err(later(format!(
                "the copy of namespace {namespace:?} is taking over"
            )));
        }
    }
    Ok(())
}
