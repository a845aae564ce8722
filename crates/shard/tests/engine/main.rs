//! The rules of actors, tested on one shard without a cluster. Time is paused, so no test waits for it.

mod background;
mod connections;
mod destroying;
mod durability;
mod exposed;
mod guarantees;
mod lifecycle;
mod limits;
mod moving;
mod outbox;
mod queues;
mod record_kinds;
mod repeated;
mod rollback;
mod rules;
mod schedules;
mod splitting;
mod unreadable;
mod visitors;
