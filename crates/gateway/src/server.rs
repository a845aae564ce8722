//! Accepts connections, within the limits of the node and of each client address.
//!
//! Invariant: every task runs on the tracker of the caller.
//! Not here: what happens on a connection (`connection`), what is answered (`router`), the limits of a client address
//! (`limits::per_address`).

use std::io::Write as _;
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
use crate::connection::{Connection, Peer, TOO_MANY, TOO_MANY_OF_ADDRESS, Tracked};
use crate::http::error::HttpError;
use crate::http::tls::Tls;
use crate::http::write_timeout::WriteTimeout;
use crate::limits::backlog::Backlogs;
use crate::limits::connection_limit::{ConnectionLimit, ConnectionSlot};
use crate::limits::open_files::{TOO_MANY_FILES, Use, make_room};
use crate::limits::per_address::{Addresses, Client};
use crate::limits::proxies::{self, Network};
use crate::metric_names::ConnectionMetrics;
use crate::router::Routes;
use crate::state::ConnectionContext;

/// Concurrent streams of one HTTP/2 connection. Browsers use about a hundred.
const H2_STREAMS_MAX: u32 = 256;
/// Bytes of a request body that a client may send before its handler reads them.
const H2_STREAM_WINDOW: u32 = 512 << 10;
/// Each stream has its own share, so bodies that are not read never delay another request.
const H2_CONNECTION_WINDOW: u32 = H2_STREAMS_MAX * H2_STREAM_WINDOW;
/// Time between two pings of an HTTP/2 connection.
const H2_PING: Duration = Duration::from_secs(20);
/// The longest time until the answer. A slow client first reads the megabytes before the ping.
const H2_ANSWER_MAX: Duration = Duration::from_secs(900);
/// How often idle connections are closed while memory is short, and how many.
const SHED: (Duration, usize) = (Duration::from_millis(500), 128);
/// Pause after a failed accept. The usual cause is a lack of file handles, and an immediate retry would spin.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// Connections beyond the limits that may be open at once, to find the probes among them. A new one replaces the oldest.
const SPARE_CONNECTIONS: usize = 128;
/// How long such a connection may be silent before it is refused.
const SPARE_SILENCE: Duration = Duration::from_secs(1);
/// How long it may be open.
const SPARE_MAX: Duration = Duration::from_secs(5);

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
    serve_behind(Vec::new(), listeners, routes, config, tls, stop, tracker).await;
}

/// As [`serve`], behind these trusted proxies. Their requests count for the limits of the client in `X-Forwarded-For`.
pub async fn serve_behind(
    proxies: Vec<Network>,
    listeners: Vec<TcpListener>,
    routes: impl Into<Routes>,
    config: GatewayConfig,
    tls: Option<Tls>,
    stop: CancellationToken,
    tracker: TaskTracker,
) {
    let server = Server {
        routes: routes.into(),
        proxies: proxies.into(),
        spare: ConnectionLimit::evicting_after(Duration::ZERO, SPARE_CONNECTIONS),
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
    let from = IpAddr::from([127, 0, 0, 1]);
    let client = Addresses::new(config).connect(from);
    let (Some(client), Some(slot)) = (client, ConnectionLimit::new(1).admit()) else {
        return;
    };
    let connection = Connection {
        builder: builder(config, tracker.clone()),
        routes: routes.into(),
        tls: None,
        context: ConnectionContext::new(config, stop, tracker, client, Backlogs::new(config)),
        peer: Peer::Client,
        from: (from, Arc::default()),
        slot,
        first_request_timeout: config.header_read_timeout(),
        max_header_bytes: config.max_header_bytes,
    };
    let stream = WriteTimeout::new(stream, connection.context.reading.clone());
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
        .initial_stream_window_size(H2_STREAM_WINDOW)
        .initial_connection_window_size(H2_CONNECTION_WINDOW)
        .max_header_list_size(u32::try_from(config.max_header_bytes).unwrap_or(u32::MAX))
        .keep_alive_interval(Some(H2_PING))
        .keep_alive_timeout(H2_ANSWER_MAX);
    builder
}

struct Server {
    config: GatewayConfig,
    routes: Routes,
    tls: Option<Tls>,
    addresses: Arc<Addresses>,
    backlogs: Arc<Backlogs>,
    builder: Builder<Tracked>,
    proxies: Arc<[Network]>,
    limit: Arc<ConnectionLimit>,
    spare: Arc<ConnectionLimit>,
    metrics: ConnectionMetrics,
    stop: CancellationToken,
    tracker: TaskTracker,
}

impl Server {
    /// Accepts connections until `stop` fires.
    async fn accept(&self, listener: TcpListener) {
        let mut looks = tokio::time::interval(SHED.0);
        looks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        loop {
            let accepted = tokio::select! {
                biased;
                () = self.stop.cancelled() => return self.close(listener),
                _ = looks.tick() => {
                    self.shed(SHED.1);
                    continue;
                }
                accepted = listener.accept() => accepted,
            };
            match accepted {
                Ok((stream, from)) => {
                    let stream = make_room(stream, Use::Anything, &self.limit).await;
                    self.admit(make_room(stream, Use::Probe, &self.spare).await, from.ip());
                }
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

    /// Serves the connections that wait at a listener, and closes it. The system would reset them, perhaps with a request on its way.
    fn close(&self, listener: TcpListener) {
        let Ok(listener) = listener.into_std() else {
            return;
        };
        let waiting =
            Vec::from_iter(std::iter::from_fn(|| listener.accept().ok()).take(self.config.max_connections));
        drop(listener);
        for (stream, from) in waiting {
            if let Ok(stream) = stream
                .set_nonblocking(true)
                .and_then(|()| TcpStream::from_std(stream))
            {
                self.admit(stream, from.ip());
            }
        }
    }

    /// Closes up to so many idle connections, if memory is short.
    fn shed(&self, count: usize) {
        for _ in 0..count {
            if !self.routes.lacks_memory(self.limit.len()) || self.limit.evict_idlest().is_none() {
                return;
            }
        }
    }

    /// Begins to serve a connection.
    fn admit(&self, stream: TcpStream, from: IpAddr) {
        // Responses are written whole, so waiting for more data would only delay them.
        let _ = stream.set_nodelay(true);
        if Use::of(&stream) != Use::Anything {
            return self.refuse(stream, from, TOO_MANY_FILES);
        }
        let connection = match self.within_limits(from) {
            Ok(connection) => connection,
            Err(message) => return self.refuse(stream, from, message),
        };
        let open = self.metrics.open.clone();
        self.tracker.spawn(async move {
            open.increment(1.0);
            connection.accept(stream).await;
            open.decrement(1.0);
        });
    }

    /// Checks the limit of the address before that of the node, so that an address with too many connections evicts
    /// none of another.
    fn within_limits(&self, from: IpAddr) -> Result<Connection, &'static str> {
        let (peer, client) = if self.addresses.have_limits() && proxies::is_trusted(&self.proxies, from) {
            let proxy = Peer::Proxy {
                address: from,
                trusted: self.proxies.clone(),
                clients: self.addresses.clone(),
            };
            (proxy, Client::unlimited())
        } else {
            (
                Peer::Client,
                self.addresses.connect(from).ok_or(TOO_MANY_OF_ADDRESS)?,
            )
        };
        // The connection may be that of an operator or a runner, so it is not refused.
        self.shed(1);
        Ok(self.connection(peer, from, client, self.limit.admit().ok_or(TOO_MANY)?))
    }

    /// Answers one request of a connection beyond a limit, with an error unless it is a probe, and closes the connection.
    fn refuse(&self, stream: TcpStream, from: IpAddr, message: &'static str) {
        self.metrics.refused.increment(1);
        // A client that begins with a TLS handshake could not read the response.
        let is_plain = self.tls.is_none();
        let refuse_unasked = move |stream: TcpStream| {
            if is_plain && let Ok(mut stream) = stream.into_std() {
                // Without waiting.
                let _ = stream.write(&HttpError::guard(code::OVERLOADED, message).into_bytes());
            }
        };
        let Some(slot) = (Use::of(&stream) != Use::Files)
            .then(|| self.spare.admit())
            .flatten()
        else {
            return refuse_unasked(stream);
        };
        let mut connection = self.connection(Peer::OverLimit(message), from, Client::unlimited(), slot);
        connection.builder.http1().keep_alive(false);
        self.tracker.spawn(async move {
            let mut first = [0];
            let speaks = tokio::select! {
                biased;
                () = connection.slot.evicted().cancelled() => false,
                peeked = tokio::time::timeout(SPARE_SILENCE, stream.peek(&mut first)) => peeked.is_ok(),
            };
            if speaks {
                let _closed = tokio::time::timeout(SPARE_MAX, connection.accept(stream)).await;
            } else {
                refuse_unasked(stream);
            }
        });
    }

    fn connection(&self, peer: Peer, from: IpAddr, client: Client, slot: ConnectionSlot) -> Connection {
        Connection {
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
            peer,
            from: (from, self.proxies.clone()),
            slot,
            first_request_timeout: self.config.header_read_timeout(),
            max_header_bytes: self.config.max_header_bytes,
        }
    }
}
