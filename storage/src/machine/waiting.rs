//! The amount of applied state that waits for a checkpoint, over all groups of a node, and its limit.
//!
//! Invariant: at the limit no more entries are applied, so memory stays bounded even if the log is much faster than the state store. A
//! checkpoint frees its memory only at its end, so the last quarter of the room is opened as it proceeds. Writers then slow down, and none
//! waits for a whole checkpoint.

use std::io;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use clinch_types::{fp, limit};
use tokio::sync::Notify;

use crate::error::Poison;

/// Interval at which waiting tasks check for a failed checkpoint, which does not notify them.
const LOOK: Duration = Duration::from_millis(100);

/// See the module.
#[derive(Debug)]
pub(crate) struct Waiting {
    bytes: AtomicU64,
    max: u64,
    less: Notify,
    /// The part of `bytes` that unfinished checkpoints have written to the store.
    written: AtomicU64,
}

impl Waiting {
    pub(crate) fn new(max: u64) -> Self {
        Self {
            bytes: AtomicU64::new(0),
            max,
            less: Notify::new(),
            written: AtomicU64::new(0),
        }
    }

    /// A checkpoint has written so many of the waiting bytes.
    pub(crate) fn credit(&self, bytes: u64) {
        self.written.fetch_add(bytes, Ordering::Relaxed);
        self.less.notify_waiters();
    }

    /// Takes the credit of a checkpoint back, when it has freed its memory.
    pub(crate) fn end_credit(&self, bytes: u64) {
        self.written.fetch_sub(bytes, Ordering::Relaxed);
    }

    fn has_room(&self) -> bool {
        let max = self.max();
        let closed = max.saturating_sub(self.written.load(Ordering::Relaxed)) / 4;
        self.bytes() < max - closed
    }

    /// Whether a checkpoint should begin, so that it ends before the limit is reached.
    pub(crate) fn is_half_full(&self) -> bool {
        self.bytes() >= self.max() / 2
    }

    fn max(&self) -> u64 {
        let most = usize::try_from(self.max).unwrap_or(usize::MAX);
        limit!("storage.waiting_bytes", most) as u64
    }

    pub(crate) fn bytes(&self) -> u64 {
        self.bytes.load(Ordering::Relaxed)
    }

    /// Updates the total: one group's waiting bytes changed from `before` to `after`.
    pub(crate) fn moved(&self, before: u64, after: u64) {
        if after >= before {
            self.bytes.fetch_add(after - before, Ordering::Relaxed);
        } else {
            self.bytes.fetch_sub(before - after, Ordering::Relaxed);
            self.less.notify_waiters();
        }
    }

    /// Returns when more entries may be applied.
    ///
    /// # Errors
    /// When no further checkpoint will take place.
    pub(crate) async fn room(&self, poison: &Poison) -> io::Result<()> {
        loop {
            let less = self.less.notified();
            if self.has_room() {
                return Ok(());
            }
            poison.check()?;
            fp!("machine.backlog_full");
            // Check again in either case.
            let _elapsed = tokio::time::timeout(LOOK, less).await;
        }
    }
}
