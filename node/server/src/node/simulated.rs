//! What the simulator reads from a node, and what it makes a node do.

use std::collections::BTreeSet;
use std::ops::Bound;

use bytes::Bytes;
use clinch_gateway::Backend;
use clinch_membership::NodeChange;
use clinch_storage::GroupId;
use clinch_types::{NodeId, ShardId};
use openraft::async_runtime::WatchReceiver as _;

use super::{Node, Parts};
use crate::driver::{Occasion, ShardMsg};

/// Buffer of a pipe of [`Node::dial`], in bytes: about as much as the buffers of a socket.
const PIPE_BYTES: usize = 64 << 10;

impl Node {
    /// The way of a command that runs on this node.
    #[cfg(feature = "simulate")]
    pub(crate) fn owners_of_images(&self) -> &dyn crate::images::Owners {
        &*self.parts.backend
    }

    /// The owner of a shard, as far as the replicas on this node know.
    pub fn owner_of(&self, shard: ShardId) -> Option<NodeId> {
        let owners = self.parts.backend.owners.all();
        owners.get(&shard).map(|(owner, _)| *owner)
    }

    /// Hands a shard to another node, as the balancer does. Does nothing if this node does not own the shard.
    pub fn hand_over(&self, shard: ShardId, to: NodeId) {
        if let Some(handle) = self.parts.dispatcher.shard(shard) {
            // If the queue is full, the request is dropped.
            let why = Occasion::Balance;
            drop(handle.tx.try_send(ShardMsg::HandOff { to, why }));
        }
    }

    /// Hands all shards to other nodes, as [`Node::stop`] does first.
    #[doc(hidden)]
    pub async fn leave(&self) {
        self.parts.shutdown.run().await;
    }

    /// The shards of this node whose owner has a call or a batch that is unfinished.
    pub async fn unfinished(&self) -> BTreeSet<ShardId> {
        let mut unfinished = BTreeSet::new();
        for handle in self.parts.dispatcher.shards() {
            let (reply, has_work) = tokio::sync::oneshot::channel();
            let asked = handle.tx.send(ShardMsg::HasWork { reply }).await;
            if asked.is_ok() && has_work.await == Ok(true) {
                unfinished.insert(handle.id);
            }
        }
        unfinished
    }

    /// Opens a connection to a gateway of this node, and returns the client's end. It is a pipe instead of a socket,
    /// and closes when the node stops. Must be called on the simulated machine of the node.
    pub fn dial(&self) -> tokio::io::DuplexStream {
        let (client, server) = tokio::io::duplex(PIPE_BYTES);
        let config = clinch_gateway::GatewayConfig::default();
        let routes = || clinch_gateway::Routes::new(self.parts.backend.clone(), config.clone());
        let routes = self.parts.dialled.get_or_init(routes).clone();
        let (stop, tracker) = (self.door.stop().clone(), self.door.tracker().clone());
        self.door.spawn(async move {
            clinch_gateway::serve_one(server, routes, &config, stop, tracker).await;
        });
        client
    }

    /// The state of each group of this node: the group, the term and index of the last applied entry, and a digest.
    pub fn digests(&self) -> Vec<(u32, u64, u64, u64)> {
        let storage = &self.parts.storage;
        let groups = storage.groups().into_iter();
        groups
            // A replica that was closed gets no more entries.
            .filter(|group| self.parts.raft.is_open(*group))
            .filter_map(|group| {
                let (applied, digest) = storage.digest(group)?;
                Some((group.0, applied.leader_id.term, applied.index, digest))
            })
            .collect()
    }

    /// The groups of [`Node::digests`], each with the index of its last applied entry. Does not read the whole state.
    pub fn applied(&self) -> Vec<(u32, u64)> {
        let storage = &self.parts.storage;
        let groups = storage.groups().into_iter();
        groups
            .filter(|group| self.parts.raft.is_open(*group))
            .filter_map(|group| {
                let (_, _, reader) = storage.group(group).ok()?;
                let applied = reader.applied().filter(|_| reader.ready())?;
                Some((group.0, applied.index))
            })
            .collect()
    }

    /// All records of each open replica of a shard, as applied on this node.
    pub fn records(&self) -> Vec<(ShardId, Vec<(Bytes, Bytes)>)> {
        let storage = &self.parts.storage;
        let open = storage
            .groups()
            .into_iter()
            .filter(|group| self.parts.raft.is_open(*group));
        open.filter_map(|group| {
            let shard = ShardId(group.0.checked_sub(1)?);
            let (_, _, reader) = storage.group(group).ok()?;
            let rows = reader.scan(Bound::Unbounded, Bound::Unbounded, usize::MAX, false);
            Some((shard, rows.ok()?))
        })
        .collect()
    }

    /// Whether the state of any group was lost and has to come from another replica.
    pub(crate) fn has_lost_state(&self) -> bool {
        let state = self.parts.control.state();
        let lost = self.parts.storage.needs_rebuild();
        // A replica that was closed stays as it is. If it is placed here again, it gets its state before it votes.
        lost.into_iter().any(|group| match group.0.checked_sub(1) {
            None => true,
            Some(shard) => {
                let placed = state.as_ref().and_then(|state| state.shards.get(&ShardId(shard)));
                placed.is_none_or(|placement| placement.actual.contains(&self.id))
            }
        })
    }

    /// Whether each replica that votes here is open, has all that it has acknowledged, and is one of at least three.
    #[doc(hidden)]
    pub fn is_whole(&self) -> bool {
        let Parts {
            raft,
            control,
            dispatcher,
            ..
        } = &self.parts;
        let is_whole = |group| raft.is_open(group) && !raft.doubts().has(group);
        // An older cluster state may lack shards.
        let state = control.state().filter(|state| {
            state
                .nodes
                .get(&self.id)
                .is_some_and(|me| me.incarnation == dispatcher.incarnation())
        });
        let members = control
            .group()
            .raft
            .metrics()
            .borrow_watched()
            .committed_membership_config
            .clone();
        members
            .membership()
            .get_joint_config()
            .iter()
            .all(|voters| voters.len() >= 3)
            && is_whole(GroupId::CONTROL)
            && !raft.doubts().is_returning()
            && state.is_some_and(|state| {
                state.shards.iter().all(|(shard, at)| {
                    !at.actual.is_empty()
                        && (!at.holds(self.id) || at.actual.len() >= 3 && is_whole(GroupId::shard(*shard)))
                })
            })
    }

    /// Whether this node could replace the log and the state store of another one after a power loss, in the groups that both have open.
    #[doc(hidden)]
    pub fn has_all_of(&self, other: &Self) -> bool {
        let (own, theirs) = (&self.parts.storage, &other.parts.storage);
        let groups = theirs.groups().into_iter();
        groups
            .filter(|group| self.parts.raft.is_open(*group) && other.parts.raft.is_open(*group))
            .all(|group| own.has_all_of(theirs, group))
    }

    /// Lets the next start verify later, as an orderly stop does. A failure of the disk has no effect.
    pub(crate) fn note_orderly_stop(&self) {
        let _verifies_first = clinch_storage::Verification::note_stop(&self.parts.storage);
    }

    /// Drains a node of the cluster, or ends its drain. A refusal has no effect.
    pub(crate) async fn drain(&self, node: NodeId, begins: bool) {
        let change = if begins {
            NodeChange::Drain
        } else {
            NodeChange::Keep
        };
        if let Err(error) = self.parts.backend.change_node(node, change).await {
            crate::info!(%node, %error, "the drain was refused");
        }
    }

    /// Begins to split a shard. Returns whether the cluster has accepted that.
    pub(crate) async fn split(&self, shard: ShardId) -> bool {
        self.parts.backend.split_shard(shard).await.is_ok()
    }

    /// Gives up the lost disk of a node. Returns whether the cluster has accepted that.
    pub(crate) async fn replace_disk(&self, node: NodeId) -> bool {
        self.parts
            .backend
            .change_node(node, NodeChange::ReplaceDisk)
            .await
            .is_ok()
    }

    /// The reason why this node cannot serve every shard, if there is one.
    pub(crate) fn lacks(&self) -> Option<String> {
        self.parts.backend.check_own_replicas().err()
    }
}
