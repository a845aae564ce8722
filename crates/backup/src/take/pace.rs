//! Decides when the walks may read on.
//!
//! Calls wait while a node makes and sends an answer. So in a cluster that commits writes, the walks rest for much longer than the nodes
//! work for them. Fast nodes are still read at the highest rate.
//!
//! Invariant: below the highest rate, the walks read faster than the cluster writes. So they end, also while the shards grow.

use std::ops::RangeInclusive;
use std::time::Duration;

use tokio::time::Instant;

/// In a busy cluster, an answer counts for so many times the work that the nodes had with it.
const PARTS: u32 = 200;
/// A cluster counts as busy for so long after a write.
const BUSY_FOR: Duration = Duration::from_secs(3);
/// The longest rest. No log is read meanwhile, and nodes keep them only for a moment.
const REST_MAX: Duration = Duration::from_secs(2);
/// The command prints a note when the walks have rested this long for the calls.
const NOTE_AFTER: Duration = Duration::from_secs(30);

/// The pace of all walks of a command.
pub(super) struct Pace {
    /// The lowest and the highest rate, in bytes a second.
    rates: RangeInclusive<u64>,
    resume_at: Instant,
    last_write: Option<Instant>,
    /// The bytes that the cluster has written beside the walks. The walks read as many on top of the lowest rate.
    written: usize,
    /// How much longer the walks have taken than at the highest rate. `None` after the note is printed.
    lost: Option<Duration>,
}

impl Pace {
    pub(super) fn new(rates: RangeInclusive<u64>, now: Instant) -> Self {
        Self {
            rates,
            resume_at: now,
            last_write: None,
            written: 0,
            lost: Some(Duration::ZERO),
        }
    }

    /// A shard has committed writes with so many bytes.
    pub(super) fn note_writes(&mut self, bytes: usize, now: Instant) {
        let is_walking = now < self.resume_at + BUSY_FOR;
        self.written = if is_walking { self.written + bytes } else { 0 };
        self.last_write = Some(now);
    }

    /// Counts an answer with so many bytes of records, for which nodes have worked this long. Returns when its walk may read on.
    pub(super) fn count(&mut self, bytes: usize, work: Duration, now: Instant) -> Instant {
        let at = |bytes: usize, rate: &u64| Duration::from_secs_f64(bytes as f64 / (*rate).max(1) as f64);
        let is_busy = self.last_write.is_some_and(|at| now < at + BUSY_FOR);
        let wanted = if is_busy { work * PARTS } else { Duration::ZERO };
        let free = self.written.min(bytes);
        self.written -= free;
        let shortest = at(bytes, self.rates.end());
        let time = wanted.min(at(bytes - free, self.rates.start())).max(shortest);
        self.lost = self.lost.map(|lost| lost + time.saturating_sub(shortest));
        let began = now.checked_sub(time).unwrap_or(self.resume_at);
        self.resume_at = (began.max(self.resume_at) + time).min(now + REST_MAX);
        self.resume_at
    }

    /// Returns `true` once, when the walks have lost much time for the calls.
    pub(super) fn has_become_slow(&mut self) -> bool {
        self.lost.take_if(|lost| *lost >= NOTE_AFTER).is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;
    const USUAL: RangeInclusive<u64> = MIB..=32 * MIB;

    /// The MiB a second at which answers of 1 MiB are read that take so many ms each, while the cluster writes so many MiB a second.
    fn rate(rates: RangeInclusive<u64>, work_ms: f64, writes: Option<f64>) -> f64 {
        let (begun, work) = (Instant::now(), Duration::from_secs_f64(work_ms / 1000.0));
        let (mut pace, mut now, mut noted) = (Pace::new(rates, begun), begun, begun);
        pace.note_writes(0, begun - BUSY_FOR);
        for _ in 0..1000 {
            now += work;
            if let Some(mib) = writes {
                pace.note_writes(((now - noted).as_secs_f64() * mib * MIB as f64) as usize, now);
                noted = now;
            }
            now = pace.count(MIB as usize, work, now).max(now);
        }
        (1000.0 / (now - begun).as_secs_f64()).round()
    }

    #[test]
    fn walks_slow_down_only_for_slow_nodes_that_commit_writes_and_stay_between_their_rates() {
        assert_eq!(rate(USUAL, 8.0, None), 32.0);
        assert_eq!(rate(USUAL, 0.1, Some(0.0)), 32.0);
        assert_eq!(rate(USUAL, 1.0, Some(0.0)), 5.0);
        assert_eq!(rate(USUAL, 8.0, Some(0.0)), 1.0);
        assert_eq!(rate(20 * MIB..=20 * MIB, 8.0, Some(5.0)), 20.0);
    }

    #[test]
    fn walks_are_faster_than_the_shards_grow() {
        for writes in [0.6, 3.0, 10.0] {
            assert!(rate(USUAL, 8.0, Some(writes)) > writes + 0.5, "{writes}");
        }
    }

    #[test]
    fn writes_between_two_walks_do_not_speed_up_the_later_one() {
        let (begun, work) = (Instant::now(), Duration::from_millis(8));
        let (mut pace, now) = (Pace::new(USUAL, begun), begun + 2 * BUSY_FOR);
        pace.note_writes(100 * MIB as usize, now);
        pace.count(MIB as usize, work, now);
        assert_eq!(pace.count(MIB as usize, work, now), now + Duration::from_secs(1));
    }

    #[test]
    fn rests_are_short_and_slow_walks_are_reported_once() {
        let now = Instant::now();
        let mut pace = Pace::new(USUAL, now);
        pace.note_writes(0, now);
        let notes: Vec<bool> = (0..3)
            .map(|_| {
                assert!(pace.count(20 * MIB as usize, Duration::from_secs(1), now) <= now + REST_MAX);
                pace.has_become_slow()
            })
            .collect();
        assert_eq!(notes, [false, true, false]);
    }
}
