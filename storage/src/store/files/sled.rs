//! sled as a [`Database`].
//!
//! Invariant: sled writes only in a folder that [`make_safe`] has prepared, or in a copy that is deleted after a crash.

use std::fs::{self, File, TryLockError};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::mpsc::{RecvTimeoutError, SyncSender, sync_channel};
use std::thread::JoinHandle;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::RwLock;

use super::database::{Database, Page, checking, damage, guarded, is_damage, pair_bytes, when_unlocked};
use super::flag;
use super::folder::{self, Folder};
use super::large_values::{self, LargeValues, is_large};
use crate::store::KeyWrite;

/// The file with sled's pages.
const DB: &str = "db";
/// The file with sled's settings.
const CONF: &str = "conf";
/// The folder with sled's pages above 128 KiB. Each has its own file, which is written once.
const BLOBS: &str = "blobs";
/// The tree with all pairs.
const TREE: &str = "state";
/// The key of the tag of [`LargeValues`], in sled's default tree.
const TAG: &str = "large-values";
/// A key in sled's default tree that is only written to collect garbage.
const SCRATCH: &str = "-";

/// Creates the folder of a database if it is missing, and makes sled's writes in it synchronous. If that is not possible, the error is of
/// the kind `Unsupported`.
pub(super) fn make_safe(dir: &Path) -> io::Result<()> {
    flag::make_synchronous(dir, &[BLOBS], &[DB])
}

/// Bytes of large values that may stay in sled.
pub(super) fn large_bytes_max(folder: &Folder) -> u64 {
    // To delete them, sled may write several times their size. That must fit into the reserve of a small disk.
    let disk = crate::Volume::of(folder.dir())
        .ok()
        .filter(|volume| volume.size > 0);
    folder
        .large_bytes
        .min(disk.map_or(u64::MAX, |volume| volume.size / 64))
}

/// Whether a database has more blobs than [`large_bytes_max`]. sled keeps each blob in memory that it has read.
pub(super) fn has_many_blobs(dir: &Path, folder: &Folder) -> io::Result<bool> {
    Ok(folder::bytes(&dir.join(BLOBS))? > large_bytes_max(folder))
}

/// sled in a folder.
#[derive(Debug)]
pub(super) struct Sled {
    // Field order: the waker is dropped first, and the tree before its database.
    _waker: Waker,
    tree: sled::Tree,
    db: sled::Db,
    dir: PathBuf,
    folder: Folder,
    large: OnceLock<LargeValues>,
    /// An estimate of the bytes of large values in sled itself.
    large_bytes: AtomicI64,
    /// Readers hold it while they may have a reference to a large value.
    readers: RwLock<()>,
    // Dropped last.
    _closed: Closed,
}

impl Sled {
    pub(super) fn open(dir: &Path, folder: &Folder) -> io::Result<Self> {
        checking(dir, "open", || {
            wait_until_closed(dir)?;
            check_files(dir)?;
            let config = sled::Config::new()
                .path(dir)
                .cache_capacity(folder.cache_bytes)
                .flush_every_ms(None);
            let db = match config.open().map_err(failure) {
                // sled writes its settings again if they are missing, but not if a crash has left half of them.
                Err(error) if is_damage(&error) => {
                    folder::remove(&dir.join(CONF))?;
                    wait_until_closed(dir)?;
                    config.open().map_err(failure)?
                }
                opened => opened?,
            };
            let tag = db.get(TAG).map_err(failure)?;
            let large = tag.map(|tag| LargeValues::open(dir, &tag, folder));
            Ok(Self {
                _waker: Waker::start(&db, config)?,
                large: large.transpose()?.map_or_else(OnceLock::new, OnceLock::from),
                large_bytes: AtomicI64::new(folder::bytes(&dir.join(BLOBS))? as i64),
                tree: db.open_tree(TREE).map_err(failure)?,
                db,
                dir: dir.to_owned(),
                folder: folder.clone(),
                readers: RwLock::default(),
                _closed: Closed(File::open(dir.join(DB))?),
            })
        })
    }

    /// Whether new large values go to a file of their own.
    pub(super) fn separates_large_values(&self) -> bool {
        self.large.get().is_some()
    }

    /// The file for the large values of these writes. `None` as long as sled has room for them.
    fn large_values_for(&self, writes: &[KeyWrite]) -> io::Result<Option<&LargeValues>> {
        if !self.separates_large_values() {
            let added: i64 = writes.iter().map(|(_, value)| large_len(value.as_deref())).sum();
            let bytes = self.large_bytes.load(Ordering::Relaxed) + added;
            if added == 0 || bytes <= large_bytes_max(&self.folder) as i64 {
                return Ok(None);
            }
            let large = LargeValues::create(&self.dir, &self.folder)?;
            self.db.insert(TAG, &large.tag[..]).map_err(failure)?;
            self.large.get_or_init(|| large);
        }
        Ok(self.large.get())
    }

    /// The value for what sled has stored.
    fn value(&self, stored: &[u8]) -> io::Result<Bytes> {
        if let Some(large) = self.large.get()
            && let Some(reference) = large.reference(stored)
        {
            return large.get(reference);
        }
        Ok(Bytes::copy_from_slice(stored))
    }

    /// Handles what a write has replaced in sled. Returns the length of the old value.
    fn replaced(&self, stored: &[u8]) -> usize {
        if let Some(large) = self.large.get()
            && let Some(reference) = large.reference(stored)
        {
            large.replace(reference);
            return reference.len;
        }
        stored.len()
    }
}

impl Database for Sled {
    fn get(&self, key: &[u8]) -> io::Result<Option<Bytes>> {
        let _reading = self.readers.read();
        checking(&self.dir, "get", || {
            let stored = self.tree.get(key).map_err(failure)?;
            stored.map(|stored| self.value(&stored)).transpose()
        })
    }

    fn scan(&self, page: Page<'_>) -> io::Result<Vec<(Bytes, Bytes)>> {
        let _reading = self.readers.read();
        checking(&self.dir, "scan", || {
            page.take(self.tree.range::<&[u8], _>(page.range).map(|pair| {
                let (key, stored) = pair.map_err(failure)?;
                Ok((Bytes::copy_from_slice(&key), self.value(&stored)?))
            }))
        })
    }

    /// Does not use sled's batches: a batch blocks all readers of the process (see docs/decisions/020).
    fn write(&self, writes: &[KeyWrite]) -> io::Result<i64> {
        guarded(&self.dir, "write", || {
            let references = self.large_values_for(writes)?.map(|large| large.store(writes));
            let references = references.transpose()?;
            let (mut growth, mut large_growth) = (0, 0);
            for ((key, value), (_, stored)) in writes.iter().zip(references.as_deref().unwrap_or(writes)) {
                let old = match stored {
                    Some(stored) => self.tree.insert(key, &stored[..]),
                    None => self.tree.remove(key),
                };
                let old = old.map_err(failure)?;
                large_growth += large_len(stored.as_deref()) - large_len(old.as_deref());
                let old_len = old.map(|old| self.replaced(&old));
                growth += pair_bytes(key, value.as_ref().map(Bytes::len)) - pair_bytes(key, old_len);
            }
            self.large_bytes.fetch_add(large_growth, Ordering::Relaxed);
            Ok(growth)
        })
    }

    /// sled reuses a segment only after it has moved the last live pages out of it. It has no call for that, but moves one page after
    /// every ten writes to any page.
    fn collect_garbage(&self, writes: usize) -> io::Result<()> {
        guarded(&self.dir, "collect garbage", || {
            for _ in 0..5 * writes {
                self.db.insert(SCRATCH, &[]).map_err(failure)?;
                self.db.remove(SCRATCH).map_err(failure)?;
            }
            Ok(())
        })
    }

    fn flush(&self) -> io::Result<()> {
        guarded(&self.dir, "flush", || {
            self.db.flush().map_err(failure)?;
            self.large.get().map_or(Ok(()), |large| {
                // Readers that begin after this find only the new references.
                drop(self.readers.write());
                large.delete_replaced()
            })
        })
    }
}

/// The length of a large value; 0 for any other.
fn large_len(value: Option<&[u8]>) -> i64 {
    let len = value.map(<[u8]>::len).filter(|len| is_large(*len));
    len.unwrap_or(0) as i64
}

/// Finds what sled would get wrong in its folder.
fn check_files(dir: &Path) -> io::Result<()> {
    let mut has_data = folder::bytes(&dir.join(BLOBS))? > 0;
    for entry in fs::read_dir(dir)? {
        let name = entry?.file_name().to_string_lossy().into_owned();
        // sled would take a snapshot that a crash has cut short for the newest one, and not open.
        if name.ends_with(".generating") {
            fs::remove_file(dir.join(name))?;
        } else {
            has_data |= name.starts_with("snap.") || name == large_values::FILE;
        }
    }
    // sled would begin anew, and delete the other files.
    if has_data && !dir.join(DB).try_exists()? {
        return Err(damage(format!("the file `{DB}` is missing")));
    }
    Ok(())
}

/// Ends the waits for a write of sled that has failed. sled notes the error, but wakes the waiting threads only at its next flush. If they
/// are the only ones that flush, they would wait for ever.
#[derive(Debug)]
struct Waker {
    db: sled::Db,
    thread: Option<(SyncSender<()>, JoinHandle<()>)>,
}

impl Waker {
    const EVERY: Duration = Duration::from_millis(500);

    fn start(db: &sled::Db, config: sled::Config) -> io::Result<Self> {
        let (running, ended) = sync_channel(0);
        let watched = db.clone();
        let thread = std::thread::Builder::new()
            .name("clinch-sled".into())
            .spawn(move || {
                while ended.recv_timeout(Self::EVERY) == Err(RecvTimeoutError::Timeout) {
                    if config.global_error().is_err() {
                        let _known = watched.flush();
                    }
                }
            })?;
        Ok(Self {
            db: db.clone(),
            thread: Some((running, thread)),
        })
    }
}

impl Drop for Waker {
    fn drop(&mut self) {
        // sled flushes when it is dropped. After this flush, that one has nothing to wait for.
        let _nobody_to_tell = self.db.flush();
        if let Some((running, thread)) = self.thread.take() {
            drop(running);
            let _does_not_panic = thread.join();
        }
    }
}

/// When it is dropped, it waits until sled's threads have released the file. Until then they may still use the paths in the folder.
#[derive(Debug)]
struct Closed(File);

impl Drop for Closed {
    fn drop(&mut self) {
        // If the lock stays, the next opening reports it.
        let _reported_later = wait_for_lock(&self.0);
    }
}

/// Fails if the threads of an instance that was dropped do not end.
pub(super) fn wait_until_closed(dir: &Path) -> io::Result<()> {
    match File::open(dir.join(DB)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        file => wait_for_lock(&file?),
    }
}

fn wait_for_lock(file: &File) -> io::Result<()> {
    when_unlocked(|| {
        file.try_lock().map_err(|error| match error {
            TryLockError::WouldBlock => {
                io::Error::new(io::ErrorKind::WouldBlock, "the database is still open")
            }
            TryLockError::Error(error) => error,
        })
    })?;
    file.unlock()
}

fn failure(error: sled::Error) -> io::Error {
    match error {
        sled::Error::Io(error) => error,
        other => damage(other),
    }
}
