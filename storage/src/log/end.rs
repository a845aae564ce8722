//! The file `log/end`: how far the log was synced. Without it, a newest segment that was cut, emptied or deleted would look like a write
//! that a crash has interrupted.
//!
//! Invariant: it is written after the sync that it describes, and before the answers. So it never claims too much, also after an earlier
//! release, which ignores it, has continued the log. Segment and length are durable by then. The position needs no sync of its own, so a
//! power loss may leave an older one.
//!
//! The file has two slots, of which the last synced one is never overwritten. A slot, little-endian: segment u64, position u64, length
//! u64, crc u32.

use std::io;
use std::sync::Arc;

use clinch_types::planted;

use super::segment;
use crate::disk::{self, Disk, DiskFile};
use crate::wire::{le_u32, le_u64};
use crate::{OpenError, place};

const NAME: &str = "log/end";
/// The offset of the second slot: in another sector.
const SECOND: usize = 512;
/// Bytes of a slot before its checksum.
const BODY: usize = 24;

/// The synced end of the log.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, bincode::Encode, bincode::Decode)]
pub(super) struct End {
    pub(super) seq: u64,
    /// The end of the frames in that segment.
    pub(super) pos: u64,
    /// The length of its file.
    pub(super) len: u64,
}

impl End {
    /// The least that the log must have. `newest` is the last segment in its folder.
    pub(super) fn read(disk: &dyn Disk, newest: u64) -> io::Result<Self> {
        let bytes = match disk.open(NAME, false) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Self::default()),
            file => disk::read_all(&*file?)?,
        };
        // The files of a copy may be of different moments. Its replicas ask their peers in any case.
        if place::is_copy(disk)? || planted!("log-end-ignored") {
            disk.remove(NAME)?;
            disk.sync_dir(segment::DIR)?;
            return Ok(Self::default());
        }
        // Whatever has damaged this file may have emptied the newest segment, too.
        let unknown = Self {
            seq: newest.max(1),
            ..Self::default()
        };
        Ok(bytes
            .chunks(SECOND)
            .filter_map(Self::decode)
            .max()
            .unwrap_or(unknown))
    }

    /// The error for a segment that has only so many bytes of frames.
    pub(super) fn not_reached(self, found: u64) -> OpenError {
        let reason = format!(
            "it was cut, emptied, overwritten or deleted: {NAME} says that it had {} bytes, with synced data up to byte {}",
            self.len, self.pos
        );
        OpenError::damaged(segment::name(self.seq), found, reason)
    }

    fn encode(self) -> Vec<u8> {
        let mut slot = [self.seq, self.pos, self.len].map(u64::to_le_bytes).concat();
        slot.extend(crc32c::crc32c(&slot).to_le_bytes());
        slot
    }

    fn decode(slot: &[u8]) -> Option<Self> {
        (slot.len() >= BODY + 4 && crc32c::crc32c(&slot[..BODY]) == le_u32(slot, BODY)).then(|| Self {
            seq: le_u64(slot, 0),
            pos: le_u64(slot, 8),
            len: le_u64(slot, 16),
        })
    }
}

/// Writes the file.
#[derive(Debug)]
pub(super) struct EndFile {
    file: Arc<dyn DiskFile>,
    pub(super) synced: End,
    /// The offset of the slot that may be overwritten.
    spare: usize,
}

impl EndFile {
    /// Creates the file anew. Durable on return.
    pub(super) fn create(disk: &dyn Disk, synced: End) -> io::Result<Self> {
        let mut bytes = synced.encode();
        bytes.resize(SECOND, 0);
        bytes.extend(synced.encode());
        disk::replace(disk, NAME, &bytes)?;
        Ok(Self {
            file: disk.open(NAME, false)?,
            synced,
            spare: 0,
        })
    }

    pub(super) fn advance(&mut self, end: End) -> io::Result<()> {
        self.file.write_at(self.spare as u64, &end.encode())?;
        if (end.seq, end.len) != (self.synced.seq, self.synced.len) {
            self.file.sync_data()?;
            (self.synced, self.spare) = (end, SECOND - self.spare);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slot_keeps_its_bytes() {
        let end = End {
            seq: 1,
            pos: 2,
            len: 3,
        };
        let slot = b"\x01\0\0\0\0\0\0\0\x02\0\0\0\0\0\0\0\x03\0\0\0\0\0\0\0\x04\xc4\x04\x04";
        assert_eq!(end.encode(), slot);
        assert_eq!(End::decode(slot), Some(end));
        assert_eq!(End::decode(&[0; BODY + 4]), None);
    }
}
