//! The addresses on which a node answers HTTP.
//!
//! Not here: the requests (`clinch-gateway`).

use std::net::SocketAddr;
use std::sync::Arc;

use anyhow::Context as _;
use clinch_seams::Tasks;
use tokio::net::TcpListener;

use crate::backend::NodeBackend;
use crate::certificates;
use crate::config::NodeConfig;

/// Refuses an address of the gateway that is in use, before the cluster counts this node as a member.
pub(crate) async fn check(config: &NodeConfig) -> anyhow::Result<()> {
    let listeners = config.gateway.iter().map(|address| listen(*address));
    // All at once: two of them may be the same.
    futures_util::future::try_join_all(listeners).await.map(drop)
}

async fn listen(address: SocketAddr) -> anyhow::Result<TcpListener> {
    let listener = TcpListener::bind(address).await;
    listener.with_context(|| format!("gateway: listening on {address} (TCP)"))
}

/// Opens the gateways of a node, and returns their addresses.
pub(crate) async fn open(
    config: &NodeConfig,
    backend: &Arc<NodeBackend>,
    door: &Tasks,
) -> anyhow::Result<Vec<SocketAddr>> {
    let (mut listeners, mut addresses) = (Vec::new(), Vec::new());
    for address in &config.gateway {
        let listener = listen(*address).await?;
        addresses.push(listener.local_addr()?);
        listeners.push(listener);
    }
    if !listeners.is_empty() {
        crate::handles::make_room_for((config.http.max_connections + config.http.max_sockets) as u64);
        let tls = clinch_gateway::Tls::load(&config.http).context("TLS of the gateway")?;
        if let Some(tls) = tls.clone() {
            door.spawn_until_stop(certificates::watch(tls, backend.clock.clone()));
        }
        let routes = clinch_gateway::Routes::new(backend.clone(), config.http.clone());
        let (stop, tracker) = (door.stop().clone(), door.tracker().clone());
        let http = config.http.clone();
        door.spawn(clinch_gateway::serve(listeners, routes, http, tls, stop, tracker));
    }
    Ok(addresses)
}
