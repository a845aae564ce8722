//! Runs a measured node, with the actors of the benchmark.

use std::path::Path;

use clinch::{RunNode, Settings};

/// Runs a node until a signal stops the process.
///
/// # Errors
/// When the configuration is wrong, or the node ends because of a fatal error.
pub(crate) async fn run(config: &Path, no_actors: bool) -> anyhow::Result<()> {
    let mut settings = Settings::load(config)?;
    if settings.tuning.log.is_empty() {
        settings.tuning.log = "warn".to_owned();
    }
    // No load balancer has to learn of a stop.
    settings.tuning.http.stop_delay_ms = 0;
    let registry = if no_actors {
        clinch::Registry::new()
    } else {
        crate::actors::registry()
    };
    registry.node_from(settings).run().await
}
