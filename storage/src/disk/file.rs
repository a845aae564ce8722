//! The production [`Disk`]: files in one directory, locked against other processes.
//!
//! Invariant: while a [`FileDisk`] exists, no other process can open the same directory. The kernel releases the lock
//! when the process ends, so a crash needs no cleanup.

use std::fs::{File, Metadata, OpenOptions, TryLockError};
use std::io::{self, Read as _, Seek as _, Write as _};
use std::os::unix::fs::{
    DirBuilderExt as _, FileExt as _, MetadataExt as _, OpenOptionsExt as _, PermissionsExt as _,
};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::UNIX_EPOCH;

use super::{Disk, DiskFile};
use crate::OpenError;
use crate::layout;
use crate::place::FileIdentity;

const LOCK: &str = "lock";
/// Files in one directory. Only their owner can access them: they contain the state of all actors and the cluster's
/// secrets.
#[derive(Debug)]
pub struct FileDisk {
    dir: PathBuf,
    /// The lock file, if it belongs to another user than the process.
    foreign_lock: Option<Metadata>,
    // Held for its lock.
    _lock: Option<File>,
}

impl FileDisk {
    /// Opens and locks a directory. Creates it if it does not exist.
    ///
    /// # Errors
    /// [`OpenError::InUse`] when another process has it open, naming that process. [`OpenError::Layout`] when another
    /// version of Clinch has written it.
    pub fn open(dir: impl Into<PathBuf>) -> Result<Self, OpenError> {
        let dir = dir.into();
        let name = dir.display().to_string();
        make_dir(&dir).map_err(OpenError::io(format!("create {name}")))?;
        keep_others_out(&dir);
        let mut lock = OpenOptions::new()
            .create(true)
            .truncate(false)
            .read(true)
            .write(true)
            .mode(0o600)
            .open(dir.join(LOCK))
            .map_err(OpenError::io(format!("open {name}/{LOCK}")))?;
        match lock.try_lock() {
            Ok(()) => {}
            Err(TryLockError::WouldBlock) => {
                let mut owner = String::new();
                // The owner is only for the message. Without it the error is still correct.
                let _ = (&lock).take(32).read_to_string(&mut owner);
                let owner = match owner.trim() {
                    "" => "another process".to_string(),
                    pid => format!("process {pid}"),
                };
                return Err(OpenError::InUse { dir: name, owner });
            }
            Err(TryLockError::Error(source)) => {
                return Err(OpenError::Io {
                    action: format!("lock {name}/{LOCK}"),
                    source,
                });
            }
        }
        lock.set_len(0)
            .and_then(|()| lock.rewind())
            .and_then(|()| write!(lock, "{}", std::process::id()))
            .map_err(OpenError::io(format!("write {name}/{LOCK}")))?;
        let disk = Self {
            dir,
            foreign_lock: lock
                .metadata()
                .ok()
                .filter(|lock| lock.uid() != rustix::process::geteuid().as_raw()),
            _lock: Some(lock),
        };
        layout::restore(&disk).map_err(OpenError::io(format!("read {name}/{}", layout::FILE)))?;
        check_layout(&disk.dir)?;
        Ok(disk)
    }

    /// The same directory, for a user that must not keep it locked.
    pub(crate) fn without_lock(&self) -> Self {
        Self {
            dir: self.dir.clone(),
            foreign_lock: self.foreign_lock.clone(),
            _lock: None,
        }
    }

    /// Whether a process uses this directory. Also true if that cannot be determined, for the directory of another
    /// user.
    pub fn is_in_use(dir: &Path) -> bool {
        match File::open(dir.join(LOCK)) {
            Ok(lock) => lock.try_lock_shared().is_err(),
            Err(error) => error.kind() == io::ErrorKind::PermissionDenied,
        }
    }

    /// The directory.
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dir.join(name)
    }
}

impl Disk for FileDisk {
    fn list(&self, dir: &str) -> io::Result<Vec<String>> {
        let path = self.path(dir);
        let entries = match std::fs::read_dir(&path) {
            Ok(entries) => entries,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
            Err(error) => return Err(at(&path, error)),
        };
        let mut names = Vec::new();
        for entry in entries {
            let entry = entry?;
            if entry.file_type()?.is_file()
                && let Ok(name) = entry.file_name().into_string()
            {
                names.push(name);
            }
        }
        names.sort_unstable();
        Ok(names)
    }

    fn open(&self, name: &str, create: bool) -> io::Result<Arc<dyn DiskFile>> {
        let path = self.path(name);
        if create
            && let Some(parent) = path.parent()
            && !parent.exists()
        {
            make_dir(parent).map_err(|error| at(parent, error))?;
            if let Some(lock) = &self.foreign_lock {
                let folder = OpenOptions::new()
                    .read(true)
                    .custom_flags(libc::O_NOFOLLOW | libc::O_DIRECTORY)
                    .open(parent)?;
                share(&folder, lock, (lock.mode() & 0o444) >> 2);
            }
            sync_path(&self.dir)?;
        }
        let mut options = OpenOptions::new();
        options.read(true).write(true).mode(0o600);
        if create
            && let Some(lock) = &self.foreign_lock
            && let Ok(new) = options.clone().create_new(true).open(&path)
        {
            share(&new, lock, 0);
        }
        let file = options
            .create(create)
            .truncate(false)
            .open(&path)
            .map_err(|error| at(&path, error))?;
        let file = Arc::new(RealFile { file, path });
        #[cfg(all(feature = "planted", debug_assertions))]
        return Ok(super::volatile::wrap(file));
        #[cfg(not(all(feature = "planted", debug_assertions)))]
        Ok(file)
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        let path = self.path(from);
        std::fs::rename(&path, self.path(to)).map_err(|error| at(&path, error))
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        let path = self.path(name);
        std::fs::remove_file(&path).map_err(|error| at(&path, error))
    }

    fn sync_dir(&self, dir: &str) -> io::Result<()> {
        sync_path(&self.path(dir))
    }

    fn boot(&self) -> Option<u128> {
        let id = std::fs::read_to_string("/proc/sys/kernel/random/boot_id").ok()?;
        u128::from_str_radix(&id.trim().replace('-', ""), 16).ok()
    }
}

/// Gives a new file the mode, the group and the owner of the lock file, as far as this process may, so that the same users can use it.
fn share(new: &File, lock: &Metadata, more_mode: u32) {
    let _not_on_each_file_system = new.set_permissions(std::fs::Permissions::from_mode(
        lock.mode() & 0o666 | 0o600 | more_mode,
    ));
    let _only_for_members = std::os::unix::fs::fchown(new, None, Some(lock.gid()));
    let _only_for_root = std::os::unix::fs::fchown(new, Some(lock.uid()), None);
}

fn make_dir(dir: &Path) -> io::Result<()> {
    std::fs::DirBuilder::new().recursive(true).mode(0o700).create(dir)
}

/// Removes access for all other users. An existing directory keeps its owner and group.
fn keep_others_out(dir: &Path) {
    let closed = std::fs::metadata(dir).and_then(|found| {
        let mode = found.permissions().mode();
        match mode & 0o007 {
            0 => Ok(()),
            _ => std::fs::set_permissions(dir, std::fs::Permissions::from_mode(mode & !0o007)),
        }
    });
    if let Err(error) = closed {
        tracing::warn!(
            dir = %dir.display(), %error,
            "the permissions of the data directory cannot be changed, so other users may read it: run `chmod o-rwx` on it"
        );
    }
}

/// Refuses data in another layout, and marks a new directory.
fn check_layout(dir: &Path) -> Result<(), OpenError> {
    let path = dir.join(layout::FILE);
    let found = match std::fs::read_to_string(&path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => String::new(),
        found => found.map_err(OpenError::io(format!("read {}", path.display())))?,
    };
    // After a power failure the file may have its length but no content.
    let oldest = clinch_types::LAYOUT_OLDEST.to_string();
    let found = match found.trim_matches(|c: char| c.is_whitespace() || c == '\0') {
        // The first layout had no version file. Without data this is a first start, perhaps after an interrupted one.
        "" if dir.join(crate::log::segment::DIR).exists() => "1",
        "" => {
            std::fs::write(&path, &oldest).map_err(OpenError::io(format!("write {}", path.display())))?;
            &oldest
        }
        found => found,
    };
    if !layout::is_known(found) {
        return Err(OpenError::Layout {
            dir: dir.display().to_string(),
            found: found.to_owned(),
        });
    }
    // An earlier start may have ended between its write and its sync.
    sync_path(&path).map_err(OpenError::io(format!("sync {}", path.display())))?;
    sync_path(dir).map_err(OpenError::io(format!("sync {}", dir.display())))
}

/// Syncs a file or a directory by path.
pub(crate) fn sync_path(path: &Path) -> io::Result<()> {
    File::open(path)
        .and_then(|file| file.sync_all())
        .map_err(|error| at(path, error))
}

/// Adds the file's path to an error, since "No space left on device" does not name the device.
fn at(path: &Path, error: io::Error) -> io::Error {
    io::Error::new(error.kind(), format!("{}: {error}", path.display()))
}

#[derive(Debug)]
struct RealFile {
    file: File,
    path: PathBuf,
}

impl RealFile {
    fn named<T>(&self, result: io::Result<T>) -> io::Result<T> {
        result.map_err(|error| at(&self.path, error))
    }
}

impl DiskFile for RealFile {
    fn len(&self) -> io::Result<u64> {
        Ok(self.named(self.file.metadata())?.len())
    }

    fn read_at(&self, offset: u64, buf: &mut [u8]) -> io::Result<usize> {
        loop {
            match self.file.read_at(buf, offset) {
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                result => return self.named(result),
            }
        }
    }

    fn write_at(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        self.named(self.file.write_all_at(bytes, offset))
    }

    /// Linux caches a large write in large pages, and counts a whole one as written for each later write to it. `iotop` and the limits
    /// of containers would then see a hundred times the bytes that reach the disk.
    fn write_zeros(&self, offset: u64, len: usize) -> io::Result<()> {
        const PAGE: [u8; 4096] = [0; 4096];
        let mut starts = (0..len).step_by(PAGE.len());
        starts
            .try_for_each(|start| self.write_at(offset + start as u64, &PAGE[..PAGE.len().min(len - start)]))
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.named(self.file.set_len(len))
    }

    fn sync_data(&self) -> io::Result<()> {
        self.named(self.file.sync_data())
    }

    fn identity(&self) -> io::Result<Option<FileIdentity>> {
        let found = self.named(self.file.metadata())?;
        let made = found.created().ok();
        let since = made.and_then(|made| made.duration_since(UNIX_EPOCH).ok());
        Ok(Some(FileIdentity {
            number: found.ino(),
            made: since.and_then(|since| u64::try_from(since.as_nanos()).ok()),
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn mode(path: impl AsRef<Path>) -> u32 {
        std::fs::metadata(path).unwrap().permissions().mode() & 0o777
    }

    #[test]
    fn only_the_owner_of_the_folder_reads_the_data() {
        let dir = tempfile::tempdir().unwrap();
        let data = dir.path().join("a/b");
        let disk = FileDisk::open(&data).unwrap();
        Disk::open(&disk, "log/1", true).unwrap();
        assert_eq!(mode(&data), 0o700);
        assert_eq!((mode(data.join("log")), mode(data.join("log/1"))), (0o700, 0o600));
        drop(disk);
        // The directory allows access for a group, and by mistake for all users.
        std::fs::set_permissions(&data, std::fs::Permissions::from_mode(0o755)).unwrap();
        let _disk = FileDisk::open(&data).unwrap();
        assert_eq!(mode(&data), 0o750);
    }

    #[test]
    fn data_of_another_layout_is_refused_and_stays_as_it_is() {
        let dir = tempfile::tempdir().unwrap();
        drop(FileDisk::open(dir.path()).unwrap());
        // The first start was interrupted before the version file was written.
        for half_written in ["", "\0"] {
            std::fs::write(dir.path().join(layout::FILE), half_written).unwrap();
            drop(FileDisk::open(dir.path()).expect("nothing is in it yet"));
        }
        for layout in [
            "3",
            "4",
            "5",
            "2 redb",
            "5 large-values redb",
            "6",
            "6 copies redb",
            "7 splits runners",
            "10 regions",
        ] {
            std::fs::write(dir.path().join(layout::FILE), layout).unwrap();
            drop(FileDisk::open(dir.path()).expect("its own, in a cluster with splits, regions or copies"));
        }
        std::fs::create_dir(dir.path().join("log")).unwrap();
        for (written, found) in [
            (Some("11"), "layout 11"),
            (Some("5 regions"), "layout 5 regions"),
            (Some("2 other"), "layout 2 other"),
            (None, "layout 1"),
        ] {
            let path = dir.path().join(layout::FILE);
            match written {
                Some(text) => std::fs::write(&path, text).unwrap(),
                None => std::fs::remove_file(&path).unwrap(),
            }
            let error = FileDisk::open(dir.path()).unwrap_err().to_string();
            assert!(
                error.contains(found) && error.contains("layouts 2 to 10"),
                "{error}"
            );
        }
    }
}
