//! The note that a data directory belongs to a cluster that was created by mistake, or that a clone has replaced it. It is a text file,
//! which an operator can delete.
//!
//! Not here: when it is written (`clinch`, `control/rivals.rs` and `control/twins.rs`).

use std::io;

use crate::disk;
use crate::storage::Storage;

/// The name of the file in the data directory.
pub const SUPERSEDED: &str = "superseded";

impl Storage {
    /// Notes why no node may start on this directory. Durable on return. Blocks. The storage is then poisoned, so that nothing more is
    /// acknowledged.
    ///
    /// # Errors
    /// When the disk fails.
    pub fn supersede(&self, reason: &str) -> io::Result<()> {
        let noted = disk::replace(&*self.core.disk, SUPERSEDED, reason.as_bytes());
        self.core.poison.set(reason.to_owned());
        noted
    }

    /// The reason that was given to [`Self::supersede`], if any. Blocks.
    ///
    /// # Errors
    /// When the disk fails.
    pub fn superseded(&self) -> io::Result<Option<String>> {
        disk::read_note(&*self.core.disk, SUPERSEDED)
    }
}
