//! The time of a shard since its take-over.
//!
//! Not here: the clocks of the node and of the host (`clinch_types::Clock`, `tokio::time`).

use std::sync::Arc;

use clinch_types::{Clock, WallMs, planted};
use tokio::time::Instant;

/// The clock of one ownership.
pub(crate) struct ShardClock {
    wall: Arc<dyn Clock>,
    born: Instant,
    /// Wall time at `born`.
    born_wall: WallMs,
    /// When handling of the present message began, or its last turn ended. Reading the clock more often is not needed.
    now: Instant,
    /// When answers last became free to leave.
    answered: Instant,
}

impl ShardClock {
    /// Starts the clock at the take-over.
    pub(crate) fn start(wall: Arc<dyn Clock>) -> Self {
        let born = Instant::now();
        Self {
            born,
            born_wall: wall.wall(),
            now: born,
            answered: born,
            wall,
        }
    }

    pub(crate) fn born(&self) -> Instant {
        self.born
    }

    /// The shard begins to handle a message, or a turn has ended. Returns the present time.
    pub(crate) fn read(&mut self) -> Instant {
        self.now = Instant::now();
        self.now
    }

    /// The time of the last [`ShardClock::read`].
    pub(crate) fn now(&self) -> Instant {
        self.now
    }

    /// Answers are about to leave. Returns the present time, and leaves [`ShardClock::now`] as it is.
    pub(crate) fn read_for_answers(&mut self) -> Instant {
        self.answered = Instant::now();
        self.answered
    }

    /// The time of the last read of either kind.
    pub(crate) fn latest(&self) -> Instant {
        self.now.max(self.answered)
    }

    /// Seconds since the take-over, for idleness.
    pub(crate) fn seconds(&self) -> u32 {
        u32::try_from((self.now - self.born).as_secs()).unwrap_or(u32::MAX)
    }

    /// The time by which the ages of recorded answers are measured. It starts at wall time and never jumps.
    pub(crate) fn steady(&self) -> WallMs {
        if planted!("dedup-by-wall-clock") {
            return self.wall.wall();
        }
        self.born_wall.after(self.born.elapsed())
    }
}
