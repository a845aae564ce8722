//! Several regions: homes of keys, moves of actors, and copies of namespaces.

pub(crate) mod basics;
mod copies;
mod copies_both_ways;
mod copies_lost;
mod far_gateways;
mod feeds;
pub(crate) mod homes;
mod lost_regions;
mod moves;
mod switches;
