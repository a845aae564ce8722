//! Runs as programs and operators see them.
//!
//! Not here: the stored form (`records`).

use std::ops::Bound;
use std::sync::Arc;

use clinch_types::find::{Run, RunFilter};
use clinch_types::{ActorId, WallMs};
use serde::{Deserialize, Serialize};

use super::deadline::is_deadline;
use super::records::{self, Failure, Head, History, Kind, Phase, Progress, Record};
use super::replay::unknown;
use crate::context::kv::after_prefix;
use crate::stored::StoredKv;
use crate::{ActorType, Any, Ctx, Error, Host, KvEntry, Turn, cbor};

/// Operations that one reply shows, so that it stays within the limit of replies.
const SHOWN_MAX: usize = 400;
/// Runs that one reply shows.
const RUNS_MAX: usize = 40;
/// Bytes of the largest value that is shown.
const VALUE_MAX: usize = 512;

/// How far a run or an operation has come.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub enum FlowStatus {
    /// The run is unfinished, the code of the step runs, or the loop has further rounds.
    Running,
    /// The operation waits for a time, for a message, or for its next attempt.
    Waiting,
    /// The run has failed or was cancelled, and its steps of `on_failure` are unfinished.
    Undoing,
    /// The code cannot continue the run. Nothing runs, and nothing is undone.
    Parked,
    /// It has ended well.
    Done,
    /// It has ended with an error.
    Failed,
    /// The run was cancelled and is undone, or the operation was unfinished at its deadline or at the end of its run.
    Cancelled,
}

/// The latest run of a workflow. Times are Unix milliseconds.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct FlowHistory {
    /// The name of the workflow; `workflow#id` for a run with an id.
    pub name: String,
    /// The version with which the run began.
    pub version: u32,
    /// How far the run has come.
    pub status: FlowStatus,
    /// Why the run is parked.
    pub parked: Option<String>,
    /// Why the run has failed, with the cause of an internal error.
    pub error: Option<String>,
    /// When the run began.
    pub began_ms: u64,
    /// When the run ended.
    pub ended_ms: Option<u64>,
    /// The operations, in the order of their beginning. A loop has those of its current round.
    pub entries: Vec<FlowEntry>,
    /// The number of earlier operations that are left out.
    pub omitted: usize,
}

/// One operation of a run. Times are Unix milliseconds.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct FlowEntry {
    /// Its name, after those of the races and loops around it: `poll/fetch`.
    pub name: String,
    /// The method that asked for it: `step`, `update`, `sleep`, `receive`, `race`, `deadline`, `repeat` or `on_failure`.
    pub kind: String,
    /// How far it has come.
    pub status: FlowStatus,
    /// When it began.
    pub began_ms: u64,
    /// When it ended.
    pub ended_ms: Option<u64>,
    /// The end of its wait, or the time of its next attempt.
    pub until_ms: Option<u64>,
    /// The attempts of a step. One that a crash has interrupted does not count.
    pub attempts: Option<u64>,
    /// The finished rounds of a loop.
    pub rounds: Option<u64>,
    /// The branch that has won a race: 1 or 2.
    pub winner: Option<u64>,
    /// Whether a `receive` has ended without a message.
    pub timed_out: bool,
    /// The result or the message, if it has at most 512 bytes.
    pub value: Option<Any>,
    /// The error of the last attempt that failed, with the cause of an internal error.
    pub error: Option<String>,
}

impl FlowHistory {
    /// The names of the steps that have ended well, those of `on_failure` included, in the order of their beginning.
    pub fn finished_steps(&self) -> impl Iterator<Item = &str> {
        let is_finished_step =
            |entry: &&FlowEntry| entry.attempts.is_some() && entry.status == FlowStatus::Done;
        self.entries
            .iter()
            .filter(is_finished_step)
            .map(|entry| entry.name.as_str())
    }
}

impl<A> Ctx<A> {
    /// The latest run of the workflow with this name on the wire, or of `workflow#id`; `None` if it was never started.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub fn workflow(&self, name: &str) -> Result<Option<FlowHistory>, Error> {
        let head = Head::read(self.turn(), name)?;
        head.map(|head| history(self.turn(), name, &head, usize::MAX))
            .transpose()
    }
}

fn text_of(failure: &Failure) -> String {
    records::shortened(failure.to_error().to_string())
}

/// Why the code of this type does not continue a run.
fn why_parked(actor_type: &dyn ActorType, name: &str, head: &Head) -> Option<String> {
    let is_known = super::Workflow::find(actor_type.workflows(), name).is_some();
    if is_known || head.is_finished() {
        head.parked.clone()
    } else {
        Some(unknown(name))
    }
}

/// Says for each parked run of an actor why it is parked. The actor may be asleep.
pub fn parked_workflows(host: &dyn Host, actor_type: &dyn ActorType, actor: ActorId) -> Vec<String> {
    let start = records::head_key("");
    let end = after_prefix(&start).unwrap_or_default();
    // Callers that wake the actor get the error of an unreadable store.
    let rows = host.kv_scan(
        actor,
        Bound::Included(&start),
        Bound::Excluded(&end),
        usize::MAX / 2,
        false,
    );
    let rows: Vec<KvEntry> = rows
        .into_iter()
        .flatten()
        .map(|(key, value)| KvEntry { key, value })
        .collect();
    let why = |(name, head): (String, Result<Head, Error>)| match head {
        Ok(head) => why_parked(actor_type, &name, &head),
        Err(error) => Some(format!("{name} cannot be replayed: {error}")),
    };
    records::heads(&rows).filter_map(why).take(RUNS_MAX).collect()
}

/// The latest runs with their last operations. Of too many, it takes parked ones first, then unfinished ones.
pub(super) fn latest(turn: &Arc<Turn>, only: Option<&str>) -> Result<Vec<FlowHistory>, Error> {
    let rows = records::rows_at(turn, &records::head_key(only.unwrap_or("")))?;
    let mut heads: Vec<_> = records::heads(&rows)
        .filter(|(name, _)| only.is_none_or(|only| only == name))
        .collect();
    if heads.len() > RUNS_MAX {
        let rank = |head: &Head| {
            (
                head.parked.is_none(),
                head.is_finished(),
                std::cmp::Reverse(head.began),
            )
        };
        heads.sort_by_key(|(_, head)| head.as_ref().ok().map(rank));
        heads.truncate(RUNS_MAX);
    }
    let each = SHOWN_MAX / heads.len().max(1);
    heads
        .into_iter()
        .map(|(name, head)| history(turn, &name, &head?, each))
        .collect()
}

fn history(turn: &Arc<Turn>, name: &str, head: &Head, entries_max: usize) -> Result<FlowHistory, Error> {
    let (stored, running) = (History::read(turn, name)?, turn.life.runs().running(name));
    let recorded = stored
        .iter()
        .filter(|(path, record)| !running.contains_key(*path) && !record.only_fixes_key());
    let mut all: Vec<_> = recorded.chain(&running).collect();
    all.sort_by_key(|(_, record)| record.position);
    let omitted = all.len().saturating_sub(entries_max);
    let expired: Vec<_> = stored
        .iter()
        .filter(|(_, record)| is_deadline(record) && record.error.is_some())
        .map(|(path, record)| (format!("{path}{}", records::INSIDE), record.until))
        .collect();
    let entries = all[omitted..].iter().map(|(path, record)| {
        let dropped = expired
            .iter()
            .rfind(|(inside, _)| path.starts_with(inside))
            .and_then(|(_, at)| *at);
        let is_abandoned = dropped.is_some()
            || head.is_finished()
            || head.phase != Phase::Running && record.kind != Kind::Undo;
        let status = match record.progress {
            Progress::Done => FlowStatus::Done,
            Progress::Failed => FlowStatus::Failed,
            Progress::Unfinished if is_abandoned => FlowStatus::Cancelled,
            Progress::Unfinished
                if running.contains_key(*path) || matches!(record.kind, Kind::Repeat | Kind::Race) =>
            {
                FlowStatus::Running
            }
            Progress::Unfinished => FlowStatus::Waiting,
        };
        FlowEntry {
            ended_ms: record.ended.or(dropped).map(ms),
            ..entry(path, record, status)
        }
    });
    let parked = why_parked(&**turn.life.actor_type(), name, head);
    let (status, failure) = status_of(head, parked.is_some());
    Ok(FlowHistory {
        name: name.to_owned(),
        version: head.version,
        status,
        parked,
        error: failure.map(text_of),
        began_ms: head.began.0,
        ended_ms: head.ended.map(ms),
        entries: entries.collect(),
        omitted,
    })
}

fn status_of(head: &Head, is_parked: bool) -> (FlowStatus, Option<&Failure>) {
    let (status, failure) = match &head.phase {
        Phase::Running => (FlowStatus::Running, None),
        Phase::Undoing(failure) => (FlowStatus::Undoing, Some(failure)),
        Phase::Done(_) => (FlowStatus::Done, None),
        Phase::Failed(failure) if failure.is_cancelled() => (FlowStatus::Cancelled, Some(failure)),
        Phase::Failed(failure) => (FlowStatus::Failed, Some(failure)),
    };
    (if is_parked { FlowStatus::Parked } else { status }, failure)
}

/// The wanted runs of an actor, from its stored entries. `actor_type` is `None` if this program has no code for it.
///
/// # Errors
/// When the head of a run cannot be read.
pub fn stored_runs(
    kv: &dyn StoredKv,
    actor_type: Option<&dyn ActorType>,
    wanted: &RunFilter,
) -> Result<Vec<Run>, Error> {
    let mut runs = Vec::new();
    kv.scan(&records::head_key(""), &mut |rows| {
        for (workflow, head) in records::heads(rows) {
            let head = head?;
            let parked =
                actor_type.map_or_else(|| head.parked.clone(), |code| why_parked(code, &workflow, &head));
            let (status, failure) = status_of(&head, parked.is_some());
            let run = Run {
                workflow,
                status: format!("{status:?}").to_lowercase(),
                error: parked.or_else(|| failure.map(text_of)),
                began_ms: Some(head.began.0),
                ended_ms: head.ended.map(ms),
            };
            runs.extend(wanted.has(&run).then_some(run));
        }
        Ok(())
    })?;
    Ok(runs)
}

fn ms(time: WallMs) -> u64 {
    time.0
}

fn entry(path: &str, record: &Record, status: FlowStatus) -> FlowEntry {
    let count_of = |kinds: &[Kind]| kinds.contains(&record.kind).then_some(record.count);
    let value = record.value.as_deref().filter(|value| value.len() <= VALUE_MAX);
    FlowEntry {
        name: records::shown(path),
        kind: if is_deadline(record) {
            "deadline"
        } else {
            record.kind.name()
        }
        .to_owned(),
        status,
        began_ms: record.began.0,
        ended_ms: record.ended.map(ms),
        until_ms: record.until.map(ms),
        attempts: count_of(&[Kind::Step, Kind::Undo]),
        rounds: count_of(&[Kind::Repeat]),
        winner: count_of(&[Kind::Race]).map(|branch| branch + 1),
        timed_out: record.kind == Kind::Receive && status == FlowStatus::Done && record.value.is_none(),
        value: value.and_then(|value| cbor::value(value).ok()).map(Any),
        error: record.error.as_ref().map(text_of),
    }
}
