//! The Rust client of a Clinch cluster: finds owners, retries depending on the kind of error, carries typed calls.
//!
//! Invariant: a call keeps its request id through all retries, so it takes effect at most once.
//! Not here: the programming model (`actor`), the wire protocol (`transport`), the server side of HTTP (`gateway`).

mod client;
mod exchange;
mod feed_frame;
mod find;
mod find_sql;
mod http;
mod metric_names;
mod recent;
mod router;
mod session;
mod trust;

pub use client::{Client, ClientConfig, ClientError, Cluster};
pub use clinch_actor::Answered;
pub use exchange::Frame as ExchangeFrame;
pub use feed_frame::FeedFrame;
pub use find::{Find, FoundActor};
pub use http::{HttpClient, encode as percent_encode, gateway_url};
pub use recent::Recent;
pub use router::{BoxFuture, Feed, FindCursor, FindStep, LocalShards, RoutedCall, Router, RouterConfig};
pub use trust::Trust;
