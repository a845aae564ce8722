//! Checks the files of a small database. A walk reads it from the engine's cache, and neither engine can bypass that. So the files are
//! copied, opened as after a crash, and compared with the open database.

use std::io;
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
        // The threads of sled may still have been tidying its files during the first copy.
        let compared = compare(folder, engine, database).or_else(|_| compare(folder, engine, database));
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

fn compare(folder: &Folder, engine: Engine, database: &dyn Database) -> io::Result<()> {
    let path = folder.reading_path();
    folder::remove(&path)?;
    copy_files(&folder.path(engine), &path)?;
    let (copy, mut last) = (folder.open_at(engine, &path)?, None::<bytes::Bytes>);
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
