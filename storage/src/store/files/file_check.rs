//! Checks the files of a small database. A walk reads it from the engine's cache, and neither engine can bypass that. So the files are
//! copied, opened as after a crash, and compared with the open database.
//!
//! Invariant: a copy is opened only if the files have not changed meanwhile. sled also writes for readers, which split and merge its pages. A
//! copy from such a time may lack pages although no crash could lose them.

use std::fs::{self, File};
use std::io::{self, Read as _};
use std::path::Path;
use std::time::Duration;

use tokio::time::Instant;

use super::Engine;
use super::database::{Database, Page, damage, is_damage};
use super::folder::{self, Folder};
use super::migration::copy_files;

/// A database is checked up to eight times the size of the cache, within these limits. A walk of a larger one displaces the cache.
const BYTES_MIN: u64 = 128 << 20;
const BYTES_MAX: u64 = 512 << 20;
/// Checkpoints wait during a check. So after a long one, checks are skipped for four times as long.
const LONG: Duration = Duration::from_millis(200);
const PAUSE_PER_WORK: u32 = 4;
/// Most copies of one check.
const COPIES_MAX: usize = 4;

/// The checks of one database.
#[derive(Debug, Default)]
pub(super) struct FileCheck {
    paused_until: Option<Instant>,
}

impl FileCheck {
    /// Fails if the files are damaged. Nothing may be written meanwhile.
    pub(super) fn run(&mut self, folder: &Folder, engine: Engine, database: &dyn Database) -> io::Result<()> {
        let began = Instant::now();
        let fits = |bytes| {
            bytes <= (8 * folder.cache_bytes).clamp(BYTES_MIN, BYTES_MAX)
                && folder.check_free(3 * bytes).is_ok()
        };
        if self.paused_until.is_some_and(|until| began < until) || !folder.bytes(engine).is_ok_and(fits) {
            return Ok(());
        }
        database.flush()?;
        let compared = check(folder, engine, database, copy_files);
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
fn check(
    folder: &Folder,
    engine: Engine,
    database: &dyn Database,
    mut copy: impl FnMut(&Path, &Path) -> io::Result<()>,
) -> io::Result<()> {
    let (files, path, mut has_failed) = (folder.path(engine), folder.reading_path(), false);
    for _ in 0..COPIES_MAX {
        folder::remove(&path)?;
        match copy(&files, &path).and_then(|()| is_same(&files, &path)) {
            Ok(true) => match folder
                .open_at(engine, &path)
                .and_then(|copy| compare(database, &*copy))
            {
                Err(_) if !has_failed => has_failed = true,
                compared => return compared,
            },
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            Ok(false) | Err(_) => {}
        }
        database.flush()?;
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

fn compare(database: &dyn Database, copy: &dyn Database) -> io::Result<()> {
    let mut last = None::<bytes::Bytes>;
    loop {
        let mut pairs = database.scan(Page::after(last.as_deref()))?;
        if pairs != copy.scan(Page::after(last.as_deref()))? {
            return Err(damage("their records differ from those in memory"));
        }
        let Some((key, _)) = pairs.pop() else {
            return Ok(());
        };
        last = Some(key);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn copies_of_files_that_change_meanwhile_are_no_damage() {
        let dir = tempfile::tempdir().unwrap();
        let folder = Folder::new(&crate::FileDisk::open(dir.path()).unwrap(), 1 << 20);
        fs::create_dir(folder.path(Engine::Sled)).unwrap();
        let database = folder.open_at(Engine::Sled, &folder.path(Engine::Sled)).unwrap();
        let mut keys = (0_u8..).map(|key| vec![key].into());
        let mut check_with = |changes| {
            let mut keys = keys.by_ref().take(changes);
            check(&folder, Engine::Sled, &*database, |files, copy| {
                copy_files(files, copy)?;
                database.write(keys.next().map(|key| (key, Some("new".into()))).as_slice())?;
                database.flush()
            })
        };
        check_with(2).unwrap();
        assert!(!is_damage(&check_with(COPIES_MAX).unwrap_err()));
    }
}
