//! One shard without a cluster, and actors for tests of shards and of nodes.
#![cfg(feature = "harness")]
#![expect(
    missing_docs,
    reason = "the fields and methods of actors for tests say what they are"
)]

pub mod actors;
mod engine;
pub mod socket;

use std::time::Duration;

pub use self::actors::probe::{Count, Probe, ProbeHandle, gate, probe_target, ran, request_for, runs};
pub use self::engine::Engine;

/// The imports that most actors need.
pub mod prelude {
    pub use clinch::{Actor, Conn, Ctx, Error, Event, Flow, Registry, Result};
}

/// Longest wait for anything in a test.
pub const PATIENCE: Duration = Duration::from_secs(30);

/// Waits until the condition holds.
pub async fn eventually<F: Future<Output = bool>>(what: &str, mut holds: impl FnMut() -> F) {
    let wait = async {
        while !holds().await {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::time::timeout(PATIENCE, wait)
        .await
        .unwrap_or_else(|_| panic!("not within {PATIENCE:?}: {what}"));
}
