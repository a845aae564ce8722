//! Calls to other regions: the home of a key, the way around a lost region, and the events of far connections.

mod detour;
pub(crate) mod feeds;
pub(crate) mod homes;
mod shared_homes;
mod sweep;
