//! What every HTTP request needs, whichever route it is for: its address, its body, errors, CORS, TLS and timeouts.
//!
//! Not here: routes (`routes`), limits for clients (`limits`).

pub(crate) mod address;
pub(crate) mod body;
pub(crate) mod cookies;
pub(crate) mod cors;
pub(crate) mod drain_body;
pub(crate) mod error;
pub(crate) mod flow;
pub(crate) mod open_to;
pub(crate) mod response;
pub(crate) mod short_reads;
pub(crate) mod tls;
pub(crate) mod write_timeout;
