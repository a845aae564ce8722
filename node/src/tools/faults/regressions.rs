//! Finds what a deploy or a rollback has broken. Pure.
//!
//! The nodes count the errors of all callers, but not the successes of an action. The balancer counts both, also for routes, but only for HTTP.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::ensure;
use clinch_types::group;

use super::calls::Totals;
use super::requests::ByName;

/// So many periods in a row, or so many calls, must fail. One or two may do so because of a fault.
const FAILURES_MIN: u64 = 3;
/// Faults seldom cause exceptions, so fewer of those will do.
const EXCEPTIONS_MIN: u64 = 2;
/// The only error of the cluster that is caused by the user's code.
const START_FAILED: &str = "actor_wake_retries_exceeded";

#[derive(Default)]
pub(super) struct Regressions {
    /// The exceptions in periods before the deploy.
    usual: BTreeSet<String>,
    /// For each other one, the periods in a row that have had it.
    new: BTreeMap<String, u64>,
    /// The requests of each version that has ended.
    pub(super) versions: Vec<ByName>,
}

impl Regressions {
    /// Whether an action or a route of the first code has only failed with the present one, but so far perhaps because of faults.
    pub(super) fn has_doubts(&self, present: &ByName) -> bool {
        let worked = |name: &String| {
            let first = self.versions.first().and_then(|first| first.get(name));
            first.is_some_and(|first| first.succeeded > 0)
        };
        present.iter().any(|(name, now)| {
            worked(name) && now.succeeded == 0 && now.sent >= EXCEPTIONS_MIN && now.calm < FAILURES_MIN
        })
    }

    /// Takes the requests of the first code, of the next one, and of the first one again. Then it fails if an action or a route has
    /// stopped working.
    pub(super) fn end_version(&mut self, requests: ByName) -> anyhow::Result<()> {
        self.versions.push(requests);
        let [first, next, back] = &self.versions[..] else {
            return Ok(());
        };
        for (name, _) in first.iter().filter(|(_, first)| first.succeeded > 0) {
            let [next, back] = [next, back].map(|requests| requests.get(name).copied().unwrap_or_default());
            // An action may refuse for good, as when a shop has sold out.
            ensure!(
                next.succeeded > 0
                    || next.exceptions < EXCEPTIONS_MIN && (next.calm < FAILURES_MIN || back.succeeded == 0),
                "the next code does not work after the deploy: all {} calls of {name} have failed",
                next.sent
            );
            ensure!(
                back.succeeded > 0 || back.exceptions < EXCEPTIONS_MIN,
                "the first code does not work after the roll-back: all {} calls of {name} have failed",
                back.sent
            );
        }
        Ok(())
    }

    /// Takes a period without faults. Returns whether it is free of new exceptions, and fails if one of them lasts.
    pub(super) fn period(&mut self, before: &Totals, after: &Totals) -> anyhow::Result<bool> {
        let failures = after.failures.iter().filter(|(kind, failure)| {
            (![group::USER, group::GUARD].contains(&&*failure.group) || failure.code == START_FAILED)
                && failure.count > before.failures.get(*kind).map_or(0, |old| old.count)
        });
        let earlier = std::mem::take(&mut self.new);
        for (kind, _) in failures {
            if self.versions.is_empty() {
                self.usual.insert(kind.clone());
            } else if !self.usual.contains(kind) {
                let periods = earlier.get(kind).unwrap_or(&0) + 1;
                ensure!(
                    periods < FAILURES_MIN,
                    "calls keep failing without a fault, which they did not before the deploy ({kind})"
                );
                self.new.insert(kind.clone(), periods);
            }
        }
        Ok(self.new.is_empty())
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::super::requests::Outcomes;
    use super::*;

    /// Nine requests of one route.
    fn nine(succeeded: u64, calm: u64, exceptions: u64) -> ByName {
        let outcomes = Outcomes {
            sent: 9,
            succeeded,
            calm,
            exceptions,
        };
        [("POST /buy".into(), outcomes)].into()
    }

    #[test]
    fn only_exceptions_that_are_new_and_last_fail_a_version() {
        let mut regressions = Regressions::default();
        let period = |regressions: &mut Regressions, group: &str| {
            let mut totals = Totals::default();
            totals.add(&from_value(json!({ "failures": [{ "group": group, "count": 1 }] })).unwrap());
            regressions
                .period(&Totals::default(), &totals)
                .map_or(2, |is_clean| u8::from(!is_clean))
        };
        period(&mut regressions, "old");
        regressions.end_version(ByName::new()).unwrap();
        let groups = ["new", "new", "old", "user", "new", "new", "new"];
        assert_eq!(
            groups.map(|group| period(&mut regressions, group)),
            [1, 1, 0, 0, 1, 1, 2]
        );
    }

    #[test]
    fn action_that_stops_working_fails_its_version_unless_it_refuses_for_good() {
        let passes = |versions: [(u64, u64); 3]| {
            let mut regressions = Regressions::default();
            versions.into_iter().all(|(succeeded, exceptions)| {
                regressions.end_version(nine(succeeded, 9, exceptions)).is_ok()
            })
        };
        let (works, refuses, throws) = ((5, 4), (0, 0), (0, 9));
        assert_eq!(
            [[works; 3], [throws; 3], [works, refuses, refuses]].map(passes),
            [true; 3]
        );
        assert_eq!(
            [
                [works, refuses, works],
                [works, throws, refuses],
                [works, works, throws]
            ]
            .map(passes),
            [false; 3]
        );
    }

    #[test]
    fn route_that_has_failed_only_during_faults_is_in_doubt_and_fails_no_version() {
        let mut regressions = Regressions::default();
        let (works, struck, refuses) = (nine(9, 9, 0), nine(0, 0, 0), nine(0, 3, 0));
        assert!(!regressions.has_doubts(&struck));
        regressions.end_version(works.clone()).unwrap();
        assert_eq!(
            [&works, &struck, &refuses].map(|present| regressions.has_doubts(present)),
            [false, true, false]
        );
        regressions.end_version(struck).unwrap();
        regressions.end_version(works).unwrap();
    }
}
