//! What a run stores: its head, its arguments, and one record for each operation.
//!
//! | key, after `0xFF w` | value |
//! |---|---|
//! | `h` workflow | [`Head`] |
//! | `a` workflow | the arguments, as CBOR |
//! | `r` workflow, 0, path | [`Record`] |
//!
//! For a run with an id, `workflow#id` stands in place of the workflow.
//! Invariant: these bytes never change. A test fixes them.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;

use bincode::{Decode, Encode};
use bytes::Bytes;
use clinch_types::{ActorError, Trailing, WallMs, codec, hash_128};

use super::answers::Answers;
use super::{GROUP, WORKFLOW_KEYS};
use crate::cbor::with_sorted_maps;
use crate::context::kv::after_prefix;
use crate::context::turn::Effect;
use crate::{Error, Kv, KvEntry, Turn};

/// Ends the name of a race, a branch or a loop in the path of an operation inside it. Names have no control characters.
pub(super) const INSIDE: char = '\u{1f}';
/// Begins the path of a step of `on_failure`.
pub(super) const UNDO: char = '\u{1e}';

/// Bytes of an error's message, or of its cause, that are recorded.
const MESSAGE_MAX: usize = 1024;
/// Larger metadata of an error is not recorded.
const METADATA_MAX: usize = 16 << 10;

/// Bytes of the salt of a step. They do not count for the size of a history, so that the runs of earlier releases still fit.
const SALT_BYTES: usize = 19;

/// The latest run of one workflow.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub(super) struct Head {
    /// Comes from what has started the run. The keys of its steps come from this.
    pub(super) run: u64,
    /// Grows with each command that changes the run. A function that has replayed another generation commits nothing.
    pub(super) generation: u32,
    pub(super) version: u32,
    pub(super) began: WallMs,
    pub(super) ended: Option<WallMs>,
    pub(super) phase: Phase,
    /// Why the code that ran last could not continue.
    pub(super) parked: Option<String>,
    /// The keys of its steps do not depend on the id of the actor.
    pub(super) is_cause: Trailing<()>,
    /// Only after that: they are hashes of their inputs. The run began at layout 10 or later.
    pub(super) hashes_inputs: Trailing<()>,
}

#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub(super) enum Phase {
    Running,
    /// The steps of `on_failure` run.
    Undoing(Failure),
    Done(Vec<u8>),
    Failed(Failure),
}

impl Head {
    pub(super) fn is_finished(&self) -> bool {
        matches!(self.phase, Phase::Done(_) | Phase::Failed(_))
    }

    /// A failed run keeps the code and the message of its error.
    pub(super) fn discard(&mut self, name: &str) {
        let message = match &self.phase {
            Phase::Failed(Failure { error, .. }) => format!(
                "{name} was discarded after it had failed with {}.{}: {}",
                error.group, error.code, error.message
            ),
            _ => format!("{name} was ended without undoing its steps"),
        };
        let error = Error::new(GROUP, "discarded", message);
        (self.phase, self.parked) = (Phase::Failed(Failure::of(&error)), None);
    }

    pub(super) fn is_same(&self, other: &Self) -> bool {
        (self.run, self.generation) == (other.run, other.generation)
    }

    pub(super) fn read(turn: &Arc<Turn>, workflow: &str) -> Result<Option<Self>, Error> {
        let bytes = Kv::new(turn).get_bytes(head_key(workflow))?;
        bytes.map(|bytes| decode(&bytes)).transpose()
    }

    pub(super) fn write(&self, turn: &Turn, workflow: &str) -> Result<(), Error> {
        turn.record(Effect::Kv(head_key(workflow), Some(encode(self)?)))
    }
}

/// A recorded error.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub(super) struct Failure {
    error: ActorError,
    /// The cause of an internal error. Operators see it, callers do not.
    cause: Option<String>,
}

impl Failure {
    pub(super) fn of(error: &Error) -> Self {
        let mut view = error.to_actor_error();
        view.message = shortened(view.message);
        (view.group, view.code) = (shortened(view.group), shortened(view.code));
        view.metadata.take_if(|metadata| metadata.len() > METADATA_MAX);
        Self {
            error: view,
            cause: error.internal_cause().map(|cause| shortened(cause.to_string())),
        }
    }

    pub(super) fn cancelled(workflow: &str) -> Self {
        Self::of(&Error::new(
            GROUP,
            "cancelled",
            format!("{workflow} was cancelled"),
        ))
    }

    pub(super) fn is_cancelled(&self) -> bool {
        self.error.is(GROUP, "cancelled")
    }

    pub(super) fn is_discarded(&self) -> bool {
        self.error.is(GROUP, "discarded")
    }

    /// The hash of all that the function can learn from it.
    pub(super) fn hash(&self) -> u128 {
        let metadata = self.error.metadata.as_deref().unwrap_or_default();
        hash_128(&[
            self.error.group.as_bytes(),
            self.error.code.as_bytes(),
            self.error.message.as_bytes(),
            &with_sorted_maps(metadata),
            self.cause.as_deref().unwrap_or_default().as_bytes(),
        ])
    }

    pub(super) fn to_error(&self) -> Error {
        match &self.cause {
            Some(cause) => Error::internal(cause.clone()),
            None => self.error.clone().into(),
        }
    }
}

pub(super) fn shortened(mut text: String) -> String {
    let end = (0..=MESSAGE_MAX).rfind(|end| text.is_char_boundary(*end));
    text.truncate(end.unwrap_or(0));
    text
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub(super) enum Kind {
    Step,
    Update,
    Sleep,
    Receive,
    Race,
    Repeat,
    Undo,
}

impl Kind {
    /// The method of `Flow`.
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Step => "step",
            Self::Update => "update",
            Self::Sleep => "sleep",
            Self::Receive => "receive",
            Self::Race => "race",
            Self::Repeat => "repeat",
            Self::Undo => "on_failure",
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub(super) enum Progress {
    /// A wait, the pause before the next attempt of a step, a loop that has further rounds, or a race whose loser is being undone.
    Unfinished,
    Done,
    Failed,
}

/// One operation.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub(super) struct Record {
    /// Orders the operations of a run by their beginning.
    pub(super) position: u64,
    pub(super) kind: Kind,
    pub(super) progress: Progress,
    pub(super) began: WallMs,
    pub(super) ended: Option<WallMs>,
    /// The end of the wait or pause.
    pub(super) until: Option<WallMs>,
    /// The attempts of a step, the finished rounds of a loop, the winning branch of a race, or 1 for the sleep of a deadline.
    /// Before layout 8, the id of a message that a restored actor has received.
    pub(super) count: u64,
    /// The version of the code with which the current round of a loop began, or the attempts of a step that do not count: those that the
    /// engine has delayed, and those before its run was continued.
    pub(super) version: u32,
    /// The result, the message, or the value of a loop, as CBOR. A `receive` that has timed out has none.
    pub(super) value: Option<Vec<u8>>,
    /// The error of the last attempt that failed.
    pub(super) error: Option<Failure>,
    /// The cause of the message that it has taken, or that its last round has passed on, and the first position that sees it.
    /// For a step, or an update that is still to run: its salt, and 1 if that is a cause.
    pub(super) cause: Trailing<(u128, u64)>,
    /// Only after a salt, and from layout 10: the calls of a step that has not succeeded.
    pub(super) answers: Trailing<Box<Answers>>,
}

/// The records of one run by their paths, and their size.
#[derive(Default, Clone)]
pub(super) struct History {
    records: BTreeMap<String, (Record, usize)>,
    bytes: usize,
    /// [`Record::brought`] of each record that has it.
    pub(super) causes: BTreeMap<String, (u128, u64)>,
}

impl History {
    pub(super) fn read(turn: &Arc<Turn>, workflow: &str) -> Result<Self, Error> {
        let rows = rows_at(turn, &record_key(workflow, ""))?;
        Self::of(workflow, &rows)
    }

    /// The records of this workflow among the rows.
    pub(super) fn of(workflow: &str, rows: &[KvEntry]) -> Result<Self, Error> {
        let (prefix, mut history) = (record_key(workflow, ""), Self::default());
        for row in rows {
            if let Some(path) = row.key.strip_prefix(&prefix[..]) {
                let path = String::from_utf8(path.to_vec()).map_err(Error::internal)?;
                history.insert(path, decode(&row.value)?, row.value.len());
            }
        }
        Ok(history)
    }

    pub(super) fn get(&self, path: &str) -> Option<&Record> {
        self.records.get(path).map(|(record, _)| record)
    }

    /// The branch that has won a race.
    pub(super) fn winner(&self, race: &str) -> Option<u64> {
        let record = self.get(race)?;
        (record.kind == Kind::Race).then_some(record.count)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (&String, &Record)> {
        self.records.iter().map(|(path, (record, _))| (path, record))
    }

    /// The paths that begin with `prefix`, and those of the steps of `on_failure` there.
    pub(super) fn paths_from<'a>(&'a self, prefix: &str) -> impl Iterator<Item = &'a String> {
        [prefix.to_owned(), format!("{UNDO}{prefix}")]
            .into_iter()
            .flat_map(|prefix| {
                let from = self.records.range(prefix.clone()..);
                from.map(|(path, _)| path)
                    .take_while(move |path| path.starts_with(&prefix))
            })
    }

    pub(super) fn insert(&mut self, path: String, record: Record, encoded_len: usize) {
        let size = path.len() + encoded_len.saturating_sub(record.salt().map_or(0, |_| SALT_BYTES));
        self.bytes += size;
        self.causes
            .extend(record.brought().map(|cause| (path.clone(), cause)));
        if let Some((_, before)) = self.records.insert(path, (record, size)) {
            self.bytes -= before;
        }
    }

    pub(super) fn remove(&mut self, path: &str) {
        if let Some((_, size)) = self.records.remove(path) {
            self.bytes -= size;
            self.causes.remove(path);
        }
    }

    pub(super) fn len(&self) -> usize {
        self.records.len()
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }
}

/// A path as people read it.
pub(super) fn shown(path: &str) -> String {
    path.trim_start_matches(UNDO).replace(INSIDE, "/")
}

/// The paths of the operations around this one.
pub(super) fn around(path: &str) -> impl DoubleEndedIterator<Item = &str> {
    let path = path.trim_start_matches(UNDO);
    path.match_indices(INSIDE).map(|(end, _)| &path[..end])
}

pub(super) fn head_key(workflow: &str) -> Vec<u8> {
    [&WORKFLOW_KEYS[..], b"h", workflow.as_bytes()].concat()
}

pub(super) fn arguments_key(workflow: &str) -> Vec<u8> {
    [&WORKFLOW_KEYS[..], b"a", workflow.as_bytes()].concat()
}

pub(super) fn record_key(workflow: &str, path: &str) -> Vec<u8> {
    [
        &WORKFLOW_KEYS[..],
        b"r",
        workflow.as_bytes(),
        &[0],
        path.as_bytes(),
    ]
    .concat()
}

/// The heads among the rows, with the names of their workflows.
pub(super) fn heads(rows: &[KvEntry]) -> impl Iterator<Item = (String, Result<Head, Error>)> {
    let prefix = head_key("");
    rows.iter().filter_map(move |row| {
        let name = String::from_utf8_lossy(row.key.strip_prefix(&prefix[..])?);
        Some((name.into_owned(), decode(&row.value)))
    })
}

/// All rows with this prefix. The limits of a run bound their number.
pub(super) fn rows_at(turn: &Arc<Turn>, prefix: &[u8]) -> Result<Vec<KvEntry>, Error> {
    let end = after_prefix(prefix);
    let end = end.as_deref().map_or(Bound::Unbounded, Bound::Excluded);
    Kv::new(turn).scan(Bound::Included(prefix), end, usize::MAX / 2, false)
}

pub(super) fn encode<T: Encode>(value: &T) -> Result<Bytes, Error> {
    codec::encode(value).map(Bytes::from).map_err(Error::internal)
}

pub(super) fn decode<T: Decode<()>>(bytes: &[u8]) -> Result<T, Error> {
    codec::decode(bytes)
        .map_err(|error| Error::internal(format!("a record of a workflow cannot be read: {error}")))
}
