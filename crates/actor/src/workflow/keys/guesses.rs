//! The salts of runs that began before layout 10. A salt comes from the messages that the innermost round has taken before the step.
//! Without any, it comes from the cause of the run, the number of the round, and what the round has read from the state, or has been passed
//! of such a read. So after a restore, a new job can get the key of an old one.
//!
//! Invariant: these runs keep their keys. The commit that takes a message records the positions of the steps that have begun without a
//! stored salt, which hides it from them.

use std::collections::BTreeSet;

use clinch_types::{Trailing, hash_128};

use super::{FALSE, Salt, has_no_data, is_within};
use crate::cbor::{list_items, with_sorted_maps};
use crate::workflow::records::{Kind, Progress, Record};
use crate::workflow::run::State;
use crate::{Error, Stored, Turn};

/// The position of a loop's cause that no message has contributed to. Only the loop's own rounds see it.
const ONLY_INSIDE: u64 = u64::MAX;

impl Salt {
    fn with(self, bytes: &[u8]) -> u128 {
        hash_128(&[&self.value.to_be_bytes(), bytes])
    }

    /// That of the present round of a loop.
    fn of_round(self, repeat: &Record) -> Self {
        match repeat.cause.0 {
            Some((carried, _)) => Self::of_cause(carried),
            None => Self {
                value: self.with(&repeat.count.to_be_bytes()),
                ..self
            },
        }
    }
}

/// Hides the causes of these records from the operations that have begun. Returns whether there is one.
pub(super) fn place_causes(puts: &mut [(String, Record)], unused: u64) -> bool {
    let mut has_cause = false;
    for (_, record) in puts {
        has_cause |= record.place_cause(unused);
    }
    has_cause
}

impl Record {
    /// The cause that this operation has brought into its round, and the first position that sees it.
    pub(in crate::workflow) fn brought(&self) -> Option<(u128, u64)> {
        let by_id = || {
            hash_128(&[
                &self.count.to_be_bytes(),
                self.value.as_deref().unwrap_or_default(),
            ])
        };
        match self.kind {
            // A loop that has failed stays unfinished.
            Kind::Repeat => self.cause.0.filter(|(_, from)| *from != ONLY_INSIDE),
            _ if self.progress != Progress::Done || self.may_have_salt() => None,
            Kind::Receive if self.count > 0 => Some((by_id(), self.position + 1)),
            _ => self.cause.0,
        }
    }

    fn place_cause(&mut self, unused: u64) -> bool {
        if self.may_have_salt() {
            return false;
        }
        let has_one = self.brought().is_some();
        match &mut self.cause.0 {
            Some((_, ONLY_INSIDE)) => {}
            Some((_, from)) => *from = unused + 1,
            None if has_one => self.position = unused,
            None => {}
        }
        has_one
    }

    /// Notes a signal. A rejection leads to other work than an approval, but to the same each time.
    pub(super) fn take_signal(&mut self, salt: Salt, path: &str, message: &Stored) {
        if message.cause.is_some() && message.body[..] == [FALSE] {
            self.cause = Trailing(Some((salt.with(&[&[FALSE], path.as_bytes()].concat()), 0)));
        }
    }

    /// Notes any other message of a `receive`.
    pub(super) fn take_cause(&mut self, turn: &Turn, message: &Stored) -> Result<(), Error> {
        match message.cause {
            Some(cause) => self.cause = Trailing(Some((cause, 0))),
            // Earlier releases ignore the count, and would give the next step another key. Only a restore is worth that.
            None if turn
                .host
                .restored_at(turn.actor.id)?
                .is_some_and(|at| at <= message.pushed) =>
            {
                self.count = message.id.0
            }
            None => {}
        }
        Ok(())
    }
}

impl State {
    /// The sum of the causes that the round of this path has taken before a position, also in inner loops that have not finished.
    fn taken_before(&self, path: &str, position: u64) -> Option<u128> {
        let round = self.loop_of(path);
        let seen = self.history.causes.iter().filter(|(other, (_, from))| {
            *from <= position && is_within(other, round) && !self.are_apart(other, path)
        });
        seen.map(|(_, (cause, _))| *cause).reduce(u128::wrapping_add)
    }

    /// The sum of what the updates and inner loops of a round have returned before a position. A loop may take its jobs from the state.
    fn read_before(&self, path: &str, position: u64) -> Option<u128> {
        let round = Some(self.loop_of(path)?);
        let seen = self.history.iter().filter(|(other, record)| {
            matches!(record.kind, Kind::Update | Kind::Repeat)
                && record.progress == Progress::Done
                && record.position < position
                && is_within(other, round)
                && !self.are_apart(other, path)
        });
        seen.filter_map(|(other, record)| {
            let value = record.value.as_deref().filter(|value| !has_no_data(value))?;
            Some(hash_128(&[other.as_bytes(), &with_sorted_maps(value)]))
        })
        .reduce(u128::wrapping_add)
    }

    /// The salt of an operation that has not stored one.
    pub(super) fn guessed_salt(&self, path: &str) -> Salt {
        let position = self.history.get(path).map_or(u64::MAX, |record| record.position);
        if let Some(taken) = self.taken_before(path, position) {
            return Salt::of_cause(taken);
        }
        let of_round = |repeat| Some(self.salt_at(repeat).of_round(self.history.get(repeat)?));
        let salt = self.loop_of(path).and_then(of_round).unwrap_or(self.salt);
        let read = salt.is_cause.then(|| self.read_before(path, position)).flatten();
        read.map_or(salt, |read| Salt::of_cause(salt.with(&read.to_be_bytes())))
    }

    /// A cause for the list items that a round has read from the state, and passes on in its `value`. They may be the jobs of later rounds.
    /// The rest of the value may contain the time.
    fn passed_items(&self, inside: &str, repeat: &Record, value: &[u8]) -> Option<u128> {
        let updates = self
            .history
            .iter()
            .filter(|(path, record)| record.kind == Kind::Update && path.starts_with(inside));
        let read = Vec::from_iter(
            updates
                .filter_map(|(_, record)| record.value.as_deref())
                .flat_map(list_items),
        );
        if read.is_empty() {
            return None;
        }
        // In the order of the read: the value may keep them in a `HashSet`.
        let kept = BTreeSet::from_iter(list_items(value));
        let passed = read
            .into_iter()
            .filter(|item| !has_no_data(item) && kept.contains(item));
        let passed = Some(Vec::from_iter(passed.flatten())).filter(|bytes| !bytes.is_empty())?;
        let salt = self.salt_at(self.loop_of(inside)?).of_round(repeat);
        salt.is_cause.then(|| salt.with(&passed))
    }

    /// See [`State::carried`].
    pub(super) fn guessed_cause(
        &self,
        inside: &str,
        repeat: &Record,
        value: &[u8],
        progress: Progress,
    ) -> Trailing<(u128, u64)> {
        let is_result = progress == Progress::Done;
        let taken = self.taken_before(inside, u64::MAX);
        let has_message = taken.is_some() || repeat.brought().is_some();
        let from = if has_message { 0 } else { ONLY_INSIDE };
        let cause = taken
            .or_else(|| (!is_result).then(|| self.passed_items(inside, repeat, value))?)
            .or(repeat.cause.0.map(|(cause, _)| cause));
        let result = if is_result { value } else { &[] };
        Trailing(cause.map(|cause| (hash_128(&[&cause.to_be_bytes(), &with_sorted_maps(result)]), from)))
    }

    /// The steps without a record whose keys one of these writes could change.
    pub(super) fn exposed_steps(&self, puts: &[(String, Record)]) -> Vec<(String, Record)> {
        let causes = Vec::from_iter(
            puts.iter()
                .filter(|(_, record)| record.kind == Kind::Update || record.brought().is_some()),
        );
        if causes.is_empty() {
            return Vec::new();
        }
        let is_exposed = |step: &str| {
            causes.iter().any(|(path, _)| !self.are_apart(path, step))
                && puts.iter().all(|(path, _)| path != step)
        };
        let exposed = self.unrecorded.iter().filter(|(path, _)| is_exposed(path));
        exposed
            .map(|(path, record)| (path.clone(), record.clone()))
            .collect()
    }
}
