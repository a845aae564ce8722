//! The keys of steps: each comes from a salt and the path of its step.
//!
//! Invariant: the key of a step never changes. Its salt is committed before its code runs: in a sequence, with the step before it.
//! The head of a run says which rule chooses its salts. Both rules are frozen: a test fixes their keys.
//! Not here: those rules (`inputs`, and `guesses` for runs that began before layout 10), the causes of runs and messages (`context::causes`).

mod guesses;
mod inputs;

use std::sync::Arc;

use clinch_types::{Trailing, WallMs, hash_128, planted};

use self::inputs::Inputs;
use super::records::{Head, INSIDE, Kind, Progress, Record, UNDO, around};
use super::run::{Change, Operation, Scope, State};
use crate::{ActorMeta, Error, Stored, Turn};

/// `false` as CBOR.
const FALSE: u8 = 0xf4;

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

/// How the salts of a run are chosen.
pub(super) enum Rule {
    Inputs(Inputs),
    Guesses,
}

impl Rule {
    pub(super) fn of(name: &str, head: &Head, arguments: &[u8]) -> Self {
        match head.hashes_inputs.0 {
            Some(()) => Self::Inputs(Inputs::new(name, arguments)),
            None => Self::Guesses,
        }
    }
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

    /// As a record has it.
    pub(super) fn stored(self) -> Trailing<(u128, u64)> {
        Trailing(Some((self.value, self.is_cause.into())))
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
    /// Commits the salt of a step that has none, and that of an update if timing could lead to another one.
    pub(super) async fn store_salt(&mut self) {
        if self.record.salt().is_some() {
            return;
        }
        let is_settled = {
            let (state, kind) = (self.run.state(), self.record.kind);
            // No commit comes before that of an update that is first in line.
            let is_next = kind == Kind::Update && state.changes.is_empty();
            if is_next && (self.scope.branches.is_empty() || matches!(state.rule, Rule::Guesses)) {
                return;
            }
            self.record.cause = state.salt_at(&self.path).stored();
            let stored = state.history.get(&self.path);
            stored.is_some_and(|stored| stored.kind == kind && stored.salt().is_some())
                || planted!("step-begins-without-record")
        };
        if !is_settled {
            let change = Change {
                is_salt: true,
                ..self.change()
            };
            self.commit(change).await;
        }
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

    /// Whether it is of a step or update whose first attempt has not ended.
    pub(super) fn only_fixes_key(&self) -> bool {
        matches!(self.kind, Kind::Step | Kind::Undo | Kind::Update)
            && self.progress == Progress::Unfinished
            && self.count == 0
    }
}

/// What a commit must write beside its records, so that it changes no key of a step that an earlier release has begun.
pub(super) struct Pins {
    /// Steps that may have begun without a record.
    steps: Vec<(String, Record)>,
    /// The first position that no operation has.
    unused: u64,
}

impl Pins {
    /// Call it when the records of the commit have their values.
    pub(super) fn add_to(self, puts: &mut Vec<(String, Record)>, began: WallMs) {
        if guesses::place_causes(puts, self.unused) {
            let pinned = self.steps.into_iter();
            puts.extend(pinned.map(|(path, record)| (path, Record { began, ..record })));
        }
    }
}

impl State {
    /// Whether new code need not ask for this record. A step may have had its effect, but earlier releases have left such records behind.
    pub(super) fn may_ignore(&self, record: &Record) -> bool {
        record.only_fixes_key() && (record.kind == Kind::Update || matches!(self.rule, Rule::Guesses))
    }

    /// The record with the salt of the one step that waits for this end of another. Both must be written in the next commit.
    pub(super) fn step_after(
        &mut self,
        path: &str,
        ended: &Record,
        began: WallMs,
    ) -> Option<(String, Record)> {
        let (next, _) = self.held.first_key_value().filter(|_| self.parked.is_none())?;
        let record = self.unrecorded.get(next)?;
        if self.held.len() > 1 || record.kind != Kind::Step || self.is_near_limits() {
            return None;
        }
        if let Rule::Inputs(inputs) = &mut self.rule {
            inputs.foresee(&self.history, path, ended);
        }
        let record = Record {
            began,
            cause: self.salt_at(next).stored(),
            ..record.clone()
        };
        Some((next.clone(), record))
    }

    /// The next commit deletes the records whose paths begin with this.
    pub(super) fn note_cleared(&mut self, prefix: &str) {
        let stays = |path: &str| !path.trim_start_matches(UNDO).starts_with(prefix);
        self.unrecorded.retain(|path, _| stays(path));
        self.calls.retain(|path, _| stays(path));
    }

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
        around(path).rfind(|outer| {
            self.history
                .get(outer)
                .is_some_and(|record| record.kind == Kind::Repeat)
        })
    }

    /// Whether the round of this loop, or else the run, has taken a message with a cause that the operation sees.
    fn sees_message(&self, path: &str, repeat: Option<&str>) -> bool {
        let mut taken = self.history.causes.keys();
        taken.any(|other| is_within(other, repeat) && !self.are_apart(other, path))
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
        if let Some(stored) = self.history.get(path).and_then(Record::salt) {
            return stored;
        }
        if let Some(step) = self.compensated(path) {
            return self.salt_at(step);
        }
        match &self.rule {
            Rule::Inputs(inputs) => inputs.salt(self, path),
            Rule::Guesses => self.guessed_salt(path),
        }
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

    /// The cause that the round of a loop passes on with its `value`: to the next round, or as the result. `inside` begins its paths.
    pub(super) fn carried(
        &self,
        inside: &str,
        repeat: &Record,
        value: &[u8],
        progress: Progress,
    ) -> Trailing<(u128, u64)> {
        match self.rule {
            Rule::Inputs(_) => inputs::carried(&self.history, inside, repeat),
            Rule::Guesses => self.guessed_cause(inside, repeat, value, progress),
        }
    }

    /// Notes the cause of a message in the record of its `receive`. One without data, such as an approval, has none unless it begins a
    /// round: if it is sent again after a restore, the work is still the same.
    pub(super) fn note_message(
        &self,
        turn: &Turn,
        (path, record): (&str, &mut Record),
        message: &Stored,
    ) -> Result<(), Error> {
        let round = self.loop_of(path);
        let is_signal = has_no_data(&message.body) && (round.is_none() || self.sees_message(path, round));
        match (&self.rule, is_signal) {
            (Rule::Inputs(_), true) => {}
            (Rule::Inputs(_), false) => record.cause.0 = message.cause.map(|cause| (cause, 0)),
            (Rule::Guesses, true) => record.take_signal(self.salt_at(path), path, message),
            (Rule::Guesses, false) => record.take_cause(turn, message)?,
        }
        Ok(())
    }

    /// The pins for a commit of these records.
    pub(super) fn pins(&self, puts: &[(String, Record)]) -> Option<Pins> {
        matches!(self.rule, Rule::Guesses).then(|| Pins {
            steps: self.exposed_steps(puts),
            unused: self.next_position,
        })
    }

    /// Adds a commit to the history.
    pub(super) fn apply(&mut self, written: Vec<(String, Record, usize)>, deleted: &[String]) {
        let after_causes = self.next_position + 1;
        for path in deleted {
            if let Rule::Inputs(inputs) = &mut self.rule {
                inputs.note(path, None);
            }
            self.history.remove(path);
        }
        for (path, record, len) in written {
            match &mut self.rule {
                Rule::Inputs(inputs) => inputs.note(&path, Some(&record)),
                Rule::Guesses if record.brought().is_some() => self.next_position = after_causes,
                Rule::Guesses => {}
            }
            if record.progress != Progress::Unfinished {
                self.calls.remove(&path);
            }
            self.unrecorded.remove(&path);
            self.history.insert(path, record, len);
        }
    }
}
