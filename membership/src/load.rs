//! Leaderships follow the measured load: which two shards swap their leaders, and which shard is so busy that it should be split.
//!
//! Invariant: the choice of leaders (`leaders`) never undoes a swap. Each node leads as many shards as before, and the two nodes could
//! already take shards from each other, so the swap opens no way to a better balance by number. Each swap lowers the load of the
//! busiest node, so a steady load causes only a few.
//! Not here: measuring the load and carrying out a swap (`node`).

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use clinch_types::{NodeId, ShardId};

use crate::command::Desired;
use crate::joins::Joins;
use crate::limits::CAPACITY_MAX;
use crate::node::NodeRecord;
use crate::regions::{first_of, in_block, local};
use crate::state::ClusterState;

/// Load of the busiest node below which nothing is swapped and a split for a node may wait, in thousandths of a core.
const IDLE: u64 = 100;
/// Load from which a shard counts as too busy for one core, in thousandths of a core.
const HOT: u32 = 600;

/// The load of a shard, as its owner measured it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ShardLoad {
    /// The node that owns the shard.
    pub owner: NodeId,
    /// How long the task of the shard was busy, in thousandths of the measured time.
    pub busy: u32,
}

/// The loads of all shards, and what they have caused so far. Times are multiples of the time over which loads are averaged.
#[derive(Debug, Clone)]
pub struct Loads {
    average: Duration,
    shards: BTreeMap<ShardId, ShardLoad>,
    /// Since when a shard has been too busy in each measurement.
    hot: BTreeMap<ShardId, Instant>,
    /// When the leader of a shard was last swapped.
    swapped: BTreeMap<ShardId, Instant>,
}

impl Loads {
    /// No loads are known yet. `average` is the time over which the owners average them.
    pub fn new(average: Duration) -> Self {
        Self {
            average,
            shards: BTreeMap::new(),
            hot: BTreeMap::new(),
            swapped: BTreeMap::new(),
        }
    }

    /// Replaces the loads by those of a new measurement. A shard without a load is missing in it.
    pub fn measured(&mut self, now: Instant, shards: BTreeMap<ShardId, ShardLoad>) {
        let is_hot = |shard: &ShardId| shards.get(shard).is_some_and(|load| load.busy >= HOT);
        self.hot.retain(|shard, _| is_hot(shard));
        for &shard in shards.keys().filter(|shard| is_hot(shard)) {
            self.hot.entry(shard).or_insert(now);
        }
        self.shards = shards;
    }

    /// The two shards that should swap their leaders: the content of [`Command::SetDesired`](crate::Command::SetDesired).
    ///
    /// `None` while replicas or leaderships are moving, a shard is being split, a node is down, or the load of a shard is unknown.
    pub fn swap_due(&self, now: Instant, state: &ClusterState) -> Option<BTreeMap<ShardId, Desired>> {
        if !state.has_regions() {
            return self.swap_due_alone(now, state);
        }
        state.each_region().find_map(|region| {
            let due = self
                .in_region(region.block)
                .swap_due_alone(now, &state.part(region.id))?;
            let due = due.into_iter();
            Some(
                due.map(|(shard, desired)| (in_block(region.block, shard), desired))
                    .collect(),
            )
        })
    }

    /// The loads of the shards of one region, which are numbered from 0.
    fn in_region(&self, block: u16) -> Self {
        fn inside<T: Copy>(all: &BTreeMap<ShardId, T>, block: u16) -> BTreeMap<ShardId, T> {
            let all = all
                .iter()
                .filter(|(shard, _)| in_block(block, local(**shard)) == **shard);
            all.map(|(shard, value)| (local(*shard), *value)).collect()
        }
        Self {
            average: self.average,
            shards: inside(&self.shards, block),
            hot: inside(&self.hot, block),
            swapped: inside(&self.swapped, block),
        }
    }

    fn swap_due_alone(&self, now: Instant, state: &ClusterState) -> Option<BTreeMap<ShardId, Desired>> {
        let since = |at: &Instant| now.saturating_duration_since(*at);
        if self.swapped.values().any(|at| since(at) < self.average / 2) {
            return None;
        }
        let loads = self.node_loads(state)?;
        let (&busiest, most) = loads.iter().max_by_key(|(_, load)| load.relative())?;
        let total: u64 = loads.values().map(|load| load.busy).sum();
        let capacity: u64 = loads.values().map(|load| load.capacity).sum();
        let mean = relative(total, capacity);
        if most.busy < IDLE || most.relative() * 4 < mean * 5 || is_changing(state) {
            return None;
        }
        let may_swap = |shard: &ShardId| {
            self.swapped
                .get(shard)
                .is_none_or(|at| since(at) >= self.average * 10)
        };
        let (own, others): (Vec<_>, Vec<_>) = state
            .shards
            .iter()
            .filter(|(shard, _)| may_swap(shard))
            .partition(|(_, at)| at.leader == busiest);
        // Each of the two nodes leads a shard that the other one has a replica of, and no leadership is due to move to newer code. So both
        // run the same code version.
        let mut swaps = Vec::new();
        for (&given, at) in own {
            for &(taken, other_at) in &others {
                let other = &loads[&other_at.leader];
                let is_possible =
                    at.desired.contains(&other_at.leader) && other_at.desired.contains(&busiest);
                let (less, more) = (self.busy(given), self.busy(*taken));
                if !is_possible || less <= more {
                    continue;
                }
                let change = less - more;
                let after = relative(most.busy - change, most.capacity)
                    .max(relative(other.busy + change, other.capacity));
                if after * 10 <= most.relative() * 9 {
                    swaps.push((after, given, *taken));
                }
            }
        }
        let (_, given, taken) = swaps.into_iter().min()?;
        let led_as = |shard: ShardId, other: ShardId| {
            let (replicas, leader) = (state.shards[&shard].desired.clone(), state.shards[&other].leader);
            (shard, Desired { replicas, leader })
        };
        Some(BTreeMap::from([led_as(given, taken), led_as(taken, given)]))
    }

    /// Notes that these shards have swapped their leaders.
    pub fn swapped(&mut self, now: Instant, shards: impl IntoIterator<Item = ShardId>) {
        self.swapped.extend(shards.into_iter().map(|shard| (shard, now)));
    }

    /// The shard that should be split because of its load: its task was busy for 60 % of a core in each measurement of the last five
    /// minutes. If there are several, the busiest one. `None` while a shard is being split. The cluster state accepts
    /// [`Command::BeginSplit`](crate::Command::BeginSplit) for it.
    pub fn split_due(&self, now: Instant, state: &ClusterState) -> Option<ShardId> {
        if state.split.is_some() {
            return None;
        }
        let may_split = |shard: ShardId| state.clone().begin_split(shard).is_ok();
        let hot = self.hot.iter();
        hot.filter(|(_, since)| now.saturating_duration_since(**since) >= self.average * 5)
            .map(|(shard, _)| *shard)
            .filter(|shard| may_split(*shard))
            .max_by_key(|shard| self.busy(*shard))
    }

    /// The shard to split because a node owns none, while an owner in its region is busy. `None` until replicas and leaderships have moved.
    pub fn split_for_node(&self, state: &ClusterState) -> Option<ShardId> {
        let has_busy_owner = |shard: &ShardId| {
            let mut near = self
                .shards
                .keys()
                .filter(|other| first_of(**other) == first_of(*shard));
            near.any(|other| self.busy(*other) >= IDLE)
        };
        let mut shards = Joins(state).splits().into_iter().map(|split| split.shard);
        shards.find(has_busy_owner).filter(|_| !is_changing(state))
    }

    fn busy(&self, shard: ShardId) -> u64 {
        self.shards.get(&shard).map_or(0, |load| u64::from(load.busy))
    }

    /// The load of each node. `None` if a shard has no known load, is not at its preferred owner, or lacks a replica.
    fn node_loads(&self, state: &ClusterState) -> Option<BTreeMap<NodeId, NodeLoad>> {
        let mut loads: BTreeMap<NodeId, NodeLoad> = state
            .placeable()
            .map(|node| (node.id, NodeLoad::new(node)))
            .collect();
        for (shard, at) in &state.shards {
            let load = self.shards.get(shard).filter(|load| load.owner == at.leader)?;
            if at.actual != at.desired || at.desired.iter().any(|node| !loads.contains_key(node)) {
                return None;
            }
            loads.get_mut(&at.leader)?.busy += u64::from(load.busy);
        }
        Some(loads)
    }
}

/// Whether a shard is being split, or replicas or leaderships will move.
fn is_changing(state: &ClusterState) -> bool {
    state.split.is_some() || !state.leaders_due().is_empty() || !state.repairs(&BTreeSet::new()).is_empty()
}

/// The load of a node.
struct NodeLoad {
    /// The sum over the shards that it leads.
    busy: u64,
    capacity: u64,
}

impl NodeLoad {
    fn new(node: &NodeRecord) -> Self {
        Self {
            busy: 0,
            capacity: u64::from(node.capacity),
        }
    }

    fn relative(&self) -> u64 {
        relative(self.busy, self.capacity)
    }
}

/// A load for its capacity, so that nodes of different capacities can be compared.
fn relative(busy: u64, capacity: u64) -> u64 {
    busy * u64::from(CAPACITY_MAX) / capacity.max(1)
}
