//! Continues a failed run: opens its failed operations again, and keeps all other records with their results and keys.
//!
//! Invariant: a failure that a later operation has followed stays recorded. Replays decide that, because a `join` records nothing.
//! The changed records are those of a run that waits for its next attempt, so earlier releases continue it, too.
//! Not here: the command that writes them, and new runs (`control`).

use std::collections::BTreeSet;
use std::sync::Arc;

use clinch_types::WallMs;
use serde::Serialize;

use super::Workflow;
use super::answers::CALLS_KEPT;
use super::deadline::is_deadline;
use super::records::{self, Head, History, Kind, Progress, Record, around, shown};
use super::replay::{Execution, Output};
use super::run::Run;
use crate::{Error, Kv, Turn};

/// Records that are replayed in the search for the operations to open: 48 replays of the longest run. The newest are tried first, and
/// any that the search does not reach stay failed.
const REPLAYED_MAX: usize = 480_000;
/// Names in each list of a [`Plan`].
const NAMES_MAX: usize = 100;

const UNDONE: &str = "its steps of `on_failure` have run";
const FOLLOWED: &str =
    "it has ended with an error of its own, or other operations have followed its failed step";

const TOO_MANY: &str = "it has too many failures to find out whether other operations have followed them all";

/// Why a run does not continue.
pub(super) struct Obstacle {
    pub(super) why: String,
    /// Whether the search has ended early. The run may be one that could continue, so only an explicit order starts a new one.
    pub(super) is_undecided: bool,
}

impl From<String> for Obstacle {
    fn from(why: String) -> Self {
        Self {
            why,
            is_undecided: false,
        }
    }
}

/// What a retry of a failed run would do.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Plan {
    began_ms: u64,
    /// Why the run cannot continue.
    why_new_run: Option<String>,
    is_undecided: bool,
    /// The failed operations at which it continues.
    failed: Vec<String>,
    /// Whether a step that it continues with has begun so long ago that its calls of actors take effect again. From layout 10 it has
    /// their answers, or parks the run.
    may_repeat_calls: bool,
    /// The steps, updates and finished rounds that a new run repeats, and the number of those that are not named.
    repeated: Vec<String>,
    omitted: usize,
    /// The messages that it has taken, and that a new run does not get.
    messages: usize,
}

/// A run that has failed, or was cancelled or discarded.
pub(super) struct FailedRun<'a> {
    workflow: &'a Workflow,
    head: &'a Head,
    history: History,
    arguments: Vec<u8>,
    now: WallMs,
    has_newest_layout: bool,
}

fn has_expired(record: &Record) -> bool {
    is_deadline(record) && record.progress == Progress::Failed
}

impl<'a> FailedRun<'a> {
    pub(super) fn read(turn: &Arc<Turn>, workflow: &'a Workflow, head: &'a Head) -> Result<Self, Error> {
        let arguments = Kv::new(turn).get_bytes(records::arguments_key(&workflow.run))?;
        Ok(Self {
            workflow,
            head,
            history: History::read(turn, &workflow.run)?,
            arguments: arguments.unwrap_or_default().into(),
            now: turn.now,
            has_newest_layout: turn.host.has_newest_layout(),
        })
    }

    /// The records with which the run continues, or why it cannot.
    pub(super) fn changes(&self) -> Result<Vec<(String, Record)>, Obstacle> {
        self.last_failures().map(|paths| self.opened(&paths))
    }

    pub(super) fn plan(&self) -> Plan {
        let mut recorded = Vec::from_iter(self.history.iter());
        recorded.sort_by_key(|(_, record)| record.position);
        let mut repeated = recorded.iter().filter_map(|(path, record)| match record.kind {
            Kind::Step | Kind::Update => Some(shown(path)),
            Kind::Repeat if record.count > 0 => {
                Some(format!("{} (finished rounds: {})", shown(path), record.count))
            }
            _ => None,
        });
        let is_message = |record: &Record| record.kind == Kind::Receive && record.value.is_some();
        let opened = self.last_failures();
        let failed = opened.iter().flatten().take(NAMES_MAX);
        let runs_again = |path: &str, record: &Record| {
            record.progress == Progress::Unfinished || opened.iter().flatten().any(|open| *open == path)
        };
        let may_repeat_calls = recorded.iter().any(|(path, record)| {
            record.kind == Kind::Step
                && record.began.after(CALLS_KEPT) <= self.now
                && runs_again(path, record)
        });
        Plan {
            may_repeat_calls: may_repeat_calls && !self.has_newest_layout,
            began_ms: self.head.began.0,
            failed: failed.map(|path| shown(path)).collect(),
            is_undecided: opened.as_ref().is_err_and(|obstacle| obstacle.is_undecided),
            why_new_run: opened.err().map(|obstacle| obstacle.why),
            repeated: repeated.by_ref().take(NAMES_MAX).collect(),
            omitted: repeated.count(),
            messages: recorded.iter().filter(|(_, record)| is_message(record)).count(),
        }
    }

    fn is_in_expired_deadline(&self, path: &str) -> bool {
        around(path).any(|outer| self.history.get(outer).is_some_and(has_expired))
    }

    /// The failed operations that nothing has followed, in their order.
    fn last_failures(&self) -> Result<Vec<&str>, Obstacle> {
        // Also within a deadline: another branch of a `join` may depend on what was undone.
        if self.history.iter().any(|(_, record)| record.kind == Kind::Undo) {
            return Err(UNDONE.to_owned().into());
        }
        let (output, has_undos) = self.replay(&[])?;
        // Before layout 8, a step of `on_failure` has no record while it runs.
        if has_undos && self.head.is_cause.0.is_none() {
            return Err("its steps of `on_failure` may have begun".to_owned().into());
        }
        if !matches!(output, Some(Err(_))) {
            // It was stopped from outside, or this code goes on after the failure.
            return Ok(Vec::new());
        }
        let mut failed = Vec::from_iter(self.history.iter().filter(|(path, record)| {
            record.progress == Progress::Failed && !self.is_in_expired_deadline(path)
        }));
        failed.sort_by_key(|(_, record)| record.position);
        let failed = Vec::from_iter(failed.into_iter().map(|(path, _)| path.as_str()));
        let (mut groups, mut open) = (vec![&failed[..]], Vec::new());
        for _ in 0..REPLAYED_MAX / self.history.len().max(1) {
            let Some(group) = groups.pop() else { break };
            let tried = [group, &open].concat();
            if matches!(self.replay(&tried), Ok((None, _))) {
                open = tried;
            } else if group.len() > 1 {
                groups.extend(group.chunks(group.len().div_ceil(2)));
            }
        }
        match open.is_empty() {
            false => Ok(open),
            true => Err(Obstacle {
                why: if groups.is_empty() { FOLLOWED } else { TOO_MANY }.to_owned(),
                is_undecided: !groups.is_empty(),
            }),
        }
    }

    /// The records that change if these operations are opened. Each deadline that then runs gets its whole time again.
    fn opened(&self, paths: &[&str]) -> Vec<(String, Record)> {
        let open = BTreeSet::from_iter(paths.iter().flat_map(|path| around(path).chain([*path])));
        let changed = self.history.iter().filter_map(|(path, record)| {
            let is_open = open.contains(path.as_str());
            let was_running = record.progress == Progress::Unfinished && record.error.is_none();
            let mut record = match record.kind {
                Kind::Sleep if is_deadline(record) && (is_open || was_running) => {
                    let time = record.until?.0.saturating_sub(record.began.0);
                    Record {
                        began: self.now,
                        until: Some(WallMs(self.now.0.saturating_add(time))),
                        error: None,
                        ..record.clone()
                    }
                }
                // The attempts keep their numbers, which are in the keys of some calls. Those so far no longer count.
                Kind::Step if is_open => Record {
                    version: record.count.try_into().unwrap_or(u32::MAX),
                    ..record.clone()
                },
                Kind::Update if is_open => record.clone(),
                _ => return None,
            };
            (record.progress, record.ended) = (Progress::Unfinished, None);
            Some((path.clone(), record))
        });
        changed.collect()
    }

    /// Replays the run with these operations open. Returns its output if it ends, and whether it has declared steps of `on_failure`.
    fn replay(&self, open: &[&str]) -> Result<(Option<Output>, bool), String> {
        let mut history = self.history.clone();
        for (path, record) in self.opened(open) {
            history.insert(path, record, 0);
        }
        let mut execution = Execution::new(Run::new(self.workflow, self.head, &self.arguments, history));
        let output = execution.replay(self.workflow, self.head, &self.arguments)?;
        let has_undos = !execution.run.state().undos.is_empty();
        Ok((output, has_undos))
    }
}
