//! The salt of a step as a hash of its inputs: the arguments of its run, and each result, error, message and loop value that it can see.
//!
//! Invariant: a workflow is deterministic, so steps with equal keys have equal inputs, also across a restore.
//! The numbers of the run and of its rounds tell equal work apart. The cause of a message takes the place of those within which it was
//! taken, because a restore may repeat the message in another round.

use std::cell::OnceCell;
use std::collections::{BTreeMap, BTreeSet};

use clinch_types::{Trailing, hash_128, planted};

use super::Salt;
use crate::cbor::with_sorted_maps;
use crate::workflow::records::{Failure, History, Kind, Progress, Record, around};
use crate::workflow::run::State;

/// The inputs of one run.
pub(in crate::workflow) struct Inputs {
    /// The hash of its name and arguments.
    start: u128,
    /// Only a run that gets to a new step needs it.
    index: OnceCell<Index>,
}

/// What the history gives to the function.
#[derive(Default)]
struct Index {
    /// The hash of each record that has an input.
    hashes: BTreeMap<String, u128>,
    /// Their sum, so that a step in a sequence costs the same after any number of others.
    sum: u128,
    open_loops: BTreeSet<String>,
}

impl Index {
    fn of(history: &History) -> Self {
        let mut index = Self::default();
        history
            .iter()
            .for_each(|(path, record)| index.note(path, Some(record)));
        index
    }

    fn note(&mut self, path: &str, record: Option<&Record>) {
        self.sum = self.sum.wrapping_sub(self.hashes.remove(path).unwrap_or(0));
        self.open_loops.remove(path);
        let Some(record) = record else { return };
        if let Some(hash) = input_of(path, record) {
            self.hashes.insert(path.to_owned(), hash);
            self.sum = self.sum.wrapping_add(hash);
        }
        if (record.kind, record.progress) == (Kind::Repeat, Progress::Unfinished) {
            self.open_loops.insert(path.to_owned());
        }
    }
}

/// The hash of all that the function learns from a record. Times and failed attempts are hidden from it.
fn input_of(path: &str, record: &Record) -> Option<u128> {
    let hash = |tag: &[u8], what: &[u8], cause: Option<(u128, u64)>| {
        let cause = cause.map_or(0, |(cause, _)| cause).to_be_bytes();
        Some(hash_128(&[path.as_bytes(), tag, what, &cause]))
    };
    let value = || with_sorted_maps(record.value.as_deref().unwrap_or_default());
    match (record.kind, record.progress) {
        (Kind::Undo, _) | (Kind::Step | Kind::Update | Kind::Receive, Progress::Unfinished) => None,
        (Kind::Update, _) if planted!("key-ignores-updates") => None,
        // Only a deadline has an error.
        (Kind::Sleep, _) => record.error.as_ref().and_then(|_| hash(b"late", &[], None)),
        (Kind::Race, _) => hash(b"winner", &record.count.to_be_bytes(), None),
        (_, Progress::Failed) => {
            let error = record.error.as_ref().map_or(0, Failure::hash);
            hash(b"error", &error.to_be_bytes(), None)
        }
        (Kind::Repeat, Progress::Unfinished) => hash(b"round", &value(), None),
        (Kind::Step, Progress::Done) => hash(b"value", &value(), None),
        (Kind::Update | Kind::Receive | Kind::Repeat, Progress::Done) => {
            hash(b"value", &value(), record.cause.0)
        }
    }
}

impl Inputs {
    pub(super) fn new(name: &str, arguments: &[u8]) -> Self {
        Self {
            start: hash_128(&[name.as_bytes(), &with_sorted_maps(arguments)]),
            index: OnceCell::new(),
        }
    }

    /// A record is written or deleted.
    pub(super) fn note(&mut self, path: &str, record: Option<&Record>) {
        if let Some(index) = self.index.get_mut() {
            index.note(path, record);
        }
    }

    /// The next commit writes this record of a step.
    pub(super) fn foresee(&mut self, history: &History, path: &str, record: &Record) {
        self.index.get_or_init(|| Index::of(history));
        self.note(path, Some(record));
    }

    /// The salt of an operation that begins now. It sees nothing of the other branches of a join or race around it.
    pub(super) fn salt(&self, state: &State, path: &str) -> Salt {
        let index = self.index.get_or_init(|| Index::of(&state.history));
        let is_seen = |other: &str| !state.are_apart(other, path);
        let mut sum = match state.branches.contains_key(path) {
            true => (index.hashes.iter().filter(|(other, _)| is_seen(other)))
                .fold(0, |sum, (_, hash)| hash.wrapping_add(sum)),
            false => index.sum,
        };
        // A race or deadline tells its end only to what follows it.
        for outer in around(path).filter(|outer| !index.open_loops.contains(*outer)) {
            sum = sum.wrapping_sub(index.hashes.get(outer).copied().unwrap_or(0));
        }
        for repeat in &index.open_loops {
            if let Some(record) = state.history.get(repeat)
                && is_seen(repeat)
                && !state.sees_message(path, Some(repeat))
            {
                let round = record.cause.0.map_or(record.count.into(), |(cause, _)| cause);
                sum = sum.wrapping_add(hash_128(&[repeat.as_bytes(), &round.to_be_bytes()]));
            }
        }
        let run = match state.sees_message(path, None) {
            true => 0,
            false => state.salt.value,
        };
        Salt::of_cause(hash_128(&[
            &run.to_be_bytes(),
            &self.start.to_be_bytes(),
            &sum.to_be_bytes(),
        ]))
    }
}

/// What stands for the number of the next round, once a loop has taken a message: it counts the rounds since the last one that has.
pub(super) fn carried(history: &History, inside: &str, repeat: &Record) -> Trailing<(u128, u64)> {
    let taken = history.causes.iter().filter(|(path, _)| path.starts_with(inside));
    let taken = taken.map(|(_, (cause, _))| *cause).reduce(u128::wrapping_add);
    let cause = taken.or(repeat.cause.0.map(|(cause, _)| cause));
    Trailing(cause.map(|cause| (hash_128(&[&cause.to_be_bytes()]), 0)))
}
