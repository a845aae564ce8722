//! The commands that start and change runs, and the actions through which handles and schedules send them.
//!
//! Invariant: an unfinished run has exactly one schedule. The turn that writes its head also sets or removes that schedule.
//! Not here: the typed side of the commands (`handle`), what a run does (`driver`).

use std::sync::Arc;
use std::time::Duration;

use clinch_types::{Trailing, WallMs};
use serde::{Deserialize, Serialize};

use super::answers::Answers;
use super::operations::bounded;
use super::records::{self, Failure, Head, History, Kind, Phase, Progress};
use super::resume::FailedRun;
use super::runs::nudge;
use super::{GROUP, Workflow, ids, view};
use crate::context::start_keys::OF_KEYED_START;
use crate::context::turn::Effect;
use crate::define::args;
use crate::{Any, Args, Error, Kv, Origin, ScheduleEntry, ScheduleId, ScheduleOp, Turn, cbor};

/// The `&mut self` action that takes the name of a workflow and a [`Command`].
pub(crate) const COMMAND: &str = "$workflow";
/// The action without `self` that waits a moment for the result of a run.
pub(crate) const RESULT: &str = "$workflowResult";
/// The `&self` action that shows runs.
pub(crate) const RUNS: &str = "$workflowRuns";

/// The delay of a run's schedule while its steps run. A new owner continues the run without waiting for it.
pub(super) const BUSY_AHEAD: Duration = Duration::from_secs(60);
/// The delay of a parked run's schedule. It can be long: a deploy brings a new owner, which tries the run at once.
pub(super) const PARKED_AHEAD: Duration = Duration::from_secs(3600);
/// How long one call waits for a result. A longer call would count as slow, and be held back during each split, drain or stop.
const RESULT_WAIT: Duration = Duration::from_millis(400);

/// A run's number begins as the hash of its cause, and grows by 1 for each new run of that cause. So many numbers belong to one cause.
const RUNS_OF_CAUSE: u64 = 1 << 20;
/// A little less than the time for which an idempotency key is remembered.
const KEY_KEPT: Duration = Duration::from_secs(23 * 3600);

/// What is asked of a workflow.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) enum Command {
    /// Begins a run with these arguments, which are CBOR in a byte string. A further argument `true` lets it use an id again.
    Start(Any),
    Cancel,
    /// After a failure, begins a new run.
    Retry,
    /// As `Retry`, but a failed run continues.
    Resume,
    /// Says what `Retry` and `Resume` would do with a failed run.
    Plan,
    Discard,
    /// The schedule is due.
    Wake,
}

pub(super) fn schedule_id(workflow: &str) -> ScheduleId {
    ScheduleId(clinch_types::hash_128(&[b"workflow", workflow.as_bytes()]))
}

/// Sets the time of the run's schedule.
pub(super) fn plan(turn: &Turn, workflow: &str, due: WallMs) -> Result<(), Error> {
    let args = args::encode(&(workflow, Command::Wake))?;
    let entry = ScheduleEntry::once(schedule_id(workflow), due, COMMAND.to_owned(), args.into());
    turn.record(Effect::Schedule(ScheduleOp::Put(entry)))
}

/// Sets the schedule of the run with this head, and returns when it is due. Removes it if the run has finished.
fn plan_for(turn: &Turn, workflow: &str, head: &Head) -> Result<Option<WallMs>, Error> {
    if head.is_finished() {
        turn.record(Effect::Schedule(ScheduleOp::Cancel(schedule_id(workflow))))?;
        return Ok(None);
    }
    let due = turn.now.after(if head.parked.is_some() {
        PARKED_AHEAD
    } else {
        BUSY_AHEAD
    });
    plan(turn, workflow, due).map(|()| Some(due))
}

/// Writes a head and its schedule. Returns when the schedule is due.
pub(super) fn store(turn: &Turn, workflow: &str, mut head: Head) -> Result<Option<WallMs>, Error> {
    head.ended = head.is_finished().then_some(turn.now);
    head.write(turn, workflow)?;
    plan_for(turn, workflow, &head)
}

fn find(turn: &Turn, name: &str) -> Result<Workflow, Error> {
    let actor_type = turn.life.actor_type();
    let found = Workflow::find(actor_type.workflows(), name);
    found.ok_or_else(|| {
        let message = format!("actor type {} has no workflow {name:?}", actor_type.name());
        Error::new(GROUP, "not_found", message)
    })
}

/// Whether the previous run has this cause, as its first run or as a later one.
fn has_cause_of(before: &Head, cause: u64) -> bool {
    before.run.wrapping_sub(cause) < RUNS_OF_CAUSE
}

/// Whether this start reuses the idempotency key of the previous run after that key has expired.
fn has_expired(turn: &Turn, before: &Head) -> bool {
    turn.origin == Origin::Call
        && (turn.request_id() == turn.request || turn.request_id().seq == OF_KEYED_START)
        && before.began.after(KEY_KEPT) <= turn.now
}

/// The number of a new run. A start with the cause of the previous run gets the same number, and so the same keys. It gets the next
/// number if that run has failed, or its idempotency key has expired.
fn number_of_run(turn: &Turn, cause: u64, before: Option<&Head>) -> u64 {
    let Some(before) = before.filter(|before| has_cause_of(before, cause)) else {
        return cause;
    };
    let is_new = has_expired(turn, before) || matches!(before.phase, Phase::Failed(_));
    before.run.wrapping_add(is_new.into())
}

/// Begins a run with the commit of this exclusive turn, and deletes the records of the previous run. Returns the new run's number.
/// A finished run that has an id is replaced only if `is_again` is set.
pub(super) fn start(turn: &Arc<Turn>, name: &str, arguments: Vec<u8>, is_again: bool) -> Result<u64, Error> {
    let workflow = find(turn, name)?;
    let arguments = bounded(|| format!("the list of arguments of {name}"), arguments)?;
    let before = Head::read(turn, name)?;
    if before.as_ref().is_some_and(|head| !head.is_finished()) {
        let message = format!(
            "{name} has an unfinished run, and an actor has one at a time: await its result, cancel it, or give the new run another id"
        );
        return Err(Error::new(GROUP, "already_running", message));
    }
    let cause = turn.cause_of(&[b"run", name.as_bytes()], &arguments);
    // Before the newest layout, a start may come from a program of the last release, which has no `.again()`.
    if let Some(before) = &before
        && workflow.id().is_some()
        && !is_again
        && turn.host.has_newest_layout()
    {
        if has_cause_of(before, cause as u64) && !has_expired(turn, before) {
            return Ok(before.run);
        }
        let message = format!(
            "{name} has already run, and an id is used once: await its result, give the new run another id, or start it with `.again()`"
        );
        return Err(Error::new(GROUP, "already_finished", message));
    }
    let run = number_of_run(turn, cause as u64, before.as_ref());
    let repeated = before.as_ref().filter(|before| before.run == run);
    let generation = repeated.map_or(0, |before| before.generation.wrapping_add(1));
    // A schedule from before layout 8 has no stored cause. It may already have started this run at layout 7, before a restore.
    let is_cause = !turn.fires_without_cause();
    let hashes_inputs = is_cause
        && repeated.map_or_else(
            || turn.host.has_newest_layout(),
            |before| before.hashes_inputs.0.is_some(),
        );
    let mut effects = vec![Effect::Kv(records::arguments_key(name), Some(arguments.into()))];
    let replaced = match before {
        Some(_) => Some(name.to_owned()),
        None => ids::admit(turn, &workflow)?.inspect(|ended| {
            effects.extend(
                [records::head_key(ended), records::arguments_key(ended)].map(|key| Effect::Kv(key, None)),
            );
        }),
    };
    if let Some(replaced) = replaced {
        let old = records::rows_at(turn, &records::record_key(&replaced, ""))?;
        effects.extend(old.into_iter().map(|row| Effect::Kv(row.key, None)));
    }
    turn.record_all(effects)?;

    let head = Head {
        run,
        generation,
        version: workflow.version,
        began: turn.now,
        ended: None,
        phase: Phase::Running,
        parked: None,
        is_cause: Trailing(is_cause.then_some(())),
        hashes_inputs: Trailing(hashes_inputs.then_some(())),
    };
    store(turn, name, head)?;
    turn.spawn(nudge(&turn.life, workflow));
    Ok(run)
}

/// Ends the pauses between the attempts of steps, and lets a step make the call that has parked it. Returns whether there was any.
fn release_steps(turn: &Arc<Turn>, name: &str) -> Result<bool, Error> {
    let mut has_any = false;
    for (path, record) in History::read(turn, name)?.iter() {
        if !matches!(record.kind, Kind::Step | Kind::Undo) || record.progress != Progress::Unfinished {
            continue;
        }
        let mut record = record.clone();
        let has_paused = record.until.take_if(|until| *until > turn.now).is_some();
        if record
            .answers
            .0
            .as_deref_mut()
            .is_some_and(Answers::accept_repeats)
            || has_paused
        {
            turn.record(Effect::Kv(
                records::record_key(name, path),
                Some(records::encode(&record)?),
            ))?;
            has_any = true;
        }
    }
    Ok(has_any)
}

/// Opens the failed operations of a run again.
fn reopen(turn: &Arc<Turn>, workflow: &Workflow, head: &Head) -> Result<(), Error> {
    let name = &*workflow.run;
    let changes = FailedRun::read(turn, workflow, head)?
        .changes()
        .map_err(|obstacle| {
            let (code, remedy) = match obstacle.is_undecided {
                true => ("too_many_failures", "Ask for a new run"),
                false => ("cannot_resume", "Only a new run is possible"),
            };
            let message = format!(
                "{name} cannot continue: {}. {remedy}, which repeats all steps",
                obstacle.why
            );
            Error::new(GROUP, code, message)
        })?;
    changes.into_iter().try_for_each(|(path, record)| {
        turn.record(Effect::Kv(
            records::record_key(name, &path),
            Some(records::encode(&record)?),
        ))
    })
}

/// Executes `Plan`. The reply is null unless the run has failed.
fn plan_of_retry(turn: &Arc<Turn>, name: &str) -> Result<Vec<u8>, Error> {
    let plan = match Head::read(turn, name)? {
        Some(head) if matches!(head.phase, Phase::Failed(_)) => {
            Some(FailedRun::read(turn, &find(turn, name)?, &head)?.plan())
        }
        _ => None,
    };
    cbor::to_vec(&plan)
}

/// Executes a command other than `Start` and `Plan`. Returns whether it has changed anything.
fn change(turn: &Arc<Turn>, name: &str, command: &Command) -> Result<bool, Error> {
    // A run whose workflow this code lacks can still be cancelled or discarded, and keeps its schedule.
    let workflow = find(turn, name);
    let Some(mut head) = Head::read(turn, name)? else {
        return workflow.map(|_| false);
    };
    match (command, &head.phase) {
        (Command::Resume, Phase::Failed(_)) if !clinch_types::planted!("resume-starts-anew") => {
            reopen(turn, &find(turn, name)?, &head)?;
            head.phase = Phase::Running;
        }
        (Command::Retry | Command::Resume, Phase::Failed(_)) => {
            let arguments = Kv::new(turn).get_bytes(records::arguments_key(name))?;
            return start(turn, name, arguments.unwrap_or_default().into(), true).map(|_| true);
        }
        (Command::Discard, Phase::Failed(failure)) if !failure.is_discarded() && !failure.is_cancelled() => {
            head.discard(name);
            return head.write(turn, name).map(|()| true);
        }
        (_, Phase::Done(_) | Phase::Failed(_))
        | (Command::Cancel, Phase::Undoing(_))
        | (Command::Start(_) | Command::Plan, _) => return Ok(false),
        (Command::Wake, _) => {}
        (Command::Retry | Command::Resume, _) if release_steps(turn, name)? || head.parked.is_some() => {}
        (Command::Retry | Command::Resume, _) => return Ok(false),
        (Command::Cancel, Phase::Running) => head.phase = Phase::Undoing(Failure::cancelled(name)),
        (Command::Discard, _) => head.discard(name),
    }
    if matches!(command, Command::Wake) {
        plan_for(turn, name, &head)?;
    } else {
        head.generation = head.generation.wrapping_add(1);
        store(turn, name, head)?;
    }
    if let Ok(workflow) = workflow {
        turn.spawn(nudge(&turn.life, workflow));
    }
    Ok(true)
}

/// The action [`COMMAND`].
pub(crate) fn command(turn: &Arc<Turn>, mut args: Args) -> Result<Vec<u8>, Error> {
    let name: String = args.take("workflow")?;
    match args.take("command")? {
        Command::Start(Any(ciborium::Value::Bytes(arguments))) => {
            let is_again: Option<bool> = args.take("again")?;
            cbor::to_vec(&start(turn, &name, arguments, is_again == Some(true))?)
        }
        Command::Start(_) => Err(Error::invalid_request(
            "the arguments of a workflow are a byte string",
        )),
        Command::Plan => plan_of_retry(turn, &name),
        command => cbor::to_vec(&change(turn, &name, &command)?),
    }
}

/// The action [`RESULT`]. Its reply is a list with the result, or an empty one while the run continues.
pub(crate) async fn result(turn: Arc<Turn>, mut args: Args) -> Result<Vec<u8>, Error> {
    let (name, run): (String, Option<u64>) = (args.take("workflow")?, args.take("run")?);
    let workflow = find(&turn, &name)?;
    let until =
        tokio::time::Instant::now() + RESULT_WAIT.min(turn.life.actor_type().options().action_timeout / 2);
    let mut is_late = false;
    loop {
        let left = turn.life.runs().left.notified();
        let Some(head) = Head::read(&turn, &name)? else {
            if run.is_some() && workflow.id().is_some() {
                return Err(Error::new(
                    GROUP,
                    "replaced",
                    format!("{name} has ended, and its result is no longer kept"),
                ));
            }
            return Err(Error::new(
                GROUP,
                "not_started",
                format!("{name} has never been started in this actor"),
            ));
        };
        if run.is_some_and(|run| run != head.run) {
            let message = format!("the run of {name} has ended, and a later one has replaced its result");
            return Err(Error::new(GROUP, "replaced", message));
        }
        match (head.phase, head.parked) {
            (Phase::Done(value), _) => return Ok([&[0x81], &value[..]].concat()),
            (Phase::Failed(failure), _) => return Err(failure.to_error()),
            // Do not fail at once: this code may be about to resume the run.
            (_, Some(why)) if is_late => return Err(Error::new(GROUP, "parked", why)),
            _ if is_late => return Ok(vec![0x80]),
            _ => is_late = tokio::time::timeout_at(until, left).await.is_err(),
        }
    }
}

/// The action [`RUNS`]. Its reply lists the runs of all workflows, or of the one that is named.
pub(crate) fn runs(turn: &Arc<Turn>, mut args: Args) -> Result<Vec<u8>, Error> {
    let only: Option<String> = args.take("workflow")?;
    cbor::encode_around(&view::latest(turn, only.as_deref())?)
}

/// Whether this call only shows, cancels, retries or discards runs. It runs no step and no action, so a paused actor takes it.
pub fn is_workflow_repair(action: &str, args: &[u8]) -> bool {
    let command = || cbor::from_slice::<(String, Command)>(args);
    action == RUNS
        || action == COMMAND
            && matches!(
                command(),
                Ok((
                    _,
                    Command::Cancel | Command::Retry | Command::Resume | Command::Plan | Command::Discard
                ))
            )
}
