//! What a node reports about itself and its cluster: `GET /cluster`, and whether it is ready.
//!
//! Not here: the routes (gateway), calls and listings (`super`).

mod actor_notes;
mod advertised;
pub(super) mod cannot_wake;
mod layout;
#[doc(hidden)]
pub mod notes;
mod releases;
mod report;
mod stopping;
pub(super) mod switches;
mod traffic;
pub(super) mod views;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use clinch_membership::{ClusterState, NodeRecord, NodeState, ShardPlacement};
use clinch_raft::kinds;
use clinch_shard::overview::CannotWake;
use clinch_storage::GroupId;
use clinch_transport::{Class, TransportError};
use clinch_types::{CallError, Incarnation, NodeId, RouteMap, ShardId, codec, kind, planted};

pub(crate) use self::advertised::Advertised;
pub(crate) use self::releases::Releases;
pub(crate) use self::traffic::Traffic;
use super::{NodeBackend, gives_up};
use crate::driver::group_of;
use crate::health::ProblemKind;
use crate::telemetry::scrape;

/// How long the status of the cluster waits for the owners that other nodes know.
const ROUTES_MAX: Duration = Duration::from_millis(500);

/// Interval at which a node asks others what the cluster state does not say, and the timeout of the questions.
const ASK_EVERY: Duration = Duration::from_secs(1);

/// How long a call waits for the nodes that a new cluster expects.
const FORMING_MAX: Duration = Duration::from_secs(10);

const STOPPING: &str = "this node is stopping";

/// What other nodes have answered.
#[derive(Default)]
pub(crate) struct Others {
    /// Those that live. `None` as long as the control group has a majority: then the cluster state says it.
    answering: Option<BTreeSet<NodeId>>,
    /// The groups with a replica here whose leaders reach no majority.
    stuck: BTreeSet<u32>,
    cannot_wake: CannotWake,
    paused: CannotWake,
    taking_over: Vec<String>,
    troubles: clinch_actor::trouble::Report,
    unserved: BTreeSet<clinch_runner::PoolWork>,
    views: Vec<clinch_types::view::ViewStatus>,
}

impl NodeBackend {
    /// Asks the leaders of large groups whether they reach a majority, and which nodes live while the control group cannot record it.
    pub(crate) async fn watch_nodes(&self) {
        loop {
            tokio::time::sleep(ASK_EVERY).await;
            let stuck = self.stuck_now().await;
            self.others.lock().stuck = stuck;
            let state = self.control.state().filter(|_| self.is_stuck());
            let answering = match state {
                Some(state) => Some(self.answering_now(&state).await),
                None => None,
            };
            self.others.lock().answering = answering;
            // The answer depends on earlier ones, also if nobody has asked for them.
            let _noted = self.traffic.check(self);
        }
    }

    /// The groups that this node follows, and whose leaders say that they reach no majority.
    async fn stuck_now(&self) -> BTreeSet<u32> {
        let followed = self.raft.followed(self.node).into_iter();
        let asked = followed.map(|(leader, groups)| async move {
            let asked = self
                .transport
                .call(leader, Class::Control, kinds::SILENT, Bytes::new(), ASK_EVERY);
            let silent: BTreeSet<u32> = codec::decode(&asked.await.ok()?).ok()?;
            Some(&groups & &silent)
        });
        let stuck = futures_util::future::join_all(asked).await;
        stuck.into_iter().flatten().flatten().collect()
    }

    /// The groups of this node without a leader that reaches a majority.
    fn silent_groups(&self) -> BTreeSet<u32> {
        let silent = self.raft.silent(self.node, self.heartbeat).into_iter();
        silent.chain(self.others.lock().stuck.iter().copied()).collect()
    }

    async fn answering_now(&self, state: &ClusterState) -> BTreeSet<NodeId> {
        let others = state
            .nodes
            .values()
            .filter(|node| node.id != self.node && !node.state.is_gone());
        let asked = others.map(|node| async move {
            let status = self
                .transport
                .call(node.id, Class::Control, kinds::STATUS, Bytes::new(), ASK_EVERY);
            let lives = match (status.await, node.state) {
                // A process with an empty data directory names no start that the cluster knows.
                (Ok(start), NodeState::Down) => {
                    !node.is_disk_given_up()
                        && codec::decode(&start).is_ok_and(|start: Incarnation| start >= node.incarnation)
                }
                (Err(_), NodeState::Down) => false,
                // A node that refuses the question lives, too.
                (answer, _) => matches!(answer, Ok(_) | Err(TransportError::Refused { .. })),
            };
            lives.then_some(node.id)
        });
        futures_util::future::join_all(asked)
            .await
            .into_iter()
            .flatten()
            .collect()
    }

    /// Whether a node lives, as far as this one knows.
    fn lives(&self, node: &NodeRecord) -> bool {
        let answers = match &self.others.lock().answering {
            Some(nodes) => node.id == self.node || nodes.contains(&node.id),
            None => node.state != NodeState::Down,
        };
        answers && !node.state.is_gone()
    }

    /// The shards of this region without an owner: a local replica hears none that this node can call, or most of their voters do not live.
    pub(crate) fn silent(&self) -> BTreeSet<ShardId> {
        let Some(state) = self.control.state() else {
            return BTreeSet::new();
        };
        let (silent, owners) = (self.silent_groups(), self.owners.all());
        let is_unreachable = |node| self.health.is_unreachable(node) && !self.transport.is_up(node);
        let hears_none = |shard: ShardId, at: &ShardPlacement| {
            let is_cut_off = owners
                .get(&shard)
                .is_some_and(|(owner, _)| is_unreachable(*owner));
            self.would_hear_leader(shard, at) && (is_cut_off || silent.contains(&group_of(shard).0))
        };
        let region = state.nodes.get(&self.node).map(|node| node.region);
        let is_lost = |shard: ShardId, at: &ShardPlacement| {
            Some(state.region_of(shard)) == region && self.lacks_majority(&state, shard, at)
        };
        let shards = state.shards.iter().map(|(shard, at)| (*shard, at));
        let silent = shards.filter(|(shard, at)| hears_none(*shard, at) || is_lost(*shard, at));
        silent.map(|(shard, _)| shard).collect()
    }

    /// Whether this node has a replica that hears the leader of a shard, if there is one. One without a vote, or in doubt, may not.
    fn would_hear_leader(&self, shard: ShardId, at: &ShardPlacement) -> bool {
        at.votes_on(self.node) && !self.raft.doubts().has(group_of(shard))
    }

    /// Whether most voters of a shard do not live, or follow no leader.
    fn lacks_majority(&self, state: &ClusterState, shard: ShardId, at: &ShardPlacement) -> bool {
        // A replica on this node knows sooner when there is a leader again.
        let (hears, group) = (self.would_hear_leader(shard, at), group_of(shard));
        let follows = |node| match node == self.node {
            true => hears || !self.silent_groups().contains(&group.0),
            false => hears || !self.health.has_no_leader(node, group),
        };
        let is_there = |node: &&NodeId| {
            state
                .nodes
                .get(node)
                .is_some_and(|node| self.lives(node) && follows(node.id))
        };
        // The voters of a new shard are recorded a moment after it has begun to serve.
        let voters = if at.actual.is_empty() {
            &at.desired
        } else {
            &at.actual
        };
        !voters.is_empty() && voters.iter().filter(is_there).count() * 2 <= voters.len()
    }

    /// The shards of all regions that this node cannot serve.
    pub(super) fn ownerless(&self, state: &ClusterState) -> BTreeSet<ShardId> {
        let (silent, owners) = (self.silent(), self.owners.all());
        let shards = state.shards.iter().filter(|(shard, at)| {
            let is_unknown = at.votes_on(self.node) && !owners.contains_key(shard);
            let is_ownerless =
                is_unknown || silent.contains(shard) || self.lacks_majority(state, **shard, at);
            is_ownerless && !state.is_shard_given_up(**shard)
        });
        shards.map(|(shard, _)| *shard).collect()
    }

    /// The metrics that say how this node sees its cluster now, in the text format.
    pub(crate) fn gauges(&self) -> String {
        let mut text = scrape::gauge(scrape::READY, self.traffic.check(self).is_ok().into());
        let (problems, volume) = (self.health.problems(self.node), self.health.disk.volume());
        let has = |(kind, label)| (label, problems.iter().any(|problem| problem.kind == kind).into());
        text += &scrape::gauges(
            scrape::NODE_PROBLEM,
            "kind",
            ProblemKind::ALL.into_iter().map(has),
        );
        text += &scrape::gauge(scrape::DISK_FREE, volume.free as usize);
        text += &scrape::gauge(scrape::DISK_SIZE, volume.size as usize);
        text += &views::gauges(&self.views.statuses());
        let (runners, hosted) = self.runners.load();
        text += &scrape::gauge(scrape::RUNNERS, runners);
        text += &scrape::gauge(scrape::HOSTED_ACTORS, hosted);
        text += &scrape::of_unserved(&self.runners.unserved());
        let (calls, runners) = (&self.overview.dispatcher.calls, self.runners.list(None));
        let rust = self.registry.types().map(|kind| -> &str { kind.name() });
        let hosted = runners
            .iter()
            .flat_map(|runner| &runner.names)
            .map(String::as_str);
        text += &scrape::of_actors(&calls.totals(), &calls.troubles.by_type(rust.chain(hosted)));
        let ends = self
            .access
            .ends
            .lock()
            .each()
            .map(|(name, end)| (name, end.0 / 1000));
        text += &scrape::gauges(scrape::CERTIFICATE_END, "certificate", ends);
        if let Some(state) = self.control.state() {
            let nodes = state.nodes.values().filter(|node| !node.state.is_gone());
            text += &scrape::gauge(scrape::NODES, nodes.clone().count());
            text += &scrape::gauge(scrape::NODES_DOWN, nodes.filter(|node| !self.lives(node)).count());
            let shards = state
                .shards
                .keys()
                .filter(|shard| !state.is_shard_given_up(**shard));
            text += &scrape::gauge(scrape::SHARDS, shards.count());
            text += &scrape::gauge(scrape::SHARDS_WITHOUT_OWNER, self.ownerless(&state).len());
            text += &scrape::gauge(scrape::QUIET, state.resumed().is_none().into());
            let seconds = state.last_backup.map_or(0, |at| at.0 / 1000);
            text += &scrape::gauge(scrape::LAST_BACKUP, seconds as usize);
            text += &scrape::gauge(
                scrape::AUTOMATIC_BACKUPS,
                super::backup::setting::seen(self, &state).is_some().into(),
            );
        }
        text
    }

    /// Learns who owns the shards without a local replica, from nodes that have one.
    pub(crate) async fn learn_owners(&self) {
        let Some(state) = self.control.state() else { return };
        let answers = |node: &NodeId| {
            let is_there = state.nodes.get(node).is_some_and(|node| self.lives(node));
            is_there && (self.transport.is_up(*node) || !self.transport.is_far(*node))
        };
        let elsewhere = state.shards.values().filter(|at| !at.holds(self.node));
        let asked = elsewhere.filter_map(|at| {
            let mut replicas = std::iter::once(&at.leader).chain(&at.actual);
            replicas.find(|node| answers(node)).copied()
        });
        let asked: BTreeSet<NodeId> = asked.collect();
        let routes = asked.into_iter().map(|node| async move {
            let asked = self
                .transport
                .call(node, Class::Control, kind::ROUTES, Bytes::new(), ROUTES_MAX);
            codec::decode::<RouteMap>(&asked.await.ok()?).ok()
        });
        for map in futures_util::future::join_all(routes).await.into_iter().flatten() {
            for (shard, route) in map.shards {
                let is_here = state.shards.get(&shard).is_none_or(|at| at.holds(self.node));
                if let Some(owner) = route.owner.filter(|_| !is_here) {
                    self.router.learn_owner(shard, owner);
                }
            }
        }
    }

    /// Whether the control group has no majority. Then it cannot record nodes as down.
    fn is_stuck(&self) -> bool {
        self.silent_groups().contains(&GroupId::CONTROL.0)
    }

    /// What a node without the cluster state waits for.
    pub(crate) fn lacks_state(&self) -> String {
        format!(
            "this node is not part of a cluster yet: it waits for the cluster state. If this lasts, check that most nodes run, and that \
             they can reach this one at {} (UDP; the setting `advertise`)",
            self.advertised.address
        )
    }

    /// Adds the problems of this node that may be the cause of another one.
    pub(crate) fn with_causes(&self, problem: String) -> String {
        let causes = [self.raft.doubts().explanation(), self.advertised.problem()];
        causes
            .iter()
            .flatten()
            .fold(problem, |text, cause| format!("{text}; {cause}"))
    }

    /// The cluster state, or the reason why this node does not take part in its cluster.
    fn check_running(&self) -> Result<Arc<ClusterState>, String> {
        if let Some(reason) = &*self.store_failed.borrow() {
            return Err(gives_up(reason));
        }
        if self.leaving.is_me() || self.traffic.is_stopping() {
            return Err(STOPPING.into());
        }
        self.health.check_ready()?;
        // With an older state, the gateway refuses requests.
        self.tokens.state().ok_or_else(|| self.lacks_state())
    }

    /// Lets a call wait for a new cluster, but not for its whole timeout.
    pub(crate) async fn until_formed(&self, timeout: Duration) -> Result<(), CallError> {
        if self.is_formed.load(Ordering::Relaxed) {
            return Ok(());
        }
        let mut states = self.control.watch();
        let is_decided = |state: &Arc<ClusterState>| {
            state.layouts.is_served() && (state.is_placed() || state.restore.is_some())
        };
        let placed = states.wait_for(|state| state.as_ref().is_some_and(is_decided));
        // Boxed, or the future of every call would have room for it.
        drop(Box::pin(tokio::time::timeout(timeout.min(FORMING_MAX), placed)).await);
        let reason = match self.control.state() {
            Some(state) if let Some(reason) = layout::unserved(self, &state) => reason,
            Some(state) if let Some(progress) = state.restore_progress() => progress,
            Some(state) if state.is_placed() => {
                self.is_formed.store(true, Ordering::Relaxed);
                return Ok(());
            }
            Some(state) => format!(
                "{}. Start the other nodes (`cluster.expect-nodes`)",
                not_placed(&state)
            ),
            None => self.lacks_state(),
        };
        let shard = ShardId(0);
        Err(CallError::Unavailable { shard, reason })
    }

    /// Fails unless this node can serve every shard, and its replicas of shards can confirm writes.
    pub(crate) fn check_own_replicas(&self) -> Result<(), String> {
        self.check_ready()
            .and_then(|()| self.health.check_tasks())
            .and_then(|()| self.check_caught_up())
            .map_err(|problem| self.with_causes(problem))
    }

    /// Fails while a replica of this node cannot confirm a write. Stopping another node would then stop its shard.
    fn check_caught_up(&self) -> Result<(), String> {
        let state = self.check_running()?;
        // If all disks are full, reads must go on.
        let is_needed = self.health.unwritable().is_empty() && self.health.reaches_a_peer();
        for (shard, _) in state.shards.iter().filter(|(_, at)| at.votes_on(self.node)) {
            if is_needed && self.health.takes_no_writes() {
                return Err(format!(
                    "this node cannot confirm writes of shard {shard}: its disk or its log is full"
                ));
            }
            if !self.raft.keeps_up(group_of(*shard)) {
                return Err(format!(
                    "this node's replica of shard {shard} has not caught up yet"
                ));
            }
        }
        Ok(())
    }

    /// The reason why this node cannot serve every shard, as the error.
    pub(crate) fn check_ready(&self) -> Result<(), String> {
        let state = self.check_running()?;
        if let Some(reason) = layout::unserved(self, &state).or_else(|| state.restore_progress()) {
            return Err(reason);
        }
        if !state.is_placed() {
            return Err(not_placed(&state));
        }
        if !self.control.is_formed(&state) {
            return Err("not all nodes have joined the control group yet".into());
        }
        let owners = self.owners.all();
        // This node learns the owner of a shard without a local replica only with the first call to it.
        let orphans: Vec<String> = state
            .shards
            .iter()
            .filter(|(_, p)| planted!("ready-wants-all") || p.votes_on(self.node))
            .map(|(shard, _)| shard)
            .filter(|shard| !owners.contains_key(shard) || !self.raft.has_had_leader(group_of(**shard)))
            .map(ToString::to_string)
            .collect();
        if !orphans.is_empty() {
            return Err(format!("no owner is known for shards {}", orphans.join(", ")));
        }
        let has_others = state
            .nodes
            .values()
            .any(|node| node.id != self.node && !node.state.is_gone());
        if has_others
            && self
                .others
                .lock()
                .answering
                .as_ref()
                .is_some_and(BTreeSet::is_empty)
        {
            return Err("no other node of the cluster answers".into());
        }
        let votes = state.shards.values().any(|at| at.votes_on(self.node));
        if !votes && !self.raft.has_had_leader(GroupId::CONTROL) && !self.health.reaches_a_peer() {
            return Err("no other node of the cluster has answered yet".into());
        }
        // An owner that has failed stays recorded until the next one takes over.
        let silent = self.silent();
        let lost: Vec<String> = state
            .shards
            .keys()
            .filter(|s| silent.contains(s))
            .map(ToString::to_string)
            .collect();
        if lost.is_empty() {
            Ok(())
        } else {
            Err(format!(
                "shards {} have no owner: no majority of their replicas can be reached",
                lost.join(", ")
            ))
        }
    }
}

fn not_placed(state: &ClusterState) -> String {
    let (have, want) = (state.placeable().count(), state.settings.expect_nodes);
    format!("the shards are not placed yet: {have} of {want} nodes that can have shards are up")
}
