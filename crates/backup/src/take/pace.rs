//! Decides when the walks may read on, and how much.
//!
//! Calls wait while a node makes and sends an answer. So the walks read at their lowest rate while the cluster is busy, in small answers.
//!
//! Invariant: below the highest rate, the walks read faster than the cluster writes. So they end, also while the shards grow.

use std::ops::RangeInclusive;
use std::time::Duration;

use clinch_types::limit;
use tokio::time::Instant;

/// Each committed entry makes the cluster count as busy for this time. So rare writes cost the walks little.
const BUSY_PER_ENTRY: Duration = Duration::from_millis(250);
/// The cluster counts as idle this long after its last write, at the latest.
const BUSY_MAX: Duration = Duration::from_secs(3);
/// The longest rest. No log is read meanwhile, and nodes keep them only for a moment.
const REST_MAX: Duration = Duration::from_secs(2);
/// The command prints a note when the walks have rested this long for the calls.
const NOTE_AFTER: Duration = Duration::from_secs(30);
/// The KiB of records that a request asks for when the cluster is idle and near.
const RECORDS_KIB: usize = 128;
/// When the cluster is busy and near, a request asks for the records of this time at the lowest rate.
const RECORDS_TIME: Duration = Duration::from_millis(16);
/// The walks make up for the writes of the cluster in about so many requests.
const CATCH_UP_REQUESTS: usize = 8;

/// How long the answers for one shard have taken.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct RoundTrips {
    shortest: Option<Duration>,
    last: Duration,
}

impl RoundTrips {
    pub(super) fn note(&mut self, took: Duration) {
        self.shortest = Some(self.shortest.map_or(took, |shortest| shortest.min(took)));
        self.last = took;
    }
}

/// The pace of all walks of a command.
pub(super) struct Pace {
    /// The lowest and the highest rate, in bytes a second.
    rates: RangeInclusive<u64>,
    resume_at: Instant,
    busy_until: Instant,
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
            busy_until: now,
            written: 0,
            lost: Some(Duration::ZERO),
        }
    }

    /// A shard has committed so many entries, with so many bytes of writes.
    pub(super) fn note_writes(&mut self, entries: u64, bytes: usize, now: Instant) {
        let is_walking = now < self.resume_at + BUSY_MAX;
        self.written = if is_walking { self.written + bytes } else { 0 };
        let busy = BUSY_PER_ENTRY * u32::try_from(entries).unwrap_or(u32::MAX);
        self.busy_until = (self.busy_until.max(now) + busy).min(now + BUSY_MAX);
    }

    /// The bytes of records that the next request of a walk asks for: only as many as the rate needs at this distance.
    pub(super) fn record_bytes(&self, trips: RoundTrips, now: Instant) -> u32 {
        // Large answers take longer. So at the highest rate, the last round trip would make them grow without end.
        let idle = within(trips.shortest.unwrap_or_default(), self.rates.end())
            .max(limit!("backup.records_kib", RECORDS_KIB) << 10);
        let busy =
            within(RECORDS_TIME.max(2 * trips.last), self.rates.start()) + self.written / CATCH_UP_REQUESTS;
        let bytes = if now < self.busy_until {
            busy.min(idle)
        } else {
            idle
        };
        u32::try_from(bytes.max(1)).unwrap_or(u32::MAX)
    }

    /// Counts an answer with so many bytes of records. Returns when its walk may read on.
    pub(super) fn count(&mut self, bytes: usize, now: Instant) -> Instant {
        let at = |bytes: usize, rate: &u64| Duration::from_secs_f64(bytes as f64 / (*rate).max(1) as f64);
        // The lowest rate counts first. Otherwise small answers would only make up for the writes.
        let earned = within(now.saturating_duration_since(self.resume_at), self.rates.start());
        let free = self.written.min(bytes.saturating_sub(earned));
        self.written -= free;
        let slow = if now < self.busy_until { bytes - free } else { 0 };
        let shortest = at(bytes, self.rates.end());
        let time = at(slow, self.rates.start()).max(shortest);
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

/// The bytes of this time at this rate.
fn within(time: Duration, rate: &u64) -> usize {
    (*rate as f64 * time.as_secs_f64()) as usize
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;
    const USUAL: RangeInclusive<u64> = MIB..=32 * MIB;

    /// One walk of 1,000 MiB, while the cluster commits so many entries of so many bytes a second. The answers take these
    /// milliseconds in turns. Returns the MiB a second, and the median KiB of an answer.
    fn walk(
        rates: RangeInclusive<u64>,
        per_second: f64,
        entry_bytes: usize,
        trips_ms: &[u64],
    ) -> (f64, usize) {
        let begun = Instant::now();
        let (mut pace, mut now, mut noted) = (Pace::new(rates, begun), begun, 0);
        let (mut trips, mut answers, mut read) = (RoundTrips::default(), Vec::new(), 0);
        while read < 1000 * MIB as usize {
            let bytes = pace.record_bytes(trips, now) as usize;
            let took = Duration::from_millis(trips_ms[answers.len() % trips_ms.len()]);
            now += took;
            trips.note(took);
            let entries = ((now - begun).as_secs_f64() * per_second) as u64 - noted;
            noted += entries;
            pace.note_writes(entries, entries as usize * entry_bytes, now);
            now = pace.count(bytes, now).max(now);
            answers.push(bytes >> 10);
            read += bytes;
        }
        answers.sort_unstable();
        (
            (1000.0 / (now - begun).as_secs_f64()).round(),
            answers[answers.len() / 2],
        )
    }

    fn rate(rates: RangeInclusive<u64>, per_second: f64, entry_bytes: usize) -> f64 {
        walk(rates, per_second, entry_bytes, &[1]).0
    }

    #[test]
    fn answers_are_small_only_while_the_cluster_is_busy_and_the_rate_is_low() {
        assert_eq!(walk(USUAL, 0.0, 100, &[1]), (32.0, 128));
        assert_eq!(walk(USUAL, 500.0, 100, &[1]), (1.0, 16));
        // A busy node is slow, which is no reason for large answers.
        assert_eq!(walk(USUAL, 500.0, 100, &[8]), (1.0, 16));
        assert_eq!(walk(20 * MIB..=20 * MIB, 500.0, 100, &[1]), (20.0, 128));
    }

    #[test]
    fn walks_keep_their_rates_when_answers_are_slow() {
        assert_eq!(walk(USUAL, 0.0, 100, &[100]).0, 32.0);
        for trips_ms in [&[100][..], &[2, 60, 80, 60, 40, 60]] {
            assert_eq!(walk(USUAL, 500.0, 100, trips_ms).0, 1.0, "{trips_ms:?}");
        }
    }

    #[test]
    fn walks_slow_down_as_the_cluster_gets_busy_and_stay_between_their_rates() {
        assert_eq!(rate(USUAL, 0.0, 100), 32.0);
        assert!((20.0..30.0).contains(&rate(USUAL, 1.0, 100)));
        assert_eq!(rate(USUAL, 5.0, 100), 1.0);
        assert_eq!(rate(USUAL, 500.0, 100), 1.0);
        assert_eq!(rate(20 * MIB..=20 * MIB, 500.0, 10_000), 20.0);
    }

    #[test]
    fn walks_are_faster_than_the_shards_grow() {
        for (per_second, mib) in [(1024.0, 1.0), (3072.0, 3.0), (10_240.0, 10.0)] {
            for trip_ms in [1, 10, 100] {
                assert_eq!(
                    walk(USUAL, per_second, 1024, &[trip_ms]).0,
                    mib + 1.0,
                    "{trip_ms} ms"
                );
            }
        }
    }

    #[test]
    fn writes_between_two_walks_do_not_speed_up_the_later_one() {
        let begun = Instant::now();
        let (mut pace, now) = (Pace::new(USUAL, begun), begun + 2 * BUSY_MAX);
        pace.note_writes(1, 100 * MIB as usize, now);
        pace.count(MIB as usize, now);
        assert_eq!(pace.count(MIB as usize, now), now + Duration::from_secs(1));
    }

    #[test]
    fn walks_speed_up_soon_after_the_last_write() {
        let begun = Instant::now();
        let (mut pace, now) = (Pace::new(USUAL, begun), begun + BUSY_MAX);
        pace.note_writes(u64::MAX, 0, begun);
        pace.count(32 * MIB as usize, now);
        assert_eq!(
            pace.count(16 * MIB as usize, now),
            now + Duration::from_millis(500)
        );
    }

    #[test]
    fn rests_are_short_and_slow_walks_are_reported_once() {
        let now = Instant::now();
        let mut pace = Pace::new(USUAL, now);
        pace.note_writes(1, 0, now);
        let notes: Vec<bool> = (0..3)
            .map(|_| {
                assert!(pace.count(20 * MIB as usize, now) <= now + REST_MAX);
                pace.has_become_slow()
            })
            .collect();
        assert_eq!(notes, [false, true, false]);
    }
}
