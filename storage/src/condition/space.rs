//! Decides from sizes alone whether a disk has room.

/// Disk space that a checkpoint may take for each byte that waits for it.
pub(super) const CHECKPOINT_COST: u64 = 3;
/// The free space from which a disk is [`Space::Ample`], in reserves.
const AMPLE_RESERVES: u64 = 3;

/// How much room a disk has, from most to least.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Space {
    /// Enough.
    #[default]
    Ample,
    /// Enough, if checkpoints are taken early.
    Tight,
    /// The reserve is reached. Turns may not add data.
    Low,
    /// Three quarters of the reserve are used. No snapshot is received.
    Critical,
    /// Seven eighths are used. Replicas of shards take no further writes from their leaders.
    Exhausted,
}

/// Sizes in bytes.
#[derive(Debug, Clone, Copy)]
pub(super) struct Sizes {
    pub(super) free: u64,
    pub(super) reserve: u64,
    /// Writes that wait for a checkpoint.
    pub(super) waiting: u64,
    /// Records that were deleted since the disk came near its reserve. The engines reuse their space, and rarely give it back.
    pub(super) deleted: u64,
}

/// The largest size of all records since the disk came near its reserve, or 0.
///
/// The files of a full disk shrink now and then, and grow back without new data. So the peak stays until there is ample room.
pub(super) fn next_peak(peak: u64, records: u64, free: u64, reserve: u64) -> u64 {
    let near = if peak == 0 {
        reserve + reserve / 2
    } else {
        3 * reserve
    };
    if free < near { peak.max(records) } else { 0 }
}

/// The free bytes with which a node may begin to write any part of its `records` once more, and to delete their originals.
///
/// The log and the state store grow before they reuse the old space. A disk that is [`Space::Ample`] has the time for that.
pub(super) fn free_for_rewrite(records: u64, reserve: u64) -> u64 {
    (AMPLE_RESERVES * reserve).min(reserve + CHECKPOINT_COST * records)
}

impl Space {
    pub(super) const ALL: [Self; 5] = [
        Self::Ample,
        Self::Tight,
        Self::Low,
        Self::Critical,
        Self::Exhausted,
    ];

    pub(super) fn of(
        Sizes {
            free,
            reserve,
            waiting,
            deleted,
        }: Sizes,
    ) -> Self {
        let left = free.saturating_sub(CHECKPOINT_COST * waiting.saturating_sub(deleted));
        // The engine may not reuse as much as was deleted, and a third of the reserve must stay for further deletions.
        let may_reuse = deleted >= waiting + reserve / 32 && free >= CHECKPOINT_COST * waiting + reserve / 3;
        if left < reserve / 8 {
            Self::Exhausted
        } else if left < reserve / 4 {
            Self::Critical
        } else if left < reserve && !may_reuse {
            Self::Low
        } else if left < AMPLE_RESERVES * reserve {
            Self::Tight
        } else {
            Self::Ample
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rewrite_needs_room_for_a_checkpoint_of_all_records_and_at_most_an_ample_disk() {
        let needed = [0, 50, 100_000].map(|records| free_for_rewrite(records, 200));
        assert_eq!(needed, [200, 350, 600]);
        assert_eq!(
            free_for_rewrite(50, 0),
            0,
            "without a reserve, a node may fill its disk"
        );
    }

    #[test]
    fn deleted_space_is_remembered_while_files_shrink_and_grow_back() {
        let peak = |steps: &[(u64, u64)]| {
            steps
                .iter()
                .fold(0, |peak, (records, free)| next_peak(peak, *records, *free, 12))
        };
        assert_eq!(peak(&[(18, 12), (5, 22), (14, 11)]), 18);
        assert_eq!(peak(&[(18, 12), (1, 40), (14, 11)]), 14);
        assert_eq!(peak(&[(10, 22)]), 0);
    }

    #[test]
    fn space_counts_waiting_writes_and_deleted_records() {
        let of = |free, waiting, deleted| {
            Space::of(Sizes {
                free,
                reserve: 320,
                waiting,
                deleted,
            })
        };
        assert_eq!([1000, 320, 319, 79, 39].map(|free| of(free, 0, 0)), Space::ALL);
        assert_eq!(of(400, 30, 0), Space::Low);
        assert_eq!(
            of(200, 30, 50),
            Space::Tight,
            "the space of deleted records is used again"
        );
        assert_eq!(of(200, 50, 50), Space::Low);
        assert_eq!(of(100, 0, 1000), Space::Low, "the rest is for deletions");
        assert_eq!(of(79, 0, 1000), Space::Critical, "the log cannot use that space");
    }
}
