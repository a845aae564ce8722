//! What a shard knows about other regions: the home of a key (`homes`), the moves of actors (`moves`), and the copies of namespaces
//! (`copies`).
//!
//! Not here: the steps of homes and moves that need the whole shard (`crate::shard::regions`).

pub(crate) mod copies;
pub(crate) mod homes;
pub(crate) mod moves;
pub(crate) mod switches;
