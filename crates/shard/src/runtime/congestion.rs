//! Tells lasting congestion of a node's processors from a short pause of the process. Spare threads help only against congestion.
//!
//! Each slow turn that gets its thread late adds to an account, and each that is in time takes off a little.
//! Not here: which turns are slow (`slow`), the permits (`crashes::watchdog`).

use std::time::Duration;

use super::slow::{PATIENCE_MAX, patience};

/// The account from which the processors are congested, and the highest one.
const CONGESTED_AT: Duration = PATIENCE_MAX;
const DELAY_MAX: Duration = Duration::from_millis(500);
/// What a turn that is in time takes off the account.
const CREDIT: Duration = Duration::from_micros(200);
/// A turn that will probably take this long counts as congestion before it delays another.
const VERY_LONG: Duration = Duration::from_millis(100);

/// The account of one node. In each method, `length` is how long the turn will probably hold its thread.
#[derive(Default)]
pub(crate) struct Congestion {
    delay: Duration,
}

impl Congestion {
    /// Notes a turn that asks for a processor. Returns how long it waits before it takes a spare thread.
    pub(crate) fn arrived(&mut self, length: Duration) -> Duration {
        if length >= VERY_LONG {
            self.delay = DELAY_MAX;
        }
        if self.delay >= CONGESTED_AT {
            patience(length)
        } else {
            PATIENCE_MAX
        }
    }

    /// Notes a turn that got a processor.
    pub(crate) fn got_processor(&mut self, length: Duration, waited: Duration) {
        self.delay = match waited.checked_sub(patience(length)) {
            Some(late) => (self.delay + late).min(DELAY_MAX),
            None => self.delay.saturating_sub(CREDIT),
        };
    }

    /// Notes a turn that got no processor.
    pub(crate) fn timed_out(&mut self) {
        self.delay = DELAY_MAX;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn ms(count: u64) -> Duration {
        Duration::from_millis(count)
    }

    #[test]
    fn rare_pauses_are_no_congestion() {
        let mut congestion = Congestion::default();
        for turn in 0..100_000 {
            assert_eq!(congestion.arrived(ms(2)), ms(250), "turn {turn}");
            congestion.got_processor(ms(2), if turn % 1000 < 4 { ms(40) } else { ms(5) });
        }
    }

    #[test]
    fn congestion_shortens_the_wait_until_turns_are_in_time_again() {
        let causes: [fn(&mut Congestion); 4] = [
            |congestion| (0..11).for_each(|_| congestion.got_processor(ms(2), ms(40))),
            |congestion| congestion.got_processor(ms(2), ms(60_000)),
            |congestion| assert_eq!(congestion.arrived(ms(100)), ms(250)),
            Congestion::timed_out,
        ];
        for cause in causes {
            let mut congestion = Congestion::default();
            cause(&mut congestion);
            assert_eq!(congestion.arrived(ms(2)), ms(16));
            (0..1251).for_each(|_| congestion.got_processor(ms(2), ms(5)));
            assert_eq!(congestion.arrived(ms(2)), ms(250));
        }
    }
}
