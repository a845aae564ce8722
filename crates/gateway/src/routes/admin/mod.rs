//! The routes of operators: nodes, shards, regions, namespaces with their copies, and settings of the cluster.

pub(crate) mod access;
pub(crate) mod backups;
pub(crate) mod copies;
mod lost;
pub(crate) mod namespaces;
pub(crate) mod nodes;
pub(crate) mod overview;
pub(crate) mod regions;
pub(crate) mod sends;
pub(crate) mod settings;
pub(crate) mod shards;
