//! The production [`StateStore`]: a database in the data directory, with sled or redb as its engine.
//!
//! Invariant: the content can be rebuilt from the log and from peers. So a damaged database is set aside at a start. The new one
//! gets the groups that still match their digests.

mod database;
mod engine;
mod file_check;
mod flag;
mod folder;
mod large_values;
mod migration;
mod redb;
mod redb_value;
mod shrinking;
mod sled;

use std::collections::BTreeSet;
use std::io;
use std::ops::Bound;
use std::path::{Path, PathBuf};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::{MappedRwLockReadGuard, Mutex, MutexGuard, RwLock, RwLockReadGuard};
use tokio::time::Instant;

use self::database::{Database, Page, guarded, is_damage, puts};
pub use self::engine::Engine;
use self::file_check::{Changed, FileCheck};
use self::folder::Folder;
use self::shrinking::Shrinking;
use super::{KeyWrite, StateStore};
use crate::disk::FileDisk;
use crate::machine::keys;
use crate::{GroupId, OpenError, layout};

/// The state store in a data directory.
#[derive(Debug)]
pub struct FileStore {
    folder: Folder,
    engine: Engine,
    /// Locked for writing only while a smaller copy takes its place. `None` if that has failed.
    database: RwLock<Option<Box<dyn Database>>>,
    /// Held during each write, flush and step of a copy.
    shrinking: Mutex<Shrinking>,
    /// Held during a check, and while the store shrinks. Locked before `shrinking`.
    file_check: Mutex<FileCheck>,
    changed: Changed,
    set_aside: Option<PathBuf>,
}

impl FileStore {
    /// Opens the store with the engine that suits the file system; see [`Self::open_with`].
    ///
    /// # Errors
    /// When the file system fails.
    pub fn open(disk: &FileDisk, cache_bytes: u64) -> Result<Self, OpenError> {
        Self::open_with(disk, None, cache_bytes)
    }

    /// Opens the store in the data directory of `disk`. Without a `wanted` engine, it is sled where that is safe, and redb elsewhere.
    /// Data in sled are copied to redb if redb is chosen. Data in redb stay there.
    ///
    /// `cache_bytes` is the size of the cache as sled counts it. Both engines use about three times as much memory. A damaged database
    /// is renamed to `state.damaged-N`; see [`Self::set_aside`].
    ///
    /// # Errors
    /// When the file system fails, or when sled is wanted where it is not safe. A damaged database is not an error.
    pub fn open_with(disk: &FileDisk, wanted: Option<Engine>, cache_bytes: u64) -> Result<Self, OpenError> {
        Self::open_sized(disk, wanted, cache_bytes, 4 * cache_bytes)
    }

    /// As [`Self::open_with`]. sled keeps at most `large_bytes` of large values itself, and thus in memory.
    ///
    /// # Errors
    /// As [`Self::open_with`].
    pub fn open_sized(
        disk: &FileDisk,
        wanted: Option<Engine>,
        cache_bytes: u64,
        large_bytes: u64,
    ) -> Result<Self, OpenError> {
        let mut folder = Folder::new(disk, cache_bytes);
        folder.large_bytes = large_bytes;
        let failed = |action: &str| OpenError::io(format!("{action} in {}", disk.dir().display()));
        layout::migrate(disk).map_err(failed("raise the layout"))?;
        folder
            .clean_up()
            .map_err(failed("delete temporary files of the state store"))?;
        let engine = Engine::choose(&folder, wanted)?;
        let open = || {
            // With digests, the sound groups can be kept.
            if !folder.has(engine) {
                folder.check_noted_damage()?;
            }
            migration::prepare(&folder, engine)?;
            folder.open(engine)
        };
        let mut set_aside = None;
        let opened = match open() {
            Err(reason) if is_damage(&reason) => {
                let aside = folder.set_aside().map_err(failed("set the state store aside"))?;
                tracing::error!(
                    %reason,
                    aside = %aside.display(),
                    "the state store is damaged: setting it aside and rebuilding from the log and from peers"
                );
                metrics::counter!(crate::metric_names::REPAIRS).increment(1);
                set_aside = Some(aside);
                open()
            }
            opened => opened,
        };
        let database = opened.map_err(failed("open the state store"))?;
        let bytes = folder.bytes(engine).map_err(failed("measure the state store"))?;
        tracing::debug!(%engine, bytes, "the state store is open");
        Ok(Self {
            folder,
            engine,
            database: RwLock::new(Some(database)),
            shrinking: Mutex::new(Shrinking::new(bytes)),
            file_check: Mutex::default(),
            changed: Changed::default(),
            set_aside,
        })
    }

    /// The new path of the damaged database, if this store replaced one.
    pub fn set_aside(&self) -> Option<&Path> {
        self.set_aside.as_deref()
    }

    fn database(&self) -> io::Result<MappedRwLockReadGuard<'_, dyn Database + 'static>> {
        let open = RwLockReadGuard::try_map(self.database.read(), |database| database.as_deref());
        open.map_err(|_| io::Error::other("the state store is closed, because its copy could not be opened"))
    }

    /// Notes the error if it shows damage. Otherwise each start would fail at the same place.
    fn noting<T>(&self, result: io::Result<T>) -> io::Result<T> {
        result.map_err(|error| self.note_damage(error))
    }

    /// Copies some groups to a new database, which is closed on return.
    fn copy_groups(&self, groups: &BTreeSet<GroupId>) -> io::Result<()> {
        let copy = self.folder.create_copy(self.engine)?;
        for (mut start, end) in groups.iter().map(|group| keys::group_range(*group)) {
            loop {
                let range = (keys::as_slice(&start), keys::as_slice(&end));
                let pairs = self.database()?.scan(Page {
                    range,
                    ..Page::after(None)
                })?;
                let Some((last, _)) = pairs.last() else { break };
                start = Bound::Excluded(last.clone());
                copy.write(&puts(pairs))?;
            }
        }
        self.folder.finish_copy(self.engine, copy).map(drop)
    }

    /// Replaces the database by the complete copy that [`Shrinking`] has made. Returns how long readers had to wait.
    fn switch_to_copy(&self) -> io::Result<Duration> {
        self.database()?.flush()?;
        let mut database = self.database.write();
        let begun = Instant::now();
        // Closed first: sled deletes blobs late and by their paths, and those of the copy may have the same names.
        *database = None;
        self.folder.install_copy(self.engine)?;
        *database = Some(self.folder.reopen(self.engine)?);
        drop(database);
        let waited = begun.elapsed();
        self.folder.sync()?;
        Ok(waited)
    }
}

impl StateStore for FileStore {
    fn get(&self, key: &[u8]) -> io::Result<Option<Bytes>> {
        self.noting(self.database()?.get(key))
    }

    fn scan(
        &self,
        start: Bound<&[u8]>,
        end: Bound<&[u8]>,
        limit: usize,
        reverse: bool,
    ) -> io::Result<Vec<(Bytes, Bytes)>> {
        self.scan_bytes((start, end), limit, usize::MAX, reverse)
    }

    fn scan_bytes(
        &self,
        (start, end): (Bound<&[u8]>, Bound<&[u8]>),
        limit: usize,
        bytes_max: usize,
        reverse: bool,
    ) -> io::Result<Vec<(Bytes, Bytes)>> {
        if super::is_empty_range(start, end) {
            return Ok(Vec::new());
        }
        self.noting(self.database()?.scan(Page {
            range: (start, end),
            pairs_max: limit,
            bytes_max,
            reverse,
        }))
    }

    fn apply(&self, writes: Vec<KeyWrite>) -> io::Result<()> {
        let mut shrinking = self.shrinking.lock();
        self.changed.note(&writes);
        let growth = self.noting(self.database()?.write(&writes))?;
        shrinking.follow(&self.folder, writes, growth);
        Ok(())
    }

    fn flush(&self) -> io::Result<()> {
        let _no_switch = self.shrinking.lock();
        self.noting(self.database()?.flush())
    }

    fn collect_garbage(&self, writes: usize) -> io::Result<()> {
        let _no_switch = self.shrinking.lock();
        self.noting(self.database()?.collect_garbage(writes))
    }

    fn check_files(&self) -> io::Result<()> {
        let (mut check, writes) = (self.file_check.lock(), (&self.shrinking, &self.changed));
        self.noting(check.run(&self.folder, self.engine, &*self.database()?, writes))
    }

    fn bytes(&self) -> io::Result<u64> {
        self.folder.bytes(self.engine)
    }

    fn shrink(&self, time: Duration) -> io::Result<()> {
        // The caller also takes the checkpoints, so it must not wait for a check.
        let Some(_no_check) = self.file_check.try_lock() else {
            return Ok(());
        };
        let begun = Instant::now();
        loop {
            let mut shrinking = self.shrinking.lock();
            if !shrinking.is_due() {
                return Ok(());
            }
            let is_copied = self.noting(shrinking.step(&self.folder, self.engine, &*self.database()?))?;
            if is_copied {
                let before = self.bytes()?;
                shrinking.switched(self.switch_to_copy()?);
                drop(shrinking);
                self.folder.clean_up()?;
                let (from_mib, to_mib) = (before >> 20, self.bytes()? >> 20);
                tracing::info!(from_mib, to_mib, "the state store has given disk space back");
                return Ok(());
            }
            // A waiting writer goes first.
            MutexGuard::unlock_fair(shrinking);
            if begun.elapsed() >= time {
                return Ok(());
            }
        }
    }

    fn engine(&self) -> Option<Engine> {
        Some(self.engine)
    }

    fn note_damage(&self, error: io::Error) -> io::Error {
        if !is_damage(&error) || self.is_damaged() || self.folder.note_damage(&error).is_err() {
            return error;
        }
        let advice = "When the node starts, it sets this store aside, and gets its state from its log and from the other nodes";
        io::Error::new(error.kind(), format!("{error}. {advice}"))
    }

    fn is_damaged(&self) -> bool {
        self.folder.check_noted_damage().is_err()
    }

    fn keep_only(&self, groups: &BTreeSet<GroupId>) -> io::Result<()> {
        let path = self.folder.path(self.engine);
        self.copy_groups(groups).map_err(|error| {
            let _at_the_next_start = self.folder.clean_up();
            io::Error::other(format!(
                "the state store is damaged, and its sound part cannot be copied: {error}. Free some disk space, or delete {} if other \
                 nodes have replicas of all its shards",
                path.display()
            ))
        })?;
        let mut database = self.database.write();
        let _may_panic = guarded(&path, "close", || {
            drop(database.take());
            Ok(())
        });
        let aside = self.folder.set_aside()?;
        self.folder.install_copy(self.engine)?;
        *database = Some(self.folder.open(self.engine)?);
        tracing::error!(aside = %aside.display(), "the damaged state store is set aside: delete it when `clinch verify` passes");
        Ok(())
    }
}
