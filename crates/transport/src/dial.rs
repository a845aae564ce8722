//! One attempt to connect: resolves the address, performs the handshake, verifies the peer, and waits for its welcome.
//!
//! Invariant: a link is returned only after the acceptor has verified this process too. In TLS 1.3 the dialler finishes
//! first. A request sent before the acceptor's decision would count as possibly executed, although it never could be.

use std::net::SocketAddr;
use std::sync::Arc;

use tokio::time::timeout;

use crate::accept::WELCOME;
use crate::close;
use crate::identity::SERVER_NAME;
use crate::link::Link;
use crate::profile::{self, Distance};
use crate::shared::Shared;
use crate::tls::peer_of;
use crate::{Dest, PeerId};

/// Maximum addresses to try per name.
const ADDRESSES_MAX: usize = 4;

/// Connects to a destination.
///
/// # Errors
/// The reason, as text.
pub(crate) async fn dial(
    shared: &Arc<Shared>,
    dest: &Dest,
    address: &str,
    distance: Distance,
) -> Result<Arc<Link>, String> {
    let limit = shared.config.dial_timeout;
    let resolved = timeout(limit, shared.sockets.resolve(address))
        .await
        .map_err(|_| format!("{address} did not resolve within {limit:?}"))?
        .map_err(|e| format!("{address} does not resolve: {e}"))?;
    let local = shared
        .endpoint
        .local_addr()
        .map_err(|e| format!("the local socket has failed: {e}"))?;
    // An IPv6 socket can reach IPv4 addresses, but not the reverse.
    let mut usable: Vec<SocketAddr> = resolved
        .into_iter()
        .filter(|found| local.is_ipv6() || found.is_ipv4())
        .collect();
    usable.truncate(ADDRESSES_MAX);
    if usable.is_empty() {
        return Err(format!("{address} has no address that {local} can reach"));
    }
    let each = limit / usable.len() as u32;
    let mut last = String::new();
    for found in usable {
        match timeout(each, connect(shared, dest, found, distance)).await {
            Ok(Ok(link)) => return Ok(link),
            Ok(Err(reason)) => last = format!("{found}: {reason}"),
            Err(_) => last = format!("{found} did not answer within {each:?}"),
        }
    }
    Err(last)
}

async fn connect(
    shared: &Arc<Shared>,
    dest: &Dest,
    address: SocketAddr,
    distance: Distance,
) -> Result<Arc<Link>, String> {
    let settings = match distance {
        Distance::Near => shared.settings.read().near_client.clone(),
        Distance::Far => {
            let mut settings = shared.settings.read().far_client.clone();
            let id = profile::far_id(&mut *shared.rng.lock());
            settings.initial_dst_cid_provider(Arc::new(move || id));
            settings
        }
    };
    let connecting = shared.endpoint.connect_with(settings, address, SERVER_NAME);
    let connection = connecting
        .map_err(|e| e.to_string())?
        .await
        .map_err(|e| close::describe(&e))?;
    match verify(shared, dest, &connection) {
        Ok(peer) => {
            welcomed(&connection).await?;
            Ok(Arc::new(Link::new(connection, peer, distance, &shared.config)))
        }
        Err(reason) => {
            connection.close(close::WRONG_PEER, reason.as_bytes());
            Err(reason)
        }
    }
}

/// Checks that the certificate names the intended peer.
fn verify(shared: &Shared, dest: &Dest, connection: &quinn::Connection) -> Result<PeerId, String> {
    let (cluster, peer) = peer_of(connection).map_err(|e| e.to_string())?;
    if cluster != shared.cluster {
        return Err(format!(
            "it belongs to cluster {cluster}, this process to {}",
            shared.cluster
        ));
    }
    if peer
        .node()
        .is_some_and(|node| shared.banned.read().contains(&node))
    {
        return Err(format!(
            "{peer} answers there, which was removed from the cluster"
        ));
    }
    match dest {
        Dest::Node(id) if peer != PeerId::Node(*id) => Err(format!("{peer} answers there, not node {id}")),
        Dest::Address(_) if peer.node().is_none() => {
            Err(format!("{peer} answers there, which is not a node"))
        }
        Dest::Node(_) | Dest::Address(_) => Ok(peer),
    }
}

/// Waits for the acceptor's confirmation that it has verified this process.
async fn welcomed(connection: &quinn::Connection) -> Result<(), String> {
    let lost = |e| close::describe(&e);
    let mut stream = connection.accept_uni().await.map_err(lost)?;
    let words = match stream.read_to_end(WELCOME.len()).await {
        Ok(words) => words,
        // The connection's error says more than the stream's.
        Err(error) => {
            return Err(connection
                .close_reason()
                .map_or_else(|| error.to_string(), |e| close::describe(&e)));
        }
    };
    if words != WELCOME {
        connection.close(close::MALFORMED, b"no welcome of wire version 1");
        return Err("its welcome has the format of another release".to_owned());
    }
    Ok(())
}
