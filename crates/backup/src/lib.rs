//! Backups of a Clinch cluster: their files, the places that keep them, and the two sides of the commands that take and restore them.
//!
//! Invariant: a backup has, for each shard, one sequence of absolute writes. Applied in order to an empty shard, they give its records at
//! the *cut*: one moment for all shards.
//!
//! | module | subject |
//! |---|---|
//! | [`protocol`] | what a command asks a gateway |
//! | [`rows`] | writes as bytes |
//! | `files` | the files of a backup, and [`Archive`], which reads and checks them |
//! | [`image`] | the file with the records of some actors |
//! | [`target`] | folders and buckets |
//! | `take`, `restore` | [`back_up`] and [`restore()`] |
//!
//! Not here: how nodes read their shards, find a cut and fill new shards (crate `clinch`).

mod error;
mod files;
mod gateway;
pub mod image;
pub mod protocol;
mod restore;
pub mod rows;
mod take;
pub mod target;
pub mod time;

pub use error::Error;
pub use files::archive::Archive;
pub use files::manifest::Manifest;
pub use files::verify::Verified;
pub use gateway::{Event, Gateway, Report};
pub use restore::{RestoreOptions, restore};
pub use take::{BackupOptions, Thin, USUAL_RATES, back_up, prune_unused};

/// Reads bytes as the inside of each kind of file, and as a message. Says how that has ended. It must neither panic nor take unbounded
/// memory.
#[doc(hidden)]
pub fn fuzz(bytes: &[u8]) -> String {
    let manifest = Manifest::parse(bytes).map(|manifest| manifest.saved().id);
    let file = files::data::unpack(bytes).map(|(_, rows)| rows.len());
    let message = protocol::decode::<protocol::Request>(bytes.to_vec().into());
    let message = message.map(|(request, rows)| (request.path(), rows::check(&rows)));
    format!("{manifest:?} {file:?} {message:?}")
}
