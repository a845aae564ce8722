//! Cluster membership, failure detection and shard placement: pure data and transitions.
//!
//! Invariant: everything here is a function of its arguments. The same input gives the same output in every process,
//! independent of its order. Time is an argument, and there are no random numbers.
//! Not here: replicating the state (the control group in `node`), sending heartbeats, performing moves.

mod access;
mod apply;
mod augment;
mod backup;
mod command;
mod copies;
pub mod detector;
mod disk;
mod format;
mod given_up;
mod imports;
mod invariants;
pub mod joins;
mod layout;
mod leaders;
pub mod limits;
pub mod load;
pub mod moves;
mod node;
pub mod placement;
mod quota;
mod refound;
mod regions;
mod repair;
mod restore;
mod revocations;
mod ring;
mod shrink;
pub mod size;
pub mod slots;
mod split;
mod state;
mod switches;
mod voters;

pub use access::{Access, AccessCommand, AccessKind, AccessToken, InspectorSecret, Removal};
pub use backup::BackupSetting;
pub use command::{Command, Desired, Fact, Rejected, Secret, Setting};
pub use copies::Copies;
pub use detector::{Detector, DetectorConfig};
pub use given_up::Losses;
pub use imports::{BeginImport, Import};
pub use layout::{Layouts, Reads};
pub use node::{NodeRecord, NodeState};
pub use placement::{Placement, PlacementInput, PlacementNode, place};
pub use regions::{RegionRecord, RegionView, Regions};
pub use restore::{Restore, RestoreCommand, RestoreStage};
pub use revocations::Revocations;
pub use shrink::{NodeChange, Refused};
pub use split::Split;
pub use state::{ClusterState, DEFAULT_NAMESPACE, NamespaceRecord, Settings, ShardPlacement};
pub use switches::{SwitchAction, SwitchCommand, Switches};
pub use voters::{cannot_lose, voters};
