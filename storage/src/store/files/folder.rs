//! The files of the state store in a data directory, and the steps by which a copy takes the place of a database.
//!
//! Invariant: a database has its final name only when it is complete and durable. So after a crash, [`Folder::clean_up`] can delete
//! everything that has a temporary name.

use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::Engine;
use super::database::{Database, damage};
use super::redb::Redb;
use super::sled::{self, Sled};
use crate::disk::{Disk, FileDisk, sync_path};

const SLED: &str = "state";
const REDB: &str = "state.redb";
/// The copies that are being written.
const SLED_COPY: &str = "state.new";
const REDB_COPY: &str = "state.redb.new";
/// The folder of sled while its copy takes its name. A folder cannot be replaced in one step.
const SLED_REPLACED: &str = "state.old";
/// The files of the database, copied for a migration or a check.
const READING: &str = "state.reading";

/// A file with the error that has shown the database to be damaged.
const DAMAGE: &str = "state.is-damaged";

/// The path of a database.
pub(super) fn path(dir: &Path, engine: Engine) -> PathBuf {
    dir.join(match engine {
        Engine::Sled => SLED,
        Engine::Redb => REDB,
    })
}

/// The data directory, as far as the state store uses it.
#[derive(Debug, Clone)]
pub(super) struct Folder {
    disk: Arc<FileDisk>,
    /// As sled counts it.
    pub(super) cache_bytes: u64,
    /// Bytes of large values that may stay in sled.
    pub(super) large_bytes: u64,
}

impl Folder {
    pub(super) fn new(disk: &FileDisk, cache_bytes: u64) -> Self {
        Self {
            disk: Arc::new(disk.without_lock()),
            cache_bytes,
            large_bytes: 4 * cache_bytes,
        }
    }

    pub(super) fn dir(&self) -> &Path {
        self.disk.dir()
    }

    pub(super) fn path(&self, engine: Engine) -> PathBuf {
        path(self.dir(), engine)
    }

    fn copy_path(&self, engine: Engine) -> PathBuf {
        self.dir().join(match engine {
            Engine::Sled => SLED_COPY,
            Engine::Redb => REDB_COPY,
        })
    }

    pub(super) fn reading_path(&self) -> PathBuf {
        self.dir().join(READING)
    }

    pub(super) fn has(&self, engine: Engine) -> bool {
        self.path(engine).exists()
    }

    /// Bytes that a database takes on the disk.
    pub(super) fn bytes(&self, engine: Engine) -> io::Result<u64> {
        bytes(&self.path(engine))
    }

    /// Fails if the file system has fewer free bytes.
    pub(super) fn check_free(&self, needed: u64) -> io::Result<()> {
        let free = crate::Volume::of(self.dir())?.free;
        if free >= needed {
            return Ok(());
        }
        let (needed, free) = (needed.div_ceil(1 << 20), free >> 20);
        let text = format!("a copy of the state store needs {needed} MiB, but the disk has {free} MiB free");
        Err(io::Error::new(io::ErrorKind::StorageFull, text))
    }

    /// Makes the names in the data directory durable.
    pub(super) fn sync(&self) -> io::Result<()> {
        self.disk.sync_dir("")
    }

    /// Finds out whether sled can be made safe here. If it cannot, the error is of the kind `Unsupported`.
    pub(super) fn try_flag(&self) -> io::Result<()> {
        let dir = self.path(Engine::Sled);
        let refusal = match dir.exists().then(|| sled::make_safe(&dir)) {
            Some(Err(error)) if error.kind() == io::ErrorKind::Unsupported => Some(error),
            Some(result) => return result,
            None => None,
        };
        let trial = self.copy_path(Engine::Sled);
        let result = sled::make_safe(&trial);
        remove(&trial)?;
        result?;
        // The flag works here. A change of the engine, which is for good, would be the wrong remedy.
        refusal.map_or(Ok(()), |refusal| {
            let text = format!(
                "{}: {refusal}. The user of the node must own this folder and its files: change them with `chown -R`",
                dir.display()
            );
            Err(io::Error::new(io::ErrorKind::PermissionDenied, text))
        })
    }

    /// Notes damage that was found in an open database, so that the next start sets it aside.
    pub(super) fn note_damage(&self, reason: &io::Error) -> io::Result<()> {
        fs::write(self.dir().join(DAMAGE), reason.to_string())
    }

    /// Fails with the damage that was noted, if any.
    pub(super) fn check_noted_damage(&self) -> io::Result<()> {
        let path = self.dir().join(DAMAGE);
        match fs::read(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            // The operator has removed the database.
            Ok(_) if Engine::found_in(self.dir()).is_none() => remove(&path),
            reason => Err(damage(String::from_utf8_lossy(&reason?))),
        }
    }

    /// Opens a database at a start. An empty one of sled is created if there is none.
    pub(super) fn open(&self, engine: Engine) -> io::Result<Box<dyn Database>> {
        if engine == Engine::Sled {
            sled::make_safe(&self.path(engine))?;
        }
        self.sync()?;
        self.reopen(engine)
    }

    /// Opens a database that this process has written.
    pub(super) fn reopen(&self, engine: Engine) -> io::Result<Box<dyn Database>> {
        self.open_at(engine, &self.path(engine))
    }

    /// Creates an empty database with a temporary name.
    pub(super) fn create_copy(&self, engine: Engine) -> io::Result<Box<dyn Database>> {
        let device = |path: &Path| fs::metadata(path).map(|found| found.dev()).ok();
        if device(&self.path(Engine::Sled)).is_some_and(|of_sled| Some(of_sled) != device(self.dir())) {
            let text = format!(
                "`{SLED}` is on another file system than the data directory, so a copy cannot replace it: move it there"
            );
            return Err(io::Error::other(text));
        }
        let path = self.copy_path(engine);
        remove(&path)?;
        match engine {
            Engine::Sled => sled::make_safe(&path)?,
            Engine::Redb => Redb::create(&path)?,
        }
        self.open_at(engine, &path)
    }

    /// Makes a copy durable, closes it, and opens it again. sled then saves its index, so that the next opening is fast.
    pub(super) fn finish_copy(
        &self,
        engine: Engine,
        copy: Box<dyn Database>,
    ) -> io::Result<Box<dyn Database>> {
        copy.flush()?;
        drop(copy);
        self.open_at(engine, &self.copy_path(engine))
    }

    /// Gives a copy the name of the database. Both are closed. Durable after [`Self::sync`].
    pub(super) fn install_copy(&self, engine: Engine) -> io::Result<()> {
        let path = self.path(engine);
        if engine == Engine::Sled && path.exists() {
            sled::wait_until_closed(&path)?;
            fs::rename(&path, self.dir().join(SLED_REPLACED))?;
        }
        fs::rename(self.copy_path(engine), path)
    }

    pub(super) fn open_at(&self, engine: Engine, path: &Path) -> io::Result<Box<dyn Database>> {
        Ok(match engine {
            Engine::Sled => Box::new(Sled::open(path, self)?),
            Engine::Redb => Box::new(Redb::open(path, 3 * self.cache_bytes)?),
        })
    }

    /// Deletes everything but the current database. Call it while no copy is being written.
    pub(super) fn clean_up(&self) -> io::Result<()> {
        let (sled, replaced) = (self.path(Engine::Sled), self.dir().join(SLED_REPLACED));
        // A crash came between the two renames. Nothing was written after the first one.
        if !sled.exists() && replaced.exists() {
            fs::rename(&replaced, &sled)?;
        }
        let migrated = self.has(Engine::Redb).then_some(SLED);
        let names = [SLED_COPY, REDB_COPY, SLED_REPLACED, READING];
        let paths = names
            .into_iter()
            .chain(migrated)
            .map(|name| self.dir().join(name));
        for path in paths.filter(|path| path.exists()) {
            // The rename that has made it needless may not be durable yet.
            self.sync()?;
            remove(&path)?;
            self.sync()?;
        }
        Ok(())
    }

    /// Moves the current database, and returns the folder that has its files.
    pub(super) fn set_aside(&self) -> io::Result<PathBuf> {
        let engine = Engine::found_in(self.dir()).ok_or(io::ErrorKind::NotFound)?;
        let mut names = (1u32..).map(|n| self.dir().join(format!("{SLED}.damaged-{n}")));
        let aside = names.find(|path| !path.exists());
        let aside = aside.expect("there are fewer than 2^32 damaged stores");
        let path = self.path(engine);
        match path.file_name().filter(|_| path.is_file()) {
            // `mv` refuses to put a folder in the place of the new store, which may have the only copy of later writes.
            Some(name) => {
                fs::create_dir(&aside)?;
                fs::rename(&path, aside.join(name))?;
                sync_path(&aside)?;
            }
            None => fs::rename(&path, &aside)?,
        }
        remove(&self.dir().join(DAMAGE))?;
        sync_path(self.dir())?;
        Ok(aside)
    }
}

/// Deletes a file or a folder, if it exists.
pub(super) fn remove(path: &Path) -> io::Result<()> {
    match fs::symlink_metadata(path) {
        Ok(found) if found.is_dir() => fs::remove_dir_all(path),
        Ok(_) => fs::remove_file(path),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(error) => Err(error),
    }
}

/// The size of a file, or of all files below a folder. Files may be deleted meanwhile.
pub(super) fn bytes(path: &Path) -> io::Result<u64> {
    let size = fs::metadata(path).and_then(|found| {
        if found.is_dir() {
            fs::read_dir(path)?.map(|entry| bytes(&entry?.path())).sum()
        } else {
            Ok(found.len())
        }
    });
    match size {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(0),
        size => size,
    }
}
