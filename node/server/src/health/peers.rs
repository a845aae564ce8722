//! What the other nodes have reported, and which links are broken.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use clinch_membership::NodeRecord;
use clinch_types::{Incarnation, NodeId};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::Problem;
use super::clock::Sample;
use super::freshness::Standing;
use super::usage::ShardUsage;

/// How long an answer counts.
const ANSWER_COUNTS: Duration = Duration::from_secs(4);
/// How long only other nodes must reach a node until the link to it counts as broken.
const BROKEN_AFTER: Duration = Duration::from_secs(6);

/// The answer to `kinds::HEALTH`. It is JSON, so that later releases can add to it.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Report {
    pub(super) system_ms: i64,
    /// `None` until the node knows which clocks are right.
    pub(super) agreed_ms: Option<i64>,
    /// Whether the clock was behind the data directory at the start.
    pub(super) has_gone_back: bool,
    pub(super) is_full: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) shortage: Option<Shortage>,
    /// Whether the disk has stalled, or is too full for the entries of leaders.
    pub(super) takes_no_writes: bool,
    /// A group in which the node has a vote, and could not confirm a write.
    pub(super) behind: Option<u32>,
    /// A group whose log it still applies after its start.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) applying: Option<u32>,
    /// The groups in which it hears no leader, or may not follow one.
    pub(super) silent: Vec<u32>,
    /// The latest start of the node that asks.
    pub(super) your_start: Option<Start>,
    pub(super) reaches: BTreeSet<NodeId>,
    pub(super) problems: Vec<Problem>,
    pub(super) usage: ShardUsage,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) standing: Option<Standing>,
}

/// The bytes that a disk has free, and the greater number that it needs to take a copy over.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(crate) struct Shortage {
    pub(crate) free: u64,
    pub(crate) needed: u64,
}

/// One start of a node, as the cluster state has it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Start {
    pub(crate) storage_id: u128,
    pub(crate) incarnation: Incarnation,
    pub(crate) address: String,
}

impl Start {
    pub(crate) fn of(record: &NodeRecord) -> Self {
        Self {
            storage_id: record.storage_id,
            incarnation: record.incarnation,
            address: record.address.clone(),
        }
    }
}

/// The last answer of a node.
pub(super) struct Answer {
    pub(super) at: Instant,
    pub(super) report: Report,
    pub(super) clock: Option<Sample>,
}

/// See the module.
#[derive(Default)]
pub(super) struct Peers {
    /// The other nodes of this region.
    pub(super) near: BTreeSet<NodeId>,
    pub(super) answers: BTreeMap<NodeId, Answer>,
    /// The nodes that have not answered the last question.
    pub(super) failed: BTreeSet<NodeId>,
    /// The nodes that only others reach, and since when.
    unreached: BTreeMap<NodeId, Instant>,
}

impl Peers {
    pub(super) fn answer(&self, node: NodeId) -> Option<&Answer> {
        self.answers
            .get(&node)
            .filter(|answer| answer.at.elapsed() < ANSWER_COUNTS)
    }

    pub(super) fn report(&self, node: NodeId) -> Option<&Report> {
        Some(&self.answer(node)?.report)
    }

    /// The nodes of this region that answer.
    pub(super) fn reached(&self) -> impl Iterator<Item = (NodeId, &Answer)> {
        self.near
            .iter()
            .filter_map(|node| Some((*node, self.answer(*node)?)))
    }

    /// How many of them report that they reach a node, and how many that they do not.
    fn reaching(&self, node: NodeId) -> (usize, usize) {
        let reports = || self.reached().map(|(_, answer)| &answer.report);
        let reaching = reports().filter(|report| report.reaches.contains(&node)).count();
        (reaching, reports().count() - reaching)
    }

    /// Whether only other nodes have reached a node for some time.
    pub(super) fn is_link_broken(&self, node: NodeId) -> bool {
        self.unreached
            .get(&node)
            .is_some_and(|since| since.elapsed() >= BROKEN_AFTER)
    }

    /// The nodes to which the link is broken, and whether this node has at least as many broken links as one of them.
    pub(super) fn broken_links(&mut self) -> (BTreeSet<NodeId>, bool) {
        let unreached = self
            .near
            .iter()
            .filter(|node| self.answer(**node).is_none() && self.reaching(**node).0 > 0);
        let since = |node: &NodeId| self.unreached.get(node).copied().unwrap_or_else(Instant::now);
        self.unreached = unreached.map(|node| (*node, since(node))).collect();
        let unreached = self.unreached.keys().copied();
        let broken: BTreeSet<NodeId> = unreached.filter(|node| self.is_link_broken(*node)).collect();
        let is_worst = broken.iter().any(|node| broken.len() > self.reaching(*node).1);
        (broken, is_worst)
    }
}
