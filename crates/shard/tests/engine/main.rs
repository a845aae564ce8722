//! The rules of actors, tested on one shard without a cluster. Time is paused, so no test waits for it.

mod background;
mod collections;
mod connections;
mod destroying;
mod durability;
mod guarantees;
mod internal_errors;
mod large_states;
mod lifecycle;
mod limits;
mod moves;
mod outbox;
mod queues;
mod record_kinds;
mod repeated_schedules;
mod rollback;
mod rules;
mod schedules;
mod splitting;
mod unreadable_states;
mod websockets;
mod workflows;
