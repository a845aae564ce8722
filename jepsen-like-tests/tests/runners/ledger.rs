//! What callers and runners have seen, and whether a correct cluster could have shown it.

use std::collections::{BTreeMap, BTreeSet};

/// How a call has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Outcome {
    Count(u64),
    /// The cluster says that nothing was done.
    Refused,
    Unknown,
}

#[derive(Default)]
pub(crate) struct Ledger {
    pub(crate) broken: Vec<String>,
    /// Whether answered increments may be lost if they were not saved, as after crashes of plain runners.
    pub(crate) may_lose_unsaved: bool,
    /// By key: the increments in commits that the cluster has answered.
    pub(crate) saved: BTreeMap<String, BTreeSet<usize>>,
    /// The increments that plain runners have run.
    pub(crate) begun: BTreeSet<usize>,
    /// By the number of the call: its key, its action, the highest count that was answered before it began, and its outcome.
    calls: Vec<(String, &'static str, u64, Outcome)>,
    /// The calls that have not ended. That includes those whose node has lost power.
    pub(crate) open_calls: usize,
    highest: BTreeMap<String, u64>,
    /// By key: the increments in the state that its runner has read last.
    pub(crate) applied: BTreeMap<String, BTreeSet<usize>>,
    /// The keys whose alarm has rung.
    pub(crate) rung: BTreeSet<String>,
    /// The generations that run: key of the actor, key of the runner, id and generation.
    pub(crate) running: BTreeSet<(String, String, String, u32)>,
}

impl Ledger {
    /// Returns the number of the call.
    pub(crate) fn begin(&mut self, key: &str, action: &'static str) -> usize {
        let before = self.highest.get(key).copied().unwrap_or_default();
        self.calls
            .push((key.to_owned(), action, before, Outcome::Unknown));
        self.open_calls += 1;
        self.calls.len() - 1
    }

    pub(crate) fn end(&mut self, call: usize, outcome: Outcome) {
        let (key, action, before, ended) = &mut self.calls[call];
        *ended = outcome;
        self.open_calls -= 1;
        let Outcome::Count(count) = outcome else { return };
        if count < *before + u64::from(*action == "increment") && !self.may_lose_unsaved {
            self.broken.push(format!(
                "stale: {action} of {key} gives {count} after an answer with {before}"
            ));
        }
        let highest = self.highest.entry(key.clone()).or_default();
        *highest = count.max(*highest);
    }

    pub(crate) fn answered(&self, wanted: &str) -> usize {
        let is_answered = |call: &&(_, &str, _, _)| call.1 == wanted && matches!(call.3, Outcome::Count(_));
        self.calls.iter().filter(is_answered).count()
    }

    /// The work that the cluster still must begin without a caller, as broken laws.
    pub(crate) fn work_without_callers(&self, daemon: &str) -> Vec<String> {
        let mut left = Vec::new();
        for (key, action, _, outcome) in &self.calls {
            if *action == "remind" && matches!(outcome, Outcome::Count(_)) && !self.rung.contains(key) {
                left.push(format!("silent: the alarm of {key} has not rung"));
            }
        }
        if !self.running.iter().any(|(key, ..)| key == daemon) {
            left.push("down: the actor that never sleeps does not run".into());
        }
        left
    }

    /// For the states after the last reads.
    pub(crate) fn check_increments(&mut self) {
        let mut counts = BTreeSet::new();
        let increments = self
            .calls
            .iter()
            .enumerate()
            .filter(|(_, call)| call.1 == "increment");
        for (number, (key, _, _, outcome)) in increments {
            let is_applied = self.applied[key].contains(&number);
            match outcome {
                Outcome::Count(_) if self.may_lose_unsaved => {}
                Outcome::Count(count) if !is_applied || !counts.insert((key, count)) => {
                    self.broken.push(format!("lost: increment {number} of {key}"));
                }
                Outcome::Refused if is_applied => self
                    .broken
                    .push(format!("done: refused increment {number} of {key}")),
                _ => {}
            }
        }
    }
}
