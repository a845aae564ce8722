//! One node, as recorded in the cluster state.

use std::fmt;

use bincode::{Decode, Encode};
use clinch_types::{Incarnation, NodeId, RegionId};

use crate::command::Rejected;
use crate::layout::Reads;
use crate::limits;

/// The lifecycle state of a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
pub enum NodeState {
    /// Admitted, but not ready yet. It keeps existing replicas and gets no new ones.
    Joining,
    /// Serving.
    Up,
    /// Serving while all its shards are moved away.
    Draining,
    /// Left after all its shards were moved away. Permanent.
    Left,
    /// Not responding. It keeps its replicas, because it may only be rebooting.
    Down,
    /// Given up: its replicas are rebuilt on other nodes. Permanent; a machine that comes back joins as a new node.
    Replaced,
}

impl NodeState {
    /// Whether the node has left the cluster permanently. Its id is not reused.
    pub fn is_gone(self) -> bool {
        match self {
            Self::Left | Self::Replaced => true,
            Self::Joining | Self::Up | Self::Draining | Self::Down => false,
        }
    }

    /// Whether a placement may leave replicas on a node in this state.
    pub fn keeps_replicas(self) -> bool {
        match self {
            Self::Joining | Self::Up | Self::Down => true,
            Self::Draining | Self::Left | Self::Replaced => false,
        }
    }

    /// Whether a placement may give replicas to a node in this state.
    pub fn gains_replicas(self) -> bool {
        self == Self::Up
    }

    /// Whether the node is expected to respond.
    pub fn is_reachable(self) -> bool {
        match self {
            Self::Joining | Self::Up | Self::Draining => true,
            Self::Down | Self::Left | Self::Replaced => false,
        }
    }

    /// Whether a node may change from this state to `next`.
    pub fn may_become(self, next: Self) -> bool {
        match self {
            Self::Joining => matches!(next, Self::Up | Self::Down | Self::Left),
            Self::Up => matches!(next, Self::Draining | Self::Down),
            Self::Draining => matches!(next, Self::Up | Self::Down | Self::Left),
            Self::Down => matches!(next, Self::Joining | Self::Up | Self::Draining | Self::Replaced),
            Self::Left | Self::Replaced => false,
        }
    }
}

impl fmt::Display for NodeState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Joining => "joining",
            Self::Up => "up",
            Self::Draining => "draining",
            Self::Left => "left",
            Self::Down => "down",
            Self::Replaced => "replaced",
        })
    }
}

/// The record of one node in the cluster state.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeRecord {
    /// The permanent node id.
    pub id: NodeId,
    /// Drawn when the node's data directory was created. It distinguishes a restart from a wiped disk, and the original
    /// directory from a copy.
    pub storage_id: u128,
    /// The incarnation that joined last.
    pub incarnation: Incarnation,
    /// QUIC address, `host:port`.
    pub address: String,
    /// Base URL of its gateway, if it has one.
    pub gateway: Option<String>,
    /// The node's failure zone, such as a rack or a building. Replicas of a shard avoid sharing a zone.
    pub zone: String,
    /// The node's region.
    pub region: RegionId,
    /// Version of its code. A shard never moves from a higher to a lower version.
    pub code_version: u32,
    /// Its weight for the distribution of shards. 1 is an ordinary node; 0 holds no shards.
    pub capacity: u32,
    /// Its lifecycle state.
    pub state: NodeState,
    /// The actor types it can run.
    pub actor_types: Vec<String>,
    /// What its release can read.
    pub reads: Reads,
}

impl NodeRecord {
    /// Checks a record from outside against [`limits`].
    ///
    /// # Errors
    /// [`Rejected::TooLong`] or [`Rejected::Malformed`], naming value and limit.
    pub fn check(&self) -> Result<(), Rejected> {
        let gateway = self.gateway.as_ref().map_or(0, String::len);
        let types = self.actor_types.iter().map(|name| name.len() + 8).sum();
        for (what, len, max) in [
            ("address", self.address.len(), limits::ADDRESS_MAX),
            ("gateway", gateway, limits::GATEWAY_MAX),
            ("zone", self.zone.len(), limits::ZONE_MAX),
            ("actor types", types, limits::ACTOR_TYPES_BYTES_MAX),
        ] {
            if len > max {
                return Err(Rejected::TooLong { what, len, max });
            }
        }
        if self.address.is_empty() {
            return Err(Rejected::Malformed {
                what: "address",
                value: String::new(),
            });
        }
        if self.capacity > limits::CAPACITY_MAX {
            return Err(Rejected::OutOfRange {
                what: "capacity",
                value: u64::from(self.capacity),
                min: 0,
                max: u64::from(limits::CAPACITY_MAX),
            });
        }
        Ok(())
    }
}
