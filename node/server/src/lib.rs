//! A node of Clinch: its settings, its replicas, its part in the cluster, and its administrative routes.
//!
//! Invariant: the crate `clinch` re-exports each item here that is not hidden, so those are a stable interface.
//! Not here: the commands (`clinch-cli`), the turns of actors (`clinch-shard`), the HTTP gateway (`clinch-gateway`).

mod api;
mod config;
mod control;
mod driver;
mod health;
#[doc(hidden)]
mod images;
mod memory;
mod node;
mod platform;
mod replicas;
mod rpc;
#[cfg(feature = "simulate")]
pub mod simulate;
mod telemetry;

pub use api::scoped::TokenIssuer;
pub use config::file::Settings;
pub use config::tokens::{Sha256, TokenKind};
pub use config::tuning::{
    Auth, BackupTuning, ClusterTuning, HttpTuning, MovesTuning, RaftTuning, RunnersTuning, StorageEngine,
    StorageTuning, Tuning,
};
pub use config::{ClusterConfig, ConfigError, NodeConfig, StorageConfig, TokenConfig};
pub use node::Node;
pub use node::builder::{NodeBuilder, RunNode};
pub use node::local::LocalNode;
#[cfg(feature = "mimalloc")]
pub use platform::allocator::Allocator;
pub use platform::{Platform, PlatformStore, SystemClock};
#[cfg(feature = "otlp")]
pub use telemetry::otlp;

/// What the commands use beyond the stable interface. It changes between releases.
#[doc(hidden)]
pub mod internal {
    pub use crate::api::access::certificates::WARNING_DAYS;
    pub use crate::api::backup::automatic;
    pub use crate::api::model;
    pub use crate::api::status::notes;
    pub use crate::config::{addresses, file};
    pub use crate::control::Barred;
    pub use crate::memory::{cgroup_limits, limit_statements};
    pub use crate::node::{certificates, exit_deadline, listeners, recover, region_name, runners};
    pub use crate::platform::{file_owner, input, open_files, release, signals, usage};
    pub use crate::telemetry::{events, log, log_filter};

    pub mod images {
        pub use clinch_shard::images::Reply;

        pub use crate::images::{
            ACTORS_AT_ONCE, Owners, Request, database, edit, export, file, import, malformed, namespace,
            past, replace, scratch, session,
        };
    }
}
