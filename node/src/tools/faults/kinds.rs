//! The kinds of faults, and their effects.
//!
//! Not here: injecting them (`strike`).

use std::collections::BTreeMap;
use std::fmt;

use clap::ValueEnum;
use clinch::cli::extension::grouped;
use clinch_types::NodeId;
use serde::Serialize;

/// The file `slow` has a byte for each millisecond of a sync.
pub(super) const SLOW_MS: usize = 100;

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(super) enum Fault {
    Kill,
    LostAnswers,
    KillRunner,
    KillAll,
    Restart,
    Pause,
    Partition,
    OneWay,
    PacketLoss,
    SlowDisk,
    FullDisk,
    WrongClock,
    LostDisk,
    Split,
    PauseRunner,
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.to_possible_value().expect("no fault is hidden").get_name())
    }
}

impl Fault {
    /// They find most mistakes, so even a short run has them.
    pub(super) const FIRST: [Self; 3] = [Self::LostAnswers, Self::Kill, Self::KillRunner];
    pub(super) const OF_RUNNERS: [Self; 2] = [Self::KillRunner, Self::PauseRunner];
    pub(super) const OF_LIBRARY: [Self; 3] = [Self::SlowDisk, Self::FullDisk, Self::WrongClock];

    pub(super) fn text(self, node: NodeId) -> String {
        match self {
            Self::Kill => format!("kill -9 of node {node}"),
            Self::LostAnswers => "connections of the load break before their answers".to_owned(),
            Self::KillRunner => format!("kill -9 of the runner of node {node}"),
            Self::KillAll => "kill -9 of all nodes".to_owned(),
            Self::Restart => format!("node {node} stops and starts"),
            Self::Pause => format!("node {node} is paused"),
            Self::Partition => format!("node {node} is cut off from the others"),
            Self::OneWay => format!("node {node} receives nothing from the others"),
            Self::PacketLoss => "a fifth of the packets between nodes are lost".to_owned(),
            Self::SlowDisk => format!("each sync of all nodes takes {SLOW_MS} ms"),
            Self::FullDisk => format!("all disks are nearly full, and then each write of node {node} fails"),
            Self::WrongClock => format!("the clock of node {node} is 30 days ahead"),
            Self::LostDisk => format!("node {node} loses its disk"),
            Self::Split => "a shard is split".to_owned(),
            Self::PauseRunner => format!("the runner of node {node} is paused"),
        }
    }
}

/// What a fault has really done.
#[derive(Default, Serialize)]
pub(super) struct Effect {
    /// Whether it has reached the user's actors or their callers.
    pub(super) tested: bool,
    counts: BTreeMap<&'static str, u64>,
}

impl Effect {
    pub(super) fn of(what: &'static str, count: u64) -> Self {
        Self::default().or(what, count)
    }

    /// Adds a count that makes a test on its own.
    pub(super) fn or(mut self, what: &'static str, count: u64) -> Self {
        self.tested |= count > 0;
        self.counts.insert(what, count);
        self
    }

    /// Adds a count without which there was no test.
    pub(super) fn and(self, what: &'static str, count: u64) -> Self {
        let tested = self.tested && count > 0;
        Self {
            tested,
            ..self.or(what, count)
        }
    }
}

impl fmt::Display for Effect {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let shown = self
            .counts
            .iter()
            .filter(|(_, count)| **count > 0 || !self.tested);
        let counts =
            Vec::from_iter(shown.map(|(what, count)| format!("{what}: {}", grouped(*count)))).join(", ");
        match self.tested {
            true => f.write_str(&counts),
            false if counts.is_empty() => f.write_str("not finished"),
            false => write!(f, "no effect ({counts})"),
        }
    }
}
