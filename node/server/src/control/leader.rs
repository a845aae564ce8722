//! The tasks of the control leader: it adds nodes to the control group, places the shards once enough nodes are up, gives
//! shards that lack replicas to other nodes, prefers shard leaders with the newest code, and detects nodes that do not
//! answer.
//!
//! Not here: swapping leaderships because of the load (`load`).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use clinch_membership::detector::{Event, Health};
use clinch_membership::placement::odd;
use clinch_membership::{ClusterState, Command, Detector, DetectorConfig, NodeState, Settings};
use clinch_transport::Class;
use clinch_types::{Incarnation, NodeId, codec};
use openraft::async_runtime::WatchReceiver;
use openraft::{BasicNode, ChangeMembers};
use tokio::time::Instant;

use super::Control;
use super::load::LoadMemory;
use super::votes::Votes;
use crate::config::tuning::ClusterTuning;
use clinch_raft::kinds;

/// Interval between two rounds of the leader's tasks.
const ROUND: Duration = Duration::from_millis(250);
/// Maximum number of voters in the control group; further nodes are learners.
pub(super) const VOTERS_MAX: usize = 5;
/// Timeout for the response to a heartbeat.
const HEARTBEAT_TTL: Duration = Duration::from_millis(1000);
/// Maximum number of log entries that a learner may lack when it becomes a voter.
const LAG_MAX: u64 = 64;

/// How long no node may have joined or gone before shards get further replicas. Nodes that join together then share them.
const GROW_AFTER: Duration = Duration::from_secs(10);
/// Time after which another node takes the vote of a silent node in the control group, unless its replicas are rebuilt sooner.
const SEAT_AFTER: Duration = Duration::from_secs(30);

/// Number of voters that the control group begins with.
pub(super) fn voters_of(settings: &Settings) -> usize {
    odd((settings.expect_nodes as usize).min(VOTERS_MAX))
}

/// What the control leader remembers from round to round.
struct Memory {
    detector: Detector,
    /// The nodes that can get shards, and since when they are the same.
    nodes: (Vec<NodeId>, Instant),
    /// Nodes that are down, and since when this leader has known it. The time begins again while their whole region is silent:
    /// then it is cut off, and its nodes are not lost.
    down: BTreeMap<NodeId, Instant>,
    /// The version of the cluster state, and the nodes given up, for which no replica has to move.
    settled: Option<(u64, BTreeSet<NodeId>)>,
    load: LoadMemory,
}

impl Memory {
    fn new(tuning: &ClusterTuning) -> Self {
        Self {
            detector: Detector::new(DetectorConfig::default()).expect("the defaults are valid"),
            nodes: (Vec::new(), Instant::now()),
            down: BTreeMap::new(),
            settled: None,
            load: LoadMemory::new(tuning.load_average),
        }
    }

    /// Compares the nodes with those of the last round.
    fn update(&mut self, state: &ClusterState) {
        let now = Instant::now();
        let present: Vec<NodeId> = state.placeable().map(|node| node.id).collect();
        if self.nodes.0 != present {
            self.nodes = (present, now);
            self.settled = None;
        }
        let is_down = |node: &NodeId| {
            state
                .nodes
                .get(node)
                .is_some_and(|node| node.state == NodeState::Down)
        };
        self.down.retain(|node, _| is_down(node));
        for &node in state.nodes.keys().filter(|node| is_down(node)) {
            let since = self.down.entry(node).or_insert(now);
            if state.is_cut_off(node) {
                *since = now;
            }
        }
    }

    /// The nodes that have been down for this time.
    fn gone_for(&self, time: Duration) -> BTreeSet<NodeId> {
        let gone = self.down.iter().filter(|(_, since)| since.elapsed() >= time);
        gone.map(|(node, _)| *node).collect()
    }
}

/// The state by which replicas and votes are placed: nodes that answer, but take no writes, count as down.
fn with_down(state: &Arc<ClusterState>, unwritable: &[NodeId]) -> Arc<ClusterState> {
    let mut state = state.clone();
    for node in unwritable {
        if let Some(record) = Arc::make_mut(&mut state).nodes.get_mut(node)
            && record.state == NodeState::Up
        {
            record.state = NodeState::Down;
        }
    }
    state
}

impl Control {
    /// Runs until the node stops. Does nothing while another node leads.
    pub(super) async fn lead(&self, tuning: &ClusterTuning, health: &crate::health::Health) {
        let replace_after = Duration::from_secs(tuning.replace_after_s);
        let mut memory = None;
        loop {
            tokio::time::sleep(ROUND).await;
            if !self.group().raft.is_leader() {
                memory = None;
                continue;
            }
            let Some(state) = self.state() else { continue };
            let memory = memory.get_or_insert_with(|| Memory::new(tuning));
            let working = with_down(&state, &health.unwritable());
            memory.update(&working);
            let mut gone = memory.gone_for(replace_after);
            gone.retain(|node| state.shards_on(*node).next().is_none());
            gone.extend(memory.gone_for(SEAT_AFTER));
            if let Err(error) = self.form_group(&working, &gone).await {
                // Usually the leadership is just moving to another node; otherwise the next round tries again.
                crate::debug!(%error, "the control group could not be changed");
            }
            if !state.is_placed()
                && state.restore.is_none()
                && state.placeable().count() >= state.settings.expect_nodes as usize
            {
                match self.judge(Command::PlaceInitial).await {
                    Ok(()) => crate::info!(shards = state.settings.shards, "the shards are placed"),
                    Err(error) => crate::warn!(%error, "the shards could not be placed"),
                }
            }
            self.prefer_leaders(&state).await;
            self.repair(&working, memory, replace_after).await;
            self.follow_load(&state, &mut memory.load).await;
            self.watch_nodes(&state, &mut memory.detector).await;
        }
    }

    /// Adds every node of the cluster to the control group as a learner, and gives the votes to those that should have them
    /// (`votes`).
    async fn form_group(&self, state: &ClusterState, gone: &BTreeSet<NodeId>) -> anyhow::Result<()> {
        let raft = self.group().raft;
        let metrics = raft.metrics().borrow_watched().clone();
        let membership = metrics.membership_config.membership().clone();
        let is_committed = metrics.membership_config.log_id() == metrics.committed_membership_config.log_id();
        if is_committed && membership.get_joint_config().len() > 1 {
            // The leader that began this change has failed. Until it is finished, the group needs two majorities.
            let finish = ChangeMembers::AddVoterIds(BTreeSet::new());
            raft.change_membership(finish, true).await?;
            return Ok(());
        }
        let mut able = BTreeSet::new();
        for (id, node) in &state.nodes {
            let known = membership.get_node(&id.0).is_some();
            if node.state.is_gone() {
                continue;
            }
            if !known {
                raft.add_learner(id.0, BasicNode::default(), false).await?;
                return Ok(());
            }
            let matched = metrics
                .replication
                .as_ref()
                .and_then(|r| r.get(&id.0))
                .and_then(|m| m.as_ref());
            let last = metrics.last_log_index.unwrap_or(0);
            let close = matched.is_some_and(|m| m.index + LAG_MAX >= last);
            if close && node.state == NodeState::Up {
                able.insert(id.0);
            }
        }
        let now = membership.voter_ids().collect();
        if self.move_votes(state, &Votes { now, able, gone }).await? {
            return Ok(());
        }
        // A removed node ends when it learns of its removal, so it stays a learner until then.
        let is_over = |id: &u64| {
            let record = state.nodes.get(&NodeId(*id));
            let is_silent = !self.inner.transport.is_up(NodeId(*id)) || gone.contains(&NodeId(*id));
            is_silent && record.is_some_and(|node| node.state.is_gone())
        };
        if let Some(over) = membership.non_write_voter_ids().find(is_over) {
            raft.change_membership(ChangeMembers::RemoveNodes(BTreeSet::from([over])), true)
                .await?;
        }
        Ok(())
    }

    /// Whether the control group has its initial voters. From then on it survives the loss of one, if the cluster is
    /// large enough.
    pub(crate) fn is_formed(&self, state: &ClusterState) -> bool {
        if state.has_regions() {
            return true;
        }
        let metrics = self.group().raft.metrics().borrow_watched().clone();
        // The settings may require more nodes than the cluster has now, and zones or a dead node may leave three voters of five.
        let wanted = voters_of(&state.settings)
            .min(odd(state.placeable().count()))
            .min(3);
        metrics.membership_config.membership().voter_ids().count() >= wanted
    }

    /// Records the preferred leaders of the shards when they change, as after nodes return with another code version.
    /// The owners then hand their shards over, a few at a time (`shards`).
    async fn prefer_leaders(&self, state: &ClusterState) {
        let shards = state.leaders_due();
        if shards.is_empty() {
            return;
        }
        let (base, count) = (state.version, shards.len());
        match self.judge(Command::SetDesired { base, shards }).await {
            Ok(()) => crate::info!(
                shards = count,
                "the preferred leaders of some shards have changed"
            ),
            // Usually the cluster state has changed meanwhile; the next round tries again.
            Err(error) => crate::debug!(%error, "the preferred leaders could not be recorded"),
        }
    }

    /// Decides where replicas should be: after nodes have joined, while nodes are drained, and when a node has been down for
    /// `replace_after`.
    async fn repair(&self, state: &ClusterState, memory: &mut Memory, replace_after: Duration) {
        let (nodes, since) = &memory.nodes;
        if since.elapsed() < GROW_AFTER {
            return;
        }
        let given_up = memory.gone_for(replace_after);
        if memory.settled.as_ref() == Some(&(state.version, given_up.clone())) {
            return;
        }
        let shards = state.repairs(&given_up);
        if shards.is_empty() {
            memory.settled = Some((state.version, given_up));
            return;
        }
        for &node in nodes.iter().filter(|node| **node != self.inner.node) {
            let transport = &self.inner.transport;
            let asked = transport.call(
                node,
                Class::Control,
                kinds::CAN_SPLIT,
                Bytes::new(),
                HEARTBEAT_TTL,
            );
            if let Err(error) = asked.await {
                crate::debug!(%node, %error, "no replicas move yet: a node does not answer");
                return;
            }
        }
        let (base, count) = (state.version, shards.len());
        match self.judge(Command::SetDesired { base, shards }).await {
            Ok(()) => crate::info!(shards = count, "replicas of some shards go to other nodes"),
            // Usually the cluster state has changed meanwhile; the next round tries again.
            Err(error) => crate::debug!(%error, "the new places of replicas could not be recorded"),
        }
    }

    /// Sends a heartbeat to every node, and records nodes that stop answering or return.
    async fn watch_nodes(&self, state: &ClusterState, detector: &mut Detector) {
        let mut heard = BTreeMap::new();
        let asked = state
            .nodes
            .values()
            .filter(|n| !n.state.is_gone())
            .map(|n| self.heartbeat(n.id));
        for (node, incarnation) in futures_util::future::join_all(asked).await.into_iter().flatten() {
            heard.insert(node, incarnation);
        }
        let now = tokio::time::Instant::now().into_std();
        let mut verdicts = Vec::new();
        for (&node, record) in &state.nodes {
            let event = if record.state.is_gone() {
                Event::Forget { node }
            } else {
                Event::Watch {
                    node,
                    incarnation: record.incarnation,
                }
            };
            detector.step(now, event, &mut verdicts);
            if let Some(&incarnation) = heard.get(&node) {
                detector.step(
                    now,
                    Event::Heartbeat {
                        from: node,
                        incarnation,
                    },
                    &mut verdicts,
                );
            }
        }
        detector.step(now, Event::Tick, &mut verdicts);
        for (&node, record) in &state.nodes {
            let next = match (record.state, detector.health(node)) {
                (NodeState::Up | NodeState::Joining, Some(Health::Down)) => NodeState::Down,
                (NodeState::Down, Some(Health::Alive)) => match self.state_of_returned(node).await {
                    Some(next) => next,
                    None => continue,
                },
                _ => continue,
            };
            let incarnation = Some(record.incarnation);
            match self
                .judge(Command::SetNodeState {
                    node,
                    incarnation,
                    state: next,
                })
                .await
            {
                Ok(()) => crate::info!(%node, state = %next, "the state of a node has changed"),
                Err(error) => crate::warn!(%node, %error, "a node's state could not be recorded"),
            }
        }
    }

    /// The state of a node that answers again. As long as it lacks data, the disk of no other node may be given up. `None` if it
    /// does not say whether it does.
    async fn state_of_returned(&self, node: NodeId) -> Option<NodeState> {
        let transport = &self.inner.transport;
        let is_returning = if node == self.inner.node {
            self.inner.doubts.is_returning()
        } else {
            let asked = transport.call(
                node,
                Class::Control,
                kinds::RETURNING,
                Bytes::new(),
                HEARTBEAT_TTL,
            );
            codec::decode(&asked.await.ok()?).ok()?
        };
        Some(if is_returning {
            NodeState::Joining
        } else {
            NodeState::Up
        })
    }

    async fn heartbeat(&self, node: NodeId) -> Option<(NodeId, Incarnation)> {
        if node == self.inner.node {
            let incarnation = self.state()?.nodes.get(&node)?.incarnation;
            return Some((node, incarnation));
        }
        let transport = &self.inner.transport;
        let answer = transport
            .call(node, Class::Control, kinds::STATUS, Bytes::new(), HEARTBEAT_TTL)
            .await
            .ok()?;
        let incarnation: Incarnation = codec::decode(&answer).ok()?;
        Some((node, incarnation))
    }
}

#[cfg(test)]
mod tests {
    use clinch_membership::NodeRecord;
    use clinch_types::{ClusterId, RegionId, WallMs};

    use super::*;

    fn apply(state: &ClusterState, command: Command) -> ClusterState {
        state.apply(command).expect("a sound command")
    }

    /// Node 1 is in region 0, nodes 2 and 3 are in region 1, and both regions have shards.
    fn two_regions() -> ClusterState {
        let mut state =
            ClusterState::new(ClusterId(1), "t", RegionId(0), Settings::default(), WallMs(0)).unwrap();
        for id in 1..=3 {
            let record = NodeRecord {
                id: NodeId(id),
                storage_id: id.into(),
                incarnation: Incarnation(1),
                address: format!("a:{id}"),
                gateway: None,
                zone: String::new(),
                region: RegionId(u16::from(id > 1)),
                code_version: 0,
                capacity: 1,
                state: NodeState::Up,
                actor_types: Vec::new(),
                reads: Default::default(),
            };
            state = apply(&state, Command::Join { record });
        }
        let (name, first) = ("us".to_owned(), "eu".to_owned());
        let add = Command::AddRegion {
            region: RegionId(1),
            name,
            first,
            shards: 2,
        };
        apply(&apply(&state, Command::PlaceInitial), add)
    }

    #[tokio::test(start_paused = true)]
    async fn a_node_that_takes_no_writes_is_given_up_unless_it_recovers() {
        let (state, long) = (Arc::new(two_regions()), Duration::from_secs(300));
        let mut memory = Memory::new(&ClusterTuning::default());
        memory.update(&with_down(&state, &[NodeId(3)]));
        assert_eq!(memory.gone_for(long), BTreeSet::new());
        tokio::time::advance(long).await;
        assert_eq!(memory.gone_for(long), BTreeSet::from([NodeId(3)]));
        memory.update(&with_down(&state, &[]));
        assert_eq!(memory.gone_for(long), BTreeSet::new());
    }

    #[tokio::test(start_paused = true)]
    async fn a_node_is_given_up_only_while_another_node_of_its_region_answers() {
        let long = Duration::from_secs(300);
        let set = |state: &ClusterState, node: u64, to: NodeState| {
            let (node, incarnation) = (NodeId(node), None);
            let state_to = Command::SetNodeState {
                node,
                incarnation,
                state: to,
            };
            apply(state, state_to)
        };
        let cut = set(&set(&two_regions(), 2, NodeState::Down), 3, NodeState::Down);
        let mut memory = Memory::new(&ClusterTuning::default());
        for _ in 0..3 {
            memory.update(&cut);
            tokio::time::advance(long).await;
        }
        memory.update(&cut);
        assert_eq!(memory.gone_for(long), BTreeSet::new(), "the region is cut off");
        let one_is_back = set(&cut, 2, NodeState::Up);
        memory.update(&one_is_back);
        assert_eq!(
            memory.gone_for(long),
            BTreeSet::new(),
            "the other one gets its time, too"
        );
        tokio::time::advance(long).await;
        memory.update(&one_is_back);
        assert_eq!(memory.gone_for(long), BTreeSet::from([NodeId(3)]));
    }
}
