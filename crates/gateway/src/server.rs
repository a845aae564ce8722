//! Accepts connections, within the limits of the node and of each client address.
//!
//! Invariant: every task runs on the tracker of the caller.
//! Not here: what happens on a connection (`connection`), what is answered (`router`), the limits of a client address
//! (`limits::per_address`).

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use clinch_types::code;
use hyper_util::rt::TokioTimer;
use hyper_util::server::conn::auto::Builder;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::config::GatewayConfig;
use crate::connection::{Connection, Tracked};
use crate::http::error::HttpError;
use crate::http::tls::Tls;
use crate::limits::backlog::Backlogs;
use crate::limits::connection_limit::{ConnectionLimit, ConnectionSlot};
use crate::limits::per_address::{Addresses, Client};
use crate::metric_names::ConnectionMetrics;
use crate::router::Routes;
use crate::state::ConnectionContext;

/// Concurrent streams of one HTTP/2 connection. Browsers use about a hundred.
const H2_STREAMS_MAX: u32 = 256;
/// Time between two pings of an HTTP/2 connection, and the longest time until the answer.
const H2_PING: Duration = Duration::from_secs(20);
/// Pause after a failed accept. The usual cause is a lack of file handles, and an immediate retry would spin.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// Errors for connections beyond a limit. Clients show the message, and load balancers check the status.
const TOO_MANY: &str = "Too many connections are open on this node (max-connections)";
const TOO_MANY_OF_ADDRESS: &str =
    "Too many connections of this address are open (max-connections-per-address)";

/// Serves all listeners until `stop` fires, then accepts no new connection and returns. With `tls` they speak TLS.
///
/// Connections run on `tracker`. Once `stop` has fired, each ends after its pending requests, or when
/// `drain_timeout_ms` has passed. The caller closes the tracker and waits for it.
pub async fn serve(
    listeners: Vec<TcpListener>,
    routes: impl Into<Routes>,
    config: GatewayConfig,
    tls: Option<Tls>,
    stop: CancellationToken,
    tracker: TaskTracker,
) {
    let server = Server {
        routes: routes.into(),
        tls,
        addresses: Addresses::new(&config),
        backlogs: Backlogs::new(&config),
        builder: builder(&config, tracker.clone()),
        limit: ConnectionLimit::new(config.max_connections),
        metrics: ConnectionMetrics::new(),
        stop,
        tracker,
        config,
    };
    futures_util::future::join_all(listeners.into_iter().map(|listener| server.accept(listener))).await;
}

/// Serves one connection that the caller has accepted, until its client or `stop` ends it. Its WebSockets run on
/// `tracker`.
pub async fn serve_one<S>(
    stream: S,
    routes: impl Into<Routes>,
    config: &GatewayConfig,
    stop: CancellationToken,
    tracker: TaskTracker,
) where
    S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    let client = Addresses::new(config).connect(IpAddr::from([127, 0, 0, 1]));
    let (Some(client), Some(slot)) = (client, ConnectionLimit::new(1).admit()) else {
        return;
    };
    let connection = Connection {
        builder: builder(config, tracker.clone()),
        routes: routes.into(),
        tls: None,
        context: ConnectionContext::new(config, stop, tracker, client, Backlogs::new(config)),
        slot,
        first_request_timeout: config.header_read_timeout(),
    };
    connection.run(stream).await;
}

fn builder(config: &GatewayConfig, tracker: TaskTracker) -> Builder<Tracked> {
    let mut builder = Builder::new(Tracked(tracker));
    builder
        .http1()
        .timer(TokioTimer::new())
        .keep_alive(true)
        .header_read_timeout(config.header_read_timeout())
        .max_buf_size(config.max_header_bytes);
    builder
        .http2()
        .timer(TokioTimer::new())
        .max_concurrent_streams(H2_STREAMS_MAX)
        .max_header_list_size(u32::try_from(config.max_header_bytes).unwrap_or(u32::MAX))
        .keep_alive_interval(Some(H2_PING))
        .keep_alive_timeout(H2_PING);
    builder
}

struct Server {
    config: GatewayConfig,
    routes: Routes,
    tls: Option<Tls>,
    addresses: Arc<Addresses>,
    backlogs: Arc<Backlogs>,
    builder: Builder<Tracked>,
    limit: Arc<ConnectionLimit>,
    metrics: ConnectionMetrics,
    stop: CancellationToken,
    tracker: TaskTracker,
}

impl Server {
    /// Accepts connections until `stop` fires.
    async fn accept(&self, listener: TcpListener) {
        loop {
            let accepted = tokio::select! {
                biased;
                () = self.stop.cancelled() => return,
                accepted = listener.accept() => accepted,
            };
            match accepted {
                Ok((stream, from)) => self.admit(stream, from.ip()),
                Err(error) => {
                    tracing::warn!(%error, "accept failed");
                    tokio::select! {
                        () = self.stop.cancelled() => return,
                        () = tokio::time::sleep(ACCEPT_PAUSE) => {}
                    }
                }
            }
        }
    }

    /// Begins to serve a connection, or closes it with an error when a limit is reached.
    fn admit(&self, stream: TcpStream, from: IpAddr) {
        match self.places_for(from) {
            Ok((client, slot)) => self.spawn(stream, client, slot),
            Err(message) => {
                self.metrics.refused.increment(1);
                // Without waiting. A client that begins with a TLS handshake could not read the response.
                if self.tls.is_none() {
                    let refusal = HttpError::guard(code::OVERLOADED, message).into_bytes();
                    let _ = stream.try_write(&refusal);
                }
            }
        }
    }

    /// Checks the limit of the address before that of the node, so that an address with too many connections evicts
    /// none of another.
    fn places_for(&self, from: IpAddr) -> Result<(Client, ConnectionSlot), &'static str> {
        let client = self.addresses.connect(from).ok_or(TOO_MANY_OF_ADDRESS)?;
        let slot = self.limit.admit().ok_or(TOO_MANY)?;
        Ok((client, slot))
    }

    fn spawn(&self, stream: TcpStream, client: Client, slot: ConnectionSlot) {
        // Responses are written whole, so waiting for more data would only delay them.
        let _ = stream.set_nodelay(true);
        let connection = Connection {
            builder: self.builder.clone(),
            routes: self.routes.clone(),
            tls: self.tls.clone(),
            context: ConnectionContext::new(
                &self.config,
                self.stop.clone(),
                self.tracker.clone(),
                client,
                self.backlogs.clone(),
            ),
            slot,
            first_request_timeout: self.config.header_read_timeout(),
        };
        let open = self.metrics.open.clone();
        self.tracker.spawn(async move {
            open.increment(1.0);
            connection.accept(stream).await;
            open.decrement(1.0);
        });
    }
}
