//! Checks the files of a small database. A walk reads it from the engine's cache, and neither engine can bypass that. So the files are
//! copied, opened as after a crash, and compared with the open database.
//!
//! Invariant: a copy is opened only if the files have not changed meanwhile. sled also writes for readers, which split and merge its pages. A
//! copy from such a time may lack pages although no crash could lose them.
//! Writes wait only for the copy. The comparison takes much longer, and leaves out the keys that were written since.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, Read as _};
use std::path::Path;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use super::Engine;
use super::database::{Database, Page, damage, is_damage};
use super::folder::{self, Folder};
use super::migration::copy_files;
use crate::store::KeyWrite;

/// A database is checked up to eight times the size of the cache, within these limits. A walk of a larger one displaces the cache.
const BYTES_MIN: u64 = 128 << 20;
const BYTES_MAX: u64 = 512 << 20;
/// After a long check, further ones are skipped for four times as long.
const LONG: Duration = Duration::from_millis(200);
const PAUSE_PER_WORK: u32 = 4;
/// Most copies of one check.
const COPIES_MAX: usize = 4;

/// The hashes of the keys that were written since the files were copied. `None` between checks.
#[derive(Debug, Default)]
pub(super) struct Changed(Mutex<Option<BTreeSet<u64>>>);

impl Changed {
    /// Call it before the writes, under the lock that stops writes.
    pub(super) fn note(&self, writes: &[KeyWrite]) {
        if let Some(hashes) = &mut *self.0.lock() {
            hashes.extend(writes.iter().map(|(key, _)| hash(key)));
        }
    }
}

fn hash(key: &[u8]) -> u64 {
    clinch_types::hash_128(&[key]) as u64
}

/// The checks of one database.
#[derive(Debug, Default)]
pub(super) struct FileCheck {
    paused_until: Option<Instant>,
}

impl FileCheck {
    /// Fails if the files are damaged. Each write holds the lock `writing`, and is noted in `changed`.
    pub(super) fn run<T>(
        &mut self,
        folder: &Folder,
        engine: Engine,
        database: &dyn Database,
        (writing, changed): (&Mutex<T>, &Changed),
    ) -> io::Result<()> {
        let began = Instant::now();
        let fits = |bytes| {
            bytes <= (8 * folder.cache_bytes).clamp(BYTES_MIN, BYTES_MAX)
                && folder.check_free(3 * bytes).is_ok()
        };
        if self.paused_until.is_some_and(|until| began < until) || !folder.bytes(engine).is_ok_and(fits) {
            return Ok(());
        }
        let no_writes = writing.lock();
        database.flush()?;
        drop(no_writes);
        let compared = check(folder, engine, database, (writing, changed), copy_files);
        *changed.0.lock() = None;
        let _also_at_the_next_start = folder::remove(&folder.reading_path());
        let took = began.elapsed();
        self.paused_until = (took >= LONG).then(|| Instant::now() + took * PAUSE_PER_WORK);
        match compared {
            Err(error) if is_damage(&error) => {
                return Err(damage(format!(
                    "the files of the state store are damaged: {error}"
                )));
            }
            Err(error) => {
                tracing::warn!(%error, "the files of the state store were not compared with its cache")
            }
            Ok(()) => {}
        }
        Ok(())
    }
}

/// Reports damage only if two exact copies have it.
fn check<T>(
    folder: &Folder,
    engine: Engine,
    database: &dyn Database,
    (writing, changed): (&Mutex<T>, &Changed),
    mut copy: impl FnMut(&Path, &Path) -> io::Result<()>,
) -> io::Result<()> {
    let (files, path, mut has_failed) = (folder.path(engine), folder.reading_path(), false);
    for _ in 0..COPIES_MAX {
        folder::remove(&path)?;
        let no_writes = writing.lock();
        database.flush()?;
        *changed.0.lock() = Some(BTreeSet::new());
        let is_exact = copy(&files, &path).and_then(|()| is_same(&files, &path));
        drop(no_writes);
        match is_exact {
            Ok(true) => match folder
                .open_at(engine, &path)
                .and_then(|copy| compare(database, &*copy, changed))
            {
                Err(_) if !has_failed => has_failed = true,
                compared => return compared,
            },
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            Ok(false) | Err(_) => {}
        }
    }
    Err(io::Error::other("they kept changing while they were copied"))
}

/// Whether a file, or each one in a folder, still has the bytes of its copy.
fn is_same(original: &Path, copy: &Path) -> io::Result<bool> {
    if original.is_dir() {
        for entry in fs::read_dir(original)? {
            let name = entry?.file_name();
            if !is_same(&original.join(&name), &copy.join(name))? {
                return Ok(false);
            }
        }
        return Ok(true);
    }
    let (files, mut parts) = (
        [File::open(original)?, File::open(copy)?],
        [Vec::new(), Vec::new()],
    );
    loop {
        for (file, part) in files.iter().zip(&mut parts) {
            part.clear();
            file.take(1 << 20).read_to_end(part)?;
        }
        if parts[0].is_empty() || parts[0] != parts[1] {
            return Ok(parts[0] == parts[1]);
        }
    }
}

fn compare(database: &dyn Database, copy: &dyn Database, changed: &Changed) -> io::Result<()> {
    let mut last = None::<bytes::Bytes>;
    loop {
        let page = Page::after(last.as_deref());
        let mut pages = [database.scan(page)?, copy.scan(page)?];
        // Both pages are complete up to this key.
        let Some(end) = pages
            .iter()
            .filter_map(|pairs| Some(pairs.last()?.0.clone()))
            .min()
        else {
            return Ok(());
        };
        if let Some(hashes) = &*changed.0.lock() {
            for pairs in &mut pages {
                pairs.retain(|(key, _)| *key <= end && !hashes.contains(&hash(key)));
            }
        }
        if pages[0] != pages[1] {
            return Err(damage("their records differ from those in memory"));
        }
        last = Some(end);
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU16, Ordering};

    use bytes::Bytes;

    use super::*;

    fn key(number: u16) -> Bytes {
        Bytes::copy_from_slice(&number.to_be_bytes())
    }

    /// Adds, changes and deletes a key before each page that is read.
    #[derive(Debug)]
    struct Busy {
        database: Box<dyn Database>,
        writing: Mutex<()>,
        changed: Changed,
        pages: AtomicU16,
        notes: bool,
    }

    impl Database for Busy {
        fn get(&self, key: &[u8]) -> io::Result<Option<Bytes>> {
            self.database.get(key)
        }

        fn scan(&self, page: Page<'_>) -> io::Result<Vec<(Bytes, Bytes)>> {
            let _writing = self
                .writing
                .try_lock()
                .expect("writes do not wait for a comparison");
            let at = 2000 + 4 * self.pages.fetch_add(1, Ordering::Relaxed);
            let writes = [
                (key(at), None),
                (key(at + 1), Some(key(at))),
                (key(at + 2), Some(key(at))),
            ];
            if self.notes {
                self.changed.note(&writes);
            }
            self.database.write(&writes)?;
            self.database.scan(page)
        }

        fn write(&self, writes: &[KeyWrite]) -> io::Result<i64> {
            self.database.write(writes)
        }

        fn flush(&self) -> io::Result<()> {
            self.database.flush()
        }
    }

    #[test]
    fn writes_go_on_during_a_comparison_and_only_other_differences_are_damage() {
        for notes in [true, false] {
            let dir = tempfile::tempdir().unwrap();
            let folder = Folder::new(&crate::FileDisk::open(dir.path()).unwrap(), 1 << 20);
            fs::create_dir(folder.path(Engine::Sled)).unwrap();
            let busy = Busy {
                database: folder.open_at(Engine::Sled, &folder.path(Engine::Sled)).unwrap(),
                writing: Mutex::default(),
                changed: Changed::default(),
                pages: AtomicU16::new(0),
                notes,
            };
            let even = Vec::from_iter((0..2500).map(|half| (key(2 * half), Some(key(0)))));
            busy.write(&even).unwrap();
            let checked = check(
                &folder,
                Engine::Sled,
                &busy,
                (&busy.writing, &busy.changed),
                copy_files,
            );
            assert_eq!(
                checked.err().map(|error| is_damage(&error)),
                (!notes).then_some(true)
            );
            assert!(busy.pages.into_inner() >= 2);
        }
    }

    #[test]
    fn copies_of_files_that_change_meanwhile_are_no_damage() {
        let dir = tempfile::tempdir().unwrap();
        let folder = Folder::new(&crate::FileDisk::open(dir.path()).unwrap(), 1 << 20);
        fs::create_dir(folder.path(Engine::Sled)).unwrap();
        let database = folder.open_at(Engine::Sled, &folder.path(Engine::Sled)).unwrap();
        let mut keys = (0_u8..).map(|key| vec![key].into());
        let mut check_with = |changes| {
            let mut keys = keys.by_ref().take(changes);
            let (writing, changed) = (Mutex::new(()), Changed::default());
            check(
                &folder,
                Engine::Sled,
                &*database,
                (&writing, &changed),
                |files, copy| {
                    copy_files(files, copy)?;
                    database.write(keys.next().map(|key| (key, Some("new".into()))).as_slice())?;
                    database.flush()
                },
            )
        };
        check_with(2).unwrap();
        assert!(!is_damage(&check_with(COPIES_MAX).unwrap_err()));
    }
}
