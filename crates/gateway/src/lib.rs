//! The HTTP door of a Clinch node, speaking the Rivet Actors client protocol.
//!
//! Invariant: a gateway owns no actor state and knows nothing of shards. It checks tokens, limits what comes in,
//! converts between the encodings of clients and CBOR, and hands every call to a [`Backend`]. The reply leaves in the
//! encoding of the request.
//!
//! Modules, each importing only those above it:
//! - `backend`, `access_request`, `config`: the interface to the node, and the settings;
//! - `codec`: the encodings of the protocol, as pure functions;
//! - `http`: what every request needs (address, body, errors, CORS, TLS);
//! - `limits`: limits for each connection, client address and actor;
//! - `state`, `call`, `access`, `scoped`: what all handlers share, how they call the backend, and who may send a request;
//! - `lapse`, `audit`: the end of what a revoked token has opened, and the log of administrative requests;
//! - `table`, `model`: what a route is and how it is found, and the answers that the commands share with the gateway;
//! - `routes`, `hosted`, `socket`: the handlers, for requests, for those to TypeScript actors, and for WebSockets;
//! - `router`, `connection`, `server`: from a request to its handler, from a connection to its requests, and from a listener to its
//!   connections.
//!
//! Not here: finding the owner of an actor and retrying while it moves (the backend), running actions (`clinch-shard`).

mod access;
mod access_request;
mod audience;
mod audit;
mod backend;
mod call;
mod codec;
mod config;
mod connection;
#[cfg(feature = "fuzzing")]
#[doc(hidden)]
pub mod fuzzing;
mod hosted;
mod http;
mod idempotency;
mod lapse;
mod limits;
mod metric_names;
pub mod model;
mod resolve;
mod restore;
mod router;
mod routes;
pub mod scoped;
mod server;
mod socket;
mod state;
mod table;
mod trace_headers;

pub use self::http::address::input_in_query;
pub use self::http::cors::as_sent as origins_as_sent;
pub use self::http::open_to::OpenTo;
pub use self::http::tls::{Tls, TlsError};
pub use access_request::{AccessRequest, NewToken};
pub use axum::Router;
pub use backend::{
    Backend, BoxFuture, CopyChange, DiffActor, DiffPage, DiffQuery, GatewayCall, HostedCall, ListQuery,
    Listing, NewRegion, Promotion, Scope, StreamBody,
};
pub use config::{ConfigError, GatewayConfig};
pub use hosted::ACTION_CODEC;
pub use limits::proxies::{Network, NetworkError};
pub use router::{Embedded, Routes, embedded, router};
pub use routes::rows::built_in_routes;
pub use server::{serve, serve_behind, serve_one};
pub use state::MemoryCheck;
pub use table::{Route, RouteRequest};
