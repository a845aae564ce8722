//! A histogram of latencies with fixed buckets. Unlike quantiles, such histograms can be added and subtracted.

use std::time::Duration;

/// Each doubling of the latency has `1 << STEP_BITS` buckets, so a bucket is at most a quarter wider than its beginning.
const STEP_BITS: u32 = 2;
/// The first bucket has all latencies below `1 << FIRST_BITS` microseconds.
const FIRST_BITS: u32 = 3;
/// The last bucket ends at 134 s, and takes all longer latencies, too.
const BUCKETS: usize = 97;

/// The end of the first bucket that metrics have.
const EXPORTED_FROM_US: u64 = 256;

/// The number of latencies in each bucket, and their sum in microseconds.
#[derive(Debug, Clone)]
pub struct Histogram([u64; BUCKETS], u64);

impl Default for Histogram {
    fn default() -> Self {
        Self([0; BUCKETS], 0)
    }
}

impl Histogram {
    pub(super) fn record(&mut self, took: Duration) {
        let micros = u64::try_from(took.as_micros()).unwrap_or(u64::MAX);
        self.0[bucket_of(micros)] += 1;
        self.1 = self.1.wrapping_add(micros);
    }

    pub(super) fn add(&mut self, other: &Self) {
        for (count, more) in self.0.iter_mut().zip(other.0) {
            *count += more;
        }
        self.1 = self.1.wrapping_add(other.1);
    }

    /// The number of latencies.
    pub fn count(&self) -> u64 {
        self.0.iter().sum()
    }

    /// The sum of the latencies.
    pub fn sum(&self) -> Duration {
        Duration::from_micros(self.1)
    }

    /// For each doubling of the latency, the number of those below it.
    pub fn cumulative(&self) -> impl Iterator<Item = (Duration, u64)> {
        let below = self.0[..BUCKETS - 1].iter().scan(0, |all, count| {
            *all += count;
            Some(*all)
        });
        let all = bucket_ends_us().zip(below);
        all.filter(|(end, _)| end.is_power_of_two() && *end >= EXPORTED_FROM_US)
            .map(|(end, count)| (Duration::from_micros(end), count))
    }

    /// The buckets that are not empty, each with its number.
    pub(super) fn filled(&self) -> Vec<(u8, u64)> {
        (0..).zip(self.0).filter(|(_, count)| *count > 0).collect()
    }
}

fn bucket_of(micros: u64) -> usize {
    if micros < 1 << FIRST_BITS {
        return 0;
    }
    let bits = micros.ilog2();
    let step = (micros >> (bits - STEP_BITS)) as usize % (1 << STEP_BITS);
    (1 + (((bits - FIRST_BITS) as usize) << STEP_BITS) + step).min(BUCKETS - 1)
}

/// For each bucket, the microseconds at which it ends and the next one begins.
pub fn bucket_ends_us() -> impl Iterator<Item = u64> {
    const STEPS: u64 = 1 << STEP_BITS;
    (0..BUCKETS as u64)
        .map(|next| (STEPS + next % STEPS) << (next / STEPS + u64::from(FIRST_BITS - STEP_BITS)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bucket_has_the_latencies_up_to_its_end() {
        for (bucket, end) in bucket_ends_us().enumerate() {
            assert_eq!(bucket_of(end - 1), bucket);
            assert_eq!(bucket_of(end), (bucket + 1).min(BUCKETS - 1));
        }
        assert_eq!((bucket_of(0), bucket_of(u64::MAX)), (0, BUCKETS - 1));
    }
}
