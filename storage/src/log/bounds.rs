//! The file `log.bounds`: a second record of each group's vote and last entry. It says what a damaged log has lost.
//!
//! Invariant: it is written after the sync that it describes, and before the answers. It is synced only at a start, so a power loss may
//! leave an older one of the same run, or an unreadable one.
//!
//! Its bytes, little-endian: crc u32, length u32, and the encoded [`Bounds`].

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use bincode::{Decode, Encode};
use clinch_types::codec;

use super::end::End;
use super::frame::{Head, Kind};
use crate::disk::{self, Disk, DiskFile};
use crate::raft::{LogId, log_id};
use crate::wire::{LogIdWire, VOTE_LEN, le_u32};

/// Outside of the log's folder, so that it outlasts the loss of that.
const NAME: &str = "log.bounds";

/// Upper bounds of the votes and entries that one replica has confirmed.
#[derive(Debug, Clone, Copy, Default, PartialEq, Encode, Decode)]
pub(super) struct GroupBounds {
    pub(super) vote: Option<[u8; VOTE_LEN]>,
    pub(super) purged: Option<LogIdWire>,
    /// Between a truncation and the next entry, this is still the last entry before the truncation.
    pub(super) last: Option<LogIdWire>,
}

/// The content of the file.
#[derive(Debug, Clone, Default, PartialEq, Encode, Decode)]
pub(crate) struct Bounds {
    /// The place in the log that it describes.
    pub(super) end: End,
    /// [`Disk::boot`] when it was written.
    pub(super) boot: Option<u128>,
    /// Whether the writer has stopped there.
    pub(super) is_closed: bool,
    pub(super) groups: BTreeMap<u32, GroupBounds>,
}

impl Bounds {
    /// `None` if the file is missing or damaged.
    pub(crate) fn read(disk: &dyn Disk) -> io::Result<Option<Self>> {
        Ok(disk::read_file(disk, NAME)?.and_then(|bytes| Self::from_bytes(&bytes)))
    }

    pub(crate) fn has_segment(&self) -> bool {
        self.end.seq > 0
    }

    /// Follows a frame of the log.
    pub(super) fn note(&mut self, head: Head, body: &[u8]) {
        let (group, id) = (self.groups.entry(head.group.0), log_id(head.term, head.index));
        match head.kind {
            Kind::Vote => group.or_default().vote = body.try_into().ok(),
            Kind::Entry => group.or_default().last = Some(id.into()),
            Kind::Purge => {
                let group = group.or_default();
                group.purged = Some(id.into());
                group.last = group.last.map(LogId::from).max(Some(id)).map(Into::into);
            }
            Kind::Forget => drop(self.groups.remove(&head.group.0)),
            Kind::Segment | Kind::Group | Kind::Committed | Kind::Truncate | Kind::Synced => {}
        }
    }

    fn to_bytes(&self) -> io::Result<Vec<u8>> {
        let body = codec::encode(self).map_err(io::Error::other)?;
        let head = [crc32c::crc32c(&body), body.len() as u32].map(u32::to_le_bytes);
        Ok([head.as_flattened(), &body].concat())
    }

    fn from_bytes(bytes: &[u8]) -> Option<Self> {
        let body = bytes.get(8..)?.get(..le_u32(bytes, 4) as usize)?;
        (crc32c::crc32c(body) == le_u32(bytes, 0)).then(|| codec::decode(body).ok())?
    }
}

/// Writes the file.
#[derive(Debug)]
pub(super) struct BoundsFile {
    file: Arc<dyn DiskFile>,
    /// After the last encoded frame.
    pub(super) bounds: Bounds,
}

impl BoundsFile {
    /// Creates the file anew. Durable on return.
    pub(super) fn create(disk: &dyn Disk, bounds: Bounds) -> io::Result<Self> {
        disk::replace(disk, NAME, &bounds.to_bytes()?)?;
        Ok(Self {
            file: disk.open(NAME, false)?,
            bounds,
        })
    }

    pub(super) fn write(&self) -> io::Result<()> {
        self.file.write_at(0, &self.bounds.to_bytes()?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bounds_keep_their_bytes() {
        let group = GroupBounds {
            vote: Some([9; VOTE_LEN]),
            purged: Some(log_id(5, 6).into()),
            last: Some(log_id(7, 8).into()),
        };
        let bounds = Bounds {
            end: End {
                seq: 1,
                pos: 2,
                len: 3,
            },
            boot: Some(4),
            is_closed: true,
            groups: [(2, group)].into(),
        };
        let bytes = [
            &[198, 142, 219, 76, 33, 0, 0, 0, 1, 1, 2, 3, 1, 4, 1, 1, 2, 1][..],
            &[9; VOTE_LEN],
            &[1, 5, 6, 1, 7, 8],
        ]
        .concat();
        assert_eq!(bounds.to_bytes().unwrap(), bytes);
        assert_eq!(Bounds::from_bytes(&bytes), Some(bounds));
        assert_eq!(Bounds::from_bytes(&[0; 60]), None);
    }
}
