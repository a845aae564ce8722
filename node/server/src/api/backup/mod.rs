//! Answers the commands for backups and restores: finds the nodes that can, and asks them.
//!
//! Invariant: this node keeps nothing between two requests.
//! Not here: what the replicas do (`crate::replicas::backup`), the commands' side (`clinch-backup`).

pub mod automatic;
mod cut;
mod restore;
pub(super) mod setting;
mod shared_disk;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bincode::Encode;
use bytes::Bytes;
use clinch_backup::protocol::{self, Fed, Plan, Problem, Read, Request, Unpatched};
use clinch_membership::{ClusterState, Command, Fact};
use clinch_types::{ActorError, ActorId, ClusterId, NodeId, RegionId, ShardId, WallMs, code, group};
use tokio::time::Instant;

pub(super) use self::restore::{restore_seen, resume};
use super::{NodeBackend, invalid};
use crate::replicas::backup::Ask;

/// How long a replica may take to begin its answer. The next one is asked then.
const READ_MAX: Duration = Duration::from_secs(4);
/// For how long a step is repeated for an actor that is stopping, or in a large commit. Then it keeps its dictionary.
const DICTIONARY_WAIT: Duration = Duration::from_secs(1);
/// Timeout of a change of the cluster state. The command repeats it.
const CHANGE_MAX: Duration = Duration::from_secs(5);

type Answer<T> = Result<T, Problem>;

fn later(error: impl std::fmt::Display) -> Problem {
    Problem::Later(format!("{error:#}"))
}

/// The answer to a message of a command.
pub(super) async fn answer(node: &NodeBackend, path: String, message: Bytes) -> Result<Bytes, ActorError> {
    fn reply(answer: Answer<impl Encode>, rows: &[u8]) -> Result<Bytes, ActorError> {
        protocol::encode(&answer, rows).map_err(|error| invalid(error.to_string()))
    }
    /// The audit line of a request has its outcome only if a problem is an error of the request.
    fn audited(answer: Answer<impl Encode>) -> Result<Bytes, ActorError> {
        match answer {
            Err(Problem::Later(why)) => Err(ActorError::new(group::GUARD, code::SERVICE_UNAVAILABLE, why)),
            Err(Problem::Refused(why)) => Err(invalid(why)),
            done => reply(done, &[]),
        }
    }
    let decoded = protocol::decode::<Request>(message).ok();
    let Some((request, rows)) = decoded.filter(|(request, _)| request.path() == path) else {
        let text = "this route takes only the messages of `clinch backup` or `clinch restore`, of the release that the nodes run";
        return Err(invalid(text.to_owned()));
    };
    match request {
        Request::Plan {
            without,
            is_first: true,
        } => audited(plan(node, &without)),
        Request::Plan { without, .. } => reply(plan(node, &without), &[]),
        Request::Read(request) => match read(node, request).await {
            Ok((fed, rows)) => reply(Ok(fed), &rows),
            Err(problem) => reply(Err::<(), _>(problem), &[]),
        },
        Request::Unpatch { cluster, shard, from } => {
            reply(Box::pin(unpatch(node, cluster, shard, from)).await, &[])
        }
        Request::Cut { without } => reply(cut::find(node, &without).await, &[]),
        Request::HasThreeClocks => reply(Ok(node.health.has_three_clocks()), &[]),
        Request::Stored(cluster, at) => reply(note_stored(node, cluster, at).await, &[]),
        Request::BeginRestore { cut, is_dry_run } => audited(restore::begin(node, cut, is_dry_run).await),
        Request::Fill(fill) => reply(restore::fill(node, fill, &rows).await, &[]),
        Request::FinishRestore { cut, with_tokens } => audited(restore::finish(node, cut, with_tokens).await),
    }
}

fn known_state(node: &NodeBackend) -> Answer<Arc<ClusterState>> {
    node.control.state().ok_or_else(|| later(node.lacks_state()))
}

/// The state, if it is that of the cluster with which the command has begun.
fn state_of(node: &NodeBackend, cluster: ClusterId) -> Answer<Arc<ClusterState>> {
    let state = known_state(node)?;
    if state.cluster == cluster {
        return Ok(state);
    }
    Err(Problem::Refused(format!(
        "the gateway belongs to cluster {} now, and the backup to cluster {cluster}: give each cluster a target of its own",
        state.cluster
    )))
}

/// The numbers of the regions that a backup leaves out. Refuses a cluster that has nothing to back up.
fn left_out(state: &ClusterState, names: &[String]) -> Answer<BTreeSet<RegionId>> {
    if let Some(progress) = state.restore_progress() {
        return Err(Problem::Refused(progress));
    }
    if !state.is_placed() {
        return Err(later(
            "the cluster has no shards yet: `clinch status` says what it waits for",
        ));
    }
    let regions = || {
        let quoted = state.region_names().into_iter().map(|name| format!("{name:?}"));
        quoted.collect::<Vec<_>>().join(", ")
    };
    let number = |name: &String| {
        let region = state
            .region_named(name)
            .filter(|region| state.has_shards_in(*region));
        let unknown = || {
            format!(
                "--without-region {name:?}: the regions with shards are {}",
                regions()
            )
        };
        region.ok_or_else(|| Problem::Refused(unknown()))
    };
    let without = names.iter().map(number).collect::<Answer<BTreeSet<RegionId>>>()?;
    if state.living_regions().all(|region| without.contains(&region.id)) {
        return Err(Problem::Refused(format!(
            "--without-region leaves out all regions ({}): keep at least one",
            regions()
        )));
    }
    Ok(without)
}

fn plan(node: &NodeBackend, without: &[String]) -> Answer<Plan> {
    let state = known_state(node)?;
    Ok(Plan {
        cluster: state.cluster,
        shards: state.shards_to_back_up(&left_out(&state, without)?),
        has_regions: state.has_regions(),
    })
}

/// The nodes with a replica of a shard: those that answer first, and among them this one first.
fn replicas(node: &NodeBackend, state: &ClusterState, shard: ShardId) -> Vec<NodeId> {
    let at = state.shards.get(&shard);
    let mut nodes = at.map_or_else(Vec::new, |at| {
        if at.actual.is_empty() {
            &at.desired
        } else {
            &at.actual
        }
        .clone()
    });
    nodes.sort_by_key(|id| (is_silent(node, state, *id), *id != node.node));
    nodes
}

fn is_silent(node: &NodeBackend, state: &ClusterState, id: NodeId) -> bool {
    let is_recorded = state
        .nodes
        .get(&id)
        .is_some_and(|record| record.state.is_reachable());
    id != node.node && !(is_recorded && node.transport.is_up(id))
}

/// The owner of a shard as far as this node knows, or else its preferred one.
fn owner(node: &NodeBackend, state: &ClusterState, shard: ShardId) -> Option<NodeId> {
    let preferred = || state.shards.get(&shard).map(|at| at.leader);
    node.owners
        .of(shard)
        .or_else(|| node.router.owner(shard))
        .or_else(preferred)
}

/// What to do about a shard that does not answer.
fn advice(state: &ClusterState, shard: ShardId) -> String {
    if !state.has_regions() {
        return "`clinch status` says what it lacks".to_owned();
    }
    let region = state.name_of(state.region_of(shard));
    format!(
        "`clinch status` says what it lacks. If its region is lost or cut off, `--without-region {region}` leaves that out"
    )
}

/// Reads from a follower if one answers: a read delays the entries of its replica for a moment.
async fn read(node: &NodeBackend, read: Read) -> Answer<(Option<Fed>, Bytes)> {
    let (state, shard) = (state_of(node, read.cluster)?, read.shard);
    let (mut nodes, owner) = (replicas(node, &state, shard), owner(node, &state, shard));
    nodes.sort_by_key(|id| (is_silent(node, &state, *id), Some(*id) == owner));
    let (ask, mut is_gone, mut problems) = (Ask::Read(read), false, Vec::new());
    for id in nodes {
        match node.backups.ask(id, (&ask, &[]), READ_MAX).await {
            Ok((None, _)) => is_gone = true,
            Ok(answer) => return Ok(answer),
            Err(error) => problems.push(format!("{error:#}")),
        }
    }
    if is_gone {
        return Ok((None, Bytes::new()));
    }
    let (problems, advice) = (problems.join("; "), advice(&state, shard));
    Err(later(format!(
        "shard {shard} cannot be read ({problems}). {advice}"
    )))
}

async fn unpatch(
    node: &NodeBackend,
    cluster: ClusterId,
    shard: ShardId,
    from: Vec<u8>,
) -> Answer<Option<Unpatched>> {
    let state = state_of(node, cluster)?;
    if !state.layouts.is_newest() {
        return Ok(None);
    }
    let (ask, began) = (Ask::Unpatch(shard, from), Instant::now());
    loop {
        let (step, running) = unpatch_at_owner(node, &state, shard, &ask).await?;
        let is_done = match running {
            Some(actor) => Box::pin(node.runners.delete_dictionary(actor, READ_MAX)).await,
            None => true,
        };
        if is_done {
            return Ok(Some(step));
        }
        if began.elapsed() >= DICTIONARY_WAIT {
            return Ok(Some(Unpatched { before: 0, ..step }));
        }
        tokio::time::sleep(DICTIONARY_WAIT / 10).await;
    }
}

/// Tries the replicas, of which only the owner takes the step.
async fn unpatch_at_owner(
    node: &NodeBackend,
    state: &ClusterState,
    shard: ShardId,
    ask: &Ask,
) -> Answer<(Unpatched, Option<ActorId>)> {
    let (mut nodes, owner) = (replicas(node, state, shard), owner(node, state, shard));
    nodes.sort_by_key(|id| (is_silent(node, state, *id), Some(*id) != owner));
    let mut problems = Vec::new();
    for id in nodes {
        match node.backups.ask(id, (ask, &[]), READ_MAX).await {
            Ok((answer, _)) => return Ok(answer),
            Err(error) => problems.push(format!("{error:#}")),
        }
    }
    let (problems, advice) = (problems.join("; "), advice(state, shard));
    Err(later(format!(
        "shard {shard} cannot be read ({problems}). {advice}"
    )))
}

async fn note_stored(node: &NodeBackend, cluster: ClusterId, at: WallMs) -> Answer<()> {
    state_of(node, cluster)?;
    node.control
        .propose(Command::Record(Fact::Backup(at)), CHANGE_MAX)
        .await
        .map_err(later)
}
