//! How long a batch waits for callers that are about to call again.
//!
//! A batch costs one round of the group, whatever its size. When a batch commits, its callers get their answers and, if
//! they work in a loop, call again within moments. If the next batch were proposed at once, the callers would split
//! into two halves that take turns, with twice as many rounds. So the next batch waits until as many further turns have
//! joined it as callers were answered. It waits no longer than a round takes, and not at all where rounds are short.
//! Not here: the batch itself (`clinch-shard`, `commit`).

use std::time::Duration;

use tokio::time::Instant;

/// Shorter rounds are not worth a timer, which has a resolution of a millisecond.
const ROUND_MIN: Duration = Duration::from_millis(1);
/// After shorter rounds a batch waits for half of the callers only. The timer would often last longer than another round.
const ROUND_FOR_ALL: Duration = Duration::from_millis(2);
/// Longest delay of a batch.
const LINGER_MAX: Duration = Duration::from_millis(4);

/// A batch with this many turns never waits. The round is a small part of its cost, and callers can work while it commits.
const TURNS_ENOUGH: usize = 64;

/// Decides when the next batch of one shard is proposed.
#[derive(Debug, Default)]
pub(crate) struct BatchDelay {
    proposed: Option<Instant>,
    /// Smoothed time from proposal to commit.
    round: Duration,
    /// How long the batch being filled waits, and the number of turns that ends the wait.
    waits: Option<(Instant, usize)>,
}

impl BatchDelay {
    /// Notes that a batch was proposed.
    pub(crate) fn proposed(&mut self, now: Instant) {
        self.proposed = Some(now);
        self.waits = None;
    }

    /// Notes that the batch has committed. `released` callers have their answers, and `turns` turns are in the next
    /// batch.
    pub(crate) fn committed(&mut self, now: Instant, turns: usize, released: usize) {
        if let Some(proposed) = self.proposed.take() {
            let took = now - proposed;
            self.round = (self.round * 7 + took) / 8;
        }
        if self.round < ROUND_MIN {
            return;
        }
        let released = if self.round < ROUND_FOR_ALL {
            released / 2
        } else {
            released
        };
        let batch_delay = self.round.min(LINGER_MAX);
        self.waits = Some((now + batch_delay, (turns + released).min(TURNS_ENOUGH)));
    }

    /// Until when a batch with this number of turns should wait. `None` if it should be proposed now.
    pub(crate) fn until(&self, now: Instant, turns: usize) -> Option<Instant> {
        let (until, enough) = self.waits?;
        (turns < enough && now < until).then_some(until)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Simulates enough rounds of this duration for the smoothed time to reach it.
    fn after_rounds_of(round: Duration, turns: usize, released: usize) -> (BatchDelay, Instant) {
        let (mut batch_delay, mut now) = (BatchDelay::default(), Instant::now());
        for _ in 0..40 {
            batch_delay.proposed(now);
            now += round;
            batch_delay.committed(now, turns, released);
        }
        (batch_delay, now)
    }

    #[test]
    fn a_batch_waits_for_as_many_turns_as_were_let_go_and_no_longer_than_its_limit() {
        let (batch_delay, now) = after_rounds_of(Duration::from_millis(10), 5, 7);
        assert_eq!(batch_delay.until(now, 11), Some(now + LINGER_MAX));
        assert_eq!(batch_delay.until(now, 12), None, "all callers have called again");
        assert_eq!(
            batch_delay.until(now + LINGER_MAX, 5),
            None,
            "the longest delay is over"
        );
    }

    #[test]
    fn a_caller_alone_and_short_rounds_never_wait() {
        let (alone, now) = after_rounds_of(Duration::from_millis(10), 0, 1);
        assert_eq!(alone.until(now, 1), None);
        let (short, now) = after_rounds_of(Duration::from_micros(500), 5, 7);
        assert_eq!(short.until(now, 5), None);
    }

    #[test]
    fn a_batch_waits_for_half_of_the_callers_after_rounds_of_little_more_than_a_timer() {
        let (batch_delay, now) = after_rounds_of(Duration::from_micros(1500), 5, 7);
        assert!(batch_delay.until(now, 7).is_some());
        assert_eq!(batch_delay.until(now, 8), None);
    }

    #[test]
    fn a_large_batch_does_not_wait() {
        let (batch_delay, now) = after_rounds_of(Duration::from_millis(10), 0, 256);
        assert!(batch_delay.until(now, TURNS_ENOUGH - 1).is_some());
        assert_eq!(batch_delay.until(now, TURNS_ENOUGH), None);
    }

    #[test]
    fn new_proposal_ends_the_batch_delay() {
        let (mut batch_delay, now) = after_rounds_of(Duration::from_millis(10), 5, 7);
        batch_delay.proposed(now);
        assert_eq!(batch_delay.until(now, 5), None);
    }
}
