//! QUIC between Clinch nodes and clients: framed, multiplexed, with mutual authentication.
//!
//! Invariant: every call ends within its deadline, and its error says whether the request may have been executed. Every
//! queue is bounded, and a full queue gives an error.
//! Not here: the meaning of message bodies (`node`, `client`), and cluster membership (`membership`).

mod accept;
mod close;
mod config;
mod congestion;
mod delayed;
mod dial;
mod error;
mod exchange;
mod frame;
#[cfg(feature = "fuzzing")]
#[doc(hidden)]
pub mod fuzzing;
#[cfg(test)]
mod hostile_tests;
mod identity;
mod inbound;
mod lane;
mod link;
mod meters;
mod metric_names;
mod names;
mod peer;
mod profile;
mod regions;
mod shared;
mod sockets;
mod sources;
mod stream;
mod stream_limit;
mod tls;
mod transport;

pub use config::{ConfigError, TransportConfig};
pub use delayed::DelayedSockets;
pub use error::{Dest, Refusal, RefusalCode, StreamError, TransportError};
pub use exchange::{EXCHANGE_HEADER_MAX, Exchange, InboundExchange};
pub use identity::{CertBundle, ClusterCa, IdentityError, PeerId};
pub use inbound::{Handler, Inbound, InboundStream, LocalAnswer, RefuseAll, Responder, Side, Trace};
pub use lane::Class;
pub use profile::FAR_STREAM;
pub use sockets::{Resolving, Sockets, UdpSockets};
pub use stream::{InStream, OutStream, STREAM_HEADER_MAX};
pub use tls::{check_identity, reset_key};
pub use transport::{Outgoing, Transport};
