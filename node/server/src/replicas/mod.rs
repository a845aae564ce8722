//! The replicas of one node: opens them as the cluster state asks, updates the routes, and hands shards to their
//! preferred leaders.
//!
//! Not here: the task of one shard (`driver`), the placement of shards (`membership`), the hand-over at a stop
//! (`node::shutdown`).

pub(crate) mod backup;
pub(crate) mod checkpoint;
pub(crate) mod copies;
mod members;
pub(crate) mod purge;
pub(crate) mod recovery;
mod reopen;
mod restarted;
pub(crate) mod rewrite;
mod scrub;
pub(crate) mod sizes;
mod split;
mod step_aside;
pub(crate) mod unopened;
mod usage;
pub(crate) mod views;

use std::collections::{BTreeMap, BTreeSet};
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use clinch_actor::{Caller, Registry};
use clinch_client::Router;
use clinch_membership::joins::Joins;
use clinch_membership::{ClusterState, Command, NodeRecord, NodeState};
use clinch_raft::{Group, GroupParts, open_group};
use clinch_seams::{NodeRng, Tasks};
use clinch_shard::{Context, CrashNotes, EventHub, RemovedNamespaces, Replicas, Watchdog};
use clinch_transport::Transport;
use clinch_types::{Clock, NodeId, ShardId, fp, planted};
use futures_util::future::try_select;
use openraft::async_runtime::WatchReceiver;
use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot, watch};

use crate::config::NodeConfig;
use crate::control::Control;
use crate::driver::{
    CopyTimes, Occasion, Owners, ShardContext, ShardEnds, ShardMsg, ShardTask, Suspensions, group_of,
};
use crate::health::ShardRoom;
use crate::memory::NodeMemory;
use crate::rpc::Dispatcher;
use reopen::{Reopen, Replica};
use unopened::{Unopened, keeps};

/// Interval at which a node checks whether its shards have their preferred leaders.
const BALANCE: Duration = Duration::from_secs(1);
/// Maximum number of shards handed over per interval. Each hand-over pauses the actors of the shard for a moment.
const HAND_OFFS: usize = 2;
/// Maximum number of log entries that the next leader may lack.
const LAG_MAX: u64 = 16;

/// The parts of a node that its shards need.
pub(crate) struct LocalReplicas {
    pub(crate) unopened: Unopened,
    pub(crate) config: Arc<NodeConfig>,
    pub(crate) parts: GroupParts,
    pub(crate) registry: Registry,
    pub(crate) caller: Arc<dyn Caller>,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) suspensions: Suspensions,
    /// The setting `raft.leases`.
    pub(crate) trusts_leases: bool,
    pub(crate) rng: Arc<NodeRng>,
    pub(crate) events: Arc<EventHub>,
    pub(crate) tasks: Tasks,
    pub(crate) dispatcher: Arc<Dispatcher>,
    pub(crate) router: Router,
    pub(crate) control: Control,
    pub(crate) owners: Owners,
    pub(crate) groups: Arc<Mutex<BTreeMap<ShardId, Group>>>,
    /// Held while a replica is opened, and while none may be.
    pub(crate) opening: tokio::sync::Mutex<()>,
    pub(crate) fatal: watch::Sender<Option<String>>,
    pub(crate) map_version: Arc<AtomicU64>,
    pub(crate) threads: Watchdog,
    pub(crate) memory: Arc<NodeMemory>,
    pub(crate) copy_times: CopyTimes,
    /// Bytes per second that the scrub reads at most.
    pub(crate) scrub_rate: u64,
}

impl LocalReplicas {
    /// Starts the tasks that follow the cluster state. They run until the node stops.
    pub(crate) fn start(self) {
        let replicas = Arc::new(self);
        replicas.dispatcher.put_copies(Arc::<Self>::downgrade(&replicas));
        replicas.spawn(|this| async move { this.follow_cluster_state().await });
        replicas.spawn(|this| async move { this.split().await });
        replicas.spawn(|this| async move { this.count_sizes().await });
        replicas.spawn(|this| async move { this.adjust_members().await });
        replicas.spawn(Self::keep_copies);
        replicas.spawn(|this| async move { this.balance().await });
        replicas.spawn(step_aside::run);
        replicas.spawn(scrub::run);
        replicas.spawn(usage::run);
        replicas.spawn(restarted::run);
        let requests = replicas.dispatcher.recovery_requests();
        replicas.spawn(|this| async move { recovery::serve(&this, requests).await });
    }

    fn spawn<F: Future<Output = ()> + Send + 'static>(self: &Arc<Self>, task: impl FnOnce(Arc<Self>) -> F) {
        self.tasks.spawn_until_stop(task(self.clone()));
    }

    /// Opens replicas as the cluster state asks, and updates the routes of the router.
    async fn follow_cluster_state(&self) {
        let mut states = self.control.watch();
        let mut owners = self.owners.changes();
        let (mut freed, mut is_first) = (self.unopened.freed(), true);
        let freshness = &self.dispatcher.health.freshness;
        let (mut confirmed, mut waiting) = (freshness.changes(), BTreeSet::new());
        loop {
            let state = states.borrow_and_update().clone();
            owners.mark_unchanged();
            freed.mark_unchanged();
            if let Some(state) = state {
                let mine: Vec<ShardId> = state
                    .shards
                    .iter()
                    .filter(|(_, p)| keeps(p, self.config.node))
                    .map(|(id, _)| *id)
                    .collect();
                self.close_others(&mine);
                let usage = &self.dispatcher.health.usage;
                usage.follow(&state);
                usage.set_owned(
                    mine.iter()
                        .copied()
                        .filter(|id| self.owners.of(*id) == Some(self.config.node))
                        .collect(),
                );
                if std::mem::take(&mut is_first) {
                    self.unopened.clear_others();
                }
                let mut are_open = state.is_placed();
                for &id in &mine {
                    let _opening = self.opening.lock().await;
                    if self.groups.lock().contains_key(&id) {
                        continue;
                    }
                    if !self.unopened.may_open(id) {
                        are_open = false;
                        continue;
                    }
                    if let Err(error) = self.open(id, &state).await {
                        crate::error!(shard = %id, %error, "a replica cannot be opened");
                        are_open = false;
                    } else if !may_serve(&state, id) {
                        waiting.insert(id);
                    }
                }
                metrics::gauge!(REPLICAS).set(state.shards_on(self.config.node).count() as f64);
                self.map_version.store(state.version, Ordering::Relaxed);
                let mut homes = state.homes();
                let (me, start) = (self.config.node, self.dispatcher.incarnation());
                homes.copies.may_be_old = !freshness.follow(&state, me, start);
                // The cluster has recorded this start, so the state is not older than it.
                let is_recorded = state.nodes.get(&me).is_some_and(|me| me.incarnation == start);
                let placed = (are_open && is_recorded).then(|| mine.into_iter().map(group_of).collect());
                self.parts.dispatcher.doubts().note_placed(placed);
                if state.layouts.is_served() {
                    self.router.set_maps(state.route_map(&self.owners.all()), homes);
                }
                for id in waiting.extract_if(.., |id| may_serve(&state, *id)) {
                    if let Some(shard) = self.dispatcher.shard(id) {
                        // An error means that the replica is being closed.
                        let _closed = shard.tx.send(ShardMsg::MayServe).await;
                    }
                }
            }
            let (freed, confirmed) = (pin!(freed.changed()), pin!(confirmed.changed()));
            tokio::select! {
                changed = states.changed() => if changed.is_err() { return },
                changed = owners.changed() => if changed.is_err() { return },
                changed = try_select(freed, confirmed) => if changed.is_err() { return },
            }
        }
    }

    /// Closes the replicas of shards that other nodes have taken over.
    fn close_others(&self, mine: &[ShardId]) {
        let mut groups = self.groups.lock();
        for (id, _) in groups.extract_if(.., |id, _| !mine.contains(id)) {
            crate::info!(shard = %id, "this node has no replica of a shard any more");
            self.unopened.begin(id);
            // The task of the shard ends with its last handle.
            self.dispatcher.remove_shard(id);
        }
    }

    /// Closes a replica if it is open, and opens none until this work has ended.
    pub(crate) async fn while_closed<T>(&self, id: ShardId, work: impl Future<Output = T>) -> T {
        let _opening = self.opening.lock().await;
        if self.groups.lock().remove(&id).is_some() {
            self.unopened.begin(id);
            self.dispatcher.remove_shard(id);
        }
        while self.parts.dispatcher.is_open(group_of(id)) {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        work.await
    }

    async fn open(&self, id: ShardId, state: &Arc<ClusterState>) -> anyhow::Result<()> {
        fp!("shards.before_open");
        let group = open_group(&self.parts, group_of(id), self.unopened.take_span(id)).await?;
        let (ended_tx, ended) = mpsc::channel(1024);
        let (asked_tx, asked) = mpsc::channel(1024);
        let crash_notes = crash_notes_of(group.clone());
        let (router, transport) = (self.router.clone(), self.parts.transport.clone());
        let regions = self.router.clone();

        let (node, restore) = (self.config.node, self.control.watch());
        let shard = Context {
            id,
            cluster: if planted!("restore-old-grants") {
                state.cluster
            } else {
                state.origin()
            },
            own_cluster: state.cluster,
            node,
            region: self.config.region,
            proposer: self.config.proposer.clone(),
            expose_errors: self.config.expose_errors,
            reader: group.reader.clone(),
            log: clinch_storage::LogReader::new(&self.parts.storage, group.id),
            registry: self.registry.clone(),
            caller: self.caller.clone(),
            clock: self.clock.clone(),
            rng: self.rng.clone(),
            events: self.events.clone(),
            tasks: self.tasks.clone(),
            ended: ended_tx,
            asked: asked_tx,
            thread: self.threads.enter(crash_notes.clone()),
            crash_notes,
            troubles: self.dispatcher.calls.troubles.clone(),
            regions: Box::new(move || regions.maps().1),
            removed_namespaces: removed_namespaces(&self.control),
            has_newest_layout: has_newest_layout(&self.control),
            resumed: Box::new(move || restore.borrow().as_deref().and_then(ClusterState::resumed)),
            replicas: Box::new(move || replicas_of(id, node, &router, &transport)),
            room: ShardRoom::new(id, &self.dispatcher.health, self.control.watch()),
            memory: self.memory.clone(),
            turns: AtomicU64::new(1),
            take_overs: AtomicU64::new(0),
        };
        let busy = shard.thread.times.busy();
        let shard = Arc::new(shard);
        let context = ShardContext {
            progress: self.dispatcher.health.tasks.watch(shard.clone()),
            shard,
            config: self.config.clone(),
            transport: self.parts.transport.clone(),
            disk: self.parts.storage.condition().clone(),
            clock: self.dispatcher.health.clock.clone(),
            suspensions: self.suspensions.clone(),
            trusts_leases: self.trusts_leases,
            copy_times: self.copy_times.clone(),
            calls: self.dispatcher.calls.clone(),
            router: self.router.clone(),
            fatal: self.fatal.clone(),
            map_version: self.map_version.clone(),
        };
        let ends = ShardEnds { ended, asked };
        let must_wait = !may_serve(state, id);
        let (task, handle) =
            ShardTask::new(context, ends, group.raft.clone(), self.owners.clone(), must_wait);
        let (parts, owners, unopened) = (self.parts.clone(), self.owners.clone(), self.unopened.clone());
        let (tasks, meters) = (self.tasks.clone(), self.control.meters().clone());
        let (reopen, mut reason) = oneshot::channel();
        self.tasks.spawn(async move {
            meters.run(id, owners.clone(), busy, task.run()).await;
            if !tasks.stop().is_cancelled() {
                // The replica was closed.
                tasks.spawn_until_stop(async move {
                    owners.set(id, None);
                    parts.dispatcher.close(group_of(id)).await;
                    reason.close();
                    if let Ok(reason) = reason.try_recv() {
                        unopened.prepare(id, reason).await;
                    }
                    unopened.clear(id).await;
                });
            }
        });
        self.dispatcher.put_shard(handle);
        self.groups.lock().insert(id, group.clone());
        self.watch(id, group, state.clone(), reopen);
        Ok(())
    }

    /// Creates the group of a replica if it is new, and closes the replica when it has to be opened again. `reopen` gets the reason.
    fn watch(
        &self,
        id: ShardId,
        group: Group,
        state: Arc<ClusterState>,
        mut reopen: oneshot::Sender<Reopen>,
    ) {
        let replica = Replica {
            id,
            group,
            parts: self.parts.clone(),
            control: self.control.clone(),
            incarnation: self.dispatcher.incarnation(),
        };
        let (groups, unopened, dispatcher) = (
            self.groups.clone(),
            self.unopened.clone(),
            self.dispatcher.clone(),
        );
        self.tasks.spawn_until_stop(async move {
            let reason = tokio::select! {
                biased;
                () = reopen.closed() => return,
                reason = replica.watch(state) => reason,
            };
            // Under the lock, so that no later replica of the shard is closed.
            let mut groups = groups.lock();
            if reopen.send(reason).is_ok() && groups.remove(&id).is_some() {
                unopened.begin(id);
                dispatcher.remove_shard(id);
            }
        });
    }

    /// Adds replicas to the groups that this node leads, as the cluster state asks.
    async fn adjust_members(&self) {
        loop {
            tokio::time::sleep(BALANCE).await;
            let Some(state) = self.control.state() else {
                continue;
            };
            for (id, to) in members::adjust(self.config.node, &state, &self.open_groups()).await {
                self.hand_over(id, (to, Occasion::Planned), &state).await;
            }
        }
    }

    /// Asks the task of a shard to hand it over. If its queue is full, the next interval tries again.
    async fn hand_over(&self, id: ShardId, (to, why): (NodeId, Occasion), state: &ClusterState) {
        // Its last report may be from before its start.
        let health = &self.dispatcher.health;
        health
            .ask(&self.parts.transport, state.cluster, to, BALANCE)
            .await;
        if !health.is_starting(to)
            && let Some(shard) = self.dispatcher.shard(id)
        {
            drop(shard.tx.try_send(ShardMsg::HandOff { to, why }));
        }
    }

    pub(crate) fn open_groups(&self) -> Vec<(ShardId, Group)> {
        self.groups.lock().iter().map(|(i, g)| (*i, g.clone())).collect()
    }

    /// Hands shards to their preferred leaders, and records the voters of their groups in the cluster state.
    async fn balance(&self) {
        loop {
            tokio::time::sleep(BALANCE).await;
            let Some(state) = self.control.state() else {
                continue;
            };
            let mut handed = 0;
            let split = state.split;
            for (id, group) in self.open_groups() {
                let Some(placement) = state.shards.get(&id) else {
                    continue;
                };
                let metrics = group.raft.metrics().borrow_watched().clone();
                if metrics.current_leader != Some(self.config.node.0) {
                    continue;
                }
                // Between two sets of voters, none of them is recorded.
                let membership = metrics.committed_membership_config.membership();
                let is_uniform = membership.get_joint_config().len() == 1;
                let voters: BTreeSet<u64> = membership.voter_ids().filter(|_| is_uniform).collect();
                let voters: Vec<NodeId> = voters.into_iter().map(NodeId).collect();
                // The owner of a shard that is split writes the copy to the new shard, so it leads that, too.
                let to = match split.filter(|split| split.to == id) {
                    Some(split) => self.owners.of(split.from).unwrap_or(self.config.node),
                    None => placement.leader,
                };
                let may_lead = voters.contains(&to);
                if voters != placement.actual && !voters.is_empty() {
                    let command = Command::SetActual { shard: id, voters };
                    if let Err(error) = self.control.propose(command, BALANCE).await {
                        crate::debug!(shard = %id, %error, "the voters of a shard could not be recorded");
                    }
                }
                let mine = state.nodes.get(&self.config.node).map_or(0, |n| n.code_version);
                // Older code may be unable to read what newer code has written.
                let is_fit = |n: &NodeRecord| {
                    n.state == NodeState::Up
                        && n.code_version >= mine
                        // A node that installs a snapshot answers slowly.
                        && (n.code_version > mine || !Joins(&state).gets_data(n.id) || !state.has_slots(id))
                        && !self.dispatcher.leaving().has(n)
                        && (!self.dispatcher.health.steps_aside(n.id)
                            || split.is_some_and(|split| split.to == id))
                };
                let fit = !self.dispatcher.leaving().is_me() && state.nodes.get(&to).is_some_and(is_fit);
                if to == self.config.node || !fit || !may_lead || handed == HAND_OFFS {
                    continue;
                }
                let matched = metrics
                    .replication
                    .as_ref()
                    .and_then(|r| r.get(&to.0))
                    .and_then(|m| m.as_ref());
                let last = metrics.last_log_index.unwrap_or(0);
                if matched.is_none_or(|m| m.index + LAG_MAX < last) {
                    continue;
                }
                handed += 1;
                self.hand_over(id, (to, Occasion::Balance), &state).await;
            }
        }
    }
}

/// Writes the notes about crashes through whichever node leads the group.
fn crash_notes_of(group: Group) -> CrashNotes {
    CrashNotes::new(move |batch, timeout| {
        let group = group.clone();
        Box::pin(async move { group.write_through_any_leader(batch, timeout).await })
    })
}

/// See [`Context::has_newest_layout`].
fn has_newest_layout(control: &Control) -> Box<dyn Fn() -> bool + Send + Sync> {
    let states = control.watch();
    Box::new(move || {
        states
            .borrow()
            .as_ref()
            .is_some_and(|state| state.layouts.is_newest())
    })
}

/// See [`Context::removed_namespaces`].
fn removed_namespaces(control: &Control) -> Box<dyn Fn(u64) -> Option<RemovedNamespaces> + Send + Sync> {
    let states = control.watch();
    Box::new(move |known| {
        let state = states
            .borrow()
            .as_ref()
            .filter(|state| state.version > known)?
            .clone();
        Some(RemovedNamespaces {
            version: state.version,
            names: state.access.removed.keys().cloned().collect(),
            imports: state
                .imports
                .iter()
                .map(|(name, import)| (name.to_owned(), import.version))
                .collect(),
        })
    })
}

/// Whether an owner may take the shard over: it has its records, and they are not older than this release serves.
fn may_serve(state: &ClusterState, shard: ShardId) -> bool {
    state.has_records(shard) && state.layouts.is_served()
}

fn replicas_of(shard: ShardId, me: NodeId, router: &Router, transport: &Transport) -> Replicas {
    let routes = router.routes();
    let replicas = routes.shards.get(&shard).map_or(&[][..], |route| &route.replicas);
    let up = replicas.iter().filter_map(|&node| {
        if node == me {
            // It has started since it crashed, if it did.
            Some((node, Duration::ZERO))
        } else {
            Some((node, transport.up_for(node)?))
        }
    });
    Replicas {
        up: up.collect(),
        all: replicas.len(),
    }
}

use crate::telemetry::metric_names::REPLICAS;
