//! What handlers share: the state of the gateway, and that of the connection on which a request came.
//!
//! Invariant: nothing here calls a handler. Arrows go from `router` to the handlers, and from them to this.

use std::sync::{Arc, Once};
use std::time::Duration;

use clinch_types::MemoryShortage;
use http::header::UPGRADE;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, SemaphorePermit};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::audit::UnknownCallers;
use crate::backend::Backend;
use crate::config::GatewayConfig;
use crate::http::body::Bodies;
use crate::http::cors;
use crate::http::error::HttpError;
use crate::http::open_to::OpenTo;
use crate::http::write_timeout::Reading;
use crate::limits::backlog::Backlogs;
use crate::limits::in_transit::InTransit;
use crate::limits::per_address::Client;
use crate::limits::rate::OverLimit;
use crate::metric_names::RequestMetrics;
use crate::socket::Relays;
use crate::table::Table;

/// The server software, as responses name it.
pub(crate) const RUNTIME: &str = "clinch";
pub(crate) const VERSION: &str = env!("CARGO_PKG_VERSION");

/// Says why the node has no memory for a connection besides so many open ones.
pub type MemoryCheck = Arc<dyn Fn(usize) -> Option<MemoryShortage> + Send + Sync>;

/// Why a WebSocket or a streamed body is refused.
pub(crate) enum NoStream {
    /// `http.max-sockets` are open.
    Sockets(usize),
    Memory(MemoryShortage),
}

/// The state of a gateway.
pub(crate) struct Gateway {
    pub(crate) backend: Arc<dyn Backend>,
    pub(crate) config: GatewayConfig,
    pub(crate) open_to: OpenTo,
    /// Warns of the first request that `open_to` refuses.
    pub(crate) first_stranger: Once,
    /// Warns of the first request that loses its cookies.
    pub(crate) first_foreign_cookie: Once,
    pub(crate) metrics: RequestMetrics,
    pub(crate) bodies: Bodies,
    pub(crate) table: Table,
    pub(crate) unknown_callers: UnknownCallers,
    pub(crate) relays: Relays,
    pub(crate) memory: MemoryCheck,
    /// Limits WebSockets and streamed bodies together.
    streams: Arc<Semaphore>,
    in_flight: Semaphore,
    /// Limits senders that wait until their message is processed. They have a limit of their own, as high as that of
    /// requests in flight, because they may wait for an hour.
    waiting_senders: Semaphore,
}

impl Gateway {
    pub(crate) fn new(
        backend: Arc<dyn Backend>,
        mut config: GatewayConfig,
        table: Table,
        memory: MemoryCheck,
        open_to: OpenTo,
    ) -> Self {
        config.allowed_origins = cors::as_sent(&config.allowed_origins);
        Self {
            open_to,
            first_stranger: Once::new(),
            first_foreign_cookie: Once::new(),
            metrics: RequestMetrics::new(),
            bodies: Bodies::new(&config),
            unknown_callers: UnknownCallers::default(),
            streams: Arc::new(Semaphore::new(config.max_sockets)),
            in_flight: Semaphore::new(config.max_in_flight),
            waiting_senders: Semaphore::new(config.max_in_flight),
            relays: Relays::default(),
            memory,
            backend,
            config,
            table,
        }
    }

    /// A permit for one request in flight. Health and metrics need none: they matter most under overload.
    pub(crate) fn admit(&self) -> Result<SemaphorePermit<'_>, HttpError> {
        self.permit(&self.in_flight, "the gateway of this node")
    }

    /// A permit for a sender that waits until its message is processed.
    pub(crate) fn admit_sender(&self) -> Result<SemaphorePermit<'_>, HttpError> {
        self.permit(&self.waiting_senders, "waiting senders at this gateway")
    }

    fn permit<'a>(&self, permits: &'a Semaphore, what: &str) -> Result<SemaphorePermit<'a>, HttpError> {
        permits.try_acquire().map_err(|_| {
            self.metrics.shed.increment(1);
            HttpError::overloaded(what, self.config.max_in_flight)
        })
    }

    /// The mark of a streamed response that has this window.
    pub(crate) fn in_transit(&self, window: usize) -> InTransit {
        let memory = self.memory.clone();
        InTransit { window, memory }
    }

    /// A permit for a WebSocket or a streamed body.
    pub(crate) fn admit_stream(&self) -> Result<OwnedSemaphorePermit, NoStream> {
        let max = self.config.max_sockets;
        match (self.memory)(max - self.streams.available_permits()) {
            Some(shortage) => Err(NoStream::Memory(shortage)),
            None => self
                .streams
                .clone()
                .try_acquire_owned()
                .map_err(|_| NoStream::Sockets(max)),
        }
    }

    /// Counts a request that is over a limit of its client, and makes the error for it.
    pub(crate) fn over_limit(&self, over: &OverLimit) -> HttpError {
        self.metrics.shed.increment(1);
        over.into()
    }
}

/// The state of a connection. The server puts it into each request that may outlive its handler: a WebSocket, or a
/// streamed response.
#[derive(Clone)]
pub(crate) struct ConnectionContext {
    /// Fires when the gateway stops.
    pub(crate) stop: CancellationToken,
    pub(crate) tracker: TaskTracker,
    /// The limits of the client. Its connection counts for as long as a copy of this exists.
    pub(crate) client: Client,
    /// Unread responses and events of all connections.
    pub(crate) backlogs: Arc<Backlogs>,
    pub(crate) reading: Arc<Reading>,
    /// Time between two pings of a WebSocket.
    pub(crate) ping: Duration,
    /// Silence after which a WebSocket counts as lost.
    pub(crate) silence: Duration,
    /// How long pending calls may take once the gateway stops.
    pub(crate) drain: Duration,
}

impl ConnectionContext {
    pub(crate) fn new(
        config: &GatewayConfig,
        stop: CancellationToken,
        tracker: TaskTracker,
        client: Client,
        backlogs: Arc<Backlogs>,
    ) -> Self {
        Self {
            stop,
            tracker,
            client,
            backlogs,
            reading: Arc::default(),
            ping: config.socket_ping(),
            silence: config.socket_silence(),
            drain: config.drain_timeout(),
        }
    }

    /// Whether a request may begin something that outlives its handler: a WebSocket, or a streamed response.
    pub(crate) fn is_needed_by<B>(request: &http::Request<B>) -> bool {
        let path = request.uri().path();
        request.headers().contains_key(UPGRADE) || path.contains("/request") || path.contains("/http")
    }
}
