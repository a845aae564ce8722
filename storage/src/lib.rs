//! The durable data of one Clinch node: Raft log, state store, snapshots.
//!
//! The log is authoritative; the state store is a checkpoint of it. [`Storage`] contains both for all groups of a node.
//! For each group it provides what openraft needs ([`GroupLog`], [`GroupMachine`]) and read access to the state
//! ([`GroupReader`]).
//!
//! Invariant: acknowledged data survives `kill -9` and power loss, or its loss is reported at the next start. It is
//! never silently wrong. Not here: cluster membership, the network, the meaning of the keys.

mod batch;
mod blocking;
mod condition;
mod digest;
mod disk;
mod diverged;
mod error;
#[cfg(feature = "fuzzing")]
#[doc(hidden)]
pub mod fuzzing;
mod group;
mod layout;
mod log;
mod log_reader;
mod lost_log;
mod machine;
pub mod messages;
mod metric_names;
mod node_meta;
mod options;
mod place;
pub mod raft;
mod scratch;
mod snapshot;
mod storage;
mod store;
mod superseded;
pub mod wire;

pub use batch::{Batch, BatchBuilder, BatchError, Mutation, Mutations, Write};
pub use condition::{DiskCondition, Space, Volume};
pub use digest::Digest;
pub use digest::verification::Verification;
pub use disk::{Disk, DiskFile, FileDisk};
#[cfg(any(test, feature = "test-util"))]
pub use disk::{SimCounts, SimDisk, SimFaults};
pub use diverged::EntryDigest;
pub use error::{OpenError, Poisoned};
pub use group::GroupId;
pub use layout::{RegionsMark, can_be_downgraded};
pub use log::GroupLog;
pub use log_reader::LogReader;
#[cfg(any(test, feature = "test-util"))]
pub use machine::MemoryGroup;
pub use machine::{Backlog, GroupMachine, GroupReader, GroupSnapshotBuilder, GroupStats, Moment, Walk};
pub use node_meta::noted;
pub use options::{Driver, StorageOptions};
pub use place::FileIdentity;
pub use raft::TypeConfig;
pub use scratch::ScratchMap;
pub use snapshot::{ReceivedSnapshot, SnapshotData, SnapshotSink, SnapshotSource};
pub use storage::Storage;
#[cfg(any(test, feature = "test-util"))]
pub use store::DiskStore;
pub use store::{Engine, FileStore, KeyWrite, MemStore, StateStore};
pub use superseded::SUPERSEDED;
