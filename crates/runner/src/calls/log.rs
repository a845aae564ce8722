//! What one node keeps of the calls of hosted actors. Pure.
//!
//! Invariant: each list has a limit, apart from the running calls, which the limits of the gateway bound.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use clinch_actor::trouble::STUCK_AFTER;
use tokio::time::Instant;

use super::{
    ActorCalls, CALLS_SHOWN, EndedCall, FAILURES_SHOWN, FailedCall, ON_QUEUE_SEND, RunningCall, Subject,
    ms_between,
};

/// Ended calls and failures that a node keeps, and for how long it shows them.
const ENDED_MAX: usize = 4096;
const FAILURES_MAX: usize = 256;
const SHOWN_FOR: Duration = Duration::from_secs(3600);
/// Runners of which a node keeps the last report, and how long that holds. They report each second.
const RUNNERS_MAX: usize = 256;
const REPORT_HOLDS: Duration = Duration::from_secs(4);
/// How long a failed call waits for the report of its runner, and how many may wait.
const REPORT_WAIT: Duration = Duration::from_secs(3);
const UNEXPLAINED_MAX: usize = 1024;
/// How long a reported failure explains the failed calls with its type and code.
const EXPLAINS_FOR: Duration = Duration::from_secs(10);
/// Stuck calls that a node names.
const STUCK_MAX: usize = 512;
/// After this time, a call that no runner reports has lost its answer on a WebSocket.
const STUCK_UNTIL: Duration = Duration::from_secs(300);
/// What such a call waits for.
const SILENT_RUNNER: &str = "its runner, which has a blocked event loop or no preload";

/// A call of a client or of a Rust actor.
pub(super) struct Call {
    pub(super) subject: Subject,
    pub(super) what: String,
    pub(super) began: Instant,
}

/// A handler that a runner has reported as running.
pub(super) struct Handler {
    pub(super) call: Call,
    /// Tells it from the other handlers of its actor, in each report.
    pub(super) number: u64,
    pub(super) waits_for: Vec<String>,
    /// It is not stuck before this age, because a TypeScript call blocks no other while it waits.
    pub(super) timeout: Duration,
}

/// A call or a handler that has run for too long.
pub(super) struct Stuck {
    /// It stays the same while the call runs.
    pub(super) id: (u128, u64),
    pub(super) call: Call,
    pub(super) waits_for: String,
}

#[derive(Default)]
pub(super) struct Log {
    /// By number, so the oldest is first.
    running: BTreeMap<u64, Call>,
    numbers: u64,
    /// With their durations and errors.
    ended: VecDeque<(Call, Duration, Option<String>)>,
    failures: VecDeque<(Subject, FailedCall, Instant)>,
    /// The last report of each runner.
    reported: BTreeMap<u128, (Instant, Vec<Handler>)>,
    /// When a runner has last reported a failure, by the hash of its type and code.
    failing: BTreeMap<u128, Instant>,
    /// Failed calls whose runner should report their cause.
    unexplained: VecDeque<(Subject, FailedCall, Instant)>,
}

impl Call {
    fn may_be_stuck(&self, now: Instant) -> bool {
        // `run` lasts as long as its actor.
        now >= self.began + STUCK_AFTER && ![ON_QUEUE_SEND, "run"].contains(&&*self.what)
    }

    fn stuck(&self, number: u64, waits_for: &[String]) -> Stuck {
        Stuck {
            id: (self.subject.hash_of_actor(), number),
            call: Self {
                subject: self.subject.clone(),
                what: self.what.clone(),
                began: self.began,
            },
            waits_for: waits_for.join(" and "),
        }
    }
}

impl Log {
    pub(super) fn begin(&mut self, call: Call) -> u64 {
        self.numbers += 1;
        self.running.insert(self.numbers, call);
        self.numbers
    }

    /// Returns the call, unless it has ended before.
    pub(super) fn end(&mut self, number: u64, error: Option<String>, now: Instant) -> Option<&mut Call> {
        let call = self.running.remove(&number)?;
        if self.ended.len() == ENDED_MAX {
            self.ended.pop_front();
        }
        let took = now.saturating_duration_since(call.began);
        self.ended.push_back((call, took, error));
        self.ended.back_mut().map(|(call, ..)| call)
    }

    /// An actor that fails often replaces its own failures, and not those of others.
    pub(super) fn add_failure(&mut self, subject: Subject, failed: FailedCall, now: Instant) {
        let own = (0..self.failures.len()).filter(|at| self.failures[*at].0.is(&subject));
        let own = Vec::from_iter(own);
        if own.len() >= FAILURES_SHOWN {
            self.failures.remove(own[0]);
        } else if self.failures.len() == FAILURES_MAX {
            self.failures.pop_front();
        }
        self.failures.push_back((subject, failed, now));
    }

    pub(super) fn add_unexplained(&mut self, subject: Subject, failed: FailedCall, now: Instant) {
        if self.unexplained.len() < UNEXPLAINED_MAX {
            self.unexplained.push_back((subject, failed, now));
        }
    }

    pub(super) fn note_explained(&mut self, subject: &Subject, error: &str, now: Instant) {
        if self.failing.len() < UNEXPLAINED_MAX {
            self.failing.insert(subject.hash_of_failure(error), now);
        }
    }

    pub(super) fn set_reported(&mut self, runner: u128, handlers: Vec<Handler>, now: Instant) {
        self.reported.remove(&runner);
        if !handlers.is_empty() && self.reported.len() < RUNNERS_MAX {
            self.reported.insert(runner, (now, handlers));
        }
    }

    fn handlers(&self, now: Instant) -> impl Iterator<Item = &Handler> {
        let fresh = self
            .reported
            .values()
            .filter(move |(at, _)| now < *at + REPORT_HOLDS);
        fresh.flat_map(|(_, handlers)| handlers)
    }

    pub(super) fn of(&self, subject: &Subject, now: Instant) -> ActorCalls {
        let running = |call: &Call, waits_for: &[String], reported| RunningCall {
            what: call.what.clone(),
            ran_ms: ms_between(call.began, now),
            waits_for: waits_for.to_vec(),
            reported,
        };
        let own = self.running.values().filter(|call| call.subject.is(subject));
        let reported = self.handlers(now).filter(|one| one.call.subject.is(subject));
        let reported = reported.map(|one| running(&one.call, &one.waits_for, Some(one.number)));
        let ended = self.ended.iter().rev();
        let ended = ended.filter(|(call, ..)| call.subject.is(subject) && now < call.began + SHOWN_FOR);
        let failures = self.failures.iter().rev();
        let failures = failures.filter(|(of, _, at)| of.is(subject) && now < *at + SHOWN_FOR);
        ActorCalls {
            running: own
                .map(|call| running(call, &[], None))
                .take(CALLS_SHOWN)
                .chain(reported.take(CALLS_SHOWN))
                .collect(),
            ended: Vec::from_iter(ended.take(CALLS_SHOWN).map(|(call, took, error)| EndedCall {
                what: call.what.clone(),
                ago_ms: ms_between(call.began, now),
                took_us: took.as_micros() as u64,
                error: error.clone(),
            })),
            failures: Vec::from_iter(failures.map(|(_, failed, at)| FailedCall {
                ago_ms: ms_between(*at, now),
                ..failed.clone()
            })),
        }
    }

    /// What runners have lately reported here: the hashes of the failures, and of the actors that have long calls.
    pub(super) fn heard(&self, now: Instant) -> BTreeSet<u128> {
        let running = self.handlers(now).map(|one| one.call.subject.hash_of_actor());
        running.chain(self.failing.keys().copied()).collect()
    }

    /// Forgets old reports. Returns whether [`Log::stuck`] and [`Log::take_unexplained`] need what all nodes have heard.
    pub(super) fn expire(&mut self, now: Instant) -> bool {
        self.reported.retain(|_, (at, _)| now < *at + REPORT_HOLDS);
        self.failing.retain(|_, at| now < *at + EXPLAINS_FOR);
        self.old_calls(now).next().is_some()
            || self
                .unexplained
                .front()
                .is_some_and(|(.., at)| now >= *at + REPORT_WAIT)
    }

    pub(super) fn is_idle(&self) -> bool {
        self.running.is_empty()
            && self.reported.is_empty()
            && self.unexplained.is_empty()
            && self.failing.is_empty()
    }

    fn old_calls(&self, now: Instant) -> impl Iterator<Item = (&u64, &Call)> {
        let old = self
            .running
            .iter()
            .take_while(move |(_, call)| now >= call.began + STUCK_AFTER);
        old.filter(move |(_, call)| call.may_be_stuck(now) && now < call.began + STUCK_UNTIL)
    }

    /// The handlers that were reported here, and the calls that no runner reports, as when its event loop is blocked.
    pub(super) fn stuck(&self, heard: &BTreeSet<u128>, now: Instant) -> Vec<Stuck> {
        let reported = self
            .handlers(now)
            .filter(|one| one.call.may_be_stuck(now) && now >= one.call.began + one.timeout);
        let own = self
            .old_calls(now)
            .map(|(number, call)| call.stuck(*number, &[SILENT_RUNNER.to_owned()]));
        reported
            .map(|one| one.call.stuck(one.number, &one.waits_for))
            .chain(own.filter(|stuck| !heard.contains(&stuck.id.0)))
            .take(STUCK_MAX)
            .collect()
    }

    /// The failed calls whose runner has not reported in time.
    pub(super) fn take_unexplained(
        &mut self,
        heard: &BTreeSet<u128>,
        now: Instant,
    ) -> Vec<(Subject, FailedCall)> {
        let due = self
            .unexplained
            .partition_point(|(.., at)| now >= *at + REPORT_WAIT);
        let due = self
            .unexplained
            .drain(..due)
            .map(|(subject, failed, _)| (subject, failed));
        due.filter(|(subject, failed)| !heard.contains(&subject.hash_of_failure(&failed.error)))
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use clinch_types::Key;

    use super::*;

    fn subject(key: &str) -> Subject {
        Subject {
            namespace: "default".into(),
            name: "stock".into(),
            key: Key::new([key]).unwrap(),
            id: None,
        }
    }

    fn call(key: &str, what: &str, began: Instant) -> Call {
        Call {
            subject: subject(key),
            what: what.to_owned(),
            began,
        }
    }

    #[test]
    fn a_call_is_stuck_once_whether_its_runner_reports_it_or_not() {
        let (mut log, began) = (Log::default(), Instant::now());
        for (key, what) in [("a", "take"), ("b", "take"), ("c", ON_QUEUE_SEND)] {
            log.begin(call(key, what, began));
        }
        assert!(!log.expire(began + STUCK_AFTER / 2));
        let now = began + STUCK_AFTER;
        let handler = |key: &str, timeout| Handler {
            call: call(key, "take", began),
            number: 7,
            waits_for: vec!["a request to bank".to_owned()],
            timeout,
        };
        let handlers = vec![
            handler("a", STUCK_AFTER),
            handler("within its timeout", STUCK_AFTER * 6),
        ];
        log.set_reported(1, handlers, now);
        let stuck = |log: &Log, now| {
            let all = log.stuck(&log.heard(now), now).into_iter();
            Vec::from_iter(all.map(|stuck| format!("{} {}", stuck.call.subject.key, stuck.waits_for)))
        };
        assert!(log.expire(now));
        assert_eq!(
            stuck(&log, now),
            ["a a request to bank", &format!("b {SILENT_RUNNER}")]
        );
        assert_eq!(
            stuck(&log, now + REPORT_HOLDS),
            ["a", "b"].map(|key| format!("{key} {SILENT_RUNNER}"))
        );
    }

    #[test]
    fn a_failed_call_counts_only_if_no_runner_has_explained_it() {
        let (mut log, now) = (Log::default(), Instant::now());
        let other = Subject {
            name: "order".into(),
            ..subject("a")
        };
        log.add_unexplained(subject("a"), FailedCall::default(), now);
        log.add_unexplained(other.clone(), FailedCall::default(), now);
        log.note_explained(&subject("a"), "", now);
        log.note_explained(&other, "actor.action_timed_out", now);
        assert!(log.take_unexplained(&BTreeSet::new(), now).is_empty());
        let left = log.take_unexplained(&log.heard(now), now + REPORT_WAIT);
        assert_eq!(Vec::from_iter(left.iter().map(|(of, _)| &*of.name)), ["order"]);
    }

    #[test]
    fn the_log_has_limits_and_one_actor_cannot_replace_the_failures_of_others() {
        let (mut log, now) = (Log::default(), Instant::now());
        log.add_failure(subject("quiet"), FailedCall::default(), now);
        for _ in 0..2 * ENDED_MAX {
            let number = log.begin(call("loud", "take", now));
            log.end(number, None, now);
            log.add_failure(subject("loud"), FailedCall::default(), now);
        }
        assert_eq!(
            (log.ended.len(), log.failures.len()),
            (ENDED_MAX, FAILURES_SHOWN + 1)
        );
        assert_eq!(log.of(&subject("quiet"), now).failures.len(), 1);
        assert!(log.is_idle() && log.of(&subject("loud"), now + SHOWN_FOR).ended.is_empty());
    }
}
