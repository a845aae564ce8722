//! One attempt to connect: finds the addresses, performs the handshake, verifies the peer, and waits for its welcome.
//!
//! Invariant: a link is returned only after the acceptor has verified this process too. In TLS 1.3 the dialler finishes
//! first. A request sent before the acceptor's decision would count as possibly executed, although it never could be.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use crate::accept::WELCOME;
use crate::close;
use crate::identity::SERVER_NAME;
use crate::link::Link;
use crate::names::{self, USUAL_LOOKUP};
use crate::profile::{self, Distance};
use crate::shared::Shared;
use crate::tls::peer_of;
use crate::{Dest, PeerId};

/// Maximum addresses to try per name.
const ADDRESSES_MAX: usize = 8;
/// How long one address is tried alone, until the next one is tried beside it.
const NEXT_AFTER: Duration = Duration::from_millis(100);

/// How to reach a destination.
pub(crate) struct Route {
    pub(crate) address: String,
    /// Whether there has been a connection since this address was set.
    pub(crate) was_reached: bool,
    pub(crate) distance: Distance,
}

/// Connects to a destination.
///
/// # Errors
/// The reason, as text.
pub(crate) async fn dial(shared: &Arc<Shared>, dest: &Dest, route: &Route) -> Result<Link, String> {
    let (limit, address) = (shared.config.dial_timeout, &route.address);
    // An IP address that has never worked is a wrong setting. Clients need it too, so it is not worked around.
    let source = || match dest {
        Dest::Node(node) if route.was_reached || names::is_name(address) => shared.sources.of(*node),
        _ => None,
    };
    let mut problem = format!("{address} did not resolve within {limit:?}");
    let attempt = async {
        if let Ok(only) = address.parse()
            && source().is_none_or(|source| source == only)
        {
            let found = names::resolve(shared, address).await?[0];
            problem = format!("{found} did not answer within {limit:?}");
            let connected = connect(shared, dest, found, route.distance).await;
            return connected.map_err(|reason| format!("{found}: {reason}"));
        }
        let link = Box::pin(first_to_answer(shared, dest, route, source, &mut problem)).await;
        link.ok_or_else(|| problem.clone())
    };
    timeout(limit, attempt).await.unwrap_or(Err(problem))
}

/// Tries the addresses of the route as they become known, and then the `source`. Keeps the reason for a failure in `problem`.
async fn first_to_answer(
    shared: &Arc<Shared>,
    dest: &Dest,
    route: &Route,
    source: impl Fn() -> Option<SocketAddr>,
    problem: &mut String,
) -> Option<Link> {
    let mut lookup = names::look_up(shared, &route.address);
    drop(timeout(USUAL_LOOKUP, lookup.wait_for(|lookup| !lookup.is_running)).await);
    let (mut tried, mut attempts, mut is_explained) = (Vec::new(), JoinSet::new(), false);
    loop {
        let (mut named, is_running, error) = {
            let lookup = lookup.borrow();
            (lookup.addresses.clone(), lookup.is_running, lookup.error.clone())
        };
        named.truncate(ADDRESSES_MAX);
        if let Some(error) = error {
            (*problem, is_explained) = (error, true);
        }
        let mut known = named.iter().copied().chain(source());
        if let Some(next) = known.find(|address| !tried.contains(address)) {
            tried.push(next);
            if !is_explained && named.contains(&next) {
                *problem = format!("{next} did not answer within {:?}", shared.config.dial_timeout);
            }
            let (shared, dest, distance) = (shared.clone(), dest.clone(), route.distance);
            attempts.spawn(async move { (next, connect(&shared, &dest, next, distance).await) });
        } else if attempts.is_empty() && !is_running {
            return None;
        }
        tokio::select! {
            biased;
            Some(Ok((address, connected))) = attempts.join_next() => match connected {
                Ok(mut link) => {
                    link.source = Some(address).filter(|address| !named.contains(address));
                    return Some(link);
                }
                Err(reason) => (*problem, is_explained) = (format!("{address}: {reason}"), true),
            },
            () = sleep(NEXT_AFTER) => {}
        }
    }
}

async fn connect(
    shared: &Arc<Shared>,
    dest: &Dest,
    address: SocketAddr,
    distance: Distance,
) -> Result<Link, String> {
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
            Ok(Link::new(connection, peer, distance, &shared.config))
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
