//! A histogram of latencies with fixed buckets. Unlike quantiles, such histograms can be added and subtracted.

use std::time::Duration;

/// Each doubling of the latency has `1 << STEP_BITS` buckets, so a bucket is at most a quarter wider than its beginning.
const STEP_BITS: u32 = 2;
/// The first bucket has all latencies below `1 << FIRST_BITS` microseconds.
const FIRST_BITS: u32 = 3;
/// The last bucket ends at 134 s, and takes all longer latencies, too.
const BUCKETS: usize = 97;

#[derive(Debug, Clone)]
pub(super) struct Histogram([u64; BUCKETS]);

impl Default for Histogram {
    fn default() -> Self {
        Self([0; BUCKETS])
    }
}

impl Histogram {
    pub(super) fn record(&mut self, took: Duration) {
        let micros = u64::try_from(took.as_micros()).unwrap_or(u64::MAX);
        self.0[bucket_of(micros)] += 1;
    }

    pub(super) fn add(&mut self, other: &Self) {
        for (count, more) in self.0.iter_mut().zip(other.0) {
            *count += more;
        }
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
