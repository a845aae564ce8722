//! A broken law, with the smallest history that shows it.
//!
//! Invariant: a history is made smaller only by forgetting results. A forgotten call may have had any outcome, so a correct history
//! stays correct.

use std::collections::BTreeSet;
use std::fmt;

use crate::checkers::{Law, Violation};
use crate::history::{Operation, Outcome};

/// The laws that no history shows.
pub(super) const RECOVERS: &str = "the cluster serves again after each fault (G11)";
pub(super) const FORWARD: &str = "each command of the operator succeeds in the end (G10)";
pub(super) const STAYS: &str = "a node ends only for a reason (G10)";
pub(super) const INTACT: &str = "damage on one node changes no answer (G1)";
pub(super) const EQUAL: &str = "the replicas are equal at rest (G1)";
pub(super) const NOT_EARLY: &str = "one wrong clock fires no schedule (G7)";
pub(super) const REPORTS: &str = "a node with a problem reports it, and owns no shard (G10)";
pub(super) const TRUTH: &str = "probes, status and advice are true (G10)";
pub(super) const DATA_WINS: &str = "data win against empty disks (G1)";

/// Maximum number of checks for making one history smaller.
const CHECKS_MAX: usize = 60;

/// A broken law. As an error, it ends a round.
#[derive(Debug, Clone)]
pub(super) struct Finding {
    pub(super) law: &'static str,
    pub(super) text: String,
    /// The calls whose results break the law, whatever the results of all others were.
    pub(super) history: Vec<Operation>,
}

impl Finding {
    pub(super) fn new(law: &'static str, text: String) -> Self {
        let history = Vec::new();
        Self { law, text, history }
    }
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "broken: {}: {}", self.law, self.text)
    }
}

impl std::error::Error for Finding {}

/// Whether a law holds only for a history that ends with reads of a cluster at rest.
pub(super) fn needs_the_end(law: Law) -> bool {
    matches!(
        law,
        Law::FinalRead | Law::Arrived | Law::Schedules | Law::Payments
    )
}

/// One finding for each broken law. `check` is the checker that has found the violations.
pub(super) fn smallest(
    operations: &[Operation],
    violations: &[Violation],
    check: impl Fn(&[Operation]) -> Vec<Violation>,
) -> Vec<Finding> {
    let mut laws = BTreeSet::new();
    let firsts = violations.iter().filter(|violation| laws.insert(violation.law));
    firsts
        .map(|violation| shrink(operations, violation, &check))
        .collect()
}

fn shrink(
    all: &[Operation],
    violation: &Violation,
    check: impl Fn(&[Operation]) -> Vec<Violation>,
) -> Finding {
    // Payments are between accounts. All other laws are about one actor.
    let is_about =
        |o: &&Operation| o.key == violation.key || o.key.starts_with('b') && violation.key.starts_with('b');
    let about: Vec<&Operation> = all.iter().filter(is_about).collect();
    let broken_by = |kept: &[usize]| {
        let found = check(&forgetting(&about, &kept.iter().copied().collect()));
        found.into_iter().find(|found| found.law == violation.law)
    };
    let (mut kept, mut text) = match broken_by(&violation.operations) {
        Some(found) => (violation.operations.clone(), found.text),
        None => (about.iter().map(|o| o.id).collect(), violation.text.clone()),
    };
    let (mut size, mut at) = (kept.len().div_ceil(2), 0);
    for _ in 0..CHECKS_MAX {
        if at >= kept.len() {
            (size, at) = (size / 2, 0);
        }
        if size == 0 {
            break;
        }
        let fewer = [&kept[..at], &kept[kept.len().min(at + size)..]].concat();
        match broken_by(&fewer) {
            Some(found) => (kept, text) = (fewer, found.text),
            None => at += size,
        }
    }
    Finding {
        law: violation.law.name(),
        text: format!("actor {}: {text}", violation.key),
        history: about
            .into_iter()
            .filter(|o| kept.contains(&o.id))
            .cloned()
            .collect(),
    }
}

/// The history in which only these calls have their results. Other reads are left out, and other writes have an unknown outcome.
fn forgetting(operations: &[&Operation], kept: &BTreeSet<usize>) -> Vec<Operation> {
    let forget = |operation: &&Operation| {
        let mut operation = Operation::clone(operation);
        if !kept.contains(&operation.id) {
            (operation.outcome, operation.return_ns, operation.meta) = (Outcome::Unknown, None, None);
            operation.list.clear();
        }
        (operation.op.writes() || kept.contains(&operation.id)).then_some(operation)
    };
    operations.iter().filter_map(forget).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checkers;
    use crate::history::{Answer, Meta, Op, Recorder};

    #[test]
    fn a_lost_write_is_shown_by_two_calls() {
        let time = std::sync::atomic::AtomicU64::new(0);
        let recorder = Recorder::on_clock(move || time.fetch_add(1, std::sync::atomic::Ordering::Relaxed));
        let call = |op, value, version| {
            let (incarnation, epoch) = ("a".to_owned(), 1);
            let meta = Meta {
                incarnation,
                epoch,
                version,
            };
            recorder.complete(recorder.invoke("c", "k", op), Answer::ok(value, meta));
        };
        for turn in 1..=8 {
            call(Op::Increment(1 << turn), (2 << turn) - 2, turn + 1);
        }
        call(Op::Read, 6, 3);
        let operations = recorder.operations();
        let check = |history: &[Operation]| checkers::check(history).violations;
        let findings = smallest(&operations, &check(&operations), check);
        assert!(findings.len() >= 2, "{findings:?}");
        for finding in findings {
            let ops: Vec<Op> = finding.history.iter().map(|o| o.op).collect();
            assert!(matches!(ops[..], [Op::Increment(_), Op::Read]), "{finding:?}");
        }
    }
}
