//! Detects suspensions of the machine.
//!
//! Monotonic time stops while a machine is suspended. So a lease may look young that the other nodes consider expired.
//! Invariant: acknowledgements from before the last suspension do not count for a lease.
//! Not here: the lease (`task/lease.rs`).

use std::sync::Arc;
use std::time::Duration;

use clinch_types::Clock;
use parking_lot::Mutex;
use tokio::time::Instant;

/// Two clocks are read one after the other, so a smaller difference is not a suspension.
const JITTER: Duration = Duration::from_millis(1);

/// Detects suspensions when it is asked. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Suspensions {
    clock: Arc<dyn Clock>,
    seen: Arc<Mutex<Seen>>,
}

struct Seen {
    suspended: Duration,
    woke: Option<Instant>,
}

impl Suspensions {
    pub(crate) fn new(clock: Arc<dyn Clock>) -> Self {
        let suspended = clock.suspended();
        Self {
            clock,
            seen: Arc::new(Mutex::new(Seen {
                suspended,
                woke: None,
            })),
        }
    }

    /// Whether the machine has not been suspended during this last period of time, as far as its clocks show.
    pub(crate) fn throughout(&self, time: Duration) -> bool {
        let suspended = self.clock.suspended();
        let mut seen = self.seen.lock();
        if suspended > seen.suspended + JITTER {
            crate::warn!(
                "this machine was suspended for {:?}: other nodes may have taken over its shards",
                suspended - seen.suspended
            );
            *seen = Seen {
                suspended,
                woke: Some(Instant::now()),
            };
        }
        seen.woke.is_none_or(|woke| woke.elapsed() > time)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU64, Ordering};

    use clinch_types::WallMs;

    use super::*;

    #[derive(Default)]
    struct Machine(AtomicU64);

    impl Clock for Machine {
        fn mono(&self) -> std::time::Instant {
            Instant::now().into_std()
        }
        fn wall(&self) -> WallMs {
            WallMs(0)
        }
        fn suspended(&self) -> Duration {
            Duration::from_millis(self.0.load(Ordering::Relaxed))
        }
    }

    #[tokio::test(start_paused = true)]
    async fn g2_suspension_invalidates_earlier_heartbeats() {
        let machine = Arc::new(Machine(AtomicU64::new(5_000)));
        let suspensions = Suspensions::new(machine.clone());
        let lease = Duration::from_millis(320);
        assert!(
            suspensions.throughout(lease),
            "a suspension before the start does not count"
        );
        machine.0.store(7_000, Ordering::Relaxed);
        // Monotonic time has not moved.
        assert!(!suspensions.throughout(Duration::ZERO) && !suspensions.throughout(lease));
        tokio::time::advance(Duration::from_millis(100)).await;
        assert!(suspensions.throughout(Duration::from_millis(99)));
        assert!(!suspensions.throughout(lease));
        tokio::time::advance(lease).await;
        assert!(suspensions.throughout(lease));
    }
}
