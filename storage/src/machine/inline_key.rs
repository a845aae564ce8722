//! A key whose first bytes are in the map that holds it, so that a search follows no pointers and compares whole words.
//!
//! Invariant: these keys have the same order as their bytes.

use bytes::Bytes;

/// Bytes of a key that are held inline: enough for the keys of states and of deduplication records.
const HEAD: usize = 31;

/// A key; see the module.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct InlineKey {
    /// The first bytes, filled up with zeros, and then their number. Big-endian.
    head: [u64; 4],
    tail: Option<Box<[u8]>>,
}

impl InlineKey {
    pub(crate) fn new(key: &[u8]) -> Self {
        let (first, tail) = key.split_at(key.len().min(HEAD));
        let mut words = [[0; 8]; 4];
        let bytes = words.as_flattened_mut();
        bytes[..first.len()].copy_from_slice(first);
        bytes[HEAD] = first.len() as u8;
        Self {
            head: words.map(u64::from_be_bytes),
            tail: (!tail.is_empty()).then(|| tail.into()),
        }
    }

    pub(crate) fn to_bytes(&self) -> Bytes {
        let words = self.head.map(u64::to_be_bytes);
        let bytes = words.as_flattened();
        let first = &bytes[..usize::from(bytes[HEAD])];
        [first, self.tail.as_deref().unwrap_or_default()].concat().into()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_keep_their_bytes_and_their_order() {
        let mut keys = vec![Vec::new()];
        for len in 0..HEAD + 4 {
            for (fill, last) in [(0, 0), (0, 1), (0, 255), (255, 0), (255, 255)] {
                keys.push([vec![fill; len], vec![last]].concat());
            }
        }
        for a in &keys {
            assert_eq!(InlineKey::new(a).to_bytes(), a);
            for b in &keys {
                assert_eq!(
                    InlineKey::new(a).cmp(&InlineKey::new(b)),
                    a.cmp(b),
                    "{a:?}, {b:?}"
                );
            }
        }
    }
}
