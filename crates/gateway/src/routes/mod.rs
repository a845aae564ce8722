//! The handlers of HTTP requests, one file for each group of routes.
//!
//! Not here: which handler a request goes to (`router`), the admin token for all paths below `/cluster` and `/namespaces` (`access`), WebSockets (`socket`).

pub(crate) mod action;
pub(crate) mod copies;
pub(crate) mod inspector;
pub(crate) mod lost;
pub(crate) mod manager;
pub(crate) mod namespaces;
pub(crate) mod node;
pub(crate) mod nodes;
pub(crate) mod openapi;
mod pages;
pub(crate) mod parameters;
pub(crate) mod pools;
pub(crate) mod queue;
pub(crate) mod raw;
pub(crate) mod regions;
pub(crate) mod runners;
pub(crate) mod settings;
pub(crate) mod shards;
pub(crate) mod status;
