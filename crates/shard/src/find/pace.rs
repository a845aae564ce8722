//! Leaves the processors to turns: while its shard commits, a search works for only a quarter of the time.
//!
//! Invariant: it pauses only after time has passed, so never in a simulation.

use std::time::Duration;

use clinch_storage::GroupReader;
use tokio::time::Instant;

const WORK: Duration = Duration::from_millis(1);
const PAUSE: Duration = Duration::from_millis(3);
/// Pauses that follow a commit.
const PAUSES: u8 = 3;

/// The pace of one page, on the thread of its search.
pub(super) struct Pace<'a> {
    reader: &'a GroupReader,
    since: Instant,
    written: u64,
    pauses: u8,
}

impl<'a> Pace<'a> {
    pub(super) fn new(reader: &'a GroupReader) -> Self {
        Self {
            reader,
            since: Instant::now(),
            written: reader.written(),
            pauses: 0,
        }
    }

    /// Pauses if that is due. Returns for how long.
    pub(super) fn pause(&mut self) -> Duration {
        if self.since.elapsed() < WORK {
            return Duration::ZERO;
        }
        let before = std::mem::replace(&mut self.written, self.reader.written());
        self.pauses = if before == self.written {
            self.pauses.saturating_sub(1)
        } else {
            PAUSES
        };
        let pause = if self.pauses > 0 { PAUSE } else { Duration::ZERO };
        std::thread::sleep(pause);
        self.since = Instant::now();
        pause
    }
}
