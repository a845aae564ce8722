//! Accepts connections, speaks HTTP/1.1 and HTTP/2 (with prior knowledge) on them, and drains them when the gateway
//! stops.
//!
//! Invariant: a client keeps its connection only while it makes progress. A connection is closed when its first request
//! does not come in time, when its headers are too slow or too long, when its client does not read, or when it is over
//! a limit. Every task runs on the tracker of the caller.
//! Not here: what is answered (`router`), the TLS handshake (`http::tls`), the limits of a client address
//! (`limits::per_address`).

use std::convert::Infallible;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use axum::Router;
use axum::body::Body;
use axum::extract::Request;
use axum::response::Response;
use clinch_types::{CallError, code};
use http::header::{CONNECTION, HeaderValue};
use http::{StatusCode, Version};
use hyper::body::Incoming;
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::server::conn::auto::Builder;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::config::GatewayConfig;
use crate::http::drain_body;
use crate::http::error::HttpError;
use crate::http::tls::{Accepted, Tls};
use crate::http::write_timeout::WriteTimeout;
use crate::limits::backlog::Backlogs;
use crate::limits::connection_limit::{ConnectionLimit, ConnectionSlot};
use crate::limits::per_address::{Addresses, Client};
use crate::metric_names::ConnectionMetrics;
use crate::state::ConnectionContext;

/// Concurrent streams of one HTTP/2 connection. Browsers use about a hundred.
const H2_STREAMS_MAX: u32 = 256;
/// Time between two pings of an HTTP/2 connection, and the longest time until the answer.
const H2_PING: Duration = Duration::from_secs(20);
/// How long an HTTP/1 connection stays open when the gateway stops, with `connection: close` in every response. Without
/// this time a client could send its next request while the connection is closed, and would not know whether the
/// request was executed.
const LINGER: Duration = Duration::from_millis(500);
/// Pause after a failed accept. The usual cause is a lack of file handles, and an immediate retry would spin.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// Errors for connections beyond a limit. Clients show the message, and load balancers check the status.
const TOO_MANY: &str = "Too many connections are open on this node (max-connections)";
const TOO_MANY_OF_ADDRESS: &str =
    "Too many connections of this address are open (max-connections-per-address)";

/// Runs the tasks of hyper (HTTP/2 streams) on the tracker, so that a stop waits for them.
#[derive(Clone)]
struct Tracked(TaskTracker);

impl<F> hyper::rt::Executor<F> for Tracked
where
    F: Future<Output = ()> + Send + 'static,
{
    fn execute(&self, task: F) {
        self.0.spawn(task);
    }
}

/// Serves all listeners until `stop` fires, then accepts no new connection and returns. With `tls` they speak TLS.
///
/// Connections run on `tracker`. Once `stop` has fired, each ends after its pending requests, or when
/// `drain_timeout_ms` has passed. The caller closes the tracker and waits for it.
pub async fn serve(
    listeners: Vec<TcpListener>,
    router: Router,
    config: GatewayConfig,
    tls: Option<Tls>,
    stop: CancellationToken,
    tracker: TaskTracker,
) {
    let server = Server {
        router,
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
    router: Router,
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
        router,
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
    router: Router,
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
            router: self.router.clone(),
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

struct Connection {
    builder: Builder<Tracked>,
    router: Router,
    tls: Option<Tls>,
    context: ConnectionContext,
    slot: ConnectionSlot,
    first_request_timeout: Duration,
}

impl Connection {
    /// Does the TLS handshake if there is to be one, and serves the connection.
    async fn accept(self, stream: TcpStream) {
        let Some(tls) = self.tls.clone() else {
            return self.run(stream).await;
        };
        let accepted = tokio::select! {
            accepted = tokio::time::timeout(self.first_request_timeout, tls.accept(stream)) => accepted,
            () = self.slot.evicted().cancelled() => return,
            () = self.context.stop.cancelled() => return,
        };
        match accepted {
            Ok(Ok(Accepted::Plain(stream))) => self.run(stream).await,
            Ok(Ok(Accepted::Tls(stream))) => self.run(stream).await,
            Ok(Err(error)) => tracing::debug!(%error, "the TLS handshake failed"),
            Err(_) => {}
        }
    }

    async fn run(self, stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static) {
        let router = self.router;
        let context = self.context;
        // Each request waits for the stop. With its own token, a connection shares no lock with the others.
        let (stop, drain_timeout) = (context.stop.child_token(), context.drain);
        let is_limited = context.client.is_limited();
        let backlog = context.backlogs.enter();
        let full = backlog.full().clone();
        let requests = self.slot.requests();
        // Whether there was a request, and whether the last one came over HTTP/2.
        let (has_requests, is_h2) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicBool::new(false)));
        let (mark_request, mark_h2, stopping) = (has_requests.clone(), is_h2.clone(), stop.clone());
        let service = hyper::service::service_fn(move |mut request: Request<Incoming>| {
            mark_request.store(true, Ordering::Relaxed);
            let h2 = request.version() == Version::HTTP_2;
            mark_h2.store(h2, Ordering::Relaxed);
            let stopping = stopping.clone();
            if ConnectionContext::is_needed_by(&request) {
                request.extensions_mut().insert(context.clone());
                request.extensions_mut().insert(requests.clone());
            }
            if is_limited {
                request.extensions_mut().insert(context.client.clone());
            }
            let request = drain_body::drained(request.map(Body::new), &context.tracker);
            // A router is always ready.
            let (mut response, backlog) = (
                tower::Service::call(&mut router.clone(), request),
                backlog.clone(),
            );
            let pending = requests.begin();
            async move {
                let response = tokio::select! {
                    biased;
                    response = &mut response => response?,
                    () = last_chance(&stopping, drain_timeout) => cut_short(),
                };
                let mut response = backlog.count(response, pending);
                if !h2 && stopping.is_cancelled() && response.status() != StatusCode::SWITCHING_PROTOCOLS {
                    let close = HeaderValue::from_static("close");
                    response.headers_mut().insert(CONNECTION, close);
                }
                Ok::<_, Infallible>(response)
            }
        });
        let connection = self
            .builder
            .serve_connection_with_upgrades(TokioIo::new(WriteTimeout::new(stream)), service);
        tokio::pin!(connection);
        // hyper has no timeout for the detection of the version, nor for the HTTP/2 handshake. This is one for both.
        let first_request = tokio::time::sleep(self.first_request_timeout);
        tokio::pin!(first_request);
        let mut is_waiting = true;
        loop {
            tokio::select! {
                ended = connection.as_mut() => return log_end(ended),
                () = full.cancelled() => return,
                () = self.slot.evicted().cancelled() => return,
                () = first_request.as_mut(), if is_waiting => {
                    if !has_requests.load(Ordering::Relaxed) {
                        return;
                    }
                    is_waiting = false;
                }
                () = stop.cancelled() => break,
            }
        }
        if has_requests.load(Ordering::Relaxed)
            && !is_h2.load(Ordering::Relaxed)
            && let Ok(ended) = tokio::time::timeout(LINGER, connection.as_mut()).await
        {
            return log_end(ended);
        }
        connection.as_mut().graceful_shutdown();
        match tokio::time::timeout(drain_timeout, connection).await {
            Ok(ended) => log_end(ended),
            Err(_) => tracing::info!("connection cut: its requests did not end within http.drain-timeout-ms"),
        }
    }
}

/// Waits until the gateway is about to cut its connections. A request that is still pending then has to be answered.
async fn last_chance(stop: &CancellationToken, drain_timeout: Duration) {
    stop.cancelled().await;
    tokio::time::sleep(drain_timeout * 9 / 10).await;
}

/// The response to a request that is pending when the gateway ends. It may have been executed.
fn cut_short() -> Response {
    let reason = "this node is stopping, and the call has not ended in time".into();
    HttpError::from(CallError::Perhaps { reason }).into_response()
}

/// Logs why a connection failed, at debug level only: clients disconnect at any time.
fn log_end(ended: Result<(), Box<dyn std::error::Error + Send + Sync>>) {
    if let Err(error) = ended {
        tracing::debug!(%error, "connection ended");
    }
}
