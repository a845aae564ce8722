//! What actors promise on running nodes: turns, queues, schedules, messages and connections.

mod abandoned;
mod background;
mod churn;
mod connections;
mod endings;
mod find;
mod follow;
mod guarantees;
mod kv_limit;
mod loaded;
mod long_turns;
mod memory;
mod outbox;
mod queues;
mod raw_client;
mod repeated_schedules;
mod retries;
mod schedules;
mod stale_reads;
mod turn_log;
mod turn_rules;
mod typed_connections;
mod warnings;
