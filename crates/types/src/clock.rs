//! The clock interface: product code reads the time only through it.

use std::time::{Duration, Instant};

use bincode::{Decode, Encode};
use serde::{Deserialize, Serialize};

/// Wall time in milliseconds since 1970-01-01 UTC.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Encode, Decode, Serialize, Deserialize,
)]
#[serde(transparent)]
pub struct WallMs(pub u64);

impl WallMs {
    /// Adds a duration. Saturates instead of wrapping.
    pub fn after(self, duration: Duration) -> Self {
        Self(
            self.0
                .saturating_add(u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)),
        )
    }

    /// Subtracts a duration. Saturates instead of wrapping.
    pub fn before(self, duration: Duration) -> Self {
        Self(
            self.0
                .saturating_sub(u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)),
        )
    }
}

/// The time of one node. In production it is the operating system's. The simulator gives each node its own skew and
/// drift. Model tests set it directly.
pub trait Clock: Send + Sync + 'static {
    /// Monotonic time: for leases, deadlines and durations.
    fn mono(&self) -> Instant;
    /// Wall time: only for schedules and timestamps. It may jump forwards or backwards.
    fn wall(&self) -> WallMs;
    /// By how much the true time may be later than [`Clock::wall`], while the nodes cannot tell whose clock is right.
    #[doc(hidden)]
    fn uncertainty(&self) -> Duration {
        Duration::ZERO
    }
    /// How long the machine has been suspended in total. On some systems monotonic time does not include it.
    fn suspended(&self) -> Duration {
        Duration::ZERO
    }
}
