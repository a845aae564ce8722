//! The KV keys that are Clinch's own: those of lists (`l`), maps (`m`), counts of work (`u`) and workflows (`w`), each after [`RESERVED`].
//!
//! Invariant: a range has none of them, unless it begins among them. So no application lists or deletes them with its own entries.
//! Not here: what they hold (`collections`, `work_counts`, `workflow::records`).

use std::ops::{Bound, RangeBounds};

use clinch_types::group;

use super::kv::RESERVED;
use crate::Error;

type Range<'a> = (Bound<&'a [u8]>, Bound<&'a [u8]>);

/// The first key of each of their ranges, and the first one after it.
const OWN: [(&[u8], &[u8]); 3] = [
    (&[RESERVED, b'l'], &[RESERVED, b'n']),
    (&[RESERVED, b'u'], &[RESERVED, b'v']),
    (&[RESERVED, b'w'], &[RESERVED, b'x']),
];

fn is_own(key: &[u8]) -> bool {
    OWN.into_iter().any(|(first, after)| first <= key && key < after)
}

/// The parts of a range between the own keys, in order. The last one may be reversed.
pub(super) fn parts_of((mut start, end): Range<'_>) -> Vec<Range<'_>> {
    if matches!(start, Bound::Included(key) | Bound::Excluded(key) if is_own(key)) {
        return vec![(start, end)];
    }
    let mut parts = Vec::new();
    for (first, after) in OWN {
        if RangeBounds::<[u8]>::contains(&(start, end), first) {
            parts.push((start, Bound::Excluded(first)));
            start = Bound::Included(after);
        }
    }
    parts.push((start, end));
    parts
}

/// Refuses such a key for a write. Each has more than two bytes, and the storage of a TypeScript actor uses one with two.
pub(super) fn check_write(key: &[u8]) -> Result<(), Error> {
    if key.len() <= 2 || !is_own(key) {
        return Ok(());
    }
    let message = format!(
        "KV key begins with the bytes {:02X} {:02X}, which collections and workflows use: put a text before binary keys",
        key[0], key[1]
    );
    Err(Error::new(group::KV, "reserved_key", message))
}
