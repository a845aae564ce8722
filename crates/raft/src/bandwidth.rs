//! Limits the bytes of moving shards that a node sends and receives in a second, so that a moving shard leaves the network and the disks
//! to the calls.
//!
//! Not here: how many replicas move at a time (`clinch-membership`).

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// A snapshot may run ahead of its rate by as many bytes as this time allows. Waits are then long enough for a timer, and small
/// snapshots do not wait at all.
const AHEAD: Duration = Duration::from_millis(50);

/// The rates of one node. Cheap to clone.
#[derive(Clone)]
pub struct Pace {
    sent: Arc<Limit>,
    received: Arc<Limit>,
}

struct Limit {
    bytes_per_second: AtomicU64,
    /// When the bytes so far have used up their time.
    paid_until: Mutex<Instant>,
}

impl Pace {
    /// As many bytes per second in each direction.
    pub fn new(bytes_per_second: u64) -> Self {
        let limit = || {
            Arc::new(Limit {
                bytes_per_second: bytes_per_second.max(1).into(),
                paid_until: Mutex::new(Instant::now()),
            })
        };
        Self {
            sent: limit(),
            received: limit(),
        }
    }

    /// Changes the rate, also for snapshots that are under way.
    pub fn set(&self, bytes_per_second: u64) {
        for limit in [&self.sent, &self.received] {
            limit
                .bytes_per_second
                .store(bytes_per_second.max(1), Ordering::Relaxed);
        }
    }

    /// Waits after these bytes were sent, until the next ones may follow.
    pub async fn sent(&self, bytes: usize) {
        self.sent.used(bytes).await;
    }

    /// Waits after these bytes were received, until the next ones may be read. The sender then waits, too.
    pub(crate) async fn received(&self, bytes: usize) {
        self.received.used(bytes).await;
    }
}

impl Limit {
    async fn used(&self, bytes: usize) {
        let nanos = bytes as u128 * 1_000_000_000 / u128::from(self.bytes_per_second.load(Ordering::Relaxed));
        let takes = Duration::from_nanos(u64::try_from(nanos).unwrap_or(u64::MAX));
        let now = Instant::now();
        let paid_until = {
            let mut paid_until = self.paid_until.lock();
            *paid_until = (*paid_until).max(now) + takes;
            *paid_until
        };
        if paid_until > now + AHEAD {
            tokio::time::sleep_until(paid_until - AHEAD).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn all_snapshots_of_a_node_share_one_rate_and_small_ones_do_not_wait() {
        let pace = Pace::new(1 << 20);
        let begun = Instant::now();
        pace.sent(10 << 10).await;
        assert_eq!(begun.elapsed(), Duration::ZERO);
        let send = async |pace: Pace| {
            for _ in 0..64 {
                pace.sent(64 << 10).await;
            }
        };
        tokio::join!(send(pace.clone()), send(pace.clone()), pace.received(10 << 10));
        let took = begun.elapsed();
        // Eight MiB at one MiB per second.
        assert!((7900..8100).contains(&took.as_millis()), "{took:?}");
    }
}
