//! What an actor keeps beside its state: KV entries (`kv`), the pages of its SQL database (`pages`),
//! queues (`queues`, `queue_waiters`), schedules (`schedules`, `timers`) and the mark of a pause (`pauses`).
//!
//! Not here: their keys and formats (`crate::store`), the turns that change them (`crate::shard`).

pub(crate) mod kv;
pub(crate) mod pages;
pub(crate) mod pauses;
pub(crate) mod queue_waiters;
pub(crate) mod queues;
pub(crate) mod schedules;
pub(crate) mod timers;
