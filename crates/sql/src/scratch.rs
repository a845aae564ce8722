//! Bytes that live no longer than a transaction: its changed pages, its journals, and what SQLite sorts.
//!
//! Invariant: each takes at most [`MEMORY_MAX`] of memory. A larger one is a temporary file without a name, which no crash leaves behind.
//! It is in the data directory, because `/tmp` may be read-only, or be memory. It moves to `TMPDIR` when that disk has no room for it.

use std::fs::File;
use std::io::{self, Seek as _};
use std::os::unix::fs::{FileExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};

use parking_lot::Mutex;

use crate::Error;
use crate::memory::{self, Share};

/// Most bytes in memory. Usual transactions stay far below, and touch no disk.
const MEMORY_MAX: u64 = 2 << 20;
/// Most bytes in all, so that a wrong statement does not fill the disk.
const BYTES_MAX: u64 = 2 << 30;
/// Free bytes on the disk of the node that are enough beside a file of any size.
const ROOM_ENOUGH: u64 = 512 << 20;

/// A file that begins in memory.
#[derive(Default)]
pub(crate) struct Scratch {
    memory: Vec<u8>,
    file: Option<File>,
    len: u64,
    /// Set once the file has moved to `TMPDIR`: the memory that it takes there.
    moved: Option<Share>,
}

/// The data directories of the nodes of this process, the latest one last. SQLite has one file system for all of them.
static FOLDERS: Mutex<Vec<PathBuf>> = Mutex::new(Vec::new());

/// Puts the temporary files of this process into a folder, for as long as it exists. Without one, they are in `TMPDIR`.
pub fn use_scratch_folder(folder: &Path) {
    let mut folders = FOLDERS.lock();
    folders.retain(|known| known != folder && known.is_dir());
    folders.push(folder.to_owned());
}

fn folder() -> PathBuf {
    let latest = FOLDERS.lock().iter().rfind(|folder| folder.is_dir()).cloned();
    latest.unwrap_or_else(std::env::temp_dir)
}

fn unusable(error: io::Error) -> Error {
    Error::Storage(format!(
        "a large statement needs a temporary file in {}, or else in TMPDIR: {error}",
        folder().display()
    ))
}

/// A file leaves as much room as it takes, up to [`ROOM_ENOUGH`]: the log of the node is on the same disk.
fn check_room(file: &File, len: u64) -> io::Result<()> {
    let disk = rustix::fs::fstatvfs(file)?;
    let free = disk.f_bavail.saturating_mul(disk.f_frsize);
    let needed = len.min(ROOM_ENOUGH);
    // Some file systems report no size.
    if free >= needed || disk.f_blocks == 0 {
        return Ok(());
    }
    Err(io::Error::other(format!(
        "it has {len} bytes and must leave {needed} free, but only {free} are. Make room, set TMPDIR to another disk, or do the work in several turns"
    )))
}

/// Counts a file on a tmpfs as memory of its statement. Any other must leave room, because an overlay or a subvolume may be on the
/// disk of the node.
fn check_moved(file: &File, len: u64, share: &mut Share) -> Result<(), Error> {
    const TMPFS: i128 = 0x0102_1994;
    let is_memory = rustix::fs::fstatfs(file).is_ok_and(|disk| i128::from(disk.f_type) == TMPFS);
    if !is_memory {
        return check_room(file, len).map_err(unusable);
    }
    if !share.grow_to(len) {
        return Err(Error::TooLarge(memory::exceeded()));
    }
    Ok(())
}

impl Scratch {
    /// Makes sure that the bytes are in a file which may grow to this length.
    fn make_room(&mut self, len: u64) -> Result<(), Error> {
        let file = match &self.file {
            Some(file) => file.try_clone(),
            None => tempfile::tempfile_in(folder()),
        };
        let mut file = file.map_err(unusable)?;
        if let Some(share) = &mut self.moved {
            return check_moved(&file, len, share);
        }
        if let Err(no_room) = check_room(&file, len) {
            let device = |file: &File| file.metadata().ok().map(|found| found.dev());
            let other = tempfile::tempfile()
                .ok()
                .filter(|other| device(other) != device(&file));
            let (mut other, mut share) = (other.ok_or_else(|| unusable(no_room))?, Share::default());
            check_moved(&other, len, &mut share)?;
            file.rewind()
                .and_then(|()| io::copy(&mut file, &mut other))
                .map_err(unusable)?;
            (file, self.moved) = (other, Some(share));
        }
        file.write_all_at(&self.memory, 0).map_err(unusable)?;
        (self.file, self.memory) = (Some(file), Vec::new());
        Ok(())
    }

    pub(crate) fn len(&self) -> u64 {
        self.len
    }

    /// Returns whether there were enough bytes. If not, the rest of `out` is zeros.
    pub(crate) fn read(&self, at: u64, out: &mut [u8]) -> Result<bool, Error> {
        let found = self.len.saturating_sub(at).min(out.len() as u64) as usize;
        let (found, missing) = out.split_at_mut(found);
        missing.fill(0);
        match &self.file {
            _ if found.is_empty() => {}
            Some(file) => file.read_exact_at(found, at).map_err(unusable)?,
            None => found.copy_from_slice(&self.memory[at as usize..][..found.len()]),
        }
        Ok(missing.is_empty())
    }

    pub(crate) fn write(&mut self, at: u64, bytes: &[u8]) -> Result<(), Error> {
        let len = self.len.max(at + bytes.len() as u64);
        if len > BYTES_MAX {
            return Err(Error::TooLarge(format!(
                "the turn changes or sorts more than {BYTES_MAX} bytes: do the work in several turns"
            )));
        }
        if len > MEMORY_MAX && (self.file.is_none() || len / MEMORY_MAX > self.len / MEMORY_MAX) {
            self.make_room(len)?;
        }
        match &self.file {
            Some(file) => file.write_all_at(bytes, at).map_err(unusable)?,
            None => {
                self.memory.resize(len as usize, 0);
                self.memory[at as usize..][..bytes.len()].copy_from_slice(bytes);
            }
        }
        self.len = len;
        Ok(())
    }

    pub(crate) fn truncate(&mut self, len: u64) -> Result<(), Error> {
        if len == 0 {
            *self = Self::default();
        } else if len < self.len {
            self.len = len;
            self.memory.truncate(len as usize);
            if let Some(file) = &self.file {
                file.set_len(len).map_err(unusable)?;
            }
        }
        Ok(())
    }
}
