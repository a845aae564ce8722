//! How long a sync waits for groups that are about to append again.
//!
//! A busy group appends its next batch a moment after the sync of its last one. If another group's sync has begun by then, it waits for
//! that one and then for its own, and the groups take turns for ever. A short wait lets them share each sync.
//! Invariant: it only delays the start of a write, by at most half of the time of a sync.

use std::time::Duration;

use tokio::time::Instant;

use crate::GroupId;

/// With faster syncs, groups seldom return in time.
const SYNC_MIN: Duration = Duration::from_millis(3);
/// The longest delay, however slow the disk is.
const DELAY_MAX: Duration = Duration::from_millis(15);
/// Most syncs that do not wait after waits have failed.
const BACKOFF_MAX: u32 = 63;

/// Decides when the log of a node begins its next write.
#[derive(Debug, Default)]
pub(super) struct SyncDelay {
    /// The time of a sync. It falls at once and rises slowly, so that a stall does not count.
    sync: Duration,
    /// The groups of the last sync, if groups have competed for a slow disk.
    expected: Vec<GroupId>,
    ended: Option<Instant>,
    /// The end of the wait under way, and the number of groups that were missing at its start.
    wait: Option<(Instant, usize)>,
    backoff: u32,
    skips_left: u32,
}

impl SyncDelay {
    /// Notes a sync with entries of the groups `synced`. The groups `queued` have appended meanwhile.
    pub(super) fn synced(&mut self, began: Instant, now: Instant, synced: Vec<GroupId>, queued: &[GroupId]) {
        self.sync = (now - began).min((self.sync * 7 + (now - began)) / 8);
        let has_competed = synced
            .iter()
            .chain(queued)
            .any(|group| Some(group) != synced.first());
        self.expected = if has_competed && self.sync >= SYNC_MIN {
            synced
        } else {
            Vec::new()
        };
        (self.ended, self.wait) = (Some(now), None);
    }

    /// Whether the next sync may wait for a group.
    pub(super) fn expects_groups(&self) -> bool {
        !self.expected.is_empty() && self.skips_left == 0
    }

    /// Until when the entries of the groups `queued` should wait. `None` if they should be written now.
    pub(super) fn until(&mut self, now: Instant, queued: &[GroupId]) -> Option<Instant> {
        self.expected.retain(|group| !queued.contains(group));
        let missing = self.expected.len();
        let Some((until, missing_before)) = self.wait else {
            if missing == 0 || now > self.ended? + self.sync {
                return None;
            }
            if self.skips_left > 0 {
                self.skips_left -= 1;
                return None;
            }
            let until = now + (self.sync / 2).min(DELAY_MAX);
            self.wait = Some((until, missing));
            return Some(until);
        };
        if missing > 0 && now < until {
            return Some(until);
        }
        // A single failure skips nothing: even a busy group has no batch now and then.
        (self.skips_left, self.backoff) = if missing * 2 <= missing_before {
            (0, self.backoff / 4)
        } else {
            (self.backoff, (self.backoff * 2 + 1).min(BACKOFF_MAX))
        };
        None
    }
}
