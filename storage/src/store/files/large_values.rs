//! The large values of a sled database, in a file of redb beside it.
//!
//! sled's cache does not count leaves above 128 KiB, and evicts other leaves late. So large values would all stay in memory. Instead,
//! sled gets a reference to each: a tag, the number of the value, its length and its checksum. The tag is random for each database, so no value can
//! be mistaken for a reference. The format is on disk: never change it.
//!
//! Invariant: a value is durable before sled gets its reference, and it is deleted only after its replacement is durable in sled. A
//! crash may leave values without a reference. The next copy of the database leaves them out.

use std::io;
use std::ops::Bound;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use parking_lot::Mutex;

use super::database::{Database as _, Page, damage};
use super::folder::{self, Folder};
use super::redb::Redb;
use crate::disk::sync_path;
use crate::store::KeyWrite;

/// The file, in the folder of sled.
pub(super) const FILE: &str = "large-values.redb";
/// The largest value that stays in sled, in bytes.
const SMALL_MAX: usize = 512;

/// The first bytes of every reference.
pub(super) type Tag = [u8; 16];

/// Whether a value of this length is large.
pub(super) fn is_large(len: usize) -> bool {
    len > SMALL_MAX
}

/// What sled has instead of a large value.
#[derive(Debug, Clone, Copy)]
pub(super) struct Reference {
    /// The key in the file: a number, big-endian.
    number: [u8; 8],
    pub(super) len: usize,
    /// Shows that the file belongs to the database: a copy of a running node may have them from different moments.
    checksum: u32,
}

/// The open file; see the module.
#[derive(Debug)]
pub(super) struct LargeValues {
    file: Redb,
    pub(super) tag: Tag,
    next: AtomicU64,
    /// Values whose references were replaced since the last flush of sled.
    replaced: Mutex<Vec<Reference>>,
}

impl LargeValues {
    /// Creates an empty file. It is durable on return, and counts as soon as sled has its tag.
    pub(super) fn create(dir: &Path, folder: &Folder) -> io::Result<Self> {
        let path = dir.join(FILE);
        folder::remove(&path)?;
        Redb::create(&path)?;
        sync_path(dir)?;
        let mut tag = Tag::default();
        getrandom::fill(&mut tag).map_err(|error| io::Error::other(error.to_string()))?;
        Self::open(dir, &tag, folder)
    }

    /// Opens the file of a database that has this tag.
    pub(super) fn open(dir: &Path, tag: &[u8], folder: &Folder) -> io::Result<Self> {
        let path = dir.join(FILE);
        if !path.try_exists()? {
            return Err(damage(format!("{FILE} is missing")));
        }
        let file = Redb::open(&path, folder.cache_bytes)?;
        let last = file.scan(Page {
            range: (Bound::Unbounded, Bound::Unbounded),
            pairs_max: 1,
            bytes_max: usize::MAX,
            reverse: true,
        })?;
        let next = match last.first() {
            Some((number, _)) => u64::from_be_bytes(number[..].try_into().map_err(damage)?) + 1,
            None => 0,
        };
        Ok(Self {
            file,
            tag: tag.try_into().map_err(damage)?,
            next: AtomicU64::new(next),
            replaced: Mutex::default(),
        })
    }

    /// Stores the large values of some writes durably. Returns the writes for sled.
    pub(super) fn store(&self, writes: &[KeyWrite]) -> io::Result<Vec<KeyWrite>> {
        let (mut for_sled, mut for_file) = (writes.to_vec(), Vec::new());
        let values = for_sled.iter_mut().filter_map(|(_, value)| value.as_mut());
        for value in values.filter(|value| is_large(value.len())) {
            let number = self.next.fetch_add(1, Ordering::Relaxed).to_be_bytes();
            let len = u32::try_from(value.len()).map_err(io::Error::other)?;
            let checksum = crc32c::crc32c(value);
            let reference = [
                &self.tag[..],
                &number,
                &len.to_be_bytes(),
                &checksum.to_be_bytes(),
            ]
            .concat();
            let value = std::mem::replace(value, reference.into());
            for_file.push((Bytes::copy_from_slice(&number), Some(value)));
        }
        if !for_file.is_empty() {
            self.file.write(&for_file)?;
            self.file.flush()?;
        }
        Ok(for_sled)
    }

    /// Decodes a value of sled, if it is a reference.
    pub(super) fn reference(&self, stored: &[u8]) -> Option<Reference> {
        let (number, rest) = stored.strip_prefix(&self.tag)?.split_first_chunk()?;
        let (len, checksum) = rest.split_first_chunk()?;
        Some(Reference {
            number: *number,
            len: u32::from_be_bytes(*len) as usize,
            checksum: u32::from_be_bytes(checksum.try_into().ok()?),
        })
    }

    pub(super) fn get(&self, reference: Reference) -> io::Result<Bytes> {
        let value = self.file.get(&reference.number)?;
        let value = value.filter(|value| crc32c::crc32c(value) == reference.checksum);
        value.ok_or_else(|| damage(format!("a value is missing in {FILE}")))
    }

    /// Marks the value of a replaced reference for deletion.
    pub(super) fn replace(&self, reference: Reference) {
        self.replaced.lock().push(reference);
    }

    /// Deletes the replaced values. Call it when sled is flushed and no reader has their references.
    pub(super) fn delete_replaced(&self) -> io::Result<()> {
        let replaced = std::mem::take(&mut *self.replaced.lock());
        let delete = |reference: &Reference| (Bytes::copy_from_slice(&reference.number), None);
        for part in replaced.chunks(2048) {
            self.file.write(&part.iter().map(delete).collect::<Vec<_>>())?;
        }
        Ok(())
    }
}
