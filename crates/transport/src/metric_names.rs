//! Names of the metrics of this crate, and every value of their labels.

/// Attempts to connect. By `result`: ok | failed.
pub(crate) const DIAL_ATTEMPTS: &str = "clinch_transport_dials_total";
/// Incoming connections. By `result`: ok | refused | busy.
pub(crate) const ACCEPTS: &str = "clinch_transport_accepts_total";
/// Open connections. By `side`: dialled | accepted.
pub(crate) const CONNECTIONS: &str = "clinch_transport_connections";
/// Connections closed because the peer broke the protocol.
pub(crate) const MALFORMED: &str = "clinch_transport_connections_malformed_total";
/// Completed calls. By `result`: ok | not_sent | overloaded | perhaps | refused | too_large | deadline.
pub(crate) const CALLS: &str = "clinch_transport_calls_total";
/// Requests received. By `class`: vote | append | action | control.
pub(crate) const REQUESTS: &str = "clinch_transport_requests_total";
