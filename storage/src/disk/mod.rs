//! The disk interface: named files that can be written in place and synced.
//!
//! Invariant: the log and the snapshots persist everything through this interface, so the simulator can lose, tear and
//! corrupt it. File names are relative, `/`-separated, and at most one directory deep. A new, renamed or removed name
//! is durable only after [`Disk::sync_dir`].
//! Not here: the content of the files.

#[cfg(any(test, feature = "test-util"))]
mod changes;
mod file;
mod held;
#[cfg(any(test, feature = "test-util"))]
mod sim;
#[cfg(all(feature = "planted", debug_assertions))]
mod volatile;

use std::fmt;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use clinch_types::fp;

use crate::place::FileIdentity;

pub use file::FileDisk;
pub(crate) use file::sync_path;
pub(crate) use held::HeldDisk;
#[cfg(any(test, feature = "test-util"))]
pub use sim::{SimCounts, SimDisk, SimFaults};

/// A directory of files. All calls may block.
pub trait Disk: Send + Sync + fmt::Debug + 'static {
    /// The file names in a directory (`""` is the root), in ascending order, without the directory's name. A directory
    /// that does not exist counts as empty.
    fn list(&self, dir: &str) -> io::Result<Vec<String>>;
    /// Opens a file for reading and writing. With `create`, creates a missing file and its directory.
    fn open(&self, name: &str, create: bool) -> io::Result<Arc<dyn DiskFile>>;
    /// Renames a file. Replaces an existing file with the new name.
    fn rename(&self, from: &str, to: &str) -> io::Result<()>;
    /// Removes a file.
    fn remove(&self, name: &str) -> io::Result<()>;
    /// Makes the file names in a directory durable.
    fn sync_dir(&self, dir: &str) -> io::Result<()>;
    /// Duration of a sync in simulated time. Zero for a real disk.
    fn sync_latency(&self) -> Duration {
        Duration::ZERO
    }
    /// Whether a simulated disk completes no sync now. A real one blocks instead.
    fn is_hung(&self) -> bool {
        false
    }
    /// The size and the free space of a simulated disk.
    fn volume(&self) -> Option<crate::Volume> {
        None
    }
    /// A number that changes with each start of the operating system, if that provides one.
    fn boot(&self) -> Option<u128> {
        None
    }
}

/// An open file. All calls may block.
pub trait DiskFile: Send + Sync + fmt::Debug + 'static {
    /// Length in bytes.
    fn len(&self) -> io::Result<u64>;
    /// Whether the file is empty.
    fn is_empty(&self) -> io::Result<bool> {
        Ok(self.len()? == 0)
    }
    /// Reads up to `buf.len()` bytes at an offset. Returns fewer only at the end of the file.
    fn read_at(&self, offset: u64, buf: &mut [u8]) -> io::Result<usize>;
    /// Writes all bytes at an offset. A gap before it reads as zeros.
    fn write_at(&self, offset: u64, bytes: &[u8]) -> io::Result<()>;
    /// Writes zeros to a part of the file that many small writes will fill.
    fn write_zeros(&self, offset: u64, len: usize) -> io::Result<()> {
        self.write_at(offset, &vec![0; len])
    }
    /// Truncates the file, or extends it with zeros.
    fn set_len(&self, len: u64) -> io::Result<()>;
    /// Returns when everything written before is durable.
    fn sync_data(&self) -> io::Result<()>;
    /// The properties that distinguish the file from a copy of it, if the disk provides them.
    fn identity(&self) -> io::Result<Option<FileIdentity>> {
        Ok(None)
    }
}

/// Reads a whole file.
pub(crate) fn read_all(file: &dyn DiskFile) -> io::Result<Vec<u8>> {
    let len = usize::try_from(file.len()?).map_err(io::Error::other)?;
    let mut bytes = vec![0; len];
    let mut at = 0;
    while at < len {
        let read = file.read_at(at as u64, &mut bytes[at..])?;
        if read == 0 {
            bytes.truncate(at);
            break;
        }
        at += read;
    }
    Ok(bytes)
}

/// Reads a file, if it exists.
pub(crate) fn read_file(disk: &dyn Disk, name: &str) -> io::Result<Option<Vec<u8>>> {
    match disk.open(name, false) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        file => read_all(&*file?).map(Some),
    }
}

/// Reads a text file, if it exists.
pub(crate) fn read_note(disk: &dyn Disk, name: &str) -> io::Result<Option<String>> {
    Ok(read_file(disk, name)?.map(|bytes| String::from_utf8_lossy(&bytes).into_owned()))
}

/// Reads exactly `buf.len()` bytes.
pub(crate) fn read_exact_at(file: &dyn DiskFile, mut offset: u64, mut buf: &mut [u8]) -> io::Result<()> {
    while !buf.is_empty() {
        let read = file.read_at(offset, buf)?;
        if read == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        offset += read as u64;
        buf = &mut buf[read..];
    }
    Ok(())
}

/// Replaces a small file atomically: after a crash it has either the old or the new content.
pub(crate) fn replace(disk: &dyn Disk, name: &str, bytes: &[u8]) -> io::Result<()> {
    let tmp = format!("{name}.tmp");
    let file = disk.open(&tmp, true)?;
    file.set_len(0)?;
    file.write_at(0, bytes)?;
    file.sync_data()?;
    fp!("replace.before_rename");
    disk.rename(&tmp, name)?;
    fp!("replace.after_rename");
    disk.sync_dir(dir_of(name))
}

/// The directory part of a name.
pub(crate) fn dir_of(name: &str) -> &str {
    name.rsplit_once('/').map_or("", |(dir, _)| dir)
}

/// Waits while a simulated disk hangs.
pub(crate) async fn until_working(disk: &dyn Disk) {
    while disk.is_hung() {
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}
