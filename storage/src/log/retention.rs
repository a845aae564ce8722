//! How much of a group's log is kept below its checkpoint, for replicas that are away, copies and incremental backups.
//!
//! Not here: the entries that must stay, because they are not in the state store or are being read (`Storage::purge_target`).

use super::state::{LogState, Place};
use crate::GroupId;

/// Entries of all groups that are kept beyond [`Retention::least`]. Each takes 32 bytes of memory.
const ENTRIES_MAX: u64 = 1 << 20;

/// What is kept of one group's log.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Retention {
    /// These bytes are kept in any case.
    pub(crate) least: u64,
    /// Up to these bytes are kept, as far as they are in the newest `segments`.
    pub(crate) most: u64,
    pub(crate) segments: usize,
}

impl Retention {
    /// The last entry that is not kept, at most `upto`.
    pub(super) fn last_purged(self, log: &LogState, group: GroupId, upto: u64) -> Option<u64> {
        let index = log.groups.get(&group)?;
        let newest_old = log.segments.keys().nth_back(self.segments).copied();
        let is_old = |place| matches!(place, Place::At { segment, .. } if Some(segment) <= newest_old);
        let entries: u64 = log.groups.values().map(|index| index.slots.len() as u64).sum();
        let own = index.slots.len() as u64;
        // Each group gives up the same share.
        let excess = own - own * ENTRIES_MAX / entries.max(ENTRIES_MAX);
        let mut left = index.bytes;
        let purged = (index.first..=upto).zip(&index.slots).take_while(|(at, slot)| {
            left -= u64::from(slot.bytes);
            left >= self.least && (left >= self.most || is_old(slot.place) || at - index.first < excess)
        });
        purged.last().map(|(at, _)| at)
    }
}
