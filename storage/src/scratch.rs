//! A sorted map for a command with more data than memory.
//!
//! Invariant: it takes a bounded amount of memory, and touches no disk while it is small. Its files have no names, and nothing is durable.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::ops::Bound;
use std::os::unix::fs::FileExt as _;

use redb::{ReadableTable as _, TableDefinition};

/// Bytes that are written before the map moves to files, and bytes of their index that are cached.
const MEMORY_MAX: usize = 8 << 20;
/// What an entry in memory takes beside its key and value.
const ENTRY_BYTES: usize = 128;

/// The offset and the length of a value.
type Place = (u64, u64);
const INDEX: TableDefinition<'static, &[u8], Place> = TableDefinition::new("index");

/// See the module. All methods fail if a temporary file does.
#[derive(Default)]
pub struct ScratchMap {
    memory: BTreeMap<Vec<u8>, Vec<u8>>,
    written: usize,
    files: Option<Box<Files>>,
}

impl ScratchMap {
    /// Sets the value of a key, or deletes it.
    pub fn set(&mut self, key: &[u8], value: Option<&[u8]>) -> io::Result<()> {
        match (&mut self.files, value) {
            (Some(files), _) => return files.set(key, value).map_err(failure),
            (None, None) => self.memory.remove(key),
            (None, Some(value)) => {
                self.written += ENTRY_BYTES + key.len() + value.len();
                self.memory.insert(key.to_vec(), value.to_vec())
            }
        };
        if self.written > MEMORY_MAX {
            self.files = Some(Box::new(Files::new().map_err(failure)?));
            while let Some((key, value)) = self.memory.pop_first() {
                self.set(&key, Some(&value))?;
            }
        }
        Ok(())
    }

    /// The value of a key.
    pub fn get(&self, key: &[u8]) -> io::Result<Option<Vec<u8>>> {
        let found = self.first(Bound::Included(key), |found| found == key)?;
        Ok(found.map(|(_, value)| value))
    }

    /// The first entry whose key is the prefix and a rest above `after`. Returns that rest, and the value.
    pub fn next(&self, prefix: &[u8], after: &[u8]) -> io::Result<Option<(Vec<u8>, Vec<u8>)>> {
        let found = self.first(Bound::Excluded(&[prefix, after].concat()), |found| {
            found.starts_with(prefix)
        })?;
        Ok(found.map(|(mut key, value)| (key.split_off(prefix.len()), value)))
    }

    fn first(
        &self,
        start: Bound<&[u8]>,
        fits: impl Fn(&[u8]) -> bool,
    ) -> io::Result<Option<(Vec<u8>, Vec<u8>)>> {
        let Some(files) = &self.files else {
            let found = self.memory.range::<[u8], _>((start, Bound::Unbounded)).next();
            return Ok(found
                .filter(|(key, _)| fits(key))
                .map(|(key, value)| (key.clone(), value.clone())));
        };
        let Some((key, (offset, len))) = files.first(start).map_err(failure)?.filter(|(key, _)| fits(key))
        else {
            return Ok(None);
        };
        let mut value = vec![0; len as usize];
        files.values.read_exact_at(&mut value, offset).map_err(failure)?;
        Ok(Some((key, value)))
    }
}

fn failure(error: impl std::fmt::Display) -> io::Error {
    let folder = std::env::temp_dir();
    io::Error::other(format!(
        "a temporary file in {} has failed ({error}): set TMPDIR to a folder with room",
        folder.display()
    ))
}

struct Files {
    /// It is never committed, and must be dropped before its database.
    index: redb::WriteTransaction,
    _database: redb::Database,
    values: File,
    end: u64,
}

impl Files {
    fn new() -> Result<Self, redb::Error> {
        let database = redb::Builder::new()
            .set_cache_size(MEMORY_MAX)
            .create_with_backend(redb::backends::FileBackend::new(tempfile::tempfile()?))?;
        Ok(Self {
            index: database.begin_write()?,
            _database: database,
            values: tempfile::tempfile()?,
            end: 0,
        })
    }

    fn set(&mut self, key: &[u8], value: Option<&[u8]>) -> Result<(), redb::Error> {
        let mut index = self.index.open_table(INDEX)?;
        if let Some(value) = value {
            self.values.write_all_at(value, self.end)?;
            index.insert(key, (self.end, value.len() as u64))?;
            self.end += value.len() as u64;
        } else {
            index.remove(key)?;
        }
        Ok(())
    }

    fn first(&self, start: Bound<&[u8]>) -> Result<Option<(Vec<u8>, Place)>, redb::Error> {
        let index = self.index.open_table(INDEX)?;
        let found = index
            .range((start, Bound::<&[u8]>::Unbounded))?
            .next()
            .transpose()?;
        Ok(found.map(|(key, place)| (key.value().to_vec(), place.value())))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scratch_map_keeps_its_entries_when_it_moves_to_files() {
        for len in [1, MEMORY_MAX] {
            let mut map = ScratchMap::default();
            for (key, value) in [
                ("a2", Some(2)),
                ("a1", Some(1)),
                ("a3", Some(3)),
                ("b1", Some(len)),
                ("a2", None),
                ("a3", Some(0)),
            ] {
                map.set(key.as_bytes(), value.map(|len| vec![7; len]).as_deref())
                    .unwrap();
            }
            assert_eq!(map.memory.is_empty(), len > 1);
            assert_eq!(
                [b"a1", b"a2"].map(|key| map.get(key).unwrap()),
                [Some(vec![7]), None]
            );
            assert_eq!(
                [b"1", b"3"].map(|after| map.next(b"a", after).unwrap()),
                [Some((b"3".to_vec(), Vec::new())), None]
            );
        }
    }
}
