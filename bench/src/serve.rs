//! Runs a measured node, with the actors of the benchmark.

use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use clinch::{Platform, RunNode, Settings};
use clinch_transport::DelayedSockets;

/// The link to the nodes of other regions.
#[derive(Debug, clap::Args)]
pub(crate) struct Far {
    #[arg(long = "far", hide = true)]
    nodes: Vec<SocketAddr>,
    #[arg(long = "far-ms", hide = true, default_value_t = 0)]
    round_trip_ms: u64,
    #[arg(long = "far-loss", hide = true, default_value_t = 0.0)]
    loss: f64,
}

/// Runs a node until a signal stops the process.
///
/// # Errors
/// When the configuration is wrong, or the node ends because of a fatal error.
pub(crate) async fn run(
    config: &Path,
    no_actors: bool,
    delay: Option<Duration>,
    far: Far,
) -> anyhow::Result<()> {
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
    let mut platform = Platform::default();
    if let Some(round_trip) = delay {
        // The folders of a local cluster are side by side.
        let of_node =
            |node| Settings::load(config.with_file_name(format!("../node-{node}/clinch.toml"))).ok();
        let nodes = (1..)
            .map_while(of_node)
            .map(|settings| settings.node.listen)
            .collect();
        platform.sockets = Arc::new(DelayedSockets::new(platform.sockets, nodes, round_trip, 0));
    }
    if !far.nodes.is_empty() {
        let (nodes, round_trip) = (
            far.nodes.into_iter().collect(),
            Duration::from_millis(far.round_trip_ms),
        );
        let sockets = DelayedSockets::new(platform.sockets, nodes, round_trip, settings.node.node.0);
        sockets.set_loss(far.loss);
        platform.sockets = Arc::new(sockets);
    }
    registry.node_from(settings).platform(platform).run().await
}
