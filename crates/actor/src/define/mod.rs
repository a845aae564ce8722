//! Declaring an actor type and registering it: its trait, options, keys, arguments and events, and the interface that a node runs.

pub(crate) mod actor;
pub(crate) mod args;
mod connection_hooks;
pub(crate) mod erased;
pub(crate) mod event;
pub(crate) mod key;
#[cfg(feature = "openapi")]
pub(crate) mod openapi;
pub(crate) mod options;
pub(crate) mod outcome;
pub(crate) mod registry;
pub(crate) mod typed;
#[cfg(feature = "typescript")]
pub(crate) mod typescript;
