//! Nodes that join, stop, fail and leave, and shards that move and split.

mod bad_input;
mod balancing;
mod basics;
mod founding;
mod growing;
mod lost_disk;
mod lost_state;
mod removed;
mod replica_moves;
mod restored;
mod shutdown;
mod splitting;
mod survivors;
mod upgrade;
