//! Spreads the work of a large checkpoint over the time until the next one, so that calls keep most of the CPU and the disk.
//!
//! Invariant: a checkpoint pauses only while it is ahead of the writes that fill the memory behind it.

use std::time::Duration;

/// A checkpoint of fewer keys ends within a second.
const KEYS_MIN: u64 = 65_536;
/// A checkpoint should end before waiting writes take this share of their limit.
const FILL_MAX: f64 = 0.85;
/// A pause lasts this many times as long as the work before it.
const PAUSE_FACTOR: u32 = 2;
/// The longest pause, so that a burst of writes is noticed in time.
const PAUSE_MAX: Duration = Duration::from_millis(100);

/// The progress of one checkpoint. A fill is the share of their limit that waiting writes take.
#[derive(Debug)]
pub(super) struct CheckpointPace {
    keys: u64,
    written: u64,
    first_fill: f64,
    last_fill: f64,
}

impl CheckpointPace {
    pub(super) fn new(keys: u64, fill: f64) -> Self {
        Self {
            keys,
            written: 0,
            first_fill: fill,
            last_fill: fill,
        }
    }

    /// The pause after `keys` more were written in the time `took`.
    pub(super) fn pause(&mut self, keys: usize, took: Duration, fill: f64) -> Option<Duration> {
        self.written += keys as u64;
        let has_writes = fill > std::mem::replace(&mut self.last_fill, fill);
        let progress = (self.written as f64 / self.keys as f64).min(1.0);
        let is_ahead = fill < self.first_fill + progress * (FILL_MAX - self.first_fill);
        (self.keys >= KEYS_MIN && has_writes && is_ahead).then(|| (took * PAUSE_FACTOR).min(PAUSE_MAX))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The seconds and the last fill of a checkpoint with 10 s of work, while writes add so much fill each second.
    fn checkpoint(keys: usize, fill_per_second: f64) -> (u64, f64) {
        let (mut pace, mut time) = (CheckpointPace::new(keys as u64, 0.5), Duration::ZERO);
        let (part, fill) = (Duration::from_millis(50), |time: Duration| {
            0.5 + time.as_secs_f64() * fill_per_second
        });
        for _ in 0..200 {
            time += part;
            time += pace.pause(keys / 200, part, fill(time)).unwrap_or_default();
        }
        (time.as_secs(), fill(time))
    }

    #[test]
    fn a_large_checkpoint_is_spread_as_far_as_the_memory_allows() {
        assert_eq!(checkpoint(400_000, 0.001).0, 30);
        let (seconds, fill) = checkpoint(400_000, 0.02);
        assert!(seconds > 15 && fill < FILL_MAX + 0.01, "{seconds} s, fill {fill}");
        assert_eq!(checkpoint(400_000, 0.05).0, 10, "the writes are faster");
        assert_eq!(checkpoint(400_000, 0.0).0, 10, "the node is idle");
        assert_eq!(checkpoint(10_000, 0.001).0, 10, "the keys are few");
    }
}
