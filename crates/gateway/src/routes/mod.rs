//! The handlers of HTTP requests, one file for each group of routes.
//!
//! Not here: which handler a request goes to and with which token (`rows`), WebSockets (`socket`).

pub(crate) mod actor;
pub(crate) mod admin;
pub(crate) mod app;
mod auth;
pub(crate) mod inspector;
pub(crate) mod node;
mod openapi;
mod paging;
pub(crate) mod parameters;
pub(crate) mod rows;
pub(crate) mod runners;
