//! The engines of the state store, and which of them a data directory gets.

use std::fmt;
use std::io;
use std::path::Path;

use super::flag;
use super::folder::{self, Folder};
use crate::OpenError;

/// The database under the state store.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Engine {
    /// sled, in the folder `state`. Only on ext4, XFS and tmpfs.
    Sled,
    /// redb, in the file `state.redb`. On any file system.
    Redb,
}

impl fmt::Display for Engine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Sled => "sled",
            Self::Redb => "redb",
        })
    }
}

impl Engine {
    /// The engine whose files are in a data directory. Writes nothing.
    pub fn found_in(data_dir: &Path) -> Option<Self> {
        let engines = [Self::Redb, Self::Sled];
        engines
            .into_iter()
            .find(|engine| folder::path(data_dir, *engine).exists())
    }

    /// Checks that the file system of an existing folder is one that sled can be used on. Writes nothing.
    ///
    /// # Errors
    /// Names the file system.
    pub fn check_sled(folder: &Path) -> io::Result<()> {
        flag::is_needed(folder).map(drop)
    }

    /// The engine for this start.
    pub(super) fn choose(folder: &Folder, wanted: Option<Self>) -> Result<Self, OpenError> {
        let dir = folder.dir().display();
        if folder.has(Self::Redb) && wanted == Some(Self::Sled) {
            tracing::warn!(
                %dir,
                "`storage.engine` is \"sled\", but the state is in redb and stays there: remove the setting, or replace the disk of the node"
            );
        }
        if folder.has(Self::Redb) || wanted == Some(Self::Redb) {
            return Ok(Self::Redb);
        }
        match folder.try_flag() {
            Ok(()) => Ok(Self::Sled),
            Err(error) if error.kind() != io::ErrorKind::Unsupported => {
                Err(OpenError::io(format!("prepare {dir} for sled"))(error))
            }
            Err(reason) if wanted.is_none() => {
                tracing::info!(%reason, "the state store uses redb, because a power cut could damage sled here");
                Ok(Self::Redb)
            }
            Err(reason) => Err(OpenError::Options(format!(
                "`storage.engine` is \"sled\", but a power cut could damage sled in {dir}: {reason}. Set it to \"auto\" or \"redb\", or \
                 move the data directory to ext4 or XFS"
            ))),
        }
    }
}
