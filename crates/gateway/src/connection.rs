//! One connection: speaks HTTP/1.1 or HTTP/2 (with prior knowledge) on it, and drains it when the gateway stops.
//!
//! Invariant: a client keeps its connection only while it makes progress. A connection is closed when its first request
//! does not come in time, when its headers are too slow or too long, when its client does not read, or when it is over
//! a limit.
//! Not here: accepting connections (`server`), what is answered (`router`), the TLS handshake (`http::tls`).

use std::convert::Infallible;
use std::future::poll_fn;
use std::net::{IpAddr, SocketAddr};
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::Poll;
use std::time::Duration;

use axum::extract::ConnectInfo;
use axum::extract::Request;
use axum::response::Response;
use clinch_types::{CallError, code};
use http::header::{CONNECTION, HeaderName, HeaderValue};
use http::{StatusCode, Version};
use hyper::body::Incoming;
use hyper_util::rt::TokioIo;
use hyper_util::server::conn::auto::Builder;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::audit;
use crate::http::drain_body;
use crate::http::error::HttpError;
use crate::http::short_reads::ShortReads;
use crate::http::tls::{Accepted, Tls};
use crate::http::write_timeout::{LONG_TIMEOUT, PROXY_STREAM_TIMEOUT, WriteTimeout};
use crate::limits::backlog::{Backlog, Streamed};
use crate::limits::connection_limit::{ConnectionSlot, Requests};
use crate::limits::in_transit::InTransit;
use crate::limits::per_address::{Addresses, Client};
use crate::limits::proxies::{self, Network};
use crate::router::Routes;
use crate::routes::node::is_probe;
use crate::socket::wakes::{Source, Wakes};
use crate::state::ConnectionContext;

/// How long an HTTP/1 connection stays open when the gateway stops, with `connection: close` in every response. Without
/// this time a client could send a request while the connection is closed, and would not know whether the
/// request was executed.
const LINGER: Duration = Duration::from_millis(500);
const FORWARDED_FOR: HeaderName = HeaderName::from_static("x-forwarded-for");

/// Runs the tasks of hyper (HTTP/2 streams) on the tracker, so that a stop waits for them.
#[derive(Clone)]
pub(crate) struct Tracked(pub(crate) TaskTracker);

impl<F> hyper::rt::Executor<F> for Tracked
where
    F: Future<Output = ()> + Send + 'static,
{
    fn execute(&self, task: F) {
        self.0.spawn(task);
    }
}

/// Errors for connections beyond a limit. Clients show the message, and load balancers check the status.
pub(crate) const TOO_MANY: &str = "Too many connections are open on this node (max-connections)";
pub(crate) const TOO_MANY_OF_ADDRESS: &str =
    "Too many connections of this address are open (max-connections-per-address)";

/// Who has opened a connection.
pub(crate) enum Peer {
    /// A client, whose limits are in the context of the connection.
    Client,
    /// A trusted proxy. Each request counts as a connection of the client that the proxy names.
    Proxy {
        address: IpAddr,
        trusted: Arc<[Network]>,
        clients: Arc<Addresses>,
    },
    /// Anyone beyond a limit. A probe is answered, and any other request gets this error.
    OverLimit(&'static str),
    /// Another machine that speaks plain HTTP to a port with TLS. Only a probe is answered.
    WithoutTls,
}

/// A connection that is admitted.
pub(crate) struct Connection {
    pub(crate) builder: Builder<Tracked>,
    pub(crate) routes: Routes,
    pub(crate) tls: Option<Tls>,
    pub(crate) context: ConnectionContext,
    pub(crate) peer: Peer,
    /// The address of the peer, and the trusted proxies.
    pub(crate) from: (IpAddr, Arc<[Network]>),
    pub(crate) slot: ConnectionSlot,
    pub(crate) first_request_timeout: Duration,
    pub(crate) max_header_bytes: usize,
}

/// What the requests of a connection share.
struct Shared {
    routes: Routes,
    context: ConnectionContext,
    peer: Peer,
    from: (IpAddr, Arc<[Network]>),
    max_header_bytes: usize,
    backlog: Backlog,
    requests: Requests,
    /// Fires when the gateway stops. With its own token, a connection shares no lock with the others.
    stop: CancellationToken,
    /// Whether the task of the connection has seen `stop`.
    is_stopping: AtomicBool,
    has_requests: AtomicBool,
    /// Whether the last request came over HTTP/2.
    is_h2: AtomicBool,
    /// Whether the connection no longer speaks HTTP/1.
    has_switched: Arc<AtomicBool>,
}

/// Why a connection ends although its client has not closed it.
enum End {
    /// It is over a limit, or its first request has not come.
    Close,
    /// The gateway stops.
    Drain,
}

impl Connection {
    /// Does the TLS handshake if there is to be one, and serves the connection.
    pub(crate) async fn accept(mut self, stream: TcpStream) {
        let stream = WriteTimeout::of_tcp(stream, self.context.reading.clone());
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
            Ok(Ok(Accepted::PlainFromElsewhere(stream))) => {
                self.peer = Peer::WithoutTls;
                self.builder.http1().keep_alive(false);
                let _closed =
                    tokio::time::timeout(self.first_request_timeout, Box::pin(self.run(stream))).await;
            }
            Ok(Ok(Accepted::Tls(stream))) => self.run(stream).await,
            Ok(Err(error)) => tracing::debug!(%error, "the TLS handshake failed"),
            Err(_) => {}
        }
    }

    /// Serves the connection until it ends.
    pub(crate) async fn run(self, stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static) {
        let shared = Arc::new(Shared {
            routes: self.routes,
            backlog: self.context.backlogs.enter(),
            requests: self.slot.requests(),
            stop: self.context.stop.child_token(),
            context: self.context,
            peer: self.peer,
            from: self.from,
            max_header_bytes: self.max_header_bytes,
            is_stopping: AtomicBool::new(false),
            has_requests: AtomicBool::new(false),
            is_h2: AtomicBool::new(false),
            has_switched: Arc::default(),
        });
        let served = shared.clone();
        let service = hyper::service::service_fn(move |request| served.clone().answer(request));
        let connection = self.builder.serve_connection_with_upgrades(
            TokioIo::new(ShortReads::new(stream, shared.has_switched.clone())),
            service,
        );
        tokio::pin!(connection);
        // Otherwise each request would poll its three tokens and its timer.
        let wakes = Arc::<Wakes>::default();
        let end = Box::pin(shared.end(&self.slot, self.first_request_timeout));
        tokio::select! {
            biased;
            end = wakes.of(Source::Interrupts, end) => if !matches!(end, End::Drain) {
                return;
            },
            ended = connection.as_mut() => return log_end(ended),
        }
        shared.is_stopping.store(true, Ordering::Relaxed);
        if !shared.is_h2.load(Ordering::Relaxed)
            && let Ok(ended) = tokio::time::timeout(LINGER, connection.as_mut()).await
        {
            return log_end(ended);
        }
        connection.as_mut().graceful_shutdown();
        match tokio::time::timeout(shared.context.drain, connection).await {
            Ok(ended) => log_end(ended),
            Err(_) => tracing::info!("connection cut: its requests did not end within http.drain-timeout-ms"),
        }
    }
}

impl Shared {
    /// Waits until the connection has to end.
    async fn end(&self, slot: &ConnectionSlot, first_request_timeout: Duration) -> End {
        // hyper has no timeout for the detection of the version, nor for the HTTP/2 handshake. This is one for both.
        let is_silent = async {
            tokio::time::sleep(first_request_timeout).await;
            !self.has_requests.load(Ordering::Relaxed)
        };
        tokio::select! {
            () = self.backlog.full().cancelled() => End::Close,
            () = slot.evicted().cancelled() => End::Close,
            true = is_silent => End::Close,
            () = self.stop.cancelled() => End::Drain,
        }
    }

    /// The client that a proxy names. `None` if the client of the connection counts.
    ///
    /// # Errors
    /// The code and the message for a request that this peer may not make.
    fn forwarded(&self, request: &Request<Incoming>) -> Result<Option<Client>, (&'static str, &'static str)> {
        match &self.peer {
            Peer::Client => Ok(None),
            _ if is_probe(request) => Ok(None),
            Peer::OverLimit(message) => Err((code::OVERLOADED, message)),
            Peer::WithoutTls => Err(("tls_required", "Plain HTTP was sent to a port that wants https")),
            Peer::Proxy {
                address,
                trusted,
                clients,
            } => {
                let client = clients.connect(proxies::client_of(trusted, *address, request.headers()));
                client.map(Some).ok_or((code::OVERLOADED, TOO_MANY_OF_ADDRESS))
            }
        }
    }

    fn answer(
        self: Arc<Self>,
        mut request: Request<Incoming>,
    ) -> impl Future<Output = Result<Response, Infallible>> {
        let is_h2 = request.version() == Version::HTTP_2;
        self.has_requests.store(true, Ordering::Relaxed);
        self.is_h2.store(is_h2, Ordering::Relaxed);
        let is_proxied = request.headers().contains_key(FORWARDED_FOR);
        if is_proxied {
            self.context.reading.allow(LONG_TIMEOUT);
        }
        // hyper limits only its buffer, and one read may bring more than that.
        let is_too_large = !is_h2 && head_bytes(&request) > self.max_header_bytes;
        let forwarded = self.forwarded(&request);
        let client = forwarded.iter().flatten().next().unwrap_or(&self.context.client);
        if ConnectionContext::is_needed_by(&request) {
            let mut context = self.context.clone();
            context.client = client.clone();
            request.extensions_mut().insert(context);
            request.extensions_mut().insert(self.requests.clone());
        }
        if client.is_limited() {
            request.extensions_mut().insert(client.clone());
        }
        if audit::may_apply(&request) || self.routes.app_for(&request).is_some() {
            let (peer, trusted) = &self.from;
            let sender = match proxies::is_trusted(trusted, *peer) {
                true => proxies::client_of(trusted, *peer, request.headers()),
                false => *peer,
            };
            request.extensions_mut().insert(audit::Sender(sender));
            request
                .extensions_mut()
                .insert(ConnectInfo(SocketAddr::new(sender, 0)));
        }
        let request = drain_body::drained(request, &self.context.tracker);
        let pending = self.requests.begin();
        async move {
            if is_too_large {
                return Ok(head_too_large());
            }
            // It counts until its request is answered.
            let _client = match forwarded {
                Ok(client) => client,
                Err((code, message)) => return Ok(HttpError::guard(code, message).into_response()),
            };
            let mut response = pin!(self.routes.answer(request));
            // Over HTTP/1 this runs in the task of the connection, which polls it after the stop. So it needs no wake-up of its own.
            let is_stopping = || self.is_stopping.load(Ordering::Relaxed);
            let answered = poll_fn(|cx| match response.as_mut().poll(cx) {
                Poll::Pending if is_h2 || is_stopping() => Poll::Ready(None),
                polled => polled.map(Some),
            });
            let response = match answered.await {
                Some(response) => response,
                None => tokio::select! {
                    biased;
                    response = response => response,
                    () = Box::pin(last_chance(&self.stop, self.context.drain)) => cut_short(),
                },
            };
            if is_h2 || response.status() == StatusCode::SWITCHING_PROTOCOLS {
                self.has_switched.store(true, Ordering::Relaxed);
            }
            if response.extensions().get::<Streamed>().is_some() {
                self.context.reading.allow(if is_proxied {
                    PROXY_STREAM_TIMEOUT
                } else {
                    LONG_TIMEOUT
                });
            }
            let mut response = self.backlog.count(response, pending);
            if let Some(far) = response.extensions_mut().remove::<InTransit>() {
                response = response.map(|body| far.watch(body, self.backlog.clone(), &self.context.tracker));
            }
            if !is_h2 && is_stopping() && response.status() != StatusCode::SWITCHING_PROTOCOLS {
                let close = HeaderValue::from_static("close");
                response.headers_mut().insert(CONNECTION, close);
            }
            Ok(response)
        }
    }
}

/// The size of the path and the headers of a request.
fn head_bytes(request: &Request<Incoming>) -> usize {
    let path = request
        .uri()
        .path_and_query()
        .map_or(0, |path| path.as_str().len());
    let headers = request.headers().iter();
    path + headers
        .map(|(name, value)| name.as_str().len() + value.len())
        .sum::<usize>()
}

/// The same response as that of hyper.
fn head_too_large() -> Response {
    let mut response = Response::default();
    *response.status_mut() = StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE;
    response
        .headers_mut()
        .insert(CONNECTION, HeaderValue::from_static("close"));
    response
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
