//! What clients may use: connections, requests per second, concurrent requests, and memory for unread responses.
//!
//! Not here: limits for the whole node (`state`), for the size of a body (`http::body`).

pub(crate) mod backlog;
pub(crate) mod connection_limit;
pub(crate) mod in_transit;
pub(crate) mod open_files;
pub(crate) mod per_actor;
pub(crate) mod per_address;
pub(crate) mod proxies;
pub(crate) mod rate;
