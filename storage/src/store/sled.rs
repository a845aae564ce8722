//! The production [`StateStore`]: sled, with the device flush that sled lacks.
//!
//! Invariant: `flush` returns after the data is on the device. sled 0.34.7 only starts the write-back
//! (`sync_file_range`), so this module syncs its files as well. sled panics in some cases where an error is expected;
//! such a panic becomes an error here and poisons the storage. The content of sled can always be rebuilt, so a database
//! that cannot be opened is set aside and replaced by an empty one.

use std::collections::BTreeSet;
use std::fs::File;
use std::io;
use std::ops::Bound;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;

use super::{KeyWrite, StateStore, is_empty_range};
use crate::OpenError;
use crate::disk::FileDisk;

/// The folder of the store, inside the data directory.
const DIR: &str = "state";
/// The folder of sled's large values. Each has its own file, which is written once.
const BLOBS: &str = "blobs";
/// The tree that contains all data, since a batch is atomic only within one tree.
const TREE: &str = "state";

/// Number and interval of attempts to open the database while a previous instance in this process closes.
const LOCK_TRIES: u32 = 200;
const LOCK_WAIT: Duration = Duration::from_millis(10);

/// sled in a folder.
#[derive(Debug)]
pub struct SledStore {
    // Field order: the tree must be dropped before its database.
    tree: sled::Tree,
    db: sled::Db,
    dir: PathBuf,
    set_aside: Option<PathBuf>,
    /// Blob files that were synced.
    synced_blobs: Mutex<BTreeSet<String>>,
}

impl SledStore {
    /// Opens the store in the data directory of `disk`. `cache_bytes` is the size of sled's own cache.
    ///
    /// A damaged database is renamed to `state.damaged-N`; see [`Self::set_aside`].
    ///
    /// # Errors
    /// Only when the file system fails. A damaged database is not an error.
    pub fn open(disk: &FileDisk, cache_bytes: u64) -> Result<Self, OpenError> {
        let dir = disk.dir().join(DIR);
        match open_db(&dir, cache_bytes)? {
            Ok((db, tree)) => Ok(Self::new(db, tree, dir, None)),
            Err(reason) => {
                let aside = free_name(disk.dir());
                tracing::error!(
                    %reason,
                    aside = %aside.display(),
                    "the state store is damaged: setting it aside and rebuilding from the log and from peers"
                );
                std::fs::rename(&dir, &aside)
                    .map_err(OpenError::io(format!("set {} aside", dir.display())))?;
                match open_db(&dir, cache_bytes)? {
                    Ok((db, tree)) => Ok(Self::new(db, tree, dir, Some(aside))),
                    Err(reason) => Err(OpenError::damaged(
                        DIR,
                        0,
                        format!("an empty store does not open: {reason}"),
                    )),
                }
            }
        }
    }

    /// The new path of the damaged database, if this store replaced one.
    pub fn set_aside(&self) -> Option<&Path> {
        self.set_aside.as_deref()
    }

    fn new(db: sled::Db, tree: sled::Tree, dir: PathBuf, set_aside: Option<PathBuf>) -> Self {
        Self {
            tree,
            db,
            dir,
            set_aside,
            synced_blobs: Mutex::default(),
        }
    }

    /// Runs sled code. Converts its panics and errors to errors that name the operation.
    fn guarded<T>(&self, what: &str, run: impl FnOnce() -> sled::Result<T>) -> io::Result<T> {
        let said = match catch_unwind(AssertUnwindSafe(run)) {
            Ok(Ok(value)) => return Ok(value),
            Ok(Err(error)) => error.to_string(),
            Err(_) => "sled panicked".to_owned(),
        };
        Err(io::Error::other(format!(
            "{}, {what}: {said}",
            self.dir.display()
        )))
    }

    fn sync_files(&self) -> io::Result<()> {
        File::open(self.dir.join("db"))?.sync_data()?;
        let blobs = self.dir.join(BLOBS);
        let mut names = BTreeSet::new();
        for entry in std::fs::read_dir(&blobs)? {
            names.insert(entry?.file_name().to_string_lossy().into_owned());
        }
        let mut synced = self.synced_blobs.lock();
        let new: Vec<String> = names.difference(&synced).cloned().collect();
        for name in &new {
            match File::open(blobs.join(name)) {
                Ok(file) => file.sync_all()?,
                // The file was removed meanwhile, so nothing refers to it.
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                Err(error) => return Err(error),
            }
        }
        if !new.is_empty() {
            File::open(&blobs)?.sync_all()?;
        }
        *synced = names;
        Ok(())
    }
}

/// The outer error comes from the file system, the inner one from a damaged database.
type Opened = Result<Result<(sled::Db, sled::Tree), String>, OpenError>;

fn open_db(dir: &Path, cache_bytes: u64) -> Opened {
    let config = sled::Config::new()
        .path(dir)
        .cache_capacity(cache_bytes)
        .flush_every_ms(None);
    let open = || {
        let db = config.open()?;
        let tree = db.open_tree(TREE)?;
        Ok((db, tree))
    };
    let mut opened = catch_unwind(AssertUnwindSafe(open));
    for _ in 0..LOCK_TRIES {
        if !matches!(&opened, Ok(Err(sled::Error::Io(error))) if is_locked(error)) {
            break;
        }
        std::thread::sleep(LOCK_WAIT);
        opened = catch_unwind(AssertUnwindSafe(open));
    }
    match opened {
        Ok(Ok(opened)) => Ok(Ok(opened)),
        Ok(Err(sled::Error::Io(source))) if !is_damage(&source) => Err(OpenError::Io {
            action: format!("open {}", dir.display()),
            source,
        }),
        Ok(Err(error)) => Ok(Err(error.to_string())),
        Err(_) => Ok(Err("sled panicked".into())),
    }
}

/// This process has locked the data directory. So sled's lock can only belong to a database that was just closed, and
/// that sled's own threads still hold.
fn is_locked(error: &io::Error) -> bool {
    error.to_string().contains("could not acquire lock")
}

/// sled reports an invalid file as an I/O error of one of these kinds.
fn is_damage(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::InvalidData | io::ErrorKind::UnexpectedEof
    )
}

fn free_name(dir: &Path) -> PathBuf {
    (1..)
        .map(|n: u32| dir.join(format!("{DIR}.damaged-{n}")))
        .find(|path| !path.exists())
        .expect("there are fewer than 2^32 damaged stores")
}

impl StateStore for SledStore {
    fn get(&self, key: &[u8]) -> io::Result<Option<Bytes>> {
        let value = self.guarded("get", || self.tree.get(key))?;
        Ok(value.map(|v| Bytes::copy_from_slice(&v)))
    }

    fn scan(
        &self,
        start: Bound<&[u8]>,
        end: Bound<&[u8]>,
        limit: usize,
        reverse: bool,
    ) -> io::Result<Vec<(Bytes, Bytes)>> {
        if is_empty_range(start, end) {
            return Ok(Vec::new());
        }
        let copy = |pair: sled::Result<(sled::IVec, sled::IVec)>| {
            pair.map(|(k, v)| (Bytes::copy_from_slice(&k), Bytes::copy_from_slice(&v)))
        };
        self.guarded("scan", || {
            let pairs = self.tree.range::<&[u8], _>((start, end));
            if reverse {
                pairs.rev().take(limit).map(copy).collect()
            } else {
                pairs.take(limit).map(copy).collect()
            }
        })
    }

    /// Does not use sled's batches: a batch blocks all readers of the process until its last key is written, and after
    /// the first batch each read takes a shared lock. Small steps also give sled's garbage collector the calls it
    /// needs to keep up (see docs/decisions/018).
    fn apply(&self, writes: Vec<KeyWrite>) -> io::Result<()> {
        self.guarded("apply", || self.tree.write_in_order(&writes))
    }

    fn flush(&self) -> io::Result<()> {
        self.guarded("flush", || self.db.flush())?;
        self.sync_files()
    }

    fn bytes(&self) -> io::Result<u64> {
        self.guarded("size", || self.db.size_on_disk())
    }
}
