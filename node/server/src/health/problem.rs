//! The problems of a node that still runs, as sentences for operators.

use std::collections::BTreeSet;
use std::fmt;
use std::time::Duration;

use clinch_types::{NodeId, ShardId};
use serde::{Deserialize, Serialize};

/// What is wrong with a machine.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum ProblemKind {
    DiskStalled,
    DiskFull,
    ClockSkew,
    BrokenLink,
    ReplicaBehind,
    ShardStuck,
    LogStalled,
    /// Has no label in the metrics: the node serves none of its own meanwhile.
    Verifying,
    /// Has no label either: nothing is broken.
    ChangeWaits,
    /// A kind of a later release.
    #[default]
    #[serde(other)]
    Other,
}

impl ProblemKind {
    /// The kinds, with their labels in the metrics.
    pub(crate) const ALL: [(Self, &str); 7] = [
        (Self::DiskStalled, "disk_stalled"),
        (Self::DiskFull, "disk_full"),
        (Self::ClockSkew, "clock_skew"),
        (Self::BrokenLink, "broken_link"),
        (Self::ReplicaBehind, "replica_behind"),
        (Self::ShardStuck, "shard_stuck"),
        (Self::LogStalled, "log_stalled"),
    ];
}

/// A problem of one node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Problem {
    pub(crate) kind: ProblemKind,
    pub(crate) found: String,
    pub(crate) advice: String,
    /// Whether the node hands its shards to healthy nodes.
    pub(crate) steps_aside: bool,
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.found, self.advice)
    }
}

impl Problem {
    fn new(kind: ProblemKind, found: String, advice: &str) -> Self {
        Self {
            kind,
            found,
            advice: advice.to_owned(),
            steps_aside: true,
        }
    }

    pub(super) fn disk_stalled(node: NodeId, time: Duration) -> Self {
        Self::new(
            ProblemKind::DiskStalled,
            format!(
                "the disk of node {node} has not completed a write for {} s",
                time.as_secs()
            ),
            "check the disk, and stop no other node meanwhile",
        )
    }

    pub(super) fn disk_full(node: NodeId, free: u64, reserve: u64) -> Self {
        Self::new(
            ProblemKind::DiskFull,
            format!(
                "the disk of node {node} is full ({} MiB free before pending writes, `storage.reserve-mib` keeps {})",
                free >> 20,
                reserve >> 20
            ),
            "delete actors or a namespace, or enlarge the disk. If `df` shows more space, it lacks inodes (`df -i`)",
        )
    }

    pub(super) fn clock_skew(node: NodeId, ahead_ms: i64) -> Self {
        let direction = if ahead_ms > 0 { "ahead of" } else { "behind" };
        Self::new(
            ProblemKind::ClockSkew,
            format!(
                "the clock of node {node} is {} s {direction} the other nodes",
                (ahead_ms.unsigned_abs() + 500) / 1000
            ),
            "synchronize the clocks with NTP. Until then the node uses the time of the others",
        )
    }

    pub(super) fn clocks_undecided(node: NodeId, difference: Duration) -> Self {
        let found = format!(
            "the clocks of node {node} and another node differ by {:.0} s, so schedules may fire that much late",
            difference.as_secs_f64()
        );
        let advice = "correct the wrong clock, or start another node of the region, whose clock then decides";
        Self {
            steps_aside: false,
            ..Self::new(ProblemKind::ClockSkew, found, advice)
        }
    }

    pub(super) fn replica_behind(node: NodeId, group: &str, further: usize) -> Self {
        let further = if further == 0 {
            String::new()
        } else {
            format!(" and {further} more")
        };
        let found = format!("node {node} cannot confirm writes of {group}{further}");
        let advice =
            "stop no other node until it has caught up. If that does not happen, check its log and its disk";
        Self {
            steps_aside: false,
            ..Self::new(ProblemKind::ReplicaBehind, found, advice)
        }
    }

    pub(super) fn state_lost(node: NodeId, group: &str, further: usize) -> Self {
        Self {
            advice: format!(
                "its data of {group} are damaged or missing. Stop no other node until one has sent them. If none has them, restore a \
                 backup, or give them up with `clinch shards recover-quorum --lose-shards`"
            ),
            ..Self::replica_behind(node, group, further)
        }
    }

    /// `turn` is the one that blocks the task of the shard, if any does.
    pub(super) fn shard_stuck(node: NodeId, shard: ShardId, time: Duration, turn: Option<String>) -> Self {
        let found = format!(
            "shard {shard} has been stuck on node {node} for {} s",
            time.as_secs()
        );
        let advice = match turn {
            Some(turn) => format!(
                "{turn} blocks its thread. Restart the node, and make that code await instead, or use `spawn_blocking`"
            ),
            None => "restart the node, so that another one takes the shard".to_owned(),
        };
        Self {
            steps_aside: false,
            ..Self::new(ProblemKind::ShardStuck, found, &advice)
        }
    }

    pub(super) fn change_waits(node: NodeId, shard: ShardId, turn: &str) -> Self {
        let found = format!(
            "a planned change of shard {shard} on node {node} waits for slow actions, such as {turn}"
        );
        let advice = "it goes on when none runs. To cut them off, run `clinch nodes drain`, `clinch shards split` or `clinch regions switch` \
                      with `--interrupt`";
        Self {
            steps_aside: false,
            ..Self::new(ProblemKind::ChangeWaits, found, advice)
        }
    }

    /// Whether it says which actions keep a planned change waiting.
    pub fn is_of_change(&self) -> bool {
        self.kind == ProblemKind::ChangeWaits
    }

    pub(super) fn log_stalled(node: NodeId, time: Duration) -> Self {
        let found = format!("nothing has read the log of node {node} for {} s", time.as_secs());
        let advice = "check what reads its stderr, such as journald. The node goes on serving, and drops the lines that it cannot keep";
        Self {
            steps_aside: false,
            ..Self::new(ProblemKind::LogStalled, found, advice)
        }
    }

    pub(super) fn verifying(node: NodeId) -> Self {
        Self::new(
            ProblemKind::Verifying,
            format!("node {node} verifies its state store after a start"),
            "it votes, but owns no shard yet. Stop no other node until it is ready",
        )
    }

    pub(super) fn broken_link(node: NodeId, to: &BTreeSet<NodeId>) -> Self {
        let to: Vec<String> = to.iter().map(|node| format!("node {node}")).collect();
        Self::new(
            ProblemKind::BrokenLink,
            format!(
                "node {node} cannot reach {}, although other nodes can",
                to.join(" and ")
            ),
            "check the link and the firewalls between them (UDP)",
        )
    }
}
