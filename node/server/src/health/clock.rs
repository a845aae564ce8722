//! The wall clock of a node: that of its system while it agrees with the other nodes, and their time otherwise.
//!
//! Invariant: a jump of one system clock changes no reading, not even before the next comparison. Each reading is checked against the
//! agreed time, which runs on with the monotonic clock.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use clinch_types::{Clock, WallMs, planted};
use tokio::sync::watch;

/// By how much the system clock may differ from the agreed time, in ms.
pub(super) const TOLERANCE: u64 = 2000;
/// Starting nodes whose clocks differ by more than this leave the decision to a further one, in ms.
const GUESS_MAX: u64 = 5000;
/// The largest error of a comparison, in ms: half of the time that an answer may take.
const ERROR_MAX: i64 = 500;
/// In place of an offset: there is no agreed time.
const NONE: i64 = i64::MIN;

/// See the module. An *offset* is a wall time minus [`AgreedClock::uptime`], in ms. It stays the same unless its clock jumps.
pub(crate) struct AgreedClock {
    system: Arc<dyn Clock>,
    started: Instant,
    offset: AtomicI64,
    /// The last known time for which the machine was suspended, in ms.
    suspended: AtomicI64,
    is_checked: watch::Sender<bool>,
    /// Until a further clock decides: by how much the later clock is ahead of the earlier one, which is used, in ms.
    uncertainty: AtomicU64,
    has_gone_back: AtomicBool,
}

/// The clock of another node, as offsets of this one.
#[derive(Debug, Clone, Copy)]
pub(super) struct Sample {
    pub(super) system: i64,
    pub(super) agreed: Option<i64>,
    pub(super) has_gone_back: bool,
}

impl AgreedClock {
    pub(crate) fn new(system: Arc<dyn Clock>) -> Arc<Self> {
        let (started, is_checked) = (system.mono(), watch::Sender::new(false));
        Arc::new(Self {
            system,
            started,
            offset: NONE.into(),
            suspended: 0.into(),
            is_checked,
            uncertainty: 0.into(),
            has_gone_back: false.into(),
        })
    }

    /// Notes whether the system clock is behind the last write of an earlier run.
    pub(crate) fn compare_with_disk(&self, written: WallMs) {
        self.has_gone_back
            .store(self.system.wall().0 + TOLERANCE < written.0, Ordering::Relaxed);
    }

    pub(super) fn has_gone_back(&self) -> bool {
        self.has_gone_back.load(Ordering::Relaxed)
    }

    /// Returns when the clock has been compared with the others, or there are none.
    pub(crate) async fn checked(&self) {
        let _has_its_sender = self
            .is_checked
            .subscribe()
            .wait_for(|is_checked| *is_checked)
            .await
            .is_ok();
    }

    pub(super) fn is_checked(&self) -> bool {
        *self.is_checked.borrow()
    }

    /// Whether it is known which clocks are right.
    pub(super) fn is_decided(&self) -> bool {
        self.is_checked() && self.uncertainty().is_zero()
    }

    fn awake(&self) -> i64 {
        self.system
            .mono()
            .saturating_duration_since(self.started)
            .as_millis() as i64
    }

    /// A time that never jumps, and goes on while the machine is suspended, in ms.
    pub(super) fn uptime(&self) -> i64 {
        let suspended = self.system.suspended().as_millis() as i64;
        self.suspended.store(suspended, Ordering::Relaxed);
        self.awake() + suspended
    }

    pub(super) fn system_ms(&self) -> i64 {
        self.system.wall().0.cast_signed()
    }

    pub(super) fn offset(&self) -> Option<i64> {
        Some(self.offset.load(Ordering::Relaxed)).filter(|offset| *offset != NONE)
    }

    /// By how much the system clock is ahead of the agreed time, in ms.
    pub(super) fn ahead(&self) -> i64 {
        self.offset()
            .map_or(0, |agreed| self.system_ms() - self.uptime() - agreed)
    }

    /// Follows the system clock, because no other can be asked.
    pub(super) fn trust(&self) {
        self.set(NONE, 0);
    }

    /// Compares the clock with some of those of a region with so many nodes. `is_complete`: no further sample is expected now.
    pub(super) fn compare(&self, samples: &[Sample], nodes: usize, is_complete: bool) {
        let own = self.system_ms() - self.uptime();
        let so_far = self.is_decided().then(|| self.offset().unwrap_or(own));
        // Of two nodes that start, one whose clock has gone back does not decide.
        let so_far = so_far.or(match samples {
            [other]
                if is_complete && other.agreed.is_none() && other.has_gone_back != self.has_gone_back() =>
            {
                Some(if other.has_gone_back { own } else { other.system })
            }
            _ => None,
        });
        if let Some(offset) = agree(own, so_far, samples, nodes, is_complete) {
            self.set(
                if planted!("dedup-by-wall-clock") {
                    NONE
                } else {
                    offset
                },
                0,
            );
        } else if is_complete && let Some((earliest, latest)) = bounds(own, samples, nodes) {
            self.set(earliest, latest.abs_diff(earliest));
        }
    }

    fn set(&self, offset: i64, uncertainty: u64) {
        self.offset.store(offset, Ordering::Relaxed);
        self.uncertainty.store(uncertainty, Ordering::Release);
        self.is_checked
            .send_if_modified(|is_checked| !std::mem::replace(is_checked, true));
    }
}

/// The time that a majority of the clocks has reached, and the time that a majority has not passed.
fn bounds(own: i64, samples: &[Sample], nodes: usize) -> Option<(i64, i64)> {
    let mut all: Vec<i64> = samples.iter().map(|sample| sample.system).chain([own]).collect();
    all.sort_unstable();
    let majority = all.len().max(nodes.min(3)) / 2 + 1;
    Some((all[all.len().checked_sub(majority)?], all[majority - 1]))
}

/// The next agreed time. It moves forward only as far as a majority of the clocks is, and back only as far as a majority is.
fn agree(own: i64, so_far: Option<i64>, samples: &[Sample], nodes: usize, is_complete: bool) -> Option<i64> {
    let (earliest, latest) = bounds(own, samples, nodes)?;
    let known = so_far.or_else(|| samples.iter().find_map(|sample| sample.agreed));
    // If nothing says which of two clocks is right, late timers do less harm than early ones.
    let may_guess = is_complete && (samples.len() + 1 >= nodes || latest.abs_diff(earliest) <= GUESS_MAX);
    let known = known.or((may_guess || latest.abs_diff(earliest) <= TOLERANCE).then_some(earliest))?;
    let wanted = if own.abs_diff(known) <= TOLERANCE {
        own
    } else {
        known
    };
    let fits = (earliest - ERROR_MAX..=latest + ERROR_MAX).contains(&wanted);
    Some(if fits {
        wanted
    } else {
        wanted.clamp(earliest, latest)
    })
}

impl Clock for AgreedClock {
    fn mono(&self) -> Instant {
        self.system.mono()
    }

    fn wall(&self) -> WallMs {
        let system = self.system.wall();
        let Some(offset) = self.offset() else {
            return system;
        };
        let agrees = |uptime: i64| (offset + uptime).abs_diff(system.0.cast_signed()) <= TOLERANCE;
        if agrees(self.awake() + self.suspended.load(Ordering::Relaxed)) {
            return system;
        }
        WallMs((offset + self.uptime()).max(0).cast_unsigned())
    }

    fn uncertainty(&self) -> Duration {
        Duration::from_millis(self.uncertainty.load(Ordering::Acquire))
    }

    fn suspended(&self) -> Duration {
        self.system.suspended()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY: i64 = 86_400_000;

    fn of_three(own: i64, so_far: Option<i64>, others: &[i64]) -> Option<i64> {
        let samples: Vec<_> = others
            .iter()
            .map(|&system| Sample {
                system,
                agreed: None,
                has_gone_back: false,
            })
            .collect();
        agree(own, so_far, &samples, 3, false)
    }

    #[test]
    fn agreed_time_of_two_nodes_is_not_that_of_a_clock_behind_its_disk() {
        // By how many days this clock is ahead of the agreed time, if the other one is `days` ahead of it.
        let ahead = |days: i64, is_own_back: bool, has_gone_back: bool| {
            let clock = AgreedClock::new(Arc::new(crate::SystemClock));
            clock.compare_with_disk(clock.wall().after(Duration::from_hours(is_own_back.into())));
            let system = clock.system_ms() + days * DAY;
            clock.compare(
                &[Sample {
                    system,
                    agreed: None,
                    has_gone_back,
                }],
                2,
                true,
            );
            (clock.ahead() + DAY / 2).div_euclid(DAY)
        };
        assert_eq!(ahead(-1, false, true), 0);
        assert_eq!(ahead(1, true, false), -1);
        assert_eq!(ahead(-1, false, false), 1, "without evidence, the earlier one");
    }

    #[test]
    fn agreed_time_follows_two_clocks_and_never_one() {
        for wrong in [DAY, -DAY] {
            assert_eq!(of_three(wrong, Some(0), &[0, 0]), Some(0));
            assert_eq!(of_three(0, Some(0), &[wrong, 0]), Some(0));
            assert_eq!(of_three(wrong, Some(0), &[0]), Some(0), "one node is down");
            assert_eq!(of_three(0, Some(0), &[wrong]), Some(0), "one node is down");
            assert_eq!(of_three(wrong, Some(0), &[]), None, "alone");
            assert_eq!(of_three(wrong, Some(0), &[wrong, 0]), Some(wrong));
        }
        assert_eq!(
            of_three(1900, Some(0), &[0, 0]),
            Some(0),
            "a clock that drifts takes nothing along"
        );
    }

    #[test]
    fn agreed_time_at_a_start_comes_from_the_others() {
        assert_eq!(of_three(DAY, None, &[0, 0]), Some(0));
        assert_eq!(of_three(-DAY, None, &[0]), None, "the third clock decides");
        let running = Sample {
            system: 0,
            agreed: Some(0),
            has_gone_back: false,
        };
        assert_eq!(agree(-DAY, None, &[running], 3, false), Some(0));
        let starting = [Sample {
            agreed: None,
            ..running
        }];
        for wrong in [DAY, -DAY] {
            assert_eq!(
                agree(wrong, None, &starting, 3, true),
                None,
                "either may be right"
            );
        }
        assert_eq!(agree(4000, None, &starting, 3, true), Some(0));
        assert_eq!(
            agree(DAY, None, &starting, 2, true),
            Some(0),
            "there is no third clock"
        );
    }
}
