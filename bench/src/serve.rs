//! Runs a measured node, with the actors of the benchmark.

use std::path::Path;

use anyhow::Context;
use clinch::{NodeConfig, RunNode};
use tracing_subscriber::EnvFilter;

/// Runs a node until a signal stops the process.
///
/// # Errors
/// When the configuration is wrong, or the node ends because of a fatal error.
pub(crate) async fn run(config: &Path, no_actors: bool) -> anyhow::Result<()> {
    let filter = EnvFilter::try_from_env("CLINCH_LOG").unwrap_or_else(|_| EnvFilter::new("warn"));
    tracing_subscriber::fmt()
        .with_env_filter(filter)
        .with_ansi(false)
        .with_writer(std::io::stderr)
        .init();
    let text = std::fs::read_to_string(config).with_context(|| format!("reading {}", config.display()))?;
    let reading = || format!("reading {}", config.display());
    let mut table: toml::Table = text.parse().with_context(reading)?;
    let mut tuning = clinch::Tuning::default();
    let storage = table.get_mut("storage").and_then(toml::Value::as_table_mut);
    if let Some(engine) = storage.and_then(|storage| storage.remove("engine")) {
        tuning.storage.engine = engine.try_into().with_context(reading)?;
    }
    let cluster = table.get_mut("cluster").and_then(toml::Value::as_table_mut);
    tuning.cluster.await_restore = cluster
        .and_then(|cluster| cluster.remove("await-restore"))
        .is_some();
    let config: NodeConfig = table.try_into().with_context(reading)?;
    // No load balancer has to learn of a stop.
    tuning.http.stop_delay_ms = 0;
    let registry = if no_actors {
        clinch::Registry::new()
    } else {
        crate::actors::registry()
    };
    registry.node(config).tuning(tuning).run().await
}
