//! The note that a data directory belongs to a cluster that was created by mistake. It is a text file, which an operator can delete.
//!
//! Not here: when it is written (`clinch`, `control/rivals.rs`).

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
        if !self.core.disk.list("")?.iter().any(|name| name == SUPERSEDED) {
            return Ok(None);
        }
        let bytes = disk::read_all(&*self.core.disk.open(SUPERSEDED, false)?)?;
        Ok(Some(String::from_utf8_lossy(&bytes).into_owned()))
    }
}
