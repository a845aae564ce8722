//! What the overview of the inspector shows of a shard: its calls (`counts`, `latency`, `hot`) and its actors (`census`).
//!
//! Invariant: nothing here changes what runs. Counting a call that ends well costs no allocation, no atomic operation and no read of the
//! clock.
//! Not here: adding up the shards of a node and the nodes of a cluster (crate `clinch`).

mod cannot_wake;
pub(crate) mod census;
mod counts;
mod hot;
mod latency;
mod times;

use bincode::{Decode, Encode};
use clinch_types::{Epoch, ShardId};

pub use self::cannot_wake::CannotWake;
pub(crate) use self::counts::Mark;
pub use self::counts::{
    CallCounts, CallsReport, EndedCall, Failure, SlowCall, TYPES_MAX, TypeCalls, TypeTotals,
};
pub use self::hot::{HotActor, Load};
pub use self::latency::{Histogram, bucket_ends_us};
pub use self::times::TurnTimes;

/// A shard, as its owner reports it.
#[derive(Debug, Clone, PartialEq, Encode, Decode)]
pub struct ShardReport {
    /// Its id.
    pub id: ShardId,
    /// The epoch of the owner. During a change of owner, two nodes may report one shard.
    pub epoch: Epoch,
    /// Its calls of the last seconds.
    pub load: Load,
    /// Its actors, by type.
    pub actors: Vec<TypeActors>,
    /// Whether all stored actors are counted. A new owner needs some time for that.
    pub is_counted: bool,
}

/// The actors of one type in a shard.
#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
pub struct TypeActors {
    /// The stored name of the type.
    pub name: String,
    /// A namespace that has such actors.
    pub namespace: String,
    /// Their number, awake or not.
    pub all: u64,
    /// The number of those that are awake.
    pub awake: u64,
}
