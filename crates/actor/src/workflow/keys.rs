//! The keys of steps. A key comes from the messages that the innermost round has taken before the step. Without any, it comes from the
//! cause of the run, the number of the round, and what the round has read from the state, or has been passed of such a read.
//!
//! Invariant: the key of a step never changes. Its salt is committed before its code runs, unless the history alone decides it.
//! The commit that takes a message records the positions of such steps, which hides it from them.
//! The rules here choose the salt so that a step which a restore repeats chooses the same one. They are frozen: a test fixes the keys.
//! Not here: the causes of runs and messages (`context::causes`).

use std::collections::BTreeSet;
use std::sync::Arc;

use clinch_types::{Trailing, hash_128};

use super::records::{Head, INSIDE, Kind, Progress, Record, UNDO};
use super::run::{Change, Operation, Scope, State};
use crate::cbor::{list_items, with_sorted_maps};
use crate::{ActorMeta, Error, Stored, Turn};

/// `false` as CBOR.
const FALSE: u8 = 0xf4;

/// The position of a loop's cause that no message has contributed to. Only the loop's own rounds see it.
const ONLY_INSIDE: u64 = u64::MAX;

/// Whether a value is `false`, `true`, `null` or `undefined`.
fn has_no_data(value: &[u8]) -> bool {
    matches!(value, [FALSE..=0xf7])
}

/// Whether a path is inside a loop, at any depth. `None` is the whole run.
fn is_within(path: &str, repeat: Option<&str>) -> bool {
    repeat.is_none_or(|repeat| {
        path.strip_prefix(repeat)
            .is_some_and(|rest| rest.starts_with(INSIDE))
    })
}

/// Tells the keys of steps from those of other work.
#[derive(Clone, Copy)]
pub(super) struct Salt {
    value: u128,
    /// Without a stored cause, keys are those of the releases before layout 8.
    pub(super) is_cause: bool,
}

impl Salt {
    pub(super) fn of_run(head: &Head) -> Self {
        Self {
            value: head.run.into(),
            is_cause: head.is_cause.0.is_some(),
        }
    }

    fn of_cause(value: u128) -> Self {
        Self {
            value,
            is_cause: true,
        }
    }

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

    pub(super) fn key(self, actor: &ActorMeta, path: &str) -> u128 {
        let salt = self.value.to_be_bytes();
        match self.is_cause {
            true => actor.key_for(hash_128(&[&salt, path.as_bytes()])),
            false => hash_128(&[actor.id.as_bytes(), &salt, path.as_bytes()]),
        }
    }
}

/// The joins and races around an operation: a number for each, and the branch.
pub(super) type Branches = Vec<(u64, usize)>;

impl Operation {
    /// Whether it is a step in a plain sequence, whose salt comes only from the run or from committed messages.
    fn has_settled_salt(&self) -> bool {
        let state = self.run.state();
        (self.record.kind, self.record.count) == (Kind::Step, 0)
            && self.scope.branches.is_empty()
            && !state.has_operations()
            && !state.sees_open_loop(&self.path, self.record.position)
            && (state.loop_of(&self.path).is_none()
                || state.taken_before(&self.path, self.record.position).is_some())
    }

    /// Commits the salt of a step or update that has none, if timing or changed code could lead to another one.
    pub(super) async fn store_salt(&mut self) {
        if self.record.salt().is_some() || self.has_settled_salt() {
            return;
        }
        let salt = self.run.state().salt_at(&self.path);
        self.record.cause = Trailing(Some((salt.value, salt.is_cause.into())));
        let change = Change {
            is_salt: true,
            ..self.change()
        };
        self.commit(change).await;
    }
}

impl Record {
    fn may_have_salt(&self) -> bool {
        matches!(self.kind, Kind::Step | Kind::Undo) || self.only_fixes_key()
    }

    /// The stored salt of a step, or of an update that is still to run.
    pub(super) fn salt(&self) -> Option<Salt> {
        let (value, is_cause) = self.cause.0.filter(|_| self.may_have_salt())?;
        let is_cause = is_cause != 0;
        Some(Salt { value, is_cause })
    }

    /// Whether it is of a step or update whose first attempt has not ended. New code need not ask for it.
    pub(super) fn only_fixes_key(&self) -> bool {
        matches!(self.kind, Kind::Step | Kind::Undo | Kind::Update)
            && self.progress == Progress::Unfinished
            && self.count == 0
    }

    /// The cause that this operation has brought into its round, and the first position that sees it.
    pub(super) fn brought(&self) -> Option<(u128, u64)> {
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

    /// Hides its cause from the operations that have begun. Returns whether it has one.
    pub(super) fn place_cause(&mut self, unused: u64) -> bool {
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
    /// The scopes for the branches of a join or a race.
    pub(super) fn branches_of(&mut self, outer: Arc<Scope>) -> impl Fn(usize) -> Scope + use<> {
        self.joins += 1;
        let join = self.joins;
        move |branch| {
            let mut scope = Scope::clone(&outer);
            scope.branches.push((join, branch));
            scope
        }
    }

    /// Whether two operations are in different branches, so that their order is a matter of timing.
    fn are_apart(&self, one: &str, other: &str) -> bool {
        let (Some(one), Some(other)) = (self.branches.get(one), self.branches.get(other)) else {
            return false;
        };
        one.iter()
            .zip(other)
            .any(|(one, other)| one.0 == other.0 && one.1 != other.1)
    }

    /// The path of the innermost loop around an operation.
    fn loop_of<'a>(&self, path: &'a str) -> Option<&'a str> {
        let path = path.trim_start_matches(UNDO);
        let mut around = path.rmatch_indices(INSIDE).map(|(end, _)| &path[..end]);
        around.find(|outer| {
            self.history
                .get(outer)
                .is_some_and(|record| record.kind == Kind::Repeat)
        })
    }

    /// The causes that the round of this path has taken before a position, also in inner loops that have not finished.
    fn causes_before(&self, path: &str, position: u64) -> impl Iterator<Item = (&str, u128)> {
        let round = self.loop_of(path);
        let seen = self.history.causes.iter().filter(move |(other, (_, from))| {
            *from <= position && is_within(other, round) && !self.are_apart(other, path)
        });
        seen.map(|(other, (cause, _))| (other.as_str(), *cause))
    }

    /// The sum of these causes.
    fn taken_before(&self, path: &str, position: u64) -> Option<u128> {
        self.causes_before(path, position)
            .map(|(_, cause)| cause)
            .reduce(u128::wrapping_add)
    }

    /// Whether one of these causes is of an inner loop whose next round could replace it.
    fn sees_open_loop(&self, path: &str, position: u64) -> bool {
        let round = self.loop_of(path);
        self.causes_before(path, position).any(|(other, _)| {
            let around = std::iter::successors(Some(other), |inner| self.loop_of(inner));
            around
                .take_while(|outer| Some(*outer) != round)
                .last()
                .is_some_and(|outermost| {
                    let record = self.history.get(outermost);
                    record.is_some_and(|record| record.progress == Progress::Unfinished)
                        && !self.failed_loops.contains(outermost)
                })
        })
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

    /// A step begins. The compensations just before it belong to it, also those outside its join or race, but not outside its round.
    pub(super) fn note_compensated(&mut self, scope: &Scope, step: &str) {
        let round = self.loop_of(step);
        for undo in &mut self.undos {
            if undo.step.is_none()
                && is_within(&undo.scope.prefix, round)
                && scope.prefix.starts_with(&undo.scope.prefix)
                && scope.branches.starts_with(&undo.scope.branches)
            {
                undo.step = Some(step.to_owned());
            }
        }
    }

    /// The step that this path compensates. It has its salt, so that later messages do not give one refund two keys.
    fn compensated(&self, path: &str) -> Option<&str> {
        let path = path.strip_prefix(UNDO)?;
        let undo = self
            .undos
            .iter()
            .find(|undo| path.strip_prefix(&undo.scope.prefix) == Some(&undo.name))?;
        undo.step
            .as_deref()
            .filter(|step| self.history.get(step).is_some())
    }

    /// The salt of an operation. Not during the replay, which may not know the branches of all records yet.
    pub(super) fn salt_at(&self, path: &str) -> Salt {
        let record = self.history.get(path);
        if let Some(stored) = record.and_then(Record::salt) {
            return stored;
        }
        if let Some(step) = self.compensated(path) {
            return self.salt_at(step);
        }
        let position = record.map_or(u64::MAX, |record| record.position);
        if let Some(taken) = self.taken_before(path, position) {
            return Salt::of_cause(taken);
        }
        let of_round = |repeat| Some(self.salt_at(repeat).of_round(self.history.get(repeat)?));
        let salt = self.loop_of(path).and_then(of_round).unwrap_or(self.salt);
        let read = salt.is_cause.then(|| self.read_before(path, position)).flatten();
        read.map_or(salt, |read| Salt::of_cause(salt.with(&read.to_be_bytes())))
    }

    /// The keys of the steps that these writes end.
    pub(super) fn keys_of_ended_steps(&self, actor: &ActorMeta, puts: &[(String, Record)]) -> Vec<u128> {
        let ended = puts.iter().filter(|(_, record)| {
            matches!(record.kind, Kind::Step | Kind::Undo) && record.progress != Progress::Unfinished
        });
        ended
            .map(|(path, _)| self.salt_at(path).key(actor, path))
            .collect()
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

    /// The cause that the round of a loop passes on with its `value`: to the next round, or as the result. `inside` begins its paths.
    pub(super) fn carried(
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

    /// Whether a message carries no data, such as an approval. If it is sent again after a restore, the work is still the same.
    pub(super) fn is_signal(&self, path: &str, body: &[u8]) -> bool {
        let begins_round = self.loop_of(path).is_some() && self.taken_before(path, u64::MAX).is_none();
        has_no_data(body) && !begins_round
    }

    /// The steps without a record whose keys one of these writes could change. Forgets those that the commit clears.
    pub(super) fn exposed_steps(
        &mut self,
        puts: &[(String, Record)],
        clears: &[String],
    ) -> Vec<(String, Record)> {
        for prefix in clears {
            self.failed_loops.retain(|path| !path.starts_with(prefix));
            self.unrecorded
                .retain(|path, _| !path.trim_start_matches(UNDO).starts_with(prefix));
        }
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
