//! What a turn can use beside its state: KV, queues, schedules and connections, and the effects that it records.

pub(crate) mod call_sessions;
pub(crate) mod causes;
pub(crate) mod conn;
mod cron_time;
pub(crate) mod ctx;
pub(crate) mod delays;
pub(crate) mod effects;
pub(crate) mod failed_send;
pub(crate) mod kv;
pub(crate) mod kv_iter;
pub(crate) mod leases;
pub(crate) mod life;
pub(crate) mod meta;
pub(crate) mod named_calls;
mod own_keys;
pub(crate) mod partial_reads;
pub(crate) mod queue;
pub(crate) mod queue_search;
pub(crate) mod region;
pub(crate) mod schedules;
pub(crate) mod start_keys;
pub(crate) mod timing;
pub(crate) mod turn;
mod work_counts;
