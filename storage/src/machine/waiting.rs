//! The amount of applied state that waits for a checkpoint, over all groups of a node, and its limit.
//!
//! Invariant: at the limit no more entries are applied, so memory stays bounded even if the log is much faster than the
//! state store. Proposers notice longer response times, and finally get `Overloaded`.

use std::io;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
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
    /// Whether something waits for the end of the checkpoint under way.
    pub(crate) is_urgent: AtomicBool,
}

impl Waiting {
    pub(crate) fn new(max: u64) -> Self {
        Self {
            bytes: AtomicU64::new(0),
            max,
            less: Notify::new(),
            is_urgent: AtomicBool::new(false),
        }
    }

    /// Ends the pauses of the checkpoint under way.
    pub(crate) fn hurry(&self) {
        self.is_urgent.store(true, Ordering::Relaxed);
    }

    /// Whether a checkpoint should begin, so that it ends before the limit is reached.
    pub(crate) fn is_half_full(&self) -> bool {
        self.bytes() >= self.max() / 2
    }

    pub(crate) fn max(&self) -> u64 {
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
            if self.bytes.load(Ordering::Relaxed) < self.max() {
                return Ok(());
            }
            poison.check()?;
            fp!("machine.backlog_full");
            // Check again in either case.
            let _elapsed = tokio::time::timeout(LOOK, less).await;
        }
    }
}
