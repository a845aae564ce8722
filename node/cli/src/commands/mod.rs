//! The commands, one file for each command or group of commands. `actors check`, `demo`, `doctor`, `new` and `runner` have folders of their own.

mod actor_inspect;
pub(crate) mod actor_state;
pub(crate) mod actors;
mod actors_destroy;
pub(super) mod actors_sql;
pub(crate) mod cert;
pub(crate) mod completions;
pub(crate) mod config;
pub(crate) mod config_check;
pub(crate) mod dev;
mod interrupt;
mod lost;
pub(crate) mod namespaces;
mod namespaces_limit;
mod namespaces_rm;
pub(crate) mod nodes;
#[cfg(feature = "openapi")]
pub(crate) mod openapi;
mod recover_quorum;
pub(crate) mod regions;
pub(crate) mod reload;
pub(crate) mod runners;
pub(crate) mod sends;
pub(crate) mod set;
pub(crate) mod shard;
mod split;
pub(crate) mod start;
pub(crate) mod status;
mod switch;
pub(crate) mod test;
pub(crate) mod tokens;
#[cfg(feature = "typescript")]
pub(crate) mod typescript;
pub(crate) mod up;
pub(crate) mod verify;
pub(crate) mod views;

pub(crate) use clinch_server::internal::notes as status_notes;
