//! One-way sends between actors.
//!
//! The sender's shard delivers them (`outbox`, `stored`), limits their number (`backlog`), keeps those that fail for good (`failed`), and
//! shows them to operators (`admin`, `gauges`, `pending`). Sends of one queue share a call. The target's shard runs them in order
//! (`incoming`), and says with its error whether a send waits (`refusals`). The failed work of TypeScript actors joins the failed
//! sends (`hosted_work`).

pub(crate) mod admin;
pub(crate) mod backlog;
pub(crate) mod failed;
mod gauges;
mod hosted_work;
pub(crate) mod incoming;
pub(crate) mod outbox;
mod pending;
mod places;
mod ready;
pub(crate) mod refusals;
pub(crate) mod stored;
mod traces;
