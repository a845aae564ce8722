//! Records every response that the callers of the demo received, and checks it.
//!
//! All actors are counters that begin at 0 and are only incremented by 1. These rules hold for each actor:
//! - No value is acknowledged twice.
//! - An increment returns more than every value that was seen before the call. A read returns no less than that.
//! - No value exceeds the number of increments that were sent.
//! - The final count is at least the number of acknowledged increments, and at most that plus the increments with an
//!   unknown outcome.

use std::fmt::Display;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;
use tokio::sync::Notify;

/// Maximum number of findings that are described; all are counted.
const FINDINGS_MAX: usize = 10;

/// The records of one run.
pub(super) struct Ledger {
    actors: Vec<Mutex<Account>>,
    /// Descriptions of the first values that broke a rule.
    findings: Mutex<Vec<String>>,
    acknowledged: AtomicU64,
    reads: AtomicU64,
    errors: AtomicU64,
    unknown: AtomicU64,
    wrong: AtomicU64,
    /// [`Ledger::reach`] returns once this many increments are acknowledged.
    mark: AtomicU64,
    reached: Notify,
}

/// The records of one actor.
#[derive(Debug, Default)]
struct Account {
    /// Every value that an increment returned.
    values: Vec<i64>,
    /// Greatest value that any caller has seen.
    seen: i64,
    /// Increments that were sent and not refused.
    begun: u64,
    /// Increments with an unknown outcome.
    unknown: u64,
}

/// The greatest value seen before a call began.
#[derive(Debug, Clone, Copy)]
pub(super) struct Floor(i64);

/// Counters over all actors.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Totals {
    pub(super) acknowledged: u64,
    pub(super) reads: u64,
    pub(super) errors: u64,
    pub(super) unknown: u64,
    pub(super) wrong: u64,
}

/// The result of the final comparison, for one actor or for all.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) struct Verdict {
    /// Acknowledged increments that are missing in the final count.
    pub(super) lost: u64,
    /// Values that break one of the other rules.
    pub(super) wrong: u64,
}

impl Ledger {
    pub(super) fn new(actors: usize) -> Self {
        Self {
            actors: (0..actors).map(|_| Mutex::default()).collect(),
            findings: Mutex::default(),
            acknowledged: AtomicU64::new(0),
            reads: AtomicU64::new(0),
            errors: AtomicU64::new(0),
            unknown: AtomicU64::new(0),
            wrong: AtomicU64::new(0),
            mark: AtomicU64::new(u64::MAX),
            reached: Notify::new(),
        }
    }

    pub(super) fn len(&self) -> usize {
        self.actors.len()
    }

    pub(super) fn begin_increment(&self, actor: usize) -> Floor {
        let mut account = self.actors[actor].lock();
        account.begun += 1;
        Floor(account.seen)
    }

    pub(super) fn begin_read(&self, actor: usize) -> Floor {
        Floor(self.actors[actor].lock().seen)
    }

    /// Records a successful increment; `place` says where the response came from.
    pub(super) fn acknowledge(&self, actor: usize, floor: Floor, value: i64, place: &dyn Display) {
        let mut account = self.actors[actor].lock();
        account.values.push(value);
        let begun = account.begun;
        account.see(value);
        drop(account);
        if value <= floor.0 {
            self.report(|| {
                format!(
                    "counter {actor}: an increment returned {value}, but {} was seen before the call ({place})",
                    floor.0
                )
            });
        } else if exceeds(value, begun) {
            self.report(|| {
                format!(
                    "counter {actor}: an increment returned {value}, but only {begun} were sent ({place})"
                )
            });
        }
        let now = self.acknowledged.fetch_add(1, Ordering::SeqCst) + 1;
        if now >= self.mark.load(Ordering::SeqCst) {
            self.reached.notify_waiters();
        }
    }

    /// Records a successful read; `place` says where the response came from.
    pub(super) fn read(&self, actor: usize, floor: Floor, value: i64, place: &dyn Display) {
        let mut account = self.actors[actor].lock();
        let begun = account.begun;
        account.see(value);
        drop(account);
        if value < floor.0 {
            self.report(|| {
                format!(
                    "counter {actor}: a read returned {value}, but {} was seen before the call ({place})",
                    floor.0
                )
            });
        } else if exceeds(value, begun) {
            self.report(|| {
                format!("counter {actor}: a read returned {value}, but only {begun} increments were sent ({place})")
            });
        }
        self.reads.fetch_add(1, Ordering::Relaxed);
    }

    /// Records an increment that certainly had no effect.
    pub(super) fn refuse(&self, actor: usize) {
        let mut account = self.actors[actor].lock();
        account.begun = account.begun.saturating_sub(1);
        drop(account);
        self.errors.fetch_add(1, Ordering::Relaxed);
    }

    /// Records an increment that may have had an effect.
    pub(super) fn leave_open(&self, actor: usize) {
        self.actors[actor].lock().unknown += 1;
        self.unknown.fetch_add(1, Ordering::Relaxed);
        self.errors.fetch_add(1, Ordering::Relaxed);
    }

    /// Records a failed read, which has no effect on the counts.
    pub(super) fn fail_read(&self) {
        self.errors.fetch_add(1, Ordering::Relaxed);
    }

    /// Waits until `mark` increments are acknowledged. Only one task may wait at a time.
    pub(super) async fn reach(&self, mark: u64) {
        self.mark.store(mark, Ordering::SeqCst);
        loop {
            let mut reached = std::pin::pin!(self.reached.notified());
            reached.as_mut().enable();
            if self.acknowledged.load(Ordering::SeqCst) >= mark {
                return;
            }
            reached.await;
        }
    }

    pub(super) fn totals(&self) -> Totals {
        Totals {
            acknowledged: self.acknowledged.load(Ordering::SeqCst),
            reads: self.reads.load(Ordering::Relaxed),
            errors: self.errors.load(Ordering::Relaxed),
            unknown: self.unknown.load(Ordering::Relaxed),
            wrong: self.wrong.load(Ordering::Relaxed),
        }
    }

    /// Compares one actor's final count with the responses that its callers received. No call may be pending.
    pub(super) fn judge(&self, actor: usize, count: i64) -> Verdict {
        let account = self.actors[actor].lock();
        let verdict = account.judge(count);
        let mut findings = self.findings.lock();
        if verdict != Verdict::default() && findings.len() < FINDINGS_MAX {
            findings.push(format!(
                "counter {actor}: the final count is {count}; {} increments were acknowledged, {} have an unknown outcome, \
                 the greatest value seen is {}: {} lost, {} wrong",
                account.values.len(),
                account.unknown,
                account.seen,
                verdict.lost,
                verdict.wrong,
            ));
        }
        verdict
    }

    /// Descriptions of the first findings.
    pub(super) fn findings(&self) -> Vec<String> {
        self.findings.lock().clone()
    }

    fn report(&self, finding: impl FnOnce() -> String) {
        self.wrong.fetch_add(1, Ordering::Relaxed);
        let mut findings = self.findings.lock();
        if findings.len() < FINDINGS_MAX {
            findings.push(finding());
        }
    }
}

/// Whether a value is negative or greater than the number of increments sent.
fn exceeds(value: i64, begun: u64) -> bool {
    !u64::try_from(value).is_ok_and(|value| value <= begun)
}

impl Account {
    fn see(&mut self, value: i64) {
        self.seen = self.seen.max(value);
    }

    fn judge(&self, count: i64) -> Verdict {
        let acknowledged = self.values.len() as u64;
        let mut distinct = self.values.clone();
        distinct.sort_unstable();
        distinct.dedup();
        let twice = acknowledged - distinct.len() as u64;
        let count = u64::try_from(count).unwrap_or(0);
        // A value that was seen proves that so many increments were executed, acknowledged or not.
        let promised = acknowledged.max(u64::try_from(self.seen).unwrap_or(0));
        let excess = count.saturating_sub(acknowledged + self.unknown);
        Verdict {
            lost: promised.saturating_sub(count),
            wrong: twice + excess,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn acknowledged(ledger: &Ledger, value: i64) {
        let floor = ledger.begin_increment(0);
        ledger.acknowledge(0, floor, value, &"here");
    }

    #[test]
    fn a_lost_increment_is_found() {
        let ledger = Ledger::new(1);
        acknowledged(&ledger, 1);
        acknowledged(&ledger, 2);
        assert_eq!(ledger.judge(0, 2), Verdict::default());
        assert_eq!(ledger.judge(0, 1), Verdict { lost: 1, wrong: 0 });
        assert_eq!(ledger.totals().wrong, 0);
    }

    #[test]
    fn a_value_acknowledged_twice_is_found_even_when_the_calls_overlapped() {
        let ledger = Ledger::new(1);
        let (one, two) = (ledger.begin_increment(0), ledger.begin_increment(0));
        ledger.acknowledge(0, one, 1, &"here");
        ledger.acknowledge(0, two, 1, &"here");
        assert_eq!(ledger.judge(0, 1), Verdict { lost: 1, wrong: 1 });
    }

    #[test]
    fn a_call_that_sees_less_than_was_known_before_it_is_found() {
        let ledger = Ledger::new(1);
        acknowledged(&ledger, 1);
        acknowledged(&ledger, 2);
        let floor = ledger.begin_read(0);
        ledger.read(0, floor, 1, &"here");
        assert_eq!(ledger.totals().wrong, 1, "a stale read");
        acknowledged(&ledger, 2);
        assert_eq!(ledger.totals().wrong, 2, "an increment of a stale owner");
    }

    #[test]
    fn an_increment_executed_twice_is_found() {
        let ledger = Ledger::new(1);
        acknowledged(&ledger, 2);
        assert_eq!(ledger.totals().wrong, 1, "more than was begun");
        assert_eq!(ledger.judge(0, 2), Verdict { lost: 0, wrong: 1 });
    }

    #[test]
    fn an_open_outcome_may_count_and_a_refused_one_may_not() {
        let ledger = Ledger::new(1);
        acknowledged(&ledger, 1);
        ledger.begin_increment(0);
        ledger.leave_open(0);
        assert_eq!(ledger.judge(0, 1), Verdict::default());
        assert_eq!(ledger.judge(0, 2), Verdict::default());
        assert_eq!(ledger.judge(0, 3), Verdict { lost: 0, wrong: 1 });
        let ledger = Ledger::new(1);
        ledger.begin_increment(0);
        ledger.refuse(0);
        assert_eq!(ledger.judge(0, 1), Verdict { lost: 0, wrong: 1 });
    }

    #[derive(Debug, Clone, Copy)]
    enum Step {
        Done,
        /// The caller does not know the outcome; the flag says whether the increment was executed.
        Open(bool),
        Refused,
        Read,
    }

    proptest! {
        /// Law: the ledger reports nothing about a correct counter, whatever the outcome of its calls.
        #[test]
        fn a_correct_counter_passes(steps in prop::collection::vec(
            prop_oneof![Just(Step::Done), any::<bool>().prop_map(Step::Open), Just(Step::Refused), Just(Step::Read)], 0..60,
        )) {
            let ledger = Ledger::new(1);
            let mut count = 0;
            for step in steps {
                match step {
                    Step::Read => {
                        let floor = ledger.begin_read(0);
                        ledger.read(0, floor, count, &"here");
                    }
                    Step::Done => {
                        count += 1;
                        acknowledged(&ledger, count);
                    }
                    Step::Open(executed) => {
                        ledger.begin_increment(0);
                        count += i64::from(executed);
                        ledger.leave_open(0);
                    }
                    Step::Refused => {
                        ledger.begin_increment(0);
                        ledger.refuse(0);
                    }
                }
            }
            prop_assert_eq!(ledger.judge(0, count), Verdict::default());
            prop_assert_eq!(ledger.totals().wrong, 0);
        }
    }

    #[tokio::test]
    async fn a_mark_is_reached_by_its_last_acknowledgement() {
        let ledger = Ledger::new(1);
        let mut reach = std::pin::pin!(ledger.reach(2));
        acknowledged(&ledger, 1);
        assert!(futures_util::poll!(reach.as_mut()).is_pending());
        acknowledged(&ledger, 2);
        reach.await;
    }
}
