//! Actors in memory (`activation`, `actors`), and running their code: turns (`run`, `offload`, `sql_turns`, `pool`),
//! hooks (`hooks`), background work
//! (`spawned`), what that code may ask of its node (`host`), and its results (`results`).
//!
//! Not here: which turn may start, and what becomes of its effects (`crate::shard`).

pub(crate) mod activation;
pub(crate) mod actors;
pub(crate) mod congestion;
pub(crate) mod hooks;
pub(crate) mod host;
pub(crate) mod offload;
pub(crate) mod pool;
pub(crate) mod results;
pub(crate) mod run;
pub(crate) mod slices;
pub(crate) mod slow;
pub(crate) mod slow_calls;
pub(crate) mod spawned;
pub(crate) mod sql_turns;
pub(crate) mod wakes;
