//! How a starting node enters its cluster: it opens the control group, joins or reports its return, and learns the addresses of
//! the other nodes.
//!
//! Not here: who may join (`membership`), the other side of a join (`control`).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use clinch_actor::Registry;
use clinch_membership::{
    ClusterState, Command, Fact, NodeRecord, NodeState, Reads, RestoreCommand, Settings,
};
use clinch_raft::{
    GroupParts, RaftDispatcher, Span, keep_addresses, kept_addresses, known_addresses, open_group, rebuild,
    stored_state,
};
use clinch_seams::Tasks;
use clinch_storage::{GroupId, Storage};
use clinch_transport::{PeerId, Transport};
use clinch_types::{Clock, ClusterId, LAYOUT_NEWEST, NodeId, RegionId, WallMs, codec, limit};
use tokio::sync::watch;
use tokio::time::Instant;

use super::identity::Identity;
use super::{recover, region_name};
use crate::config::addresses;
use crate::config::tuning::Tuning;
use crate::config::{ClusterConfig, NodeConfig};
use crate::control::{
    Barred, Control, EndsBy, JoinReply, JoinRequest, OTHERS_MAX, Rivals, confirm_removal, ensure_unclaimed,
    follow_span, join_by_seeds, later_incarnation, mark_layout, span_of,
};
use crate::health::Health;

/// After this time, a restarted node that no seed has admitted also asks the leader of the control group.
const SEEDS_MAX: Duration = Duration::from_secs(3);

/// After this time without a message of the control group, a node reports itself again.
const SILENCE_MAX: Duration = Duration::from_secs(10);

/// How often a node checks whether it has its data, and whether the control group is silent.
const LOOK: Duration = Duration::from_millis(500);

/// Opens the control group, and ensures that the cluster knows this node.
#[expect(
    clippy::too_many_arguments,
    reason = "the parts of a node that is coming up; they have no common owner yet"
)]
pub(crate) async fn join_cluster(
    config: &NodeConfig,
    tuning: &Tuning,
    identity: &mut Identity,
    registry: &Registry,
    parts: &GroupParts,
    transport: &Transport,
    work: &Tasks,
    storage: &Storage,
    clock: &Arc<dyn Clock>,
    refused: &watch::Sender<Option<String>>,
    health: &Arc<Health>,
) -> anyhow::Result<Control> {
    let mut record = own_record(config, identity, registry, clock.wall());
    let mut known = None;
    let cluster = match identity.cluster {
        Some(cluster) if storage.has_lost_log() => {
            known = Some(join_without_log(config, cluster, &mut record, parts).await?);
            cluster
        }
        Some(cluster) => cluster,
        None if config.cluster.bootstrap => draw_cluster(config, parts).await?,
        None => {
            region_name::check_number(&tuning.cluster.regions, config, transport).await?;
            let reply = join_empty(config, identity, &mut record, parts, &**clock).await?;
            storage.node_meta_put("cluster", &codec::encode(&reply.state.cluster)?)?;
            mark_layout(storage, &reply.state)?;
            set_routes(transport, &reply.state);
            warn_of_unused(config, &reply.state.settings);
            known.insert(reply.state).cluster
        }
    };
    parts.dispatcher.set_cluster(cluster);
    let fence = parts.dispatcher.fence();
    fence.begin(identity.incarnation, identity.storage_id, config.raft.lease());
    let others = || known_addresses(storage, config.node, &config.cluster.join);
    rebuild(parts, GroupId::CONTROL, others).await?;
    let doubts = parts.dispatcher.doubts();
    if doubts.is_returning() {
        record.state = NodeState::Joining;
    }
    let given = known.clone();
    let control = open_control(config.region, known, parts, work, refused).await?;
    if doubts.is_returning() {
        work.spawn_until_stop(end_return(
            control.clone(),
            parts.dispatcher.clone(),
            record.clone(),
        ));
    }
    if !tuning.cluster.regions.is_empty() {
        let (names, nodes) = (tuning.cluster.regions.clone(), config.cluster.expect_nodes);
        work.spawn_until_stop(control.clone().add_own_region(config.region, names, nodes));
    }
    control.start(tuning.cluster.clone(), health.clone());
    work.spawn_until_stop(
        control
            .clone()
            .raise_layout(tuning.cluster.raise_layout_after_s, clock.clone()),
    );
    let heartbeat = Duration::from_millis(config.raft.heartbeat_ms);
    let rivals = Rivals::new(control.clone(), parts.dispatcher.clone());
    let is_founder = config.cluster.bootstrap && identity.cluster.is_none();
    work.spawn_until_stop(rivals.clone().keep_claiming(heartbeat));
    work.spawn_until_stop(rivals.clone().end_if_claimed(is_founder, clock.clone()));
    if config.cluster.bootstrap && control.state().is_none() && !has_lost_state(parts) {
        let state = first_state(config, tuning, cluster, record.clone(), clock.wall())?;
        control.bootstrap(state).await?;
    }
    let presence = Presence {
        control: control.clone(),
        transport: transport.clone(),
        raft: parts.dispatcher.clone(),
        heartbeat,
        rivals,
        is_recovered: recover::is_recovered(storage),
        seeds: seeds_of(config, storage, control.state().as_deref().or(given.as_ref())),
        cluster,
        record,
    };
    let (is_new, refused) = (identity.cluster.is_none(), refused.clone());
    // In the background, because the other nodes may be starting as well.
    work.spawn_until_stop(async move {
        let Err(error) =
            futures_util::future::try_join(presence.watch_removal(&refused), presence.report(is_new)).await;
        presence.control.bar(Barred::of(&error));
        refused.send_replace(Some(format!("{error:#}")));
    });
    Ok(control)
}

/// Whether this node may have had a cluster state that it has lost with its disk or its log.
fn has_lost_state(parts: &GroupParts) -> bool {
    parts.dispatcher.doubts().is_returning()
        || parts.storage.lacking_entries().contains_key(&GroupId::CONTROL)
}

/// The state with which a new cluster begins. It has the newest layout.
fn first_state(
    config: &NodeConfig,
    tuning: &Tuning,
    cluster: ClusterId,
    record: NodeRecord,
    now: WallMs,
) -> anyhow::Result<ClusterState> {
    let settings = Settings {
        shards: config.cluster.shard_count(),
        replicas: config.cluster.replicas,
        expect_nodes: config.cluster.expect_nodes,
    };
    let state = ClusterState::new(cluster, &config.cluster.name, config.region, settings, now)?;
    let mut state = state.apply(Command::Join { record })?;
    state.keeps_shard_count = config.cluster.shards > 0;
    let newest = usize::from(LAYOUT_NEWEST);
    let layout = if tuning.cluster.await_restore {
        state = state.apply(Command::Restore(RestoreCommand::Await))?;
        newest
    } else {
        limit!("layout.first", newest)
    };
    Ok(state.apply(Command::Record(Fact::Layout(layout as u8, now)))?)
}

fn own_record(config: &NodeConfig, identity: &Identity, registry: &Registry, now: WallMs) -> NodeRecord {
    NodeRecord {
        id: config.node,
        storage_id: identity.storage_id,
        incarnation: identity.incarnation,
        address: config.advertised(),
        gateway: config.gateway_url(),
        zone: config.zone.clone(),
        region: config.region,
        code_version: config.code_version,
        capacity: config.capacity,
        state: NodeState::Up,
        actor_types: registry.types().map(|kind| kind.name().to_owned()).collect(),
        reads: Reads {
            layout: LAYOUT_NEWEST,
            since: now,
        },
    }
}

/// Gives the first node of a new cluster the id of that cluster.
async fn draw_cluster(config: &NodeConfig, parts: &GroupParts) -> anyhow::Result<ClusterId> {
    ensure_unclaimed(config, &parts.dispatcher).await?;
    let drawn = ClusterId(parts.rng.u128());
    parts.storage.node_meta_put("cluster", &codec::encode(&drawn)?)?;
    Ok(drawn)
}

/// Names the settings of a node that joins which only count where a cluster is made.
fn warn_of_unused(config: &NodeConfig, cluster: &Settings) {
    let (mine, default) = (&config.cluster, ClusterConfig::default());
    if mine.replicas != default.replicas && mine.replicas != cluster.replicas {
        let (here, there) = (mine.replicas, cluster.replicas);
        crate::warn!(
            "cluster.replicas = {here} has no effect: this cluster has {there} replicas of each shard. `clinch set replicas` changes that"
        );
    }
    if mine.shards != default.shards && mine.shards != cluster.shards {
        crate::warn!(
            "cluster.shards = {} has no effect: this cluster exists already, and `clinch shards split` gives it more shards",
            mine.shards
        );
    }
}

/// Opens the control group, and starts the tasks that follow the cluster state. `known` is the state that the node has got
/// when it joined.
async fn open_control(
    region: RegionId,
    known: Option<ClusterState>,
    parts: &GroupParts,
    work: &Tasks,
    refused: &watch::Sender<Option<String>>,
) -> anyhow::Result<Control> {
    // A state that cannot be read yet counts later (`follow_span`).
    let known = known.or_else(|| stored_state(&parts.storage).ok().flatten());
    let span = span_of(known.as_ref());
    let group = open_group(parts, GroupId::CONTROL, span).await?;
    let control = Control::new(parts, group, work.clone());
    work.spawn_until_stop(follow_routes(control.watch(), parts.clone(), region));
    if span == Span::Region {
        work.spawn_until_stop(follow_span(control.clone(), parts.clone(), refused.clone()));
    }
    Ok(control)
}

/// Joins the cluster with an empty data directory. If the cluster refuses that, it may know this node with another directory. Then
/// the node asks again, as one that has lost its disk, and waits until an operator agrees.
async fn join_empty(
    config: &NodeConfig,
    identity: &mut Identity,
    record: &mut NodeRecord,
    parts: &GroupParts,
    clock: &dyn Clock,
) -> anyhow::Result<JoinReply> {
    let (transport, seeds, doubts) = (&parts.transport, &config.cluster.join, parts.dispatcher.doubts());
    addresses::ensure_one_to_dial(seeds)?;
    let request = |record: &NodeRecord| JoinRequest {
        cluster: None,
        record: record.clone(),
    };
    if !doubts.is_returning()
        // One refusal is enough: the second request goes to the others, too.
        && let Ok(reply) = join_by_seeds(transport, seeds, &request(record), Duration::ZERO, EndsBy::AnyRefusal).await
    {
        return Ok(reply);
    }
    // On disk before the request, because the node may end before it has received the answer.
    doubts.begin_return()?;
    record.state = NodeState::Joining;
    let reply = loop {
        identity.outrun(&parts.storage, clock)?;
        record.incarnation = identity.incarnation;
        match join_by_seeds(transport, seeds, &request(record), OTHERS_MAX, EndsBy::AnyRefusal).await {
            Ok(reply) => break reply,
            // This clock is slow, or that of an earlier start was fast.
            Err(error) => identity.incarnation = later_incarnation(&error.to_string()).ok_or(error)?,
        }
    };
    doubts.forget_all(&reply.state)?;
    Ok(reply)
}

/// Returns to the cluster with a log that may have lost anything. It is the same disk, so no operator has to agree.
async fn join_without_log(
    config: &NodeConfig,
    cluster: ClusterId,
    record: &mut NodeRecord,
    parts: &GroupParts,
) -> anyhow::Result<ClusterState> {
    let (doubts, seeds) = (parts.dispatcher.doubts(), seeds_of(config, &parts.storage, None));
    doubts.begin_return()?;
    record.state = NodeState::Joining;
    let request = JoinRequest {
        cluster: Some(cluster),
        record: record.clone(),
    };
    let state = join_by_seeds(&parts.transport, &seeds, &request, OTHERS_MAX, EndsBy::OwnCluster)
        .await?
        .state;
    doubts.forget_all(&state)?;
    parts.storage.forget_log_losses(|_| false)?;
    set_routes(&parts.transport, &state);
    Ok(state)
}

/// Reports to the cluster that this node has its data again, after its disk was replaced.
async fn end_return(control: Control, raft: RaftDispatcher, record: NodeRecord) {
    let is_whole = |state: &ClusterState| {
        let placed = state.shards.iter().filter(|(_, at)| at.holds(record.id));
        let mut groups = placed
            .map(|(shard, _)| GroupId::shard(*shard))
            .chain([GroupId::CONTROL]);
        let known = state.nodes.get(&record.id);
        // The node first receives older states.
        known.is_some_and(|known| known.incarnation == record.incarnation)
            && groups.all(|group| raft.is_open(group) && !raft.doubts().has(group))
    };
    while !control.state().is_some_and(|state| is_whole(&state)) {
        tokio::time::sleep(LOOK).await;
    }
    let command = Command::SetNodeState {
        node: record.id,
        incarnation: Some(record.incarnation),
        state: NodeState::Up,
    };
    let is_joining = |state: Arc<ClusterState>| {
        let known = state.nodes.get(&record.id);
        known.is_some_and(|known| known.state == NodeState::Joining)
    };
    while control.state().is_some_and(is_joining) {
        if let Err(error) = control.propose(command.clone(), SEEDS_MAX).await {
            crate::debug!(%error, "the cluster does not know yet that this node has its data again");
            tokio::time::sleep(LOOK).await;
        }
    }
    match raft.doubts().end_return() {
        Ok(()) => crate::info!("this node has got its data from the other nodes"),
        // The failure also poisons the store, which ends the node.
        Err(error) => crate::error!(%error, "the end of the return cannot be recorded"),
    }
}

/// The addresses that a starting node asks: those in its configuration, which may be gone or belong to another cluster, and those in the
/// cluster state that it knows. A node that cannot read a cluster state yet asks the nodes of its last one.
fn seeds_of(config: &NodeConfig, storage: &Storage, known: Option<&ClusterState>) -> Vec<String> {
    let mut seeds = with_others(config.cluster.join.clone(), config.node, known);
    if known.is_none() {
        let kept = kept_addresses(storage).into_iter();
        seeds.extend(kept.filter(|address| !config.cluster.join.contains(address)));
    }
    seeds
}

/// Adds the addresses of the other nodes of a cluster state.
fn with_others(mut seeds: Vec<String>, me: NodeId, known: Option<&ClusterState>) -> Vec<String> {
    let others = known.into_iter().flat_map(|state| state.nodes.values());
    for node in others.filter(|node| node.id != me && !node.state.is_gone()) {
        if !seeds.contains(&node.address) {
            seeds.push(node.address.clone());
        }
    }
    seeds
}

/// What a node needs to report to its cluster that it is there.
struct Presence {
    control: Control,
    transport: Transport,
    raft: RaftDispatcher,
    heartbeat: Duration,
    rivals: Rivals,
    /// Whether the cluster was recovered from this node. Its seeds are then nodes of the past.
    is_recovered: bool,
    seeds: Vec<String>,
    cluster: ClusterId,
    record: NodeRecord,
}

impl Presence {
    /// Reports the start of a node that the cluster knows. Reports it again whenever the control group is silent for long: the cluster
    /// may have removed the node meanwhile, and then sends it nothing more.
    ///
    /// # Errors
    /// When the cluster refuses the node.
    async fn report(&self, is_new: bool) -> anyhow::Result<!> {
        self.raft.doubts().until_may_join().await;
        if !is_new && let Err(refusal) = self.announce(EndsBy::AnyRefusal).await {
            // Members that have lost their data and belong to another cluster now must not end the node that has the data.
            if !self.is_recovered && !self.rivals.exist().await {
                return Err(refusal);
            }
            self.announce(EndsBy::OwnCluster).await?;
        }
        loop {
            self.silence().await;
            self.announce(EndsBy::OwnCluster).await?;
        }
    }

    /// Asks each node that calls this one removed whether that is true. Never returns.
    async fn watch_removal(&self, refused: &watch::Sender<Option<String>>) -> anyhow::Result<!> {
        let (fence, mut removed_by) = (self.raft.fence(), self.raft.fence().removed_by());
        let request = JoinRequest {
            cluster: Some(self.cluster),
            record: self.record.clone(),
        };
        loop {
            let address = removed_by.borrow_and_update().clone();
            if let Some(address) = address
                && let Err(error) = confirm_removal((&self.control, fence), &address, &request, refused).await
            {
                crate::debug!(address, %error, "a node has not confirmed the removal of this one");
                tokio::time::sleep(LOOK).await;
            }
            removed_by.changed().await?;
        }
    }

    /// Returns when the control group has been silent for [`SILENCE_MAX`].
    async fn silence(&self) {
        let mut since = Instant::now();
        while since.elapsed() < SILENCE_MAX {
            tokio::time::sleep(LOOK).await;
            let silent = self.raft.silent(self.record.id, self.heartbeat);
            if self.control.state().is_some() && !silent.contains(&GroupId::CONTROL.0) {
                since = Instant::now();
            }
        }
    }

    /// Reports to the cluster that this node, which is a member, has started.
    async fn announce(&self, by: EndsBy) -> anyhow::Result<()> {
        // Nodes may have joined since the start. A removed node learns of its removal only by asking one of them to admit it.
        let seeds = with_others(
            self.seeds.clone(),
            self.record.id,
            self.control.state().as_deref(),
        );
        if seeds.is_empty() {
            return self.control.rejoin(self.record.clone()).await;
        }
        let request = JoinRequest {
            cluster: Some(self.cluster),
            record: self.record.clone(),
        };
        // If all nodes have new addresses, this one may know none of them. The control group then finds it.
        let by_group = async {
            tokio::time::sleep(SEEDS_MAX).await;
            if self.control.rejoin(self.record.clone()).await.is_err() {
                // The seeds decide about a refusal.
                std::future::pending::<()>().await;
            }
        };
        tokio::select! {
            joined = join_by_seeds(&self.transport, &seeds, &request, OTHERS_MAX, by) => {
                joined.map(|reply| set_routes(&self.transport, &reply.state))
            }
            () = by_group => Ok(()),
        }
    }
}

/// Gives the transport the addresses that it does not know. It may have learned a newer one from the node itself.
fn set_routes(transport: &Transport, state: &ClusterState) {
    let present = state.nodes.values().filter(|n| !n.state.is_gone());
    for node in present.filter(|node| !transport.has_route(node.id)) {
        transport.set_route(PeerId::Node(node.id), node.address.clone());
    }
}

/// Gives the transport the address of each node whose start the cluster state records. For the others, the transport
/// may have learned a newer address from the node itself. Also tells it which nodes are in other regions.
async fn follow_routes(
    mut states: watch::Receiver<Option<Arc<ClusterState>>>,
    parts: GroupParts,
    region: RegionId,
) {
    let mut written = BTreeMap::new();
    loop {
        if let Some(state) = states.borrow_and_update().clone() {
            for node in state.nodes.values().filter(|n| !n.state.is_gone()) {
                // Also if the address is the same: the route may be one address of a seed with several.
                let start = (node.incarnation, node.address.clone());
                let before = written.insert(node.id, start.clone());
                // The transport has learned the current address of each node that answered at the start.
                let is_known = before.is_none() && parts.transport.has_route(node.id);
                if before.as_ref() != Some(&start) && !is_known {
                    parts
                        .transport
                        .set_route(PeerId::Node(node.id), node.address.clone());
                }
            }
            parts
                .transport
                .set_far(&state.outside(region).map(|node| node.id).collect());
            let has_peers = state
                .real_nodes()
                .any(|node| node.id != parts.node && !node.state.is_gone());
            let noted = parts.storage.note_replicated(has_peers);
            if let Err(error) = keep_addresses(&parts.storage, parts.node, &state).and_then(|()| Ok(noted?)) {
                // The failure also poisons the store, which ends the node.
                crate::error!(%error, "the addresses of the other nodes cannot be kept");
                return;
            }
        }
        if states.changed().await.is_err() {
            return;
        }
    }
}
