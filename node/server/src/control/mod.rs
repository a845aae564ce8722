//! The control group on one node: it replicates the cluster state, changes it by commands, and admits nodes.
//!
//! Invariant: the cluster state is a single record, which only the leader of the control group writes, under its term.
//! The leader applies commands one at a time (`ClusterState::apply`) to the last applied state. Calls to actors never
//! wait for the control group: they use the last state that this node has received.
//! Not here: the rules (`membership`), opening shards (`replicas`).

mod barred;
mod join;
mod layout;
mod leader;
mod load;
pub(crate) mod migrate;
mod node_changes;
mod regions;
mod removed;
mod rivals;
mod roll_call;
mod span;
mod split;
mod twins;
mod voters;
mod votes;

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use clinch_membership::{ClusterState, Command, NodeChange, NodeRecord, NodeState};
use clinch_storage::{BatchBuilder, Storage};
use clinch_transport::{Class, Inbound, PeerId, Refusal, RefusalCode, Transport, TransportError};
use clinch_types::{NodeId, codec};
use openraft::async_runtime::WatchReceiver;
use openraft::impls::ProgressResponder;
use tokio::sync::{oneshot, watch};
use tokio::time::Instant;

pub use barred::Barred;
pub(crate) use barred::later_incarnation;
pub(crate) use join::{
    EndsBy, JoinReply, JoinRequest, OTHERS_MAX, confirm_removal, end_if_removed, join_by_seeds,
};
pub(crate) use layout::{mark_layout, rise_time};
pub(crate) use removed::Removed;
pub(crate) use rivals::{Rivals, ensure_unclaimed};
pub(crate) use roll_call::{REACH_ADVICE, majority_advice, nodes_that};
pub(crate) use span::{follow_span, refound_control, span_of};
pub(crate) use twins::{end_if_fenced, end_if_twin_is_admitted, refuse_twin};

use clinch_raft::{Doubts, Group, GroupParts, STATE_KEY, kinds, read_state, respond};
use clinch_seams::Tasks;

use crate::config::tuning::ClusterTuning;
use crate::driver::load::Meters;
use crate::driver::sizes::Sizes;
use crate::health::Health;

/// Timeout of one request to the control leader.
const ATTEMPT: Duration = Duration::from_secs(2);
/// Pause between two such requests.
const PAUSE: Duration = Duration::from_millis(50);
/// Timeout for an operator's change of the cluster state.
pub(crate) const CHANGE_MAX: Duration = Duration::from_secs(10);

/// The error of a command. The command may have taken effect, unless it was rejected or not sent.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error, bincode::Encode, bincode::Decode)]
pub(crate) enum ControlError {
    /// The rules of the cluster state forbid the command.
    #[error("{0}")]
    Rejected(String),
    /// No leader could be reached.
    #[error("the control group has no leader that can be reached: {0}")]
    Unavailable(String),
    /// The command was rejected after an attempt without an answer, perhaps because that attempt succeeded. Never sent to another node.
    #[error(
        "the change may have been made: the first attempt got no answer, and the next one was refused ({0}). Look at `clinch status`"
    )]
    PerhapsDone(String),
    /// No leader could be reached, and the command was not sent. Never sent to another node.
    #[error("the control group has no leader that can be reached: {0}. Nothing was changed")]
    NotSent(String),
    /// The command has waited for the raise of older data in vain. Never sent to another node.
    #[error("{0}")]
    Waits(String),
}

fn unavailable(reason: impl std::fmt::Display) -> ControlError {
    ControlError::Unavailable(reason.to_string())
}

/// A handle of the control group for the other parts of the node. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Control {
    inner: Arc<Inner>,
}

struct Inner {
    node: NodeId,
    barred: std::sync::OnceLock<Barred>,
    /// Changes when the group is opened again, with other timings (`span`).
    group: watch::Sender<Group>,
    transport: Transport,
    storage: Storage,
    doubts: Doubts,
    tasks: Tasks,
    state: watch::Sender<Option<Arc<ClusterState>>>,
    /// Makes the leader apply commands one at a time.
    judging: Arc<tokio::sync::Mutex<()>>,
    /// The nodes that join or are drained, and have not answered (`roll_call`).
    absent: parking_lot::Mutex<BTreeSet<NodeId>>,
    meters: Meters,
    sizes: Sizes,
}

impl Control {
    pub(crate) fn new(parts: &GroupParts, group: Group, tasks: Tasks) -> Self {
        let (state, _) = watch::channel(None);
        let judging = Arc::default();
        let control = Self {
            inner: Arc::new(Inner {
                node: parts.node,
                barred: std::sync::OnceLock::new(),
                group: watch::channel(group).0,
                transport: parts.transport.clone(),
                storage: parts.storage.clone(),
                doubts: parts.dispatcher.doubts().clone(),
                tasks,
                state,
                judging,
                absent: parking_lot::Mutex::default(),
                meters: Meters::default(),
                sizes: Sizes::default(),
            }),
        };
        control.refresh();
        control
    }

    /// Starts the tasks of the group, until the node stops: they publish each new state, and do the work of the leader
    /// while this node leads.
    pub(crate) fn start(&self, tuning: ClusterTuning, health: Arc<Health>) {
        let control = self.clone();
        self.inner.tasks.spawn_until_stop(async move {
            let mut groups = control.inner.group.subscribe();
            loop {
                let mut data = groups.borrow_and_update().raft.data_metrics();
                control.refresh();
                while data.changed().await.is_ok() {
                    control.refresh();
                }
                if groups.changed().await.is_err() {
                    return;
                }
            }
        });
        let (control, own) = (self.clone(), tuning.clone());
        self.inner
            .tasks
            .spawn_until_stop(async move { control.split_when_needed(&own).await });
        let control = self.clone();
        self.inner
            .tasks
            .spawn_until_stop(async move { control.lead(&tuning, &health).await });
    }

    /// A receiver with the latest state and all later ones.
    pub(crate) fn watch(&self) -> watch::Receiver<Option<Arc<ClusterState>>> {
        self.inner.state.subscribe()
    }

    /// The latest state; `None` while the node is not part of a cluster.
    pub(crate) fn state(&self) -> Option<Arc<ClusterState>> {
        self.inner.state.borrow().clone()
    }

    pub(crate) fn group(&self) -> Group {
        self.inner.group.borrow().clone()
    }

    /// The meters of the shards on this node.
    pub(crate) fn meters(&self) -> &Meters {
        &self.inner.meters
    }

    /// The sizes of the shards that this node owns.
    pub(crate) fn sizes(&self) -> &Sizes {
        &self.inner.sizes
    }

    /// Reads the applied state and publishes it if it is new.
    fn refresh(&self) {
        let marked = |state: Option<ClusterState>| {
            // Each heartbeat comes here, and marking reads files. The known state has its marks.
            let known = self.state().map(|known| known.version);
            let state = state.filter(|state| Some(state.version) > known);
            state
                .iter()
                .try_for_each(|state| mark_layout(&self.inner.storage, state))?;
            Ok(state)
        };
        match self.read().and_then(marked) {
            Ok(Some(state)) => {
                self.inner.state.send_if_modified(|known| {
                    let newer = known.as_ref().is_none_or(|k| k.version < state.version);
                    if newer {
                        *known = Some(Arc::new(state));
                    }
                    newer
                });
            }
            Ok(None) => {}
            // The state can be read when the group has applied more entries.
            Err(error) if error.downcast_ref().map(io::Error::kind) == Some(io::ErrorKind::WouldBlock) => {}
            Err(error) => crate::error!(%error, "the cluster state cannot be read"),
        }
    }

    fn read(&self) -> anyhow::Result<Option<ClusterState>> {
        read_state(&self.group().reader)
    }

    /// Creates the cluster, unless it exists: writes the first state, with this node in it. After a restart the state may not be
    /// readable yet, so only the group can say that there is none.
    pub(crate) async fn bootstrap(&self, first: ClusterState) -> anyhow::Result<()> {
        self.group().initialize(&[self.inner.node]).await?;
        let _judging = self.inner.judging.lock().await;
        let deadline = Instant::now() + Duration::from_secs(30);
        while self.state().is_none() && self.is_alone() {
            let created = self.update(|state| Ok(state.is_none().then(|| first.clone())));
            if let Err(error) = created.await {
                anyhow::ensure!(
                    Instant::now() < deadline,
                    "the cluster could not be created: {error}"
                );
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        }
        Ok(())
    }

    /// Whether the control group has no other member.
    fn is_alone(&self) -> bool {
        let metrics = self.group().raft.metrics();
        let metrics = metrics.borrow_watched();
        let mut members = metrics.membership_config.membership().nodes();
        members.all(|(id, _)| *id == self.inner.node.0)
    }

    /// Records why this node is about to end. The first call counts.
    pub(crate) fn bar(&self, barred: Barred) {
        self.inner.barred.get_or_init(|| barred);
    }

    pub(crate) fn barred(&self) -> Barred {
        self.inner.barred.get().copied().unwrap_or(Barred::No)
    }

    /// Changes the cluster state, on this node or through the leader. Returns within the timeout.
    pub(crate) async fn propose(&self, command: Command, timeout: Duration) -> Result<(), ControlError> {
        let body = codec::encode(&command).map_err(|e| ControlError::Rejected(e.to_string()))?;
        let (mut problem, mut is_sent, mut missing) = ("it has not answered".to_owned(), false, None);
        let attempts = async {
            let body = Bytes::from(body);
            loop {
                match self.leader() {
                    Some(leader) => {
                        let is_repeated = std::mem::replace(&mut is_sent, true);
                        match self.attempt(leader, &command, &body).await {
                            Err(ControlError::Rejected(reason)) if is_repeated => {
                                return Err(ControlError::PerhapsDone(reason));
                            }
                            Err(ControlError::Unavailable(reason)) => problem = reason,
                            decided => return decided,
                        }
                    }
                    None => "no leader is known".clone_into(&mut problem),
                }
                tokio::time::sleep(PAUSE).await;
            }
        };
        // Ends just before the timeout, so that the error can name the nodes that are missing.
        let explanation = async {
            if let Some(start) = timeout.checked_sub(roll_call::ANSWER_MAX + PAUSE * 4) {
                tokio::time::sleep(start).await;
                if let Some(state) = self.state() {
                    missing = self.roll_call(&state).await.no_majority(&self.voters());
                }
            }
            std::future::pending().await
        };
        tokio::select! {
            biased;
            decided = attempts => return decided,
            () = explanation => {}
            () = tokio::time::sleep(timeout) => {}
        }
        if self
            .state()
            .is_some_and(|state| migrate::must_wait(&state, &command))
        {
            return Err(ControlError::Waits(migrate::explanation(&[])));
        }
        let why = missing
            .or_else(|| self.inner.doubts.explanation())
            .unwrap_or(problem);
        Err(match is_sent {
            true => ControlError::Unavailable(format!("{why}. The change may still take effect")),
            false => ControlError::NotSent(why),
        })
    }

    async fn attempt(&self, leader: NodeId, command: &Command, body: &Bytes) -> Result<(), ControlError> {
        if leader == self.inner.node {
            return self.judge(command.clone()).await;
        }
        let answer = self.forward(leader, kinds::COMMAND, body.clone()).await;
        codec::decode(&answer.map_err(unavailable)?).map_err(unavailable)?
    }

    /// Announces to the cluster that this node, which is already a member, has restarted. For a node without seeds.
    ///
    /// # Errors
    /// When the cluster refuses the node.
    pub(crate) async fn rejoin(&self, record: NodeRecord) -> anyhow::Result<()> {
        let command = Command::Join { record };
        loop {
            match self.propose(command.clone(), Duration::from_secs(5)).await {
                Ok(()) => return Ok(()),
                Err(ControlError::Rejected(reason)) => {
                    let barred = Barred::by_rejection(self.inner.node, &reason).max(Barred::No);
                    return Err(barred.because(format!(
                        "the cluster refuses this node after its restart: {reason}"
                    )));
                }
                Err(
                    ControlError::Unavailable(reason)
                    | ControlError::PerhapsDone(reason)
                    | ControlError::NotSent(reason)
                    | ControlError::Waits(reason),
                ) => {
                    crate::warn!(
                        reason,
                        "the restart of this node is not recorded in the cluster yet; retrying"
                    );
                }
            }
        }
    }

    /// The state with every change that was committed before this call. Only the leader can say it.
    pub(crate) async fn latest(&self) -> anyhow::Result<Option<ClusterState>> {
        let raft = self.group().raft;
        let confirmed = raft.ensure_linearizable(openraft::ReadPolicy::ReadIndex).await;
        anyhow::ensure!(confirmed.is_ok(), "no majority confirms that it leads");
        self.read()
    }

    /// The leader of the control group, as far as this node knows.
    pub(crate) fn leader(&self) -> Option<NodeId> {
        let metrics = self.group().raft.server_metrics();
        let leader = metrics.borrow_watched().current_leader;
        leader.map(NodeId)
    }

    async fn forward(&self, leader: NodeId, kind: u8, body: Bytes) -> Result<Bytes, TransportError> {
        self.inner
            .transport
            .call(leader, Class::Control, kind, body, ATTEMPT)
            .await
    }

    /// Applies a command to the latest state and commits the result. Only on the leader. Cancel-safe: the next command waits until
    /// this one is decided, or it would be applied to the same state.
    async fn judge(&self, command: Command) -> Result<(), ControlError> {
        let judging = self.inner.judging.clone().lock_owned().await;
        let (control, (done, outcome)) = (self.clone(), oneshot::channel());
        self.inner.tasks.spawn_until_stop(async move {
            // An error means that the caller has stopped waiting.
            drop(done.send(control.commit(command).await));
            drop(judging);
        });
        outcome.await.map_err(|_| unavailable("this node is stopping"))?
    }

    async fn commit(&self, command: Command) -> Result<(), ControlError> {
        self.update(|state| {
            let state = state.ok_or_else(|| unavailable("the cluster is not formed yet"))?;
            if migrate::must_wait(&state, &command) {
                return Err(unavailable(migrate::explanation(&[])));
            }
            if let Command::SetNodeState {
                node,
                state: NodeState::Draining,
                ..
            } = &command
            {
                // The node that has passed on the request may know an older state.
                let checked = state.change_node(*node, NodeChange::Drain);
                checked.map_err(|e| ControlError::Rejected(e.to_string()))?;
            }
            let checked = state.check_loss(&command);
            checked.map_err(|e| ControlError::Rejected(e.to_string()))?;
            let next = state
                .apply(command)
                .map_err(|e| ControlError::Rejected(e.to_string()))?;
            Ok((next.version != state.version).then_some(next))
        })
        .await
    }

    /// Reads the latest state, and commits the one that `change` returns, if any. Both happen in one term. This is the only way to
    /// write the state; the caller holds `judging`.
    async fn update(
        &self,
        change: impl FnOnce(Option<ClusterState>) -> Result<Option<ClusterState>, ControlError>,
    ) -> Result<(), ControlError> {
        let raft = self.group().raft;
        let leader = raft.as_leader().map_err(unavailable)?.to_committed_leader_id();
        let applied = raft.ensure_linearizable(openraft::ReadPolicy::ReadIndex);
        applied.await.map_err(unavailable)?;
        if let Some(next) = change(self.read().map_err(unavailable)?)? {
            let mut batch = BatchBuilder::default();
            batch.put(STATE_KEY, &next.encode().map_err(unavailable)?);
            let (responder, receipt) = ProgressResponder::complete_only();
            let write = raft.write(batch.finish()).with_leader(leader);
            write.responder(responder).await.map_err(unavailable)?;
            receipt.await.map_err(unavailable)?.map_err(unavailable)?;
        }
        self.refresh();
        Ok(())
    }

    /// Handles a request of another node.
    pub(crate) fn request(&self, inbound: Inbound) {
        let PeerId::Node(_) = inbound.from else {
            let text = format!("{} is not a node", inbound.from);
            return inbound.refuse(Refusal::new(RefusalCode::Forbidden, text));
        };
        let control = self.clone();
        self.inner.tasks.spawn_until_stop(async move {
            match inbound.kind {
                kinds::COMMAND => match codec::decode::<Command>(&inbound.body) {
                    Ok(command) => {
                        let result = control.judge(command).await;
                        respond(inbound, &result);
                    }
                    Err(error) => inbound.refuse(Refusal::new(RefusalCode::Invalid, error.to_string())),
                },
                kinds::JOIN => control.serve_join(inbound).await,
                kinds::LOAD => control.serve_load(inbound),
                kinds::SIZES => control.serve_sizes(inbound),
                kinds::STORED => control.serve_stored(inbound),
                kind => {
                    let text = format!("no control service for kind {kind}");
                    inbound.refuse(Refusal::new(RefusalCode::UnknownKind, text));
                }
            }
        });
    }
}
