//! The store of a shard: the kinds of its records and whose they are (`kinds`, `owners`, `slot_set`), their keys and formats (`keys`,
//! `records`, `states`), the only way to write them (`commit`), the view of turns on uncommitted writes (`provisional`), and the deletion of the
//! records of destroyed actors (`purges`).
//!
//! Not here: the log and the disk (`clinch_storage`).

pub(crate) mod changes;
pub(crate) mod commit;
pub(crate) mod config;
mod directory;
pub(crate) mod fault;
pub(crate) mod keyed;
pub(crate) mod keys;
pub(crate) mod kinds;
#[cfg(test)]
mod kinds_tests;
pub(crate) mod owners;
pub(crate) mod page_records;
pub(crate) mod preload;
pub(crate) mod provisional;
pub(crate) mod purges;
pub(crate) mod records;
pub(crate) mod slot_set;
pub(crate) mod states;
