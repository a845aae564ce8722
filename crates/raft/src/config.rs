//! Timings of the Raft groups.

use std::time::Duration;

use serde::{Deserialize, Serialize};

/// Raft timings of all groups. The control group has longer ones while nodes of several regions are its members.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "kebab-case")]
pub struct RaftConfig {
    /// Interval between the heartbeats of a leader, in ms. A shorter interval detects a dead leader sooner, and costs
    /// more packets. Default: 80.
    pub heartbeat_ms: u64,
    /// Shortest silence after which a follower stands for election, counted from the end of the lease, in ms. Default:
    /// 200.
    pub election_min_ms: u64,
    /// Longest silence after which a follower stands for election, counted from the end of the lease, in ms. It is also
    /// the lease: a follower that hears from a leader votes for no other node for this time, and for at least 400 ms.
    /// Default: 400. That is short enough to serve again within a second of an owner's death, and long enough to avoid
    /// elections on a busy machine.
    pub election_max_ms: u64,
}

impl Default for RaftConfig {
    fn default() -> Self {
        Self {
            heartbeat_ms: 80,
            election_min_ms: 200,
            election_max_ms: 400,
        }
    }
}

/// Maximum heartbeat interval of a group with members in several regions, unless that of the node is longer.
const FAR_HEARTBEAT: Duration = Duration::from_millis(300);
/// Minimum election timeouts of such a group, in ms. The first one is also openraft's timeout for the answer to a vote request.
const FAR_ELECTION_MS: (u64, u64) = (1500, 3000);
/// Minimum election timeouts of a group whose votes are slow, in ms. The candidate and a voter each sync a vote, perhaps after waiting for
/// another sync. This is enough for syncs of half a second.
const SLOW_ELECTION_MS: (u64, u64) = (2000, 4000);

/// How long messages between the members of a group take.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Span {
    /// All in one region.
    Region,
    /// All in one region, but votes take so long that elections have failed (`slow_votes`).
    SlowVotes,
    /// In several regions, so a message may take some hundred milliseconds.
    Regions,
}

impl Span {
    /// How many heartbeat intervals of the node lie between two heartbeats of a group.
    pub(crate) fn beats_apart(self, heartbeat: Duration) -> u32 {
        match self {
            Self::Region | Self::SlowVotes => 1,
            // At most 300, because the setting is in ms.
            Self::Regions => FAR_HEARTBEAT.div_duration_f64(heartbeat).max(1.0) as u32,
        }
    }
}

/// The shortest lease that a node grants, whatever its settings. Owners never trust a longer one, so nodes may differ
/// in `election_max_ms`.
const LEASE_GRANTED: Duration = Duration::from_millis(400);

impl RaftConfig {
    /// How long a follower that has heard from a leader votes for no other node.
    pub fn lease(&self) -> Duration {
        Duration::from_millis(self.election_max_ms).max(LEASE_GRANTED)
    }

    /// The election timeouts of a group, in ms.
    pub(crate) fn elections(&self, span: Span) -> (u64, u64) {
        let (min, max) = (self.election_min_ms, self.election_max_ms);
        match span {
            Span::Region => (min, max),
            Span::SlowVotes => (min.max(SLOW_ELECTION_MS.0), max.max(SLOW_ELECTION_MS.1)),
            Span::Regions => (min.max(FAR_ELECTION_MS.0), max.max(FAR_ELECTION_MS.1)),
        }
    }

    /// How long an owner answers reads without asking the other replicas, after a majority has confirmed it. The rest
    /// of the lease allows for clocks that run at different rates.
    pub fn lease_trusted(&self) -> Duration {
        LEASE_GRANTED * 8 / 10
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_groups_over_several_regions_get_longer_timings() {
        let config = RaftConfig::default();
        assert_eq!(config.elections(Span::Region), (200, 400));
        let heartbeat = Duration::from_millis(config.heartbeat_ms);
        assert_eq!(Span::Region.beats_apart(heartbeat), 1);
        assert_eq!(config.elections(Span::Regions), (1500, 3000));
        assert_eq!(Span::Regions.beats_apart(heartbeat), 3, "every 240 ms");
        let slow = RaftConfig {
            heartbeat_ms: 1000,
            election_min_ms: 4000,
            election_max_ms: 8000,
        };
        assert_eq!(slow.elections(Span::Regions), (4000, 8000));
        assert_eq!(Span::Regions.beats_apart(Duration::from_secs(1)), 1);
    }
}
