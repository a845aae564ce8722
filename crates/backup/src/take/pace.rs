//! Decides when the walks may read on.
//!
//! Calls wait while a node makes and sends an answer. So in a cluster that commits writes, the walks rest for much longer than the nodes
//! work for them. Fast nodes are still read at the highest rate.

use std::ops::RangeInclusive;
use std::time::Duration;

use tokio::time::Instant;

/// The nodes of a busy cluster work for the walks for one part in so many of the time.
const PARTS: u32 = 16;
/// A cluster counts as busy for so long after a write.
const BUSY_FOR: Duration = Duration::from_secs(3);

/// The pace of all walks of a command.
pub(super) struct Pace {
    /// The lowest and the highest rate, in bytes a second.
    rates: RangeInclusive<u64>,
    paid_until: Instant,
    last_write: Option<Instant>,
}

impl Pace {
    pub(super) fn new(rates: RangeInclusive<u64>, now: Instant) -> Self {
        Self {
            rates,
            paid_until: now,
            last_write: None,
        }
    }

    /// A shard has committed a write.
    pub(super) fn note_write(&mut self, now: Instant) {
        self.last_write = Some(now);
    }

    /// Counts an answer with so many bytes of records, for which nodes have worked this long. Returns when its walk may read on.
    pub(super) fn pay(&mut self, bytes: usize, work: Duration, now: Instant) -> Instant {
        let at = |rate: &u64| Duration::from_secs_f64(bytes as f64 / (*rate).max(1) as f64);
        let is_busy = self.last_write.is_some_and(|at| now < at + BUSY_FOR);
        let wanted = if is_busy { work * PARTS } else { Duration::ZERO };
        let time = wanted.min(at(self.rates.start())).max(at(self.rates.end()));
        let began = now.checked_sub(time).unwrap_or(self.paid_until);
        self.paid_until = began.max(self.paid_until) + time;
        self.paid_until
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    /// The MiB a second at which answers of 1 MiB are read that take so many ms each.
    fn rate(rates: RangeInclusive<u64>, work_ms: u64, is_busy: bool) -> f64 {
        let (begun, work) = (Instant::now(), Duration::from_millis(work_ms));
        let (mut pace, mut now) = (Pace::new(rates, begun), begun);
        pace.note_write(begun - BUSY_FOR);
        for _ in 0..100 {
            now += work;
            if is_busy {
                pace.note_write(now);
            }
            now = pace.pay(MIB as usize, work, now).max(now);
        }
        (100.0 / (now - begun).as_secs_f64()).round()
    }

    #[test]
    fn walks_slow_down_only_for_slow_nodes_that_commit_writes_and_stay_between_their_rates() {
        let usual = || 4 * MIB..=32 * MIB;
        assert_eq!(rate(usual(), 8, false), 32.0);
        assert_eq!(rate(usual(), 1, true), 32.0);
        assert_eq!(rate(usual(), 8, true), 8.0);
        assert_eq!(rate(usual(), 100, true), 4.0);
        assert_eq!(rate(20 * MIB..=20 * MIB, 8, true), 20.0);
    }
}
