//! The steps between regions that need the whole shard: redirecting a call to the home of its key (`homes`), and the two sides of a
//! move (`move_out`, `move_in`), and the switch of a namespace (`switching`).
//!
//! Not here: their state and rules, and copies (`crate::regions`).

mod homes;
mod move_in;
mod move_out;
pub(crate) mod switching;
