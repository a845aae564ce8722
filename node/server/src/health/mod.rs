//! The health of this node and of its peers: disks, clocks and links. The nodes of a region ask each other once a second.
//!
//! Invariant: nothing here waits for the disk or needs the control group, because those may be what is broken.
//! Not here: handing shards over (`replicas::step_aside`), showing problems (`api::status`).

mod clock;
mod freshness;
mod peers;
mod problem;
mod replicas;
mod room;
mod shards;
mod usage;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use clinch_membership::ClusterState;
use clinch_raft::{GroupParts, Heard, RaftDispatcher, kinds};
use clinch_storage::{DiskCondition, GroupId, Space, Storage, Verification};
use clinch_transport::{Class, Inbound, Transport};
use clinch_types::{Clock as _, ClusterId, NodeId};
use futures_util::future::join_all;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::Instant;

pub(crate) use self::clock::AgreedClock;
use self::clock::{Sample, TOLERANCE};
use self::freshness::{Freshness, Standing};
use self::peers::{Answer, Peers, Report};
pub(crate) use self::peers::{Shortage, Start};
pub(crate) use self::problem::{Problem, ProblemKind};
use self::replicas::Lasting;
pub(crate) use self::room::ShardRoom;
pub(crate) use self::shards::Progress;
use self::shards::ShardTasks;
use self::usage::Usage;

/// Interval between two rounds of questions, and their timeout.
const ROUND: Duration = Duration::from_secs(1);
/// A node that runs has asked within this time. It is shorter than a roll call, so a node that was killed before one does not count.
const ASKS_WITHIN: Duration = Duration::from_millis(1800);
/// The interval until the clock is checked. No shard is served before.
const FIRST_ROUNDS: Duration = Duration::from_millis(50);
/// How long the status of the cluster waits for nodes of other regions.
const FAR_MAX: Duration = Duration::from_millis(500);
/// A disk or a reader of the log that takes longer for a write counts as stalled.
const STALLED_AFTER: Duration = Duration::from_secs(5);
/// A disk that has stalled for this time may also have blocked the hand-overs, because the task of a shard waits for a read.
const WITHDRAWS_AFTER: Duration = Duration::from_secs(7);

type States = watch::Receiver<Option<Arc<ClusterState>>>;

/// See the module.
pub(crate) struct Health {
    me: NodeId,
    pub(crate) clock: Arc<AgreedClock>,
    pub(crate) disk: Arc<DiskCondition>,
    verification: Verification,
    pub(crate) usage: Usage,
    pub(crate) freshness: Freshness,
    pub(crate) tasks: ShardTasks,
    /// The latest start of this node that another one has reported.
    pub(crate) reported_start: watch::Sender<Option<Start>>,
    peers: Mutex<Peers>,
    asked_by: Heard,
    is_a_peer_full: AtomicBool,
    has_withdrawn: AtomicBool,
    /// Whether all replicas have had and applied their logs once since the start.
    has_caught_up: AtomicBool,
    full_log: Mutex<Lasting>,
    stays_behind: Mutex<Lasting>,
    /// The problems of this node in the last round.
    problems: Mutex<Vec<Problem>>,
}

impl Health {
    pub(crate) fn new(me: NodeId, clock: Arc<AgreedClock>, storage: &Storage) -> Arc<Self> {
        let (usage, peers, is_a_peer_full, has_withdrawn, problems) = Default::default();
        Arc::new(Self {
            me,
            clock,
            disk: storage.condition().clone(),
            verification: Verification::of(storage),
            usage,
            freshness: Freshness::default(),
            tasks: ShardTasks::default(),
            reported_start: watch::Sender::default(),
            peers,
            asked_by: Heard::default(),
            is_a_peer_full,
            has_withdrawn,
            has_caught_up: false.into(),
            full_log: Mutex::default(),
            stays_behind: Mutex::default(),
            problems,
        })
    }

    /// The problems of a node, as far as they are known here.
    pub(crate) fn problems(&self, node: NodeId) -> Vec<Problem> {
        if node == self.me {
            let mut problems = self.problems.lock().clone();
            problems.extend(self.is_unverified().then(|| Problem::verifying(node)));
            return problems;
        }
        self.peers
            .lock()
            .report(node)
            .map(|report| report.problems.clone())
            .unwrap_or_default()
    }

    /// What the disk of a node lacks to take a copy over, as far as that is known here.
    pub(crate) fn shortage(&self, node: NodeId) -> Option<Shortage> {
        if node != self.me {
            return self.peers.lock().report(node)?.shortage;
        }
        let (free, needed) = (self.disk.volume().free, self.disk.free_for_rewrite());
        (free < needed).then_some(Shortage { free, needed })
    }

    /// Whether this node still verifies its state store.
    pub(crate) fn is_unverified(&self) -> bool {
        !self.verification.has_passed()
    }

    /// Whether a node votes, but cannot serve before it has verified its state store.
    pub(crate) fn is_verifying(&self, node: NodeId) -> bool {
        let mut problems = self.problems(node).into_iter();
        problems.any(|problem| problem.kind == ProblemKind::Verifying)
    }

    /// Whether a shard would pause for long if another node took it over now, because that node has just started.
    pub(crate) fn is_starting(&self, node: NodeId) -> bool {
        let applies = |report: &Report| report.applying.is_some();
        self.is_verifying(node) || self.peers.lock().report(node).is_some_and(applies)
    }

    /// Whether a node should own no shards.
    pub(crate) fn steps_aside(&self, node: NodeId) -> bool {
        let standing = match node == self.me {
            true => self.freshness.own(),
            false => self.peers.lock().report(node).and_then(|report| report.standing),
        };
        standing == Some(Standing::Unconfirmed)
            || self.problems(node).iter().any(|problem| problem.steps_aside)
    }

    /// Whether a node of this region answers, and may own shards.
    pub(crate) fn is_healthy(&self, node: NodeId) -> bool {
        !self.steps_aside(node) && self.peers.lock().reached().any(|(reached, _)| reached == node)
    }

    /// The other nodes that answer, but whose replicas cannot confirm a write.
    pub(crate) fn unwritable(&self) -> Vec<NodeId> {
        let peers = self.peers.lock();
        let asked = peers.answers.keys().copied();
        asked
            .filter(|node| peers.report(*node).is_some_and(|report| report.takes_no_writes))
            .collect()
    }

    /// The nodes that reach this one, whether or not it reaches them.
    pub(crate) fn asking(&self) -> BTreeSet<NodeId> {
        self.asked_by.all_within(ASKS_WITHIN)
    }

    /// Whether a node is known to run, even if it does not answer this one.
    pub(crate) fn runs(&self, node: NodeId) -> bool {
        node == self.me || self.asked_by.within(node, ASKS_WITHIN) || self.peers.lock().is_link_broken(node)
    }

    /// Whether a node was asked, and has not answered for some seconds.
    pub(crate) fn is_unreachable(&self, node: NodeId) -> bool {
        let peers = self.peers.lock();
        peers.failed.contains(&node) && peers.answer(node).is_none()
    }

    /// Whether another node has reported that its replica of a group follows no leader.
    pub(crate) fn has_no_leader(&self, node: NodeId, group: GroupId) -> bool {
        self.peers
            .lock()
            .report(node)
            .is_some_and(|report| report.silent.contains(&group.0))
    }

    /// Whether the region has enough nodes to outvote one wrong clock.
    pub(crate) fn has_three_clocks(&self) -> bool {
        self.peers.lock().near.len() >= 2
    }

    pub(crate) fn reaches_a_peer(&self) -> bool {
        self.peers.lock().reached().next().is_some()
    }

    /// Why other gateways should get the traffic. All disks may be full at once, and reads must go on then.
    pub(crate) fn check_ready(&self) -> Result<(), String> {
        let problems = self.problems.lock();
        let worst = problems
            .iter()
            .find(|problem| problem.steps_aside && problem.kind != ProblemKind::DiskFull);
        worst.map_or(Ok(()), |problem| Err(problem.to_string()))
    }

    /// Fails if the task of a shard is stuck on this node. The error names no actor, because probes need no token.
    pub(crate) fn check_tasks(&self) -> Result<(), String> {
        self.stuck_shard(self.me)
            .map_or(Ok(()), |problem| Err(problem.found))
    }

    /// Whether a node with a lower id has a stuck shard. Code that blocks all nodes must not take all gateways from the other shards.
    pub(crate) fn is_earlier_node_stuck(&self) -> bool {
        let near = self.peers.lock().near.clone();
        near.into_iter()
            .any(|node| node < self.me && self.stuck_shard(node).is_some())
    }

    fn stuck_shard(&self, node: NodeId) -> Option<Problem> {
        let mut problems = self.problems(node).into_iter();
        problems.find(|problem| problem.kind == ProblemKind::ShardStuck)
    }

    pub(crate) fn is_disk_stalled(&self) -> bool {
        self.disk.stalled() >= STALLED_AFTER
    }

    /// Whether this node leaves its shards to healthy nodes without a hand-over, and passes no calls to its replicas.
    pub(crate) fn has_withdrawn(&self) -> bool {
        self.has_withdrawn.load(Ordering::Relaxed)
    }

    fn is_full(&self) -> bool {
        self.disk.space() >= Space::Low
    }

    /// Answers `kinds::HEALTH`.
    pub(crate) fn answer(
        &self,
        inbound: Inbound,
        state: Option<&ClusterState>,
        raft: Option<&RaftDispatcher>,
        heartbeat: Duration,
    ) {
        if let Some(node) = inbound.from.node() {
            self.asked_by.note(node);
        }
        let behind = state
            .zip(raft)
            .map_or(vec![GroupId::CONTROL], |(state, raft)| self.behind(state, raft));
        let reaches = self.peers.lock().reached().map(|(node, _)| node).collect();
        let report = Report {
            system_ms: self.clock.system_ms(),
            agreed_ms: self.clock.is_decided().then(|| self.clock.wall().0.cast_signed()),
            has_gone_back: self.clock.has_gone_back(),
            is_full: self.is_full(),
            shortage: self.shortage(self.me),
            takes_no_writes: self.takes_no_writes(),
            behind: behind.first().map(|group| group.0),
            applying: state
                .zip(raft)
                .and_then(|(state, raft)| self.applying(state, raft))
                .map(|group| group.0),
            silent: raft
                .map(|raft| raft.silent(self.me, heartbeat))
                .unwrap_or_default(),
            your_start: inbound
                .from
                .node()
                .and_then(|node| state?.nodes.get(&node))
                .map(Start::of),
            reaches,
            problems: self.problems(self.me),
            usage: self.usage.owned(),
            standing: self.freshness.own(),
        };
        if let Ok(bytes) = serde_json::to_vec(&report) {
            inbound.respond(bytes.into());
        }
    }

    /// Asks the nodes of this region, for as long as the node runs.
    pub(crate) async fn watch(self: Arc<Self>, states: States, parts: GroupParts) {
        let transport = &parts.transport;
        loop {
            let (begun, state) = (Instant::now(), states.borrow().clone());
            if let Some((state, me)) = state
                .as_ref()
                .and_then(|state| Some((state, state.nodes.get(&self.me)?)))
            {
                let near = state
                    .real_nodes()
                    .filter(|node| node.region == me.region && node.id != me.id && !node.state.is_gone());
                let near: Vec<NodeId> = near.map(|node| node.id).collect();
                self.peers.lock().near = near.iter().copied().collect();
                // The control leader replaces the replicas of all regions.
                let leads = parts.dispatcher.leads(GroupId::CONTROL) && self.clock.is_checked();
                let far = state
                    .outside(me.region)
                    .filter(|node| leads && node.state.is_reachable());
                let asked = Vec::from_iter(far.map(|node| node.id).chain(near));
                join_all(
                    asked
                        .into_iter()
                        .map(|node| self.ask(transport, state.cluster, node, ROUND)),
                )
                .await;
                self.compare_clocks(true);
                self.find_problems(self.replica_problem(state, &parts));
            }
            tokio::time::sleep_until(
                begun
                    + if self.clock.is_checked() {
                        ROUND
                    } else {
                        FIRST_ROUNDS
                    },
            )
            .await;
        }
    }

    /// Asks the nodes of other regions once, for the status of the cluster.
    pub(crate) async fn ask_far(&self, state: Option<&ClusterState>, transport: &Transport) {
        let Some(state) = state else { return };
        let nodes = state.real_nodes().filter(|node| node.state.is_reachable());
        let is_due = |node: &NodeId| transport.is_far(*node) && self.peers.lock().answer(*node).is_none();
        let far: Vec<NodeId> = nodes.map(|node| node.id).filter(is_due).collect();
        join_all(
            far.into_iter()
                .map(|node| self.ask(transport, state.cluster, node, FAR_MAX)),
        )
        .await;
    }

    /// Asks a node for its health now.
    pub(crate) async fn ask(
        &self,
        transport: &Transport,
        cluster: ClusterId,
        node: NodeId,
        timeout: Duration,
    ) {
        let body = Bytes::copy_from_slice(&cluster.0.to_le_bytes());
        let asked = self.clock.uptime();
        let answer = transport.call(node, Class::Control, kinds::HEALTH, body, timeout);
        let Ok(Ok(mut report)) = answer.await.map(|bytes| serde_json::from_slice::<Report>(&bytes)) else {
            self.peers.lock().failed.insert(node);
            return;
        };
        self.peers.lock().failed.remove(&node);
        let took = self.clock.uptime() - asked;
        let offset = |wall: i64| wall.saturating_sub(asked + took / 2);
        // This process may have been paused meanwhile.
        let clock = (took <= ROUND.as_millis() as i64).then(|| Sample {
            system: offset(report.system_ms),
            agreed: report.agreed_ms.map(offset),
            has_gone_back: report.has_gone_back,
        });
        if let Some(start) = report.your_start.take() {
            self.reported_start.send_if_modified(|known| {
                let is_later = known
                    .as_ref()
                    .is_none_or(|known| known.incarnation < start.incarnation);
                if is_later {
                    *known = Some(start);
                }
                is_later
            });
        }
        let is_near = self.peers.lock().near.contains(&node);
        if is_near {
            self.freshness.learn(report.standing);
            self.usage.learn(std::mem::take(&mut report.usage));
            self.is_a_peer_full.fetch_or(report.is_full, Ordering::Relaxed);
        }
        self.peers.lock().answers.insert(
            node,
            Answer {
                at: Instant::now(),
                report,
                clock,
            },
        );
        if is_near {
            self.compare_clocks(false);
        }
    }

    fn compare_clocks(&self, is_complete: bool) {
        let peers = self.peers.lock();
        let samples: Vec<Sample> = peers.reached().filter_map(|(_, answer)| answer.clock).collect();
        if peers.near.is_empty() {
            return self.clock.trust();
        }
        self.clock.compare(&samples, peers.near.len() + 1, is_complete);
    }

    fn find_problems(&self, of_replicas: Option<Problem>) {
        let (me, mut found) = (self.me, Vec::new());
        let near = self.peers.lock().near.clone();
        let withdraws =
            self.disk.stalled() >= WITHDRAWS_AFTER && near.into_iter().any(|node| self.is_healthy(node));
        self.has_withdrawn.store(withdraws, Ordering::Relaxed);
        if self.is_disk_stalled() {
            found.push(Problem::disk_stalled(me, self.disk.stalled()));
        }
        // A stalled disk is the better explanation.
        found.extend(
            self.tasks
                .problems(me)
                .into_iter()
                .filter(|_| !self.is_disk_stalled()),
        );
        let log_stalled = crate::telemetry::log::stalled();
        if log_stalled >= STALLED_AFTER {
            found.push(Problem::log_stalled(me, log_stalled));
        }
        if self.is_full() {
            found.push(Problem::disk_full(
                me,
                self.disk.volume().free,
                self.disk.reserve(),
            ));
        }
        let mut peers = self.peers.lock();
        let is_a_peer_full = peers.reached().any(|(_, answer)| answer.report.is_full);
        self.is_a_peer_full.store(is_a_peer_full, Ordering::Relaxed);
        if !self.clock.uncertainty().is_zero() {
            found.push(Problem::clocks_undecided(me, self.clock.uncertainty()));
        } else if let Some(agreed) = self
            .clock
            .offset()
            .filter(|_| self.clock.ahead().unsigned_abs() > TOLERANCE)
        {
            let clocks = peers.reached().filter_map(|(_, answer)| answer.clock);
            let agreeing = clocks
                .filter(|clock| clock.system.abs_diff(agreed) <= TOLERANCE)
                .count();
            // Otherwise most nodes could step aside.
            let steps_aside = agreeing * 2 > peers.near.len() + 1;
            found.push(Problem {
                steps_aside,
                ..Problem::clock_skew(me, self.clock.ahead())
            });
        }
        let (broken, steps_aside) = peers.broken_links();
        if !broken.is_empty() {
            found.push(Problem {
                steps_aside,
                ..Problem::broken_link(me, &broken)
            });
        }
        drop(peers);
        found.extend(of_replicas);
        let before = std::mem::replace(&mut *self.problems.lock(), found.clone());
        let lacks = |all: &[Problem], one: &Problem| all.iter().all(|other| other.kind != one.kind);
        for new in found.iter().filter(|problem| lacks(&before, problem)) {
            crate::warn!("{new}");
        }
        for old in before.iter().filter(|problem| lacks(&found, problem)) {
            crate::info!("this problem has ended: {}", old.found);
        }
    }
}
