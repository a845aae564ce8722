//! Finds what a deploy or a rollback has broken. Pure.
//!
//! The nodes count the errors of all callers, but not the successes of an action. The balancer counts both, but only for HTTP.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::ensure;
use clinch_types::group;

use super::calls::Totals;

/// So many periods in a row, or so many calls, must fail. One or two may do so because of a fault.
const FAILURES_MIN: u64 = 3;
/// Faults seldom cause exceptions, so fewer of those will do.
const EXCEPTIONS_MIN: u64 = 2;
/// The only error of the cluster that is caused by the user's code.
const START_FAILED: &str = "actor_wake_retries_exceeded";

/// The calls of one action over HTTP.
#[derive(Clone, Copy, Default)]
pub(super) struct Outcomes {
    pub(super) calls: u64,
    pub(super) successes: u64,
    pub(super) exceptions: u64,
}

pub(super) type Actions = BTreeMap<String, Outcomes>;

#[derive(Default)]
pub(super) struct Regressions {
    /// The exceptions in periods before the deploy.
    usual: BTreeSet<String>,
    /// For each other one, the periods in a row that have had it.
    new: BTreeMap<String, u64>,
    /// The calls of each version that has ended.
    versions: Vec<Actions>,
}

impl Regressions {
    /// Takes the calls of the first code, of the next one, and of the first one again. Then it fails if an action has stopped working.
    pub(super) fn end_version(&mut self, actions: Actions) -> anyhow::Result<()> {
        self.versions.push(actions);
        let [first, next, back] = &self.versions[..] else {
            return Ok(());
        };
        for (name, _) in first.iter().filter(|(_, first)| first.successes > 0) {
            let [next, back] = [next, back].map(|actions| actions.get(name).copied().unwrap_or_default());
            // An action may refuse for good, as when a shop has sold out.
            ensure!(
                next.successes > 0
                    || next.exceptions < EXCEPTIONS_MIN && (next.calls < FAILURES_MIN || back.successes == 0),
                "the next code does not work after the deploy: all {} calls of {name} have failed",
                next.calls
            );
            ensure!(
                back.successes > 0 || back.exceptions < EXCEPTIONS_MIN,
                "the first code does not work after the roll-back: all {} calls of {name} have failed",
                back.calls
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

    use super::*;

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
        regressions.end_version(Actions::new()).unwrap();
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
            versions.into_iter().all(|(successes, exceptions)| {
                regressions
                    .end_version(
                        [(
                            "buy".into(),
                            Outcomes {
                                calls: 9,
                                successes,
                                exceptions,
                            },
                        )]
                        .into(),
                    )
                    .is_ok()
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
}
