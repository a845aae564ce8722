//! The routes of actors: actions, queues, raw HTTP and status, and finding, creating and destroying actors.

pub(crate) mod action;
pub(crate) mod kv;
pub(crate) mod manager;
pub(crate) mod queue;
pub(crate) mod raw;
pub(crate) mod status;
pub(crate) mod stored;
