//! What the commands for backups ask a gateway, and what it answers. A message is the length of its head (`u32`, little-endian), the
//! head in Clinch's codec, and [writes](crate::rows).
//!
//! Invariant: every request may be repeated. The command holds all positions, so any node can answer the next request.

use bincode::{Decode, Encode};
use bytes::Bytes;
use clinch_types::codec::{self, CodecError};
use clinch_types::{ClusterId, ShardId, WallMs};
use serde::{Deserialize, Serialize};

/// A request of a command. The answer is a `Result` with a [`Problem`]; each variant names the other type. The problem of
/// a request that begins a command or ends a restore is an error of HTTP instead.
#[derive(Debug, Clone, Encode, Decode)]
pub enum Request {
    /// Which shards a backup has → [`Plan`].
    Plan {
        /// The regions to leave out.
        without: Vec<String>,
        /// Whether the command begins with this request.
        is_first: bool,
    },
    /// The next writes of a shard → `Option<`[`Fed`]`>` with the writes. `None` if no replica has the log from that position on.
    Read(Read),
    /// One moment of all shards → [`Cut`].
    Cut {
        /// The regions to leave out.
        without: Vec<String>,
    },
    /// The cut of this cluster with this time is stored → `()`.
    Stored(ClusterId, WallMs),
    /// Places the shards of a backup → `()`.
    BeginRestore {
        /// The cut.
        cut: Saved,
        /// Whether to answer only whether the cluster would accept it.
        is_dry_run: bool,
    },
    /// Writes for a shard that is restored → [`Filled`].
    Fill(Fill),
    /// All shards are filled: the cluster serves calls, and is quiet → `()`.
    FinishRestore {
        /// The cut.
        cut: Saved,
        /// Whether the cluster gets the tokens of the backup.
        with_tokens: bool,
    },
    /// Whether the times of cuts are those of a majority of clocks → `bool`.
    HasThreeClocks,
    /// The owner stores the next patched pages and states of a shard whole → `Option<`[`Unpatched`]`>`. `None` if the data layout of
    /// the cluster does not allow that.
    Unpatch {
        /// The cluster to which the key belongs.
        cluster: ClusterId,
        /// The shard.
        shard: ShardId,
        /// The key at which the step begins. Empty for the first one.
        from: Vec<u8>,
    },
}

impl Request {
    /// The route of the request. Those that only carry data have routes of their own, which leave no audit line.
    pub fn path(&self) -> &'static str {
        match self {
            Self::Plan { is_first: true, .. } => "/cluster/backup",
            Self::Plan { .. }
            | Self::Read(_)
            | Self::Cut { .. }
            | Self::Stored(..)
            | Self::Unpatch { .. }
            | Self::HasThreeClocks => "/cluster/backup/feed",
            Self::BeginRestore { is_dry_run: true, .. } | Self::Fill(_) => "/cluster/restore/fill",
            Self::BeginRestore { .. } | Self::FinishRestore { .. } => "/cluster/restore",
        }
    }
}

/// Why a request has no other answer.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode, thiserror::Error)]
pub enum Problem {
    /// It may succeed later.
    #[error("{0}")]
    Later(String),
    /// It will not succeed.
    #[error("{0}")]
    Refused(String),
}

/// The shards that a backup needs.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Plan {
    /// The cluster.
    pub cluster: ClusterId,
    /// Its shards that have slots.
    pub shards: Vec<ShardId>,
    /// Whether they are in several regions.
    pub has_regions: bool,
}

/// An entry of the log of a shard.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
pub struct Position {
    /// Its index.
    pub index: u64,
    /// A hash of its writes, if the replica had them. After all disks were set back, the index has other writes.
    pub digest: Option<u32>,
}

/// The request for the next writes of a shard.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Read {
    /// The cluster to which the position belongs.
    pub cluster: ClusterId,
    /// The shard.
    pub shard: ShardId,
    /// The last entry whose writes the backup has. `None` for a walk that begins.
    pub after: Option<Position>,
    /// The last key that the walk has reached. `None` after its end.
    pub walked: Option<Vec<u8>>,
    /// About how many bytes of records the walk may read now.
    pub record_bytes: u32,
    /// The last entry to read. `None` for all that the replica has applied.
    pub upto: Option<u64>,
}

/// How far the writes of an answer go.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Fed {
    /// As [`Read::after`].
    pub position: Position,
    /// As [`Read::walked`].
    pub walked: Option<Vec<u8>>,
    /// The bytes of the writes that are records of the walk. The others are from the log.
    pub record_bytes: u32,
    /// Whether further entries wait.
    pub is_behind: bool,
}

/// A step of storing a shard without patches.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Unpatched {
    /// The key at which the next step begins. `None` after the last one.
    pub next: Option<Vec<u8>>,
    /// About how many bytes it has read and written.
    pub bytes: u32,
    /// The last entry that the owner had applied before it. 0 if an actor has kept its patches.
    pub before: u64,
    /// An entry at which it is committed.
    pub after: u64,
}

/// One moment of a cluster.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Cut {
    /// The cluster.
    pub cluster: ClusterId,
    /// Its name.
    pub name: String,
    /// The moment, by the clock of one node.
    pub at: WallMs,
    /// For how long the owners paused at most, in µs.
    pub pause_us: u64,
    /// The regions with shards.
    pub regions: Vec<Region>,
    /// The parts of the cluster state that a restore needs.
    pub state: Vec<u8>,
    /// The shards.
    pub shards: Vec<ShardCut>,
}

/// A region of a cut.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Region {
    /// The number in the settings of its nodes.
    pub number: u16,
    /// Its name.
    pub name: String,
    /// Whether the backup lacks its shards.
    pub is_left_out: bool,
}

/// A shard at the cut.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct ShardCut {
    /// The shard.
    pub shard: ShardId,
    /// Its last committed entry.
    pub index: u64,
    /// The record with which its restore ends. It has the epoch, and the slots that have left the shard.
    pub last_record: Vec<u8>,
}

/// What a cluster needs to know of the cut that it restores.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Saved {
    /// Tells this cut from all others, also from those in other backups.
    pub id: u128,
    /// As [`Cut::at`].
    pub at: WallMs,
    /// As [`Cut::state`].
    pub state: Vec<u8>,
}

/// The head of the next writes for a shard that is restored.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Fill {
    /// As [`Saved::id`].
    pub cut: u128,
    /// The shard.
    pub shard: ShardId,
    /// The bytes of all writes before these.
    pub offset: u64,
    /// As [`ShardCut::last_record`], if no further writes follow.
    pub last_record: Option<Vec<u8>>,
}

/// How far the restore of a shard is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub enum Filled {
    /// It has so many bytes of its writes.
    Upto(u64),
    /// It has all.
    Whole(Waiting),
}

/// What a restored cluster has, and what waits until it is resumed.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Encode, Decode, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Waiting {
    /// All actors.
    pub actors: u64,
    /// Schedules that are due.
    pub schedules: u64,
    /// One-way sends that have not arrived.
    pub sends: u64,
    /// Actors that were awake with a `run` hook or a workflow.
    pub running: u64,
    /// Connections, for which `on_disconnect` will run.
    pub connections: u64,
}

impl std::ops::AddAssign for Waiting {
    fn add_assign(&mut self, other: Self) {
        self.actors += other.actors;
        self.schedules += other.schedules;
        self.sends += other.sends;
        self.running += other.running;
        self.connections += other.connections;
    }
}

/// A message with this head and these writes.
///
/// # Errors
/// When the head is larger than a frame.
pub fn encode(head: &impl Encode, rows: &[u8]) -> Result<Bytes, CodecError> {
    let head = codec::encode(head)?;
    Ok([&(head.len() as u32).to_le_bytes(), &head[..], rows]
        .concat()
        .into())
}

/// The head and the writes of a message.
///
/// # Errors
/// When the bytes are no such message.
pub fn decode<T: Decode<()>>(message: Bytes) -> Result<(T, Bytes), CodecError> {
    let parts = message.split_first_chunk();
    let parts = parts.and_then(|(len, rest)| rest.split_at_checked(u32::from_le_bytes(*len) as usize));
    let (head, rows) = parts.ok_or(CodecError::Empty)?;
    Ok((codec::decode(head)?, message.slice_ref(rows)))
}
