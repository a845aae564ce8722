//! The KV values of a list. All numbers are little-endian.
//!
//! A chunk is its items, each as its length (4 bytes) and its CBOR. The head is the first visible index, the next index and the key of
//! the oldest chunk or 0 (8 bytes each), and then the newest items as a chunk.
//! Invariant: a chunk of several items has at most [`BYTES_MAX`] bytes of them.

use std::ops::Range;

use bytes::{Buf as _, BufMut as _, Bytes};
use clinch_types::limit;

const BYTES_MAX: usize = 2 << 10;
const ITEMS_MAX: usize = 32;

/// Items with consecutive indexes.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Chunk {
    /// The index after the last item.
    pub(super) end: u64,
    pub(super) items: Vec<Bytes>,
}

/// The entry that every change of a list writes.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Head {
    /// The first index that is not dropped.
    pub(super) first: u64,
    /// The end of the oldest stored chunk.
    pub(super) oldest: Option<u64>,
    pub(super) newest: Chunk,
}

impl Chunk {
    /// The index of the first item.
    pub(super) fn start(&self) -> u64 {
        self.end - self.items.len() as u64
    }

    pub(super) fn item(&mut self, index: u64) -> Option<&mut Bytes> {
        let at = usize::try_from(index.checked_sub(self.start())?).ok()?;
        self.items.get_mut(at)
    }

    /// Takes chunks from the start, until the rest is within the limits.
    pub(super) fn take_full(&mut self) -> Vec<Chunk> {
        let mut full = Vec::new();
        loop {
            let mut bytes = 0;
            let fitting = self
                .items
                .iter()
                .take(limit!("collections.items", ITEMS_MAX))
                .take_while(|item| {
                    bytes += item.len();
                    bytes <= BYTES_MAX
                });
            let count = fitting.count();
            if count == self.items.len() {
                return full;
            }
            let items = self.items.drain(..count.max(1)).collect();
            full.push(Chunk {
                end: self.start(),
                items,
            });
        }
    }

    pub(super) fn write(&self) -> Bytes {
        self.write_after(&[])
    }

    fn write_after(&self, numbers: &[u64]) -> Bytes {
        let len = self.items.iter().map(|item| 4 + item.len()).sum::<usize>();
        let mut out = Vec::with_capacity(8 * numbers.len() + len);
        numbers.iter().for_each(|number| out.put_u64_le(*number));
        for item in &self.items {
            // An item has at most `limits::KV_VALUE_MAX` bytes.
            out.put_u32_le(item.len() as u32);
            out.extend_from_slice(item);
        }
        out.into()
    }

    pub(super) fn read(end: u64, mut bytes: Bytes) -> Option<Self> {
        let mut items = Vec::with_capacity(ITEMS_MAX + 1);
        while !bytes.is_empty() {
            let len = bytes.try_get_u32_le().ok()? as usize;
            items.push((len <= bytes.len()).then(|| bytes.split_to(len))?);
        }
        (items.len() as u64 <= end).then_some(Self { end, items })
    }
}

impl Head {
    pub(super) fn indexes(&self) -> Range<u64> {
        self.first..self.newest.end
    }

    pub(super) fn write(&self) -> Bytes {
        self.newest
            .write_after(&[self.first, self.newest.end, self.oldest.unwrap_or(0)])
    }

    pub(super) fn read(mut bytes: Bytes) -> Option<Self> {
        let mut number = || bytes.try_get_u64_le().ok();
        let (first, end, oldest) = (number()?, number()?, number()?);
        Some(Self {
            first: first.min(end),
            oldest: (oldest > 0).then_some(oldest),
            newest: Chunk::read(end, bytes)?,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_head_of_a_list_keeps_its_bytes() {
        let items = vec![Bytes::from_static(b"ab"), Bytes::from_static(b"c")];
        let head = Head {
            first: 1,
            oldest: Some(3),
            newest: Chunk { end: 5, items },
        };
        let bytes = b"\x01\0\0\0\0\0\0\0\x05\0\0\0\0\0\0\0\x03\0\0\0\0\0\0\0\x02\0\0\0ab\x01\0\0\0c";
        assert_eq!(head.write(), bytes[..]);
        assert_eq!(Head::read(head.write()), Some(head));
        assert_eq!(Head::read(Bytes::from_static(&bytes[..bytes.len() - 1])), None);
    }
}
