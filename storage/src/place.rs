//! Detects whether a data directory is a copy, or was restored from a backup.
//!
//! A small file contains its own number in the file system and its creation time. In a copy these are the values of the
//! original. A backup that is written over the files leaves `place` as it is, or does not touch it. So two more such files are
//! created anew while the log grows ([`Renewal`]): their content in a backup names files that no longer exist.
//! Invariant: a directory that was not copied is never reported as a copy. A restore below the file system (a disk
//! snapshot) is not detected here.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bincode::{Decode, Encode};
use clinch_types::{codec, planted};
use tokio::time::Instant;

use crate::OpenError;
use crate::disk::{self, Disk};

const NAME: &str = "place";
/// The files that are created anew, in turn. There are two, so that a backup of any moment has a complete one.
const RECENT: [&str; 2] = ["place.a", "place.b"];
/// Shortest time between two renewals. File systems tell creation times apart that differ by this much.
const RENEWAL_GAP: Duration = Duration::from_millis(10);

/// The properties that distinguish a file from a copy of it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub struct FileIdentity {
    /// The file's number in the file system.
    pub number: u64,
    /// The creation time, in nanoseconds since 1970. `None` if the file system does not provide it.
    pub made: Option<u64>,
}

impl FileIdentity {
    /// Some file systems assign new file numbers at each mount, but none changes the creation time.
    fn is_same(self, other: Self) -> bool {
        match (self.made, other.made) {
            (Some(made), Some(other)) => made == other,
            _ => self.number == other.number,
        }
    }
}

/// Whether the directory was copied since the last [`mark`].
pub(crate) fn is_copy(disk: &dyn Disk) -> io::Result<bool> {
    for name in disk.list("")? {
        if name != NAME && !RECENT.contains(&name.as_str()) {
            continue;
        }
        let file = disk.open(&name, false)?;
        let bytes = disk::read_all(&*file)?;
        let written = if name == NAME {
            codec::decode::<FileIdentity>(&bytes).ok()
        } else {
            read_recent(&bytes)
        };
        // Otherwise there is nothing to compare: the file system does not distinguish files, or a power cut has emptied this one.
        if let (Some(written), Some(found)) = (written, file.identity()?)
            && !written.is_same(found)
        {
            return Ok(true);
        }
    }
    Ok(false)
}

/// The content of a file of [`RECENT`]: a checksum, the identity, and padding. `rsync` skips a file whose length and second are those
/// of the backup, so the length differs for all renewals of one second.
fn recent(identity: FileIdentity, count: u8) -> io::Result<Vec<u8>> {
    let body = codec::encode(&(identity, vec![0u8; count.into()])).map_err(io::Error::other)?;
    Ok([&crc32c::crc32c(&body).to_le_bytes()[..], &body].concat())
}

fn read_recent(bytes: &[u8]) -> Option<FileIdentity> {
    let (crc, body) = bytes.split_first_chunk::<4>()?;
    let (identity, _padding): (FileIdentity, Vec<u8>) = codec::decode(body).ok()?;
    (u32::from_le_bytes(*crc) == crc32c::crc32c(body)).then_some(identity)
}

/// Creates the files of [`RECENT`] anew while the log is written. Nothing is synced: after a power cut a file is an earlier one or
/// unreadable, and neither looks like a copy.
#[derive(Debug)]
pub(crate) struct Renewal {
    disk: Arc<dyn Disk>,
    last: Option<Instant>,
    count: u8,
    has_warned: bool,
}

impl Renewal {
    pub(crate) fn new(disk: Arc<dyn Disk>) -> Self {
        Self {
            disk,
            last: None,
            count: 0,
            has_warned: false,
        }
    }

    /// Called before a write of the log is acknowledged.
    pub(crate) fn run(&mut self) {
        if self.last.is_some_and(|last| last.elapsed() < RENEWAL_GAP) || planted!("backup-in-place") {
            return;
        }
        self.next();
        self.last = Some(Instant::now());
    }

    /// Creates all files, so that each backup from now on has them.
    pub(crate) fn begin(mut self) {
        RECENT.iter().for_each(|_| self.next());
    }

    fn next(&mut self) {
        self.count = self.count.wrapping_add(1);
        if let Err(error) = self.renew(RECENT[usize::from(self.count) % RECENT.len()])
            && !std::mem::replace(&mut self.has_warned, true)
        {
            tracing::warn!(%error, "a file cannot be created: a backup that is written over this data directory may not be recognised");
        }
    }

    /// Not by a rename over the old file: ext4 would write the content to the disk at once.
    fn renew(&self, name: &str) -> io::Result<()> {
        match self.disk.remove(name) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            Ok(()) | Err(_) => {}
        }
        let file = self.disk.open(name, true)?;
        match file.identity()? {
            Some(identity) => file.write_at(0, &recent(identity, self.count)?),
            None => Ok(()),
        }
    }
}

/// Adds the likely cause to the damage of a log in a copied directory.
pub(crate) fn explain(disk: &dyn Disk, mut error: OpenError) -> OpenError {
    if let OpenError::Damaged { reason, .. } = &mut error
        && is_copy(disk).unwrap_or(false)
    {
        reason.push_str(
            ". This directory is a copy. If a backup was written over it, newer files are left beside those of the backup: restore \
             the backup into an empty folder",
        );
    }
    error
}

/// Records the directory's current location.
pub(crate) fn mark(disk: &dyn Disk) -> io::Result<()> {
    let new = format!("{NAME}.new");
    for name in disk.list("")? {
        if name == new || RECENT.contains(&name.as_str()) {
            disk.remove(&name)?;
        }
    }
    let file = disk.open(&new, true)?;
    let Some(identity) = file.identity()? else {
        return disk.remove(&new);
    };
    file.write_at(0, &codec::encode(&identity).map_err(io::Error::other)?)?;
    file.sync_data()?;
    disk.rename(&new, NAME)?;
    disk.sync_dir("")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{FileDisk, SimDisk};

    #[test]
    fn a_copied_directory_shows_itself_and_one_that_is_moved_or_written_again_does_not() {
        let dir = tempfile::tempdir().unwrap();
        let [first, moved, copied] = ["first", "moved", "copied"].map(|name| dir.path().join(name));
        let disk = FileDisk::open(&first).unwrap();
        assert!(!is_copy(&disk).unwrap(), "a new directory is not a copy");
        for _ in 0..2 {
            mark(&disk).unwrap();
            assert!(!is_copy(&disk).unwrap());
        }
        drop(disk);
        std::fs::rename(&first, &moved).unwrap();
        assert!(!is_copy(&FileDisk::open(&moved).unwrap()).unwrap());
        std::fs::create_dir(&copied).unwrap();
        for entry in std::fs::read_dir(&moved).unwrap() {
            let entry = entry.unwrap();
            std::fs::copy(entry.path(), copied.join(entry.file_name())).unwrap();
        }
        let disk = FileDisk::open(&copied).unwrap();
        assert!(is_copy(&disk).unwrap());
        mark(&disk).unwrap();
        assert!(!is_copy(&disk).unwrap(), "the directory is marked here now");
    }

    #[test]
    fn an_older_copy_written_over_the_files_shows_itself() {
        let dir = tempfile::tempdir().unwrap();
        let disk = FileDisk::open(dir.path()).unwrap();
        mark(&disk).unwrap();
        let old = std::fs::read(dir.path().join(NAME)).unwrap();
        mark(&disk).unwrap();
        // As with `cp -r backup/. data/`: the file stays, its content changes.
        std::fs::write(dir.path().join(NAME), old).unwrap();
        assert!(is_copy(&disk).unwrap());
    }

    #[test]
    fn a_backup_of_the_same_run_written_over_the_files_shows_itself() {
        let dir = tempfile::tempdir().unwrap();
        let disk = Arc::new(FileDisk::open(dir.path()).unwrap());
        mark(&*disk).unwrap();
        Renewal::new(disk.clone()).begin();
        let mut renewal = Renewal::new(disk.clone());
        let path = dir.path().join(RECENT[0]);
        let old = std::fs::read(&path).unwrap();
        while renewal.count < 4 {
            renewal.run();
        }
        assert!(!is_copy(&*disk).unwrap());
        assert_ne!(std::fs::read(&path).unwrap().len(), old.len());
        // What a power cut may leave.
        for left in [&[][..], &vec![0; old.len()], &old[..old.len() - 1]] {
            std::fs::write(&path, left).unwrap();
            assert!(!is_copy(&*disk).unwrap());
        }
        std::fs::write(&path, old).unwrap();
        assert!(is_copy(&*disk).unwrap());
        mark(&*disk).unwrap();
        assert!(!is_copy(&*disk).unwrap());
    }

    #[test]
    fn a_restart_on_the_same_simulated_disk_is_at_home_and_on_a_copy_is_not() {
        let disk = SimDisk::new(1);
        mark(&*disk.mount()).unwrap();
        disk.crash();
        assert!(!is_copy(&*disk.mount()).unwrap());
        assert!(is_copy(&*disk.fork(2).mount()).unwrap());
    }
}
