//! redb as a [`Database`].
//!
//! Not here: the checksums and the tails of values (`redb_value`).

use std::fmt;
use std::fs::File;
use std::io;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use redb::{Durability, ReadableDatabase as _, ReadableTable as _, TableDefinition};

use super::database::{Database, Page, checking, damage, guarded, pair_bytes, when_unlocked};
use super::{flag, redb_value};
use crate::store::KeyWrite;

const TABLE: TableDefinition<'static, &[u8], &[u8]> = TableDefinition::new("state");
/// Created by the first write.
const TAILS: TableDefinition<'static, &[u8], &[u8]> = TableDefinition::new("tails");

/// redb in a file.
pub(super) struct Redb {
    db: redb::Database,
    path: PathBuf,
}

impl fmt::Debug for Redb {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Redb({})", self.path.display())
    }
}

impl Redb {
    /// Creates an empty database in a new file. Its content is durable on return.
    pub(super) fn create(path: &Path) -> io::Result<()> {
        guarded(path, "create", || {
            flag::clear(
                &File::options()
                    .write(true)
                    .create_new(true)
                    .mode(0o600)
                    .open(path)?,
            );
            let db = redb::Builder::new().create(path).map_err(failure)?;
            let writing = db.begin_write().map_err(failure)?;
            writing.open_table(TABLE).map_err(failure)?;
            writing.commit().map_err(failure)?;
            db.close().map_err(failure)
        })
    }

    pub(super) fn open(path: &Path, cache_bytes: u64) -> io::Result<Self> {
        let db = checking(path, "open", || {
            // A file that is copied into the folder of sled inherits the flag.
            flag::clear(&File::open(path)?);
            let mut builder = redb::Builder::new();
            builder.set_cache_size(usize::try_from(cache_bytes).unwrap_or(usize::MAX));
            when_unlocked(|| builder.open(path).map_err(failure))
        })?;
        let redb = Self {
            db,
            path: path.to_owned(),
        };
        redb.read("open", |_, _| Ok(()))?;
        Ok(redb)
    }

    fn read<T>(
        &self,
        action: &str,
        read: impl FnOnce(&redb::ReadTransaction, &redb::ReadOnlyTable<&[u8], &[u8]>) -> io::Result<T>,
    ) -> io::Result<T> {
        checking(&self.path, action, || {
            let reading = self.db.begin_read().map_err(failure)?;
            read(&reading, &reading.open_table(TABLE).map_err(failure)?)
        })
    }
}

impl Database for Redb {
    fn get(&self, key: &[u8]) -> io::Result<Option<Bytes>> {
        self.read("get", |reading, table| {
            let stored = table.get(key).map_err(failure)?;
            stored
                .map(|stored| value_of(reading, key, stored.value()))
                .transpose()
        })
    }

    fn scan(&self, page: Page<'_>) -> io::Result<Vec<(Bytes, Bytes)>> {
        self.read("scan", |reading, table| {
            page.take(table.range(page.range).map_err(failure)?.map(|pair| {
                let (key, stored) = pair.map_err(failure)?;
                let value = value_of(reading, key.value(), stored.value())?;
                Ok((Bytes::copy_from_slice(key.value()), value))
            }))
        })
    }

    fn write(&self, writes: &[KeyWrite]) -> io::Result<i64> {
        checking(&self.path, "write", || {
            let mut writing = self.db.begin_write().map_err(failure)?;
            writing.set_durability(Durability::None).map_err(failure)?;
            let mut table = writing.open_table(TABLE).map_err(failure)?;
            let (mut tails, mut growth) = (writing.open_table(TAILS).map_err(failure)?, 0);
            for (key, value) in writes {
                let encoded = value.as_ref().map(|value| redb_value::encode(key, value));
                let (head, tail) = encoded.unzip();
                let tail = tail.flatten();
                let old = set(&mut table, key, head.as_deref())?;
                let mut old_len = old.as_ref().map(|old| redb_value::len(old.value()));
                if (tail.is_some() || old.is_some_and(|old| redb_value::may_have_tail(key, old.value())))
                    && let Some(old_tail) = set(&mut tails, key, tail.as_deref())?
                {
                    old_len = old_len.map(|len| len + redb_value::len(old_tail.value()));
                }
                growth += pair_bytes(key, value.as_ref().map(Bytes::len)) - pair_bytes(key, old_len);
            }
            drop((table, tails));
            writing.commit().map_err(failure)?;
            Ok(growth)
        })
    }

    fn flush(&self) -> io::Result<()> {
        checking(&self.path, "flush", || {
            let mut writing = self.db.begin_write().map_err(failure)?;
            // Otherwise the start after a crash reads the whole file.
            writing.set_quick_repair(true);
            writing.commit().map_err(failure)
        })
    }
}

/// Inserts or removes a pair. Returns the old bytes.
fn set<'a>(
    table: &'a mut redb::Table<'_, &'static [u8], &'static [u8]>,
    key: &[u8],
    bytes: Option<&[u8]>,
) -> io::Result<Option<redb::AccessGuard<'a, &'static [u8]>>> {
    let old = match bytes {
        Some(bytes) => table.insert(key, bytes),
        None => table.remove(key),
    };
    old.map_err(failure)
}

fn value_of(reading: &redb::ReadTransaction, key: &[u8], stored: &[u8]) -> io::Result<Bytes> {
    redb_value::decode(key, stored, || {
        let tails = reading.open_table(TAILS).map_err(failure)?;
        let tail = tails.get(key).map_err(failure)?;
        Ok(tail.map(|tail| tail.value().to_vec()).unwrap_or_default())
    })
}

fn failure(error: impl Into<redb::Error>) -> io::Error {
    match error.into() {
        redb::Error::Io(error) => error,
        error @ redb::Error::DatabaseAlreadyOpen => {
            io::Error::new(io::ErrorKind::WouldBlock, error.to_string())
        }
        error @ (redb::Error::Corrupted(_)
        | redb::Error::TableDoesNotExist(_)
        | redb::Error::TableTypeMismatch { .. }
        | redb::Error::TableIsMultimap(_)
        | redb::Error::TypeDefinitionChanged { .. }
        | redb::Error::UpgradeRequired(_)) => damage(error),
        error => io::Error::other(error.to_string()),
    }
}
