//! Incoming connections and their streams, and the shutdown of the endpoint.
//!
//! Invariant: the handler gets no data from a peer before both certificates are verified. The memory that unverified
//! peers can use is bounded by [`HALF_OPEN_MAX`], and by [`PROVEN_MAX`] per address. Only verified peers count towards
//! `connections_max`, so others cannot exhaust it.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use clinch_types::NodeId;
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;

use crate::close;
use crate::exchange::{self, EXCHANGE};
use crate::inbound::{InboundStream, Side};
use crate::lane::{ReadEnd, STREAM_VERSION, ServeLane, large};
use crate::meters;
use crate::metric_names::{ACCEPTS, CONNECTIONS, MALFORMED};
use crate::profile::{self, Distance};
use crate::shared::Shared;
use crate::stream::InStream;
use crate::stream_limit::Granted;
use crate::tls::peer_of;
use crate::{Class, PeerId};

/// The acceptor's first message after it has verified the dialler: magic, lowest and highest frame version.
pub(crate) const WELCOME: &[u8] = &[b'C', b'L', 1, 1];
/// Handshakes in progress above which an unverified peer must first prove its address.
const HALF_OPEN_MAX: usize = 256;
/// Maximum additional handshakes per proven address.
const PROVEN_MAX: usize = 16;
/// How long the shutdown waits for peers to confirm it.
const FAREWELL: Duration = Duration::from_millis(500);
/// Timeout for the preamble of a new stream.
const PREAMBLE_TIME: Duration = Duration::from_secs(10);

/// The remaining capacity for handshakes.
struct Room {
    half_open: Arc<Semaphore>,
    proven: Proven,
    connections: Places,
}

/// The connections that may still be opened. Clients cannot take those of nodes.
#[derive(Clone)]
struct Places {
    of_nodes: Arc<Semaphore>,
    of_clients: Arc<Semaphore>,
}

/// Handshakes in progress beyond [`HALF_OPEN_MAX`], by address.
#[derive(Clone, Default)]
struct Proven(Arc<Mutex<HashMap<IpAddr, usize>>>);

/// A handshake in progress.
enum HalfOpen {
    Any { _permit: OwnedSemaphorePermit },
    Of { address: IpAddr, among: Proven },
}

impl Proven {
    fn enter(&self, address: IpAddr) -> Option<HalfOpen> {
        let mut table = self.0.lock();
        let under_way = table.entry(address).or_default();
        if *under_way >= PROVEN_MAX {
            return None;
        }
        *under_way += 1;
        let among = self.clone();
        Some(HalfOpen::Of { address, among })
    }
}

impl Drop for HalfOpen {
    fn drop(&mut self) {
        if let Self::Of { address, among } = self {
            let mut table = among.0.lock();
            match table.get_mut(address) {
                Some(more @ 2..) => *more -= 1,
                _ => drop(table.remove(address)),
            }
        }
    }
}

/// Accepts connections until the transport stops. Then closes the connections to all peers.
pub(crate) async fn run(shared: Arc<Shared>) {
    let places = || Arc::new(Semaphore::new(shared.config.connections_max));
    let room = Room {
        half_open: Arc::new(Semaphore::new(HALF_OPEN_MAX)),
        proven: Proven::default(),
        connections: Places {
            of_nodes: places(),
            of_clients: places(),
        },
    };
    loop {
        tokio::select! {
            biased;
            () = shared.stop.cancelled() => break,
            incoming = shared.endpoint.accept() => match incoming {
                Some(incoming) => admit(&shared, &room, incoming),
                // The endpoint's driver has ended because its socket failed.
                None => {
                    tracing::error!("the socket failed; no connection can be accepted or dialled");
                    break;
                }
            },
        }
    }
    shared.endpoint.close(close::SHUTDOWN, b"shutting down");
    if timeout(FAREWELL, shared.endpoint.wait_idle()).await.is_err() {
        tracing::debug!("some peers did not confirm the shutdown");
    }
}

fn admit(shared: &Arc<Shared>, room: &Room, incoming: quinn::Incoming) {
    let remote = incoming.remote_address();
    let half_open = match room.half_open.clone().try_acquire_owned() {
        Ok(permit) => Some(HalfOpen::Any { _permit: permit }),
        Err(_) if incoming.may_retry() => {
            // The peer retries with a proof of its address. `may_retry` was just checked.
            let _ = incoming.retry();
            return;
        }
        Err(_) => room.proven.enter(remote.ip()),
    };
    let Some(half_open) = half_open else {
        metrics::counter!(ACCEPTS, "result" => "busy").increment(1);
        tracing::debug!(%remote, limit = PROVEN_MAX, "connection refused: too many handshakes of this address");
        return incoming.refuse();
    };
    shared.tracker.spawn(serve(
        shared.clone(),
        room.connections.clone(),
        half_open,
        incoming,
    ));
}

async fn serve(shared: Arc<Shared>, places: Places, half_open: HalfOpen, incoming: quinn::Incoming) {
    let remote = incoming.remote_address();
    let verified = timeout(shared.config.idle_timeout, handshake(&shared, places, incoming)).await;
    let (connection, peer, _place) = match verified {
        Ok(Ok(verified)) => verified,
        Ok(Err(refused)) => {
            metrics::counter!(ACCEPTS, "result" => "refused").increment(1);
            if refused.worth_a_warning {
                tracing::warn!(%remote, reason = refused.reason, "connection refused");
            } else {
                tracing::debug!(%remote, reason = refused.reason, "handshake not completed");
            }
            return;
        }
        Err(_) => {
            metrics::counter!(ACCEPTS, "result" => "refused").increment(1);
            tracing::debug!(%remote, "handshake not completed in time");
            return;
        }
    };
    drop(half_open);
    metrics::counter!(ACCEPTS, "result" => "ok").increment(1);
    let up = metrics::gauge!(CONNECTIONS, "side" => "accepted");
    up.increment(1);
    tracing::debug!(%peer, %remote, "peer connected");
    shared.handler.peer_up(&peer, Side::Accepted);
    let _source = peer.node().map(|node| shared.sources.note(node, remote));
    if let PeerId::Node(node) = peer {
        shared.tracker.spawn(doubt_own_link(shared.clone(), node));
    }
    let error = tokio::select! {
        biased;
        () = until_revoked(&shared, &peer) => {
            connection.close(close::WRONG_PEER, revoked(&peer).as_bytes());
            quinn::ConnectionError::LocallyClosed
        }
        error = streams(&shared, &connection, &peer) => error,
    };
    up.decrement(1);
    if close::is_misfit(&error) {
        tracing::warn!(%peer, %remote, reason = close::describe(&error), "the dialler rejected this node");
    } else {
        tracing::debug!(%peer, %remote, reason = close::describe(&error), "peer gone");
    }
    shared.handler.peer_down(&peer, Side::Accepted);
}

/// Closes this node's own connection to a peer that has just dialled, if that connection receives nothing: the peer was
/// restarted or was cut off. QUIC probes a silent connection at growing intervals, so it would notice the restart only
/// after seconds, and calls would be lost until then.
async fn doubt_own_link(shared: Arc<Shared>, node: NodeId) {
    let Some(link) = shared.links.read().get(&node).cloned() else {
        return;
    };
    if link.source.is_some() && link.source != shared.sources.of(node) {
        return link.close(close::UNUSED, "the peer has connected from another address");
    }
    let is_mute = tokio::select! {
        biased;
        () = shared.stop.cancelled() => return,
        is_mute = link.is_mute(link.silence_max()) => is_mute,
    };
    if is_mute {
        link.close(
            close::UNUSED,
            "nothing is received over it, and the peer has connected again",
        );
    }
}

struct Refused {
    reason: String,
    /// A peer that disconnects during the handshake needs no warning. A certificate that does not fit does.
    worth_a_warning: bool,
}

/// Verifies the dialler and confirms it with a welcome.
async fn handshake(
    shared: &Shared,
    places: Places,
    incoming: quinn::Incoming,
) -> Result<(quinn::Connection, PeerId, OwnedSemaphorePermit), Refused> {
    let from_error = |e: quinn::ConnectionError| Refused {
        reason: close::describe(&e),
        worth_a_warning: close::is_misfit(&e),
    };
    let accepted = match profile::distance_of(&incoming.orig_dst_cid()) {
        Distance::Near => incoming.accept(),
        Distance::Far => incoming.accept_with(shared.settings.read().far_server.clone()),
    };
    let connection = accepted.map_err(from_error)?.await.map_err(from_error)?;
    let refuse = |reason: String| {
        connection.close(close::WRONG_PEER, reason.as_bytes());
        Refused {
            reason,
            worth_a_warning: true,
        }
    };
    let (cluster, peer) = peer_of(&connection).map_err(|e| refuse(e.to_string()))?;
    if cluster != shared.cluster {
        return Err(refuse(format!(
            "{peer} belongs to cluster {cluster}, this is cluster {}",
            shared.cluster
        )));
    }
    if matches!(&peer, PeerId::Client(name) if shared.revoked_clients.borrow().contains(name)) {
        return Err(refuse(revoked(&peer)));
    }
    let places = if peer.node().is_some() {
        places.of_nodes
    } else {
        places.of_clients
    };
    let Ok(place) = places.try_acquire_owned() else {
        metrics::counter!(ACCEPTS, "result" => "busy").increment(1);
        let reason = format!(
            "{} connections are open, which is the limit",
            shared.config.connections_max
        );
        connection.close(close::BUSY, reason.as_bytes());
        return Err(Refused {
            reason,
            worth_a_warning: true,
        });
    };
    let welcome = async {
        let mut stream = connection.open_uni().await.map_err(|e| from_error(e).reason)?;
        stream.write_all(WELCOME).await.map_err(|e| e.to_string())?;
        stream.finish().map_err(|e| e.to_string())
    };
    welcome.await.map_err(|reason| Refused {
        reason,
        worth_a_warning: false,
    })?;
    Ok((connection, peer, place))
}

fn revoked(peer: &PeerId) -> String {
    format!("the certificate of {peer} is revoked")
}

/// Waits until the certificate of a peer is revoked.
async fn until_revoked(shared: &Shared, peer: &PeerId) {
    let PeerId::Client(name) = peer else {
        return std::future::pending().await;
    };
    // The sender lives as long as `shared`.
    drop(
        shared
            .revoked_clients
            .subscribe()
            .wait_for(|names| names.contains(name))
            .await,
    );
}

/// Accepts the streams of a connection until it ends.
async fn streams(
    shared: &Arc<Shared>,
    connection: &quinn::Connection,
    peer: &PeerId,
) -> quinn::ConnectionError {
    let mut granted = Granted::new(&shared.config);
    loop {
        tokio::select! {
            stream = connection.accept_bi() => match stream {
                Ok((send, receive)) => {
                    let counted = granted.count(connection, send.id());
                    let task = serve_bidirectional(shared.clone(), connection.clone(), peer.clone(), send, receive, counted);
                    shared.tracker.spawn(task);
                }
                Err(error) => return error,
            },
            stream = connection.accept_uni() => match stream {
                Ok(receive) => {
                    shared.tracker.spawn(serve_stream(shared.clone(), peer.clone(), receive));
                }
                Err(error) => return error,
            },
        }
    }
}

async fn serve_exchange(
    shared: &Shared,
    peer: PeerId,
    send: quinn::SendStream,
    receive: quinn::RecvStream,
    counted: Arc<()>,
) {
    match timeout(PREAMBLE_TIME, exchange::accept(send, receive, peer.clone())).await {
        Ok(Ok(mut inbound)) => {
            inbound.out.counted = Some(counted);
            shared.handler.exchange(inbound);
        }
        // Dropping both halves has informed the peer.
        Ok(Err(error)) => tracing::warn!(%peer, %error, "exchange refused"),
        Err(_) => tracing::warn!(%peer, "exchange refused: its header did not come in time"),
    }
}

/// Serves a stream of requests, or passes an exchange to the handler.
async fn serve_bidirectional(
    shared: Arc<Shared>,
    connection: quinn::Connection,
    peer: PeerId,
    send: quinn::SendStream,
    mut receive: quinn::RecvStream,
    counted: Arc<()>,
) {
    let mut preamble = [0; 2];
    match timeout(PREAMBLE_TIME, receive.read_exact(&mut preamble)).await {
        Ok(Ok(())) => {}
        // A stream that ends before its preamble contains no request.
        Ok(Err(_)) | Err(_) => return,
    }
    if preamble == [STREAM_VERSION, EXCHANGE] {
        return serve_exchange(&shared, peer, send, receive, counted).await;
    }
    let class = match preamble {
        [STREAM_VERSION, class] => Class::ALL.get(usize::from(class)).copied(),
        _ => None,
    };
    let Some(class) = class else {
        return malformed(
            &connection,
            &peer,
            &format!("stream with unknown preamble {preamble:?}"),
        );
    };
    let lane = Arc::new(ServeLane::new(
        peer.clone(),
        class,
        shared.config.inbound_max,
        meters::requests(class),
    ));
    shared.tracker.spawn({
        let (lane, connection, peer) = (lane.clone(), connection.clone(), peer.clone());
        let tracker = shared.tracker.clone();
        async move {
            let sends_apart = |frame: &_| class == Class::Action && large::send(&connection, &tracker, frame);
            if let Err(error) = lane.run_writer(send, sends_apart).await {
                lane.close();
                if let quinn::WriteError::Stopped(code) = error {
                    malformed(&connection, &peer, &format!("answers were stopped (code {code})"));
                }
            }
        }
    });
    let end = lane.run_reader(receive, &*shared.handler).await;
    match end {
        // The dialler ends a stream only with its connection. Pending answers then have no receiver.
        Ok(()) | Err(ReadEnd::Lost) => connection.close(close::UNUSED, b"the stream of a class ended"),
        Err(ReadEnd::Malformed(reason)) => malformed(&connection, &peer, &reason),
    }
    lane.close();
}

fn malformed(connection: &quinn::Connection, peer: &PeerId, reason: &str) {
    metrics::counter!(MALFORMED).increment(1);
    tracing::warn!(%peer, reason, "connection closed: the peer broke the protocol");
    connection.close(close::MALFORMED, reason.as_bytes());
}

async fn serve_stream(shared: Arc<Shared>, peer: PeerId, receive: quinn::RecvStream) {
    match timeout(PREAMBLE_TIME, InStream::accept(receive, peer.clone())).await {
        Ok(Ok((kind, header, stream))) => {
            shared.handler.stream(InboundStream {
                from: peer,
                kind,
                header,
                stream,
            });
        }
        // Dropping the stream has stopped its sender.
        Ok(Err(error)) => tracing::warn!(%peer, %error, "stream refused"),
        Err(_) => tracing::warn!(%peer, "stream refused: its header did not come in time"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn handshake_limit_is_per_address() {
        let proven = Proven::default();
        let (one, other) = (IpAddr::from([10, 0, 0, 1]), IpAddr::from([10, 0, 0, 2]));
        let mut held: Vec<_> = (0..PROVEN_MAX)
            .map(|_| proven.enter(one).expect("a place"))
            .collect();
        assert!(proven.enter(one).is_none());
        assert!(proven.enter(other).is_some());
        held.pop();
        held.push(proven.enter(one).expect("its place is free again"));
        drop(held);
        assert!(proven.0.lock().is_empty());
    }
}
