//! Names of the metrics of this crate, and handles to them, which are looked up once.

use metrics::{Counter, Gauge, Histogram, counter, gauge, histogram};

/// Requests answered, by `class`: 2xx | 4xx | 5xx.
const REQUESTS: &str = "clinch_gateway_requests_total";
/// Time from the end of an action's body to its answer.
const ACTION_SECONDS: &str = "clinch_gateway_action_duration_seconds";
/// Connections open now.
const CONNECTIONS: &str = "clinch_gateway_connections";
/// Connections refused because too many were open.
const CONNECTIONS_REFUSED: &str = "clinch_gateway_connections_refused_total";
/// WebSockets open now.
const SOCKETS: &str = "clinch_gateway_sockets";
/// Requests refused because a limit of the node or of their client was reached.
const REQUESTS_SHED: &str = "clinch_gateway_requests_shed_total";

/// Connections closed because all together had too many unread bytes, and these had the most.
const CONNECTIONS_UNREAD: &str = "clinch_gateway_connections_unread_total";

/// The handle of [`CONNECTIONS_UNREAD`].
pub(crate) fn unread() -> Counter {
    counter!(CONNECTIONS_UNREAD)
}

/// Handles for requests. They are made with the router, so the recorder has to be installed before.
pub(crate) struct RequestMetrics {
    pub(crate) ok: Counter,
    pub(crate) refused: Counter,
    pub(crate) failed: Counter,
    pub(crate) shed: Counter,
    pub(crate) action_seconds: Histogram,
    pub(crate) sockets: Gauge,
}

impl RequestMetrics {
    pub(crate) fn new() -> Self {
        Self {
            ok: counter!(REQUESTS, "class" => "2xx"),
            refused: counter!(REQUESTS, "class" => "4xx"),
            failed: counter!(REQUESTS, "class" => "5xx"),
            shed: counter!(REQUESTS_SHED),
            action_seconds: histogram!(ACTION_SECONDS),
            sockets: gauge!(SOCKETS),
        }
    }

    /// Counts a response by its status.
    pub(crate) fn answered(&self, status: http::StatusCode) {
        match status.as_u16() {
            500.. => self.failed.increment(1),
            400.. => self.refused.increment(1),
            _ => self.ok.increment(1),
        }
    }
}

/// Handles for connections.
#[derive(Clone)]
pub(crate) struct ConnectionMetrics {
    pub(crate) open: Gauge,
    pub(crate) refused: Counter,
}

impl ConnectionMetrics {
    pub(crate) fn new() -> Self {
        Self {
            open: gauge!(CONNECTIONS),
            refused: counter!(CONNECTIONS_REFUSED),
        }
    }
}
