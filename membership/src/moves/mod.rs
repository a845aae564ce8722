//! Moves shards from their actual to their desired placement, in steps that are safe one by one.
//!
//! Per shard: add a learner → let it catch up → change the voters → transfer the leadership → remove. [`plan`] derives
//! the next steps from the current situation. It has no memory, so a driver that crashed simply calls it again.
//! Invariants: voters change only while a majority of the old voters responds, and a majority of the new ones responds
//! afterwards. A change never removes the leader. It never reduces the number of responding voters below the desired
//! number. A shard never moves to a node with older code than its leader's.
//! Not here: the choice of the desired placement (`placement`), performing the steps (`node`).

mod shift;

use std::collections::{BTreeMap, BTreeSet};

use clinch_types::{NodeId, ShardId};

use self::shift::Shift;

/// The actual and the desired situation of one shard.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ShardView {
    /// The desired voters.
    pub desired: BTreeSet<NodeId>,
    /// The preferred leader.
    pub preferred: NodeId,
    /// The voters in the group's last committed membership. Empty until the group has formed.
    pub voters: BTreeSet<NodeId>,
    /// The learners, and whether each has caught up.
    pub learners: BTreeMap<NodeId, bool>,
    /// The current leader, if known.
    pub leader: Option<NodeId>,
    /// Whether a change of the membership is in progress.
    pub changing: bool,
}

/// The situation of one node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct NodeView {
    /// Whether the node responds.
    pub alive: bool,
    /// Version of its code.
    pub code_version: u32,
}

/// Limits for concurrent moves.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MoveLimits {
    /// Maximum learners that catch up on one node. Default: 1.
    pub incoming_max: usize,
    /// Maximum learners that receive the log from leaders on one node. Default: 2.
    pub outgoing_max: usize,
    /// Maximum leaderships that one node hands over or takes over in one plan. Default: 2.
    pub transfers_max: usize,
}

impl Default for MoveLimits {
    fn default() -> Self {
        Self {
            incoming_max: 1,
            outgoing_max: 2,
            transfers_max: 2,
        }
    }
}

/// The input of a plan.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct MovesInput {
    /// The shards.
    pub shards: BTreeMap<ShardId, ShardView>,
    /// The nodes. A node that is missing here counts as not responding.
    pub nodes: BTreeMap<NodeId, NodeView>,
    /// The limits.
    pub limits: MoveLimits,
}

/// One step for a shard's group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Step {
    /// Starts to send the log to a node.
    AddLearner {
        /// The node.
        node: NodeId,
    },
    /// Sets the voters. Former voters that are not in the set leave the group.
    ChangeVoters {
        /// The new voters.
        voters: BTreeSet<NodeId>,
    },
    /// Transfers the leadership.
    TransferLeader {
        /// The new leader, a voter.
        to: NodeId,
    },
    /// Stops sending the log to a learner that is not desired.
    RemoveLearner {
        /// The node.
        node: NodeId,
    },
}

/// Why a misplaced shard has no next step.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Waiting {
    /// The shard's group has not formed.
    NotFormed,
    /// Too few voters respond.
    NoQuorum {
        /// The voters that do not respond.
        missing: BTreeSet<NodeId>,
        /// The number of voters.
        voters: usize,
    },
    /// No leader is known.
    NoLeader,
    /// A change of the membership is in progress.
    Changing,
    /// Learners have not caught up.
    CatchingUp {
        /// The learners.
        nodes: BTreeSet<NodeId>,
    },
    /// Desired nodes do not respond.
    NodesDown {
        /// The nodes.
        nodes: BTreeSet<NodeId>,
    },
    /// Desired nodes run older code than the leader.
    OlderCode {
        /// The nodes.
        nodes: BTreeSet<NodeId>,
    },
    /// A required node has reached its limit of concurrent moves.
    Busy,
    /// Another shard has too few responding replicas and takes precedence.
    RepairsFirst,
}

/// The next steps of all shards.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Plan {
    /// At most one step per shard.
    pub steps: BTreeMap<ShardId, Step>,
    /// Misplaced shards without a step.
    pub waiting: BTreeMap<ShardId, Waiting>,
}

impl Plan {
    /// Whether every shard has its desired placement.
    pub fn is_done(&self) -> bool {
        self.steps.is_empty() && self.waiting.is_empty()
    }
}

/// Plans the next step of each shard. Repairs have priority; the other shards follow in order of id.
pub fn plan(input: &MovesInput) -> Plan {
    let mut planner = Planner::new(input);
    let mut plan = Plan::default();
    let (repairs, others): (Vec<_>, Vec<_>) = input
        .shards
        .iter()
        .partition(|(_, view)| lacks_replicas(input, view));
    let paused = repairs.iter().any(|(_, view)| can_be_repaired(input, view));
    let repairs = repairs.into_iter().map(|entry| (entry, false));
    let others = others.into_iter().map(|entry| (entry, paused));
    for ((&shard, view), paused) in repairs.chain(others) {
        match planner.next(view, paused) {
            Ok(None) => {}
            Ok(Some(step)) => drop(plan.steps.insert(shard, step)),
            Err(waiting) => drop(plan.waiting.insert(shard, waiting)),
        }
    }
    plan
}

/// Whether a planned change of the voters should wait for a further node. `stays` says whether a node responds and may keep its replicas.
///
/// Two voters survive no loss, and four no more than three. So voters are not added to an even number while a desired node is missing,
/// unless one of the present voters is lost or must leave. No other change waits: a move passes through an even number of voters, and
/// would never end.
pub fn waits_for_odd(view: &ShardView, voters: &BTreeSet<NodeId>, stays: impl Fn(&NodeId) -> bool) -> bool {
    voters.len().is_multiple_of(2)
        && !view.desired.len().is_multiple_of(2)
        && voters.len() > view.voters.len()
        && !view.desired.is_subset(voters)
        && view.voters.iter().all(stays)
}

/// Whether a formed shard has fewer responding voters than desired replicas.
fn lacks_replicas(input: &MovesInput, view: &ShardView) -> bool {
    !view.voters.is_empty() && live(input, &view.voters).count() < view.desired.len()
}

/// Whether a shard can get a further replica now. One that cannot must not keep the others waiting.
fn can_be_repaired(input: &MovesInput, view: &ShardView) -> bool {
    let mut missing = view.desired.difference(&view.voters);
    has_quorum(input, &view.voters) && missing.any(|node| is_alive(input, *node))
}

fn live<'a>(input: &'a MovesInput, nodes: &'a BTreeSet<NodeId>) -> impl Iterator<Item = NodeId> + 'a {
    nodes.iter().copied().filter(|node| is_alive(input, *node))
}

fn is_alive(input: &MovesInput, node: NodeId) -> bool {
    input.nodes.get(&node).is_some_and(|node| node.alive)
}

fn has_quorum(input: &MovesInput, voters: &BTreeSet<NodeId>) -> bool {
    live(input, voters).count() > voters.len() / 2
}

/// The leader, if it can act: it is known, is a voter, responds, and has a majority.
fn able_leader(input: &MovesInput, view: &ShardView) -> Option<NodeId> {
    let able = |node: &NodeId| is_alive(input, *node) && view.voters.contains(node);
    view.leader
        .filter(able)
        .filter(|_| has_quorum(input, &view.voters))
}

/// Counts the moves at each node while steps are planned.
struct Planner<'a> {
    input: &'a MovesInput,
    incoming: BTreeMap<NodeId, usize>,
    outgoing: BTreeMap<NodeId, usize>,
    transfers: BTreeMap<NodeId, usize>,
}

impl<'a> Planner<'a> {
    fn new(input: &'a MovesInput) -> Self {
        let mut planner = Self {
            input,
            incoming: BTreeMap::new(),
            outgoing: BTreeMap::new(),
            transfers: BTreeMap::new(),
        };
        for view in input.shards.values() {
            // A stalled move uses no bandwidth and must not block others forever.
            let Some(leader) = able_leader(input, view) else {
                continue;
            };
            for (&node, &caught_up) in &view.learners {
                if !caught_up && is_alive(input, node) {
                    planner.count_learner(node, leader);
                }
            }
        }
        planner
    }

    fn count_learner(&mut self, node: NodeId, leader: NodeId) {
        *self.incoming.entry(node).or_default() += 1;
        *self.outgoing.entry(leader).or_default() += 1;
    }

    /// The shard's next step; `None` if it has its desired placement.
    fn next(&mut self, view: &ShardView, paused: bool) -> Result<Option<Step>, Waiting> {
        if view.voters.is_empty() {
            return Err(Waiting::NotFormed);
        }
        let unwanted = view.learners.keys().find(|node| !view.desired.contains(node));
        let settled = view.voters == view.desired && unwanted.is_none();
        if settled && !view.changing && view.leader == Some(view.preferred) {
            return Ok(None);
        }
        if view.changing {
            return Err(Waiting::Changing);
        }
        if !has_quorum(self.input, &view.voters) {
            let alive = |node: &NodeId| is_alive(self.input, *node);
            let missing = view.voters.iter().copied().filter(|node| !alive(node)).collect();
            return Err(Waiting::NoQuorum {
                missing,
                voters: view.voters.len(),
            });
        }
        let Some(leader) = able_leader(self.input, view) else {
            return Err(Waiting::NoLeader);
        };
        if let Some(&node) = unwanted {
            return Ok(Some(Step::RemoveLearner { node }));
        }
        if view.voters == view.desired {
            return self.prefer_leader(view, leader);
        }
        Shift::new(self.input, view, leader).step(self, paused)
    }

    fn prefer_leader(&mut self, view: &ShardView, leader: NodeId) -> Result<Option<Step>, Waiting> {
        let to = view.preferred;
        if leader == to || !view.voters.contains(&to) {
            return Ok(None);
        }
        if !is_alive(self.input, to) {
            return Err(Waiting::NodesDown {
                nodes: BTreeSet::from([to]),
            });
        }
        self.transfer(leader, to).map(Some)
    }

    fn transfer(&mut self, from: NodeId, to: NodeId) -> Result<Step, Waiting> {
        if is_older(self.input, to, from) {
            return Err(Waiting::OlderCode {
                nodes: BTreeSet::from([to]),
            });
        }
        let max = self.input.limits.transfers_max.max(1);
        let busy = |node: &NodeId| self.transfers.get(node).is_some_and(|count| *count >= max);
        if busy(&from) || busy(&to) {
            return Err(Waiting::Busy);
        }
        *self.transfers.entry(from).or_default() += 1;
        *self.transfers.entry(to).or_default() += 1;
        Ok(Step::TransferLeader { to })
    }

    /// `None` if one of the two nodes has reached its limit.
    fn add_learner(&mut self, node: NodeId, leader: NodeId) -> Option<Step> {
        let limits = self.input.limits;
        let count = |counts: &BTreeMap<NodeId, usize>, node| counts.get(&node).copied().unwrap_or(0);
        if count(&self.incoming, node) >= limits.incoming_max.max(1)
            || count(&self.outgoing, leader) >= limits.outgoing_max.max(1)
        {
            return None;
        }
        self.count_learner(node, leader);
        Some(Step::AddLearner { node })
    }
}

/// Whether `node` runs older code than `than`.
fn is_older(input: &MovesInput, node: NodeId, than: NodeId) -> bool {
    let version = |node| input.nodes.get(&node).map_or(0, |view| view.code_version);
    version(node) < version(than)
}
