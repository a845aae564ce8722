//! Graceful shutdown: a stopping node hands its shards over to other nodes while it still serves calls.
//!
//! The node first informs all connected nodes, so that they do not hand any shard to it. For each shard it then lets slow turns end, puts
//! those actors to sleep that have work to do before, and hands the shard over to a replica on a node that stays.
//! Callers wait only for the hand-over, not for an election.
//! Invariant: a stopping node never waits for another stopping node. If no node stays, it ends at once, and the shards
//! are left to an election, as after a crash.
//! Not here: the hand-over itself (`driver::task::hand_over`).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use clinch_membership::ClusterState;
use clinch_transport::{Class, Transport, TransportError};
use clinch_types::{Incarnation, NodeId, ShardId, codec};
use openraft::ServerState;
use openraft::async_runtime::WatchReceiver;
use parking_lot::Mutex;
use tokio::sync::{Semaphore, watch};
use tokio::time::Instant;

use crate::control::Control;
use crate::driver::{Occasion, ShardMsg};
use crate::rpc::Dispatcher;
use clinch_raft::{Group, Raft, kinds};

/// Timeout for informing the other nodes, in each round. It is reached only when one of them has just crashed or hangs.
const INFORM_MAX: Duration = Duration::from_millis(300);
/// Timeout for the actors of a shard to fall asleep before it moves. The shard serves calls meanwhile.
const REST_MAX: Duration = Duration::from_secs(4);
/// Maximum number of concurrent hand-overs.
const AT_ONCE: usize = 4;
/// Rounds of informing and handing over. More than one is needed if a node does not answer in time, or has already
/// begun a hand-over to this node.
const ROUNDS: usize = 3;
/// How often the leader of a moving shard is checked, if no change is reported.
const LOOK: Duration = Duration::from_millis(20);
/// Maximum number of log entries that the next owner may lack. It receives them before it takes over.
const LAG_MAX: u64 = 16;

/// The parts of a node that its graceful shutdown needs.
pub(crate) struct Shutdown {
    pub(crate) node: NodeId,
    pub(crate) incarnation: Incarnation,
    pub(crate) control: Control,
    pub(crate) transport: Transport,
    pub(crate) dispatcher: Arc<Dispatcher>,
    pub(crate) groups: Arc<Mutex<BTreeMap<ShardId, Group>>>,
    /// The error of the store, after it has failed.
    pub(crate) store_failed: watch::Receiver<Option<Arc<str>>>,
}

impl Shutdown {
    /// Hands over all shards that other nodes can take. The future may be dropped at any time; the remaining shards are
    /// left to elections.
    pub(crate) async fn run(&self) {
        self.dispatcher.leaving().begin();
        if self.store_failed.borrow().is_some() {
            // Without its store the node cannot hand over anything.
            return;
        }
        let begun = Instant::now();
        let mut informed = BTreeSet::new();
        let room = Semaphore::new(AT_ONCE);
        let given = self.led().len();
        for _ in 0..ROUNDS {
            let unsure = self.inform_others(&mut informed).await;
            let led = self.led();
            if led.is_empty() || self.staying(&informed).is_empty() && !unsure {
                break;
            }
            let moves = led
                .iter()
                .map(|(id, group)| self.give(*id, group, &informed, &room));
            futures_util::future::join_all(moves).await;
        }
        self.give_control(&informed).await;
        let left = self.led();
        match (left.is_empty(), informed.is_empty()) {
            (true, _) => {
                crate::info!(shards = given, took = ?begun.elapsed(), "all shards are handed over")
            }
            (false, true) => crate::info!(shards = left.len(), "no node stays that could take the shards"),
            (false, false) => {
                crate::warn!(
                    shards = left.len(),
                    "no replica can take over the remaining shards now: they are left to an election"
                );
            }
        }
    }

    /// Informs the nodes that are not in `informed` yet, and adds those that answer and stay. Returns whether a
    /// connected node has not answered in time, so that another round is useful.
    async fn inform_others(&self, informed: &mut BTreeSet<NodeId>) -> bool {
        let (Some(state), Ok(body)) = (self.control.state(), codec::encode(&self.incarnation)) else {
            return false;
        };
        let body = Bytes::from(body);
        let others = state
            .nodes
            .values()
            .filter(|n| n.id != self.node && n.state.is_reachable() && !informed.contains(&n.id));
        let asked = others.map(|other| {
            let body = body.clone();
            async move {
                let class = Class::Control;
                let answer = self
                    .transport
                    .call(other.id, class, kinds::LEAVING, body, INFORM_MAX)
                    .await;
                let stays = match answer {
                    Ok(answer) => Some(codec::decode::<bool>(&answer).is_ok_and(|leaves| !leaves)),
                    Err(TransportError::Refused { .. }) => Some(false),
                    Err(_) => None,
                };
                (other.id, stays)
            }
        });
        let answers = futures_util::future::join_all(asked).await;
        let silent = answers.iter().filter(|(_, stays)| stays.is_none());
        let unsure = silent.filter(|(id, _)| self.transport.is_up(*id)).count() > 0;
        let stay = answers.into_iter().filter(|(_, stays)| *stays == Some(true));
        informed.extend(stay.map(|(id, _)| id));
        unsure
    }

    /// The informed nodes that are still connected and not stopping.
    fn staying(&self, informed: &BTreeSet<NodeId>) -> Vec<Candidate> {
        let Some(state) = self.control.state() else {
            return Vec::new();
        };
        let stays = |id: &NodeId| {
            let record = state.nodes.get(id)?;
            let stays = self.transport.is_up(*id) && !self.dispatcher.leaving().has(record);
            stays.then_some((*id, record.code_version))
        };
        informed.iter().filter_map(stays).collect()
    }

    /// The shards that this node leads.
    fn led(&self) -> Vec<(ShardId, Group)> {
        let groups = self.groups.lock();
        let led = groups.iter().filter(|(_, group)| leads(&group.raft));
        led.map(|(id, group)| (*id, group.clone())).collect()
    }

    /// Hands one shard over. Returns when another node leads it, or when no other node could.
    async fn give(&self, id: ShardId, group: &Group, informed: &BTreeSet<NodeId>, room: &Semaphore) {
        let Some(shard) = self.dispatcher.shard(id) else {
            return;
        };
        while !self.successors(&group.raft, informed).is_empty() && shard.winds_down().await {
            tokio::time::sleep(LOOK).await;
        }
        if tokio::time::timeout(REST_MAX, shard.rest()).await.is_err() {
            crate::warn!(shard = %id, "some actors did not fall asleep in time: the shard moves without waiting for them");
        }
        let mut place = None;
        let mut server = group.raft.server_metrics();
        while server
            .borrow_watched()
            .current_leader
            .is_none_or(|leader| leader == self.node.0)
        {
            let candidates = self.successors(&group.raft, informed);
            if candidates.is_empty() {
                return;
            }
            if leads(&group.raft) {
                match self.successor(id.0, Some(id), &group.raft, &candidates) {
                    // Release the permit while this shard waits for a replica to catch up.
                    None => place = None,
                    Some(_) if place.is_none() => {
                        let Ok(room) = room.acquire().await else { return };
                        place = Some(room);
                        continue;
                    }
                    // This fails when the queue is full or a hand-over is pending: the next iteration tries again.
                    Some(to) => {
                        let why = Occasion::Stop;
                        drop(shard.tx.try_send(ShardMsg::HandOff { to, why }));
                    }
                }
            }
            if let Ok(Err(_)) = tokio::time::timeout(LOOK, server.changed()).await {
                return;
            }
        }
    }

    /// Hands over the leadership of the control group, so that changes of the cluster do not wait for an election.
    async fn give_control(&self, informed: &BTreeSet<NodeId>) {
        let raft = &self.control.group().raft;
        let successor = self.successor(0, None, raft, &self.successors(raft, informed));
        let (true, Some(to)) = (leads(raft), successor) else {
            return;
        };
        if let Err(error) = raft.trigger().transfer_leader(to.0).await {
            return crate::warn!(%error, "the control group could not be handed over");
        }
        let mut server = raft.server_metrics();
        let moved = async { while leads(raft) && server.changed().await.is_ok() {} };
        if tokio::time::timeout(INFORM_MAX, moved).await.is_err() {
            crate::warn!(%to, "the control group was not handed over in time: it is left to an election");
        }
    }

    /// The voters of a group on nodes that stay: only they can lead it.
    fn successors(&self, raft: &Raft, informed: &BTreeSet<NodeId>) -> Vec<Candidate> {
        let metrics = raft.metrics().borrow_watched().clone();
        let voters: BTreeSet<u64> = metrics.membership_config.membership().voter_ids().collect();
        let staying = self.staying(informed).into_iter();
        staying.filter(|(n, _)| voters.contains(&n.0)).collect()
    }

    /// The next leader of a group, if one of these voters has nearly the whole log.
    fn successor(
        &self,
        group: u32,
        shard: Option<ShardId>,
        raft: &Raft,
        voters: &[Candidate],
    ) -> Option<NodeId> {
        let state = self.control.state()?;
        let metrics = raft.metrics().borrow_watched().clone();
        let last = metrics.last_log_index.unwrap_or(0);
        let replication = metrics.replication.as_ref()?;
        let is_close = |node: NodeId| {
            let matched = replication.get(&node.0).and_then(|matched| matched.as_ref());
            matched.is_some_and(|matched| matched.index + LAG_MAX >= last)
        };
        let preferred = shard.and_then(|shard| Some(state.shards.get(&shard)?.leader));
        choose(
            group,
            code_version(&state, self.node),
            preferred,
            voters,
            is_close,
        )
    }
}

/// A node that may take over a group, and the version of its code.
type Candidate = (NodeId, u32);

fn code_version(state: &ClusterState, node: NodeId) -> u32 {
    state.nodes.get(&node).map_or(0, |record| record.code_version)
}

fn leads(raft: &Raft) -> bool {
    raft.server_metrics().borrow_watched().state == ServerState::Leader
}

/// Chooses the next leader of a group among voters that stay. It has nearly the whole log, and the newest code among
/// those. The preferred leader wins if it qualifies; otherwise the choice differs from group to group.
///
/// If any voter has at least the code version `mine`, no older one is chosen: the caller waits until that voter has
/// caught up. If all voters are older, one of them is chosen, because an election could not do better.
fn choose(
    group: u32,
    mine: u32,
    preferred: Option<NodeId>,
    voters: &[Candidate],
    is_close: impl Fn(NodeId) -> bool,
) -> Option<NodeId> {
    let least = if voters.iter().any(|(_, version)| *version >= mine) {
        mine
    } else {
        0
    };
    let fit = |(node, version): &&Candidate| *version >= least && is_close(*node);
    let newest = voters.iter().filter(fit).map(|(_, version)| *version).max()?;
    let best = voters
        .iter()
        .filter(fit)
        .filter(|(_, version)| *version == newest);
    let mut best: Vec<NodeId> = best.map(|(node, _)| *node).collect();
    best.sort_unstable();
    match preferred.filter(|node| best.contains(node)) {
        Some(preferred) => Some(preferred),
        None => Some(best[group as usize % best.len()]),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn all(_: NodeId) -> bool {
        true
    }

    fn nodes(list: &[(u64, u32)]) -> Vec<Candidate> {
        list.iter().map(|(id, version)| (NodeId(*id), *version)).collect()
    }

    #[test]
    fn groups_of_a_node_that_leaves_spread_over_those_that_stay() {
        let voters = nodes(&[(3, 0), (2, 0)]);
        let successors = [0, 1, 2].map(|group| choose(group, 0, None, &voters, all));
        assert_eq!(successors, [Some(NodeId(2)), Some(NodeId(3)), Some(NodeId(2))]);
        let preferred = choose(0, 0, Some(NodeId(3)), &voters, all);
        assert_eq!(preferred, Some(NodeId(3)));
        assert_eq!(choose(0, 0, None, &[], all), None);
    }

    #[test]
    fn newer_code_goes_first_and_older_code_takes_over_only_when_there_is_no_other() {
        let mixed = nodes(&[(2, 1), (3, 2)]);
        for group in 0..4 {
            assert_eq!(choose(group, 1, Some(NodeId(2)), &mixed, all), Some(NodeId(3)));
            assert_eq!(choose(group, 2, None, &mixed, all), Some(NodeId(3)));
        }
        // The only voter that is not older lacks many entries: the caller has to wait for it.
        assert_eq!(choose(0, 2, None, &mixed, |node| node == NodeId(2)), None);
        let older = nodes(&[(2, 1), (3, 1)]);
        assert_eq!(choose(0, 2, None, &older, all), Some(NodeId(2)));
    }

    #[test]
    fn the_bytes_between_nodes_are_these() {
        assert_eq!(codec::encode(&Incarnation(7)).unwrap(), [1, 7]);
        assert_eq!(codec::encode(&true).unwrap(), [1, 1]);
    }
}
