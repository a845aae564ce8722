//! The bytes of a value in redb. The format is on disk: never change it.
//!
//! redb checks its own checksums only in a repair, so each value is followed by the CRC-32C of its key and itself.
//!
//! redb rounds a large pair up to a power of two, so a page of SQLite with its key would take 8 KiB. Such a value is split:
//! its *head* fills a power of two, and its *tail* has the same key in a second table. A head is followed by its inverted checksum, and a
//! tail by the checksum of the whole value.

use std::io;

use bytes::Bytes;

use super::database::damage;

const CHECKSUM: usize = 4;
/// The smallest page of redb, and what a page with one pair needs besides that pair.
const PAGE: usize = 4096;
const PAGE_HEADER: usize = 12;

/// The bytes for the first table, and the tail if the value is split.
pub(super) fn encode(key: &[u8], value: &[u8]) -> (Vec<u8>, Option<Vec<u8>>) {
    let size = PAGE_HEADER + key.len() + value.len() + CHECKSUM;
    let filled = 1 << size.ilog2();
    let excess = size - filled;
    // A longer tail would not save enough to pay for its read.
    if filled < PAGE || !(1..=(filled / 4).min(value.len())).contains(&excess) {
        return (with_checksum(value, checksum(key, value)), None);
    }
    let (head, tail) = value.split_at(value.len() - excess);
    let of_head = checksum(key, head);
    (
        with_checksum(head, !of_head),
        Some(with_checksum(tail, crc32c::crc32c_append(of_head, tail))),
    )
}

/// The value for the bytes of the first table. `tail` reads the second table.
pub(super) fn decode(
    key: &[u8],
    stored: &[u8],
    tail: impl FnOnce() -> io::Result<Vec<u8>>,
) -> io::Result<Bytes> {
    let mismatch = || damage("a value does not match its checksum");
    let (head, found) = without_checksum(stored).ok_or_else(mismatch)?;
    let of_head = checksum(key, head);
    if found == of_head {
        return Ok(Bytes::copy_from_slice(head));
    }
    if found == !of_head
        && let Some((tail, found)) = without_checksum(&tail()?)
        && found == crc32c::crc32c_append(of_head, tail)
    {
        return Ok([head, tail].concat().into());
    }
    Err(mismatch())
}

/// Whether bytes of the first table have the size of a head.
pub(super) fn may_have_tail(key: &[u8], stored: &[u8]) -> bool {
    let size = PAGE_HEADER + key.len() + stored.len();
    size >= PAGE && size.is_power_of_two()
}

/// How many bytes of a value these bytes of either table have.
pub(super) fn len(stored: &[u8]) -> usize {
    stored.len().saturating_sub(CHECKSUM)
}

fn checksum(key: &[u8], value: &[u8]) -> u32 {
    crc32c::crc32c_append(crc32c::crc32c(key), value)
}

fn with_checksum(bytes: &[u8], checksum: u32) -> Vec<u8> {
    [bytes, &checksum.to_le_bytes()].concat()
}

fn without_checksum(stored: &[u8]) -> Option<(&[u8], u32)> {
    let (bytes, checksum) = stored.split_last_chunk()?;
    Some((bytes, u32::from_le_bytes(*checksum)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stored_bytes_of_a_split_value_stay_as_they_are() {
        let head = [&[7; 4077][..], &[228, 132, 126, 234]].concat();
        let tail = [&[7; 24][..], &[161, 120, 144, 12]].concat();
        assert_eq!(encode(b"key", &[7; 4101]), (head.clone(), Some(tail.clone())));
        assert_eq!(decode(b"key", &head, || Ok(tail)).unwrap(), [7; 4101][..]);
        assert!(may_have_tail(b"key", &head));
    }

    #[test]
    fn missing_or_foreign_tail_is_damage() {
        let (head, foreign) = (encode(b"key", &[7; 4101]).0, encode(b"key", &[8; 4101]).1);
        for tail in [Vec::new(), foreign.unwrap()] {
            assert_eq!(
                decode(b"key", &head, || Ok(tail)).unwrap_err().kind(),
                io::ErrorKind::InvalidData
            );
        }
    }
}
