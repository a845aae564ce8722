//! Checks whether a correct system could have returned the results in a history.
//!
//! Counters have three independent checkers, which check each key separately. [`witness`] follows the versions in the
//! responses, in linear time. [`bounds`] uses only the values. [`wgl`] searches for an order of the operations that
//! explains the values, with a limit on its steps.

pub mod bounds;
pub mod laws;
#[cfg(test)]
mod samples;
mod subset;
pub mod wgl;
pub mod witness;
#[cfg(test)]
mod witness_tests;

use std::collections::BTreeMap;
use std::fmt;

use crate::history::{Op, Operation, Outcome};

/// A law that was broken.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Law {
    /// Every response has its shard, epoch and version.
    Placed,
    /// A key has only one actor, unless that is destroyed.
    OneLife,
    /// A version is written once, and has one value.
    OneValue,
    /// An operation sees all writes that were acknowledged before it began.
    RealTime,
    /// Epochs never decrease, neither with versions nor with time.
    Epochs,
    /// Each value is the sum of requested increments, each of them counted once.
    Sums,
    /// Every key is read at the end, so that a lost write is detected.
    FinalRead,
    /// The final value is at least the sum of the acknowledged increments, and at most that plus the unknown ones.
    Bounds,
    /// A register has the value that was written last.
    Register,
    /// Every appended value is in the list once, in one order for all readers.
    Lists,
    /// The effects of a turn are visible together or not at all.
    Atomic,
    /// A schedule fires once, and not before it is due.
    Schedules,
    /// A destroyed actor stays destroyed.
    Gone,
    /// The effect of an operation that was reported as failed is never visible.
    Honest,
    /// Payments arrive once and in order.
    Payments,
    /// One order of all operations explains the reads of several lists.
    Cycles,
    /// Queue messages are acknowledged once, and are not delivered again afterwards.
    Queues,
    /// Repeated schedules fire each tick once, on their grid.
    Ticks,
    /// Events arrive in commit order, and only for committed turns.
    Events,
    /// A connection receives all events in order, each before the response of its action.
    Connections,
    /// Hooks of connections take effect once each.
    Visits,
    /// A call from one actor to another takes effect once.
    Buys,
    /// Every accepted message, payment and schedule has taken effect by the end.
    Arrived,
    /// Some order of the operations explains the values alone.
    Explained,
}

impl Law {
    /// The name of the law, with its guarantee and its invariant in the report.
    pub fn name(self) -> &'static str {
        match self {
            Self::Placed => "R1 every reply is placed",
            Self::OneLife => "A9 one life (G9)",
            Self::OneValue => "A5 a version is written once (G2, G5)",
            Self::RealTime => "A4 linearizable (G3)",
            Self::Epochs => "A2 stale owner fenced (G2)",
            Self::Sums => "A5 every effect once (G1, G5)",
            Self::FinalRead => "A3 read at the end",
            Self::Bounds => "A3 no lost ack (G1)",
            Self::Register => "A4 registers (G3)",
            Self::Lists => "A11 lists (G1, G5)",
            Self::Atomic => "A6 atomic turns (G4)",
            Self::Schedules => "A7 schedules (G7)",
            Self::Gone => "A9 gone is gone (G9)",
            Self::Honest => "A14 honest errors (G4, G10)",
            Self::Payments => "A11 payments (G4, G5)",
            Self::Cycles => "A11 no cycles (G3, G5)",
            Self::Queues => "A5 queues (G5)",
            Self::Ticks => "A7 repeated schedules (G7)",
            Self::Events => "A8 events (G6, G8)",
            Self::Connections => "A8 connections (G6, G8)",
            Self::Visits => "A5 visits (G4, G5)",
            Self::Buys => "A11 calls that wait (G4, G5)",
            Self::Arrived => "A3 nothing accepted is lost (G1, G5, G7)",
            Self::Explained => "A4 linearizable by values alone (G3)",
        }
    }
}

/// One violation of a law.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Violation {
    /// The law.
    pub law: Law,
    /// The key of the actor.
    pub key: String,
    /// Ids of the operations that show the violation.
    pub operations: Vec<usize>,
    /// A description of the violation.
    pub text: String,
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{:?} broken at key {:?}, operations {:?}: {}",
            self.law, self.key, self.operations, self.text
        )
    }
}

/// The result of the check of a history.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Verdict {
    /// Number of operations with a result, all of which are checked.
    pub acknowledged: usize,
    /// Number of operations that certainly had no effect.
    pub failed: usize,
    /// Number of operations with an unknown outcome.
    pub unknown: usize,
    /// Number of increments with an unknown outcome whose effect is visible.
    pub surfaced: usize,
    /// Number of gaps with too many candidates: only the count of these increments is checked.
    pub unresolved: usize,
    /// Number of operations that [`wgl`] has checked, too.
    pub cross_checked: usize,
    /// Number of keys for which [`wgl`] has reached its limit.
    pub undecided: usize,
    /// The violations found.
    pub violations: Vec<Violation>,
}

impl fmt::Display for Verdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{} acknowledged, {} failed, {} unknown ({} of them took effect, {} gaps unresolved), {} violations",
            self.acknowledged,
            self.failed,
            self.unknown,
            self.surfaced,
            self.unresolved,
            self.violations.len()
        )
    }
}

/// Runs all checkers: [`witness`], [`bounds`] and [`wgl`] for counters, [`laws`] for the other workloads.
pub fn check(operations: &[Operation]) -> Verdict {
    check_recovered(operations, 0)
}

/// As [`check`], for a history with so many quorum recoveries. Each may skip versions, but must lose nothing.
pub fn check_recovered(operations: &[Operation], recoveries: usize) -> Verdict {
    let is_counter = |o: &Operation| matches!(o.op, Op::Increment(_) | Op::Read);
    let (counters, others): (Vec<Operation>, Vec<Operation>) =
        operations.iter().cloned().partition(is_counter);
    let mut verdict = witness::check_recovered(&counters, recoveries);
    verdict.violations.extend(bounds::check(&counters));
    for operation in &others {
        match operation.outcome {
            Outcome::Ok(_) => verdict.acknowledged += 1,
            Outcome::Fail => verdict.failed += 1,
            Outcome::Unknown => verdict.unknown += 1,
        }
    }
    verdict.violations.extend(laws::check(&others));
    let opinion = wgl::check(operations);
    verdict.cross_checked = opinion.decided;
    verdict.undecided = opinion.undecided;
    verdict.violations.extend(opinion.violations);
    verdict
}

fn by_key(operations: &[Operation]) -> BTreeMap<&str, Vec<&Operation>> {
    let mut keys: BTreeMap<&str, Vec<&Operation>> = BTreeMap::new();
    for operation in operations {
        keys.entry(&operation.key).or_default().push(operation);
    }
    keys
}

fn amount(operation: &Operation) -> Option<i64> {
    match operation.op {
        Op::Increment(by) => Some(by),
        _ => None,
    }
}

fn value(operation: &Operation) -> Option<i64> {
    match operation.outcome {
        Outcome::Ok(value) => Some(value),
        Outcome::Fail | Outcome::Unknown => None,
    }
}
