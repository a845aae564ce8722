//! The replicas of this node that are not open. If their state is lost, they get it back from the other replicas. If this node is no
//! longer a member of their group, their data are deleted.
//!
//! Invariant: a replica is opened only when no task here works on it.
//! Not here: both requests to other nodes (`clinch-raft`), the control group, without which the node does not start.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use clinch_membership::ShardPlacement;
use clinch_raft::{GroupParts, Span, found_closed, rebuild, retire};
use clinch_seams::Tasks;
use clinch_types::{NodeId, ShardId, planted};
use parking_lot::Mutex;
use tokio::sync::watch;

use super::reopen::Reopen;
use crate::control::Control;
use crate::driver::group_of;

/// Pause before a group is asked again whether this node is a member.
const ASK_AGAIN: Duration = Duration::from_secs(1);

/// Whether a node keeps its replica: until the group has recorded that the node is no member any more.
pub(crate) fn keeps(placement: &ShardPlacement, node: NodeId) -> bool {
    if planted!("early-delete") {
        return placement.desired.contains(&node);
    }
    placement.holds(node)
}

/// The work on closed replicas. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Unopened {
    parts: GroupParts,
    control: Control,
    tasks: Tasks,
    /// The shards whose replica must not be opened now.
    busy: Arc<Mutex<BTreeSet<ShardId>>>,
    /// The timings of replicas that were closed to get other ones.
    spans: Arc<Mutex<BTreeMap<ShardId, Span>>>,
    /// Changes whenever a replica may be opened again.
    freed: watch::Sender<()>,
}

impl Unopened {
    pub(crate) fn new(parts: GroupParts, control: Control, tasks: Tasks) -> Self {
        Self {
            parts,
            control,
            tasks,
            busy: Arc::default(),
            spans: Arc::default(),
            freed: watch::channel(()).0,
        }
    }

    /// Changes whenever a replica may be opened again.
    pub(crate) fn freed(&self) -> watch::Receiver<()> {
        self.freed.subscribe()
    }

    /// Whether a replica may be opened now. If its state is lost, that is being restored after this call.
    pub(crate) fn may_open(&self, id: ShardId) -> bool {
        if self.busy.lock().contains(&id) {
            return false;
        }
        if self.parts.storage.lost_upto(group_of(id)).is_none() {
            return true;
        }
        self.begin(id);
        let closed = self.clone();
        self.tasks.spawn_until_stop(async move {
            let restored = rebuild(&closed.parts, group_of(id), || closed.others(id)).await;
            if let Err(error) = restored {
                crate::error!(shard = %id, %error, "the state of a shard cannot be restored");
                // Not opened before the next start of the node.
                return;
            }
            closed.end(id);
        });
        false
    }

    /// Notes that a replica is being closed.
    pub(crate) fn begin(&self, id: ShardId) {
        self.busy.lock().insert(id);
    }

    fn end(&self, id: ShardId) {
        self.busy.lock().remove(&id);
        self.freed.send_replace(());
    }

    /// Prepares a replica that was closed in order to be opened again.
    pub(crate) async fn prepare(&self, id: ShardId, reason: Reopen) {
        match reason {
            Reopen::With(span) => drop(self.spans.lock().insert(id, span)),
            Reopen::Found(voters) => {
                crate::info!(shard = %id, "the founder of a group has sent no entry, so this node creates the group");
                if let Err(error) = found_closed(&self.parts.storage, group_of(id), &voters).await {
                    crate::error!(shard = %id, %error, "the group of a shard could not be made");
                }
            }
        }
    }

    /// The timings with which a replica is opened now.
    pub(crate) fn take_span(&self, id: ShardId) -> Span {
        self.spans.lock().remove(&id).unwrap_or(Span::Region)
    }

    /// Deletes the data of a replica that is closed, unless the cluster state places it here again.
    pub(crate) async fn clear(&self, id: ShardId) {
        while !self.is_placed_here(id) {
            match retire(&self.parts, group_of(id), &self.others(id)).await {
                Ok(true) => {
                    crate::info!(shard = %id, "the data of a shard are deleted here, because other nodes have it");
                    break;
                }
                Ok(false) => tokio::time::sleep(ASK_AGAIN).await,
                Err(error) => {
                    crate::error!(shard = %id, %error, "the data of a shard cannot be deleted");
                    break;
                }
            }
        }
        self.end(id);
    }

    /// Deletes what earlier runs of this node have left of replicas that are not placed here any more.
    pub(crate) fn clear_others(&self) {
        let groups = self.parts.storage.groups().into_iter();
        for id in groups.filter_map(|group| group.0.checked_sub(1)).map(ShardId) {
            let (storage, group) = (&self.parts.storage, group_of(id));
            if !self.is_placed_here(id) && (storage.has_state(group) || storage.log_bytes(group) > 0) {
                self.begin(id);
                let closed = self.clone();
                self.tasks.spawn_until_stop(async move { closed.clear(id).await });
            }
        }
    }

    fn is_placed_here(&self, id: ShardId) -> bool {
        let state = self.control.state();
        let placement = state.as_ref().and_then(|state| state.shards.get(&id));
        placement.is_none_or(|placement| keeps(placement, self.parts.node))
    }

    /// The addresses of the other replicas of a shard.
    fn others(&self, id: ShardId) -> BTreeSet<String> {
        let state = self.control.state();
        let Some((state, placement)) = state.as_ref().and_then(|s| Some((s, s.shards.get(&id)?))) else {
            return BTreeSet::new();
        };
        let replicas = placement.actual.iter().chain(&placement.desired);
        let others = replicas.filter(|node| **node != self.parts.node);
        let nodes = others.filter_map(|node| state.nodes.get(node));
        nodes.map(|node| node.address.clone()).collect()
    }
}
