//! Finds out whether the reads of a group wait for the disk.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use clinch_types::limit;
use tokio::time::Instant;

/// A read that takes this long has waited for the disk, or has lost its processor.
const SLOW: Duration = Duration::from_micros(250);
/// What a wait adds to the score of a group, from which each other read takes 1.
const WAIT_POINTS: usize = 64;
/// The score from which a group is cold, and the highest one.
const COLD_AT: usize = 2 * WAIT_POINTS;
const SCORE_MAX: usize = 32 * WAIT_POINTS;
/// A simulation that lowers this limit has a cold store, whose reads take as many ms.
const SIMULATED_MS_MAX: usize = 8;

/// The score of one group. A lost update does no harm.
#[derive(Debug, Default)]
pub(crate) struct ReadTimes {
    score: AtomicUsize,
}

impl ReadTimes {
    /// Runs a read. Also returns whether it has waited.
    pub(crate) fn measure<T>(&self, read: impl FnOnce() -> T) -> (T, bool) {
        // A warm store makes no system call.
        let before = (self.score.load(Ordering::Relaxed) > 0).then(waits).flatten();
        let began = Instant::now();
        let found = read();
        let has_waited = began.elapsed() >= SLOW && (before.is_none() || before != waits());
        match self.score.load(Ordering::Relaxed) {
            _ if has_waited => self.expect_fast(WAIT_POINTS),
            0 => {}
            score => self.score.store(score - 1, Ordering::Relaxed),
        }
        (found, has_waited)
    }

    /// So many further fast reads are no sign that the group is warm.
    pub(super) fn expect_fast(&self, reads: usize) {
        let score = self.score.load(Ordering::Relaxed) + reads;
        self.score.store(score.min(SCORE_MAX), Ordering::Relaxed);
    }

    pub(crate) fn is_cold(&self) -> bool {
        self.score.load(Ordering::Relaxed) >= COLD_AT || simulated_latency().is_some()
    }
}

pub(super) fn simulated_latency() -> Option<Duration> {
    let ms = limit!("storage.read_ms", SIMULATED_MS_MAX);
    (ms < SIMULATED_MS_MAX).then(|| Duration::from_millis(ms as u64))
}

/// How often this thread has given up its processor in order to wait.
#[cfg(target_os = "linux")]
#[expect(unsafe_code, reason = "the standard library has no `getrusage`")]
fn waits() -> Option<libc::c_long> {
    // SAFETY: all fields are integers.
    let mut usage: libc::rusage = unsafe { std::mem::zeroed() };
    // SAFETY: `usage` is valid for writes for the whole call.
    (unsafe { libc::getrusage(libc::RUSAGE_THREAD, &raw mut usage) } == 0).then_some(usage.ru_nvcsw)
}

#[cfg(not(target_os = "linux"))]
fn waits() -> Option<libc::c_long> {
    None
}
