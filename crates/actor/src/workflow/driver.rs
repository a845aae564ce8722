//! Drives one run of an awake actor: replays it, polls its function, and commits what the operations ask for.
//!
//! Invariant: the function is dropped, and never sees an error, when the actor falls asleep or the ownership ends. Only a run that
//! does nothing but wait lets its actor fall asleep, and its schedule is then due by its next deadline.
//! Not here: the commands that start and change runs (`control`).

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use clinch_types::{Reaction, WallMs, code, group};

use super::control::{self, BUSY_AHEAD, PARKED_AHEAD};
use super::operations::bounded;
use super::records::{self, Failure, Head, History, Phase, Record, shortened, shown};
use super::replay::{Execution, Output};
use super::run::{Change, Receipt, Run, Wait};
use super::runs::Slot;
use super::{Workflow, answers};
use crate::context::ctx::downcast;
use crate::context::turn::Effect;
use crate::trouble;
use crate::{Error, Kv, LifeTask, StateArc, Turn, UpdateState};

/// How far ahead the schedule of a waiting run is at most. Code without the workflow may have received its message meanwhile.
const WAITING_AHEAD: Duration = Duration::from_secs(24 * 3600);
/// When a run continues that had work as its actor fell asleep.
const INTERRUPTED_AHEAD: Duration = Duration::from_secs(1);
/// Pause after an error of the store or of the node.
const ERROR_PAUSE: Duration = Duration::from_secs(5);
/// Bytes of values from which a turn takes no further records.
const BATCH_MAX: usize = 1 << 20;

/// The records that a turn has written, each with its path and size, and the paths that it has deleted.
type Committed = (Vec<(String, Record, usize)>, Vec<String>);

/// Why the function is not polled any more.
enum Halt {
    /// With this sentence.
    Parked(String),
    /// A command has changed the run. It is replayed again.
    Changed,
    Failed(Error),
}

impl From<Error> for Halt {
    fn from(error: Error) -> Self {
        Self::Failed(error)
    }
}

struct Driver {
    turn: Arc<Turn>,
    workflow: Workflow,
    slot: Arc<Slot>,
    /// Keeps the actor awake, unless the run only waits.
    hold: Option<LifeTask>,
    /// What the run waits for, while it only waits.
    waits: Vec<Wait>,
    /// When the run's schedule is due.
    due: Option<WallMs>,
    /// The execution whose unfinished steps may have answers to store, with its head.
    last: Option<(Arc<Run>, Head)>,
}

/// Drives the run of this workflow until it is finished or parked, or its actor stops.
pub(super) async fn drive(turn: Arc<Turn>, workflow: Workflow, hold: LifeTask) {
    let Some(slot) = turn.life.runs().enter(&workflow.run) else {
        return;
    };
    let life = turn.life.clone();
    let mut driver = Driver {
        turn,
        workflow,
        slot,
        hold: Some(hold),
        waits: Vec::new(),
        due: None,
        last: None,
    };
    tokio::select! {
        biased;
        () = life.stop().cancelled() => {}
        () = driver.drive() => return,
    }
    if !life.lost().is_cancelled() && driver.has_work() {
        let name = driver.workflow.run.clone();
        let plan = move |turn: &Arc<Turn>| match Head::read(turn, &name)? {
            Some(head) if !head.is_finished() => {
                control::plan(turn, &name, turn.now.after(INTERRUPTED_AHEAD))
            }
            _ => Ok(()),
        };
        // A full disk refuses the schedule, and a slow one may outlast this task.
        let unplanned = &life.runs().unplanned;
        unplanned.fetch_add(1, Ordering::AcqRel);
        if driver.turn.commit_without_state(plan).await.is_ok() {
            unplanned.fetch_sub(1, Ordering::AcqRel);
        }
        driver.store_answers().await;
    }
}

impl Driver {
    async fn drive(&mut self) {
        loop {
            let is_parked = match self.execute().await {
                Ok(is_parked) => is_parked,
                Err(Halt::Changed) => continue,
                Err(Halt::Parked(_)) => true,
                Err(Halt::Failed(error)) => {
                    if error.reaction() == Reaction::Final {
                        self.turn.report(trouble::Kind::Step, &self.workflow.run, &error);
                    }
                    tokio::time::sleep(ERROR_PAUSE).await;
                    continue;
                }
            };
            if self.turn.life.runs().leave(&self.workflow.run, is_parked) {
                return;
            }
        }
    }

    async fn store_answers(&mut self) {
        if let Some((run, head)) = &self.last {
            // After an error, as on a full disk, the actors still know these calls for a day.
            drop(answers::store_interrupted(&self.turn, run, head).await);
        }
        self.last = None;
    }

    /// Whether the run could continue now. A message may have come while the actor began to fall asleep.
    fn has_work(&self) -> bool {
        let has_message = |wait: &Wait| {
            let found = wait
                .inbox
                .as_ref()
                .map(|inbox| inbox.look(&self.turn, wait.until));
            found.is_some_and(|found| !found.is_ok_and(|found| found.message.is_none()))
        };
        self.hold.is_some()
            || self.slot.has_news.load(Ordering::Acquire)
            || self.waits.iter().any(has_message)
    }

    /// Reads the head and the time of the schedule.
    fn read_news(&mut self) -> Result<Option<Head>, Error> {
        self.slot.has_news.store(false, Ordering::Release);
        let id = control::schedule_id(&self.workflow.run);
        self.due = self.turn.host.schedule_due(self.turn.actor.id, id)?;
        Head::read(&self.turn, &self.workflow.run)
    }

    /// Replays the run and continues it to its end. Returns whether it is parked.
    async fn execute(&mut self) -> Result<bool, Halt> {
        let name = &*self.workflow.run.clone();
        let Some(head) = self.read_news()?.filter(|head| !head.is_finished()) else {
            return Ok(false);
        };
        let history = History::read(&self.turn, name)?;
        let arguments = Kv::new(&self.turn).get_bytes(records::arguments_key(name))?;
        // What was read may not be committed yet, and no step may act on it before.
        self.turn.host.settled(&self.turn).await?;
        if !Head::read(&self.turn, name)?.is_some_and(|now| now.is_same(&head)) {
            return Err(Halt::Changed);
        }
        let arguments = arguments.unwrap_or_default();
        let run = Run::new(&self.workflow, &head, &arguments, history);
        *self.slot.run.lock() = Arc::downgrade(&run);
        self.last = Some((run.clone(), head.clone()));
        let mut execution = Execution::new(run);
        let ended = self.finish(&mut execution, head.clone(), &arguments).await;
        drop(execution);
        self.store_answers().await;
        let Err(Halt::Parked(why)) = ended else {
            return ended.map(|()| false);
        };
        if Head::read(&self.turn, name)?.is_some_and(|now| now.parked.as_ref() != Some(&why)) {
            let error = Error::new(super::GROUP, "parked", why.clone());
            self.turn.report(trouble::Kind::Parked, name, &error);
            self.change_head(&head, |head| head.parked = Some(why)).await?;
        }
        Ok(true)
    }

    async fn finish(&mut self, execution: &mut Execution, head: Head, arguments: &[u8]) -> Result<(), Halt> {
        let replayed = execution
            .replay(&self.workflow, &head, arguments)
            .map_err(Halt::Parked)?;
        if head.parked.is_some() {
            self.change_head(&head, |head| head.parked = None).await?;
        }
        let failure = if let Phase::Undoing(failure) = &head.phase {
            failure.clone()
        } else {
            execution.run.open(&self.turn);
            let output = match replayed {
                Some(output) => output,
                None => self.complete(execution, &head).await?,
            };
            let name = &*self.workflow.run.clone();
            match output.and_then(|value| bounded(|| format!("the result of {name}"), value)) {
                Ok(value) => {
                    return self
                        .change_head(&head, |head| head.phase = Phase::Done(value))
                        .await;
                }
                Err(error) => {
                    self.turn.report(trouble::Kind::Workflow, name, &error);
                    Failure::of(&error)
                }
            }
        };
        if !execution.run.state().undos.is_empty() {
            if head.phase == Phase::Running {
                let phase = Phase::Undoing(failure.clone());
                self.change_head(&head, |head| head.phase = phase).await?;
            }
            let run = execution.run.clone();
            execution.replace(Some(Box::pin(async move {
                run.undo("").await;
                Ok(Vec::new())
            })));
            execution.run.open(&self.turn);
            self.complete(execution, &head).await??;
        }
        self.change_head(&head, |head| head.phase = Phase::Failed(failure))
            .await
    }

    /// Polls the function to its end.
    async fn complete(&mut self, execution: &mut Execution, head: &Head) -> Result<Output, Halt> {
        let (run, signal) = (execution.run.clone(), execution.signal.clone());
        loop {
            if self.slot.has_news.load(Ordering::Acquire) {
                if !self.read_news()?.is_some_and(|now| now.is_same(head)) {
                    return Err(Halt::Changed);
                }
                run.fired.notify_waiters();
            }
            let polled = execution.poll();
            if self.turn.life.stop().is_cancelled() {
                // A step may have failed only because its actor stops. That must not be recorded.
                return std::future::pending().await;
            }
            let has_committed = self.commit_ended_step(&run, head).await?;
            if let Some(output) = polled.map_err(Halt::Parked)? {
                return Ok(output);
            }
            if has_committed {
                continue;
            }
            let (change, receipts) = take_changes(&run);
            let is_waiting = {
                let state = run.state();
                change.begins_wait && state.running.is_empty() && state.changes.is_empty()
            };
            if receipts.is_empty() && signal.is_woken() {
                tokio::task::yield_now().await;
                continue;
            }
            let due = self.next_due(&run, is_waiting);
            if !receipts.is_empty() || due.is_some() {
                let has_update = change.update.is_some();
                let outcome = match self.commit(&run, head, change, due).await {
                    Ok(()) => Ok(()),
                    Err(Halt::Failed(error)) if lacks_room(&error) => return Err(error.into()),
                    // The update has used up its closure. The next replay makes a new one.
                    Err(Halt::Failed(error)) if has_update && error.delays_work() => return Err(error.into()),
                    Err(Halt::Failed(error))
                        if error.reaction() == Reaction::Final && !receipts.is_empty() =>
                    {
                        Err(error)
                    }
                    Err(halt) => return Err(halt),
                };
                // The function was not polled meanwhile, so each operation still waits.
                receipts
                    .into_iter()
                    .for_each(|receipt| drop(receipt.send(outcome.clone())));
                continue;
            }
            if is_waiting {
                self.waits = run.state().waits.values().cloned().collect();
                self.hold = None;
            }
            tokio::select! {
                biased;
                () = self.slot.news.notified() => {}
                () = signal.woken.notified() => {}
            }
            self.hold.get_or_insert_with(|| self.turn.life.task(true));
        }
    }

    /// Commits the step that has returned before its commit, with the salt of the next one. Returns whether there was one.
    async fn commit_ended_step(&mut self, run: &Run, head: &Head) -> Result<bool, Halt> {
        let Some((path, record)) = run.state().ended.take() else {
            return Ok(false);
        };
        let next = run.state().step_after(&path, &record, self.turn.host.now());
        let mut change = Change::default();
        change.puts.push((path.clone(), record));
        change.puts.extend(next);
        let due = self.next_due(run, false);
        match self.commit(run, head, change, due).await {
            Err(Halt::Failed(error)) if error.reaction() == Reaction::Final && !lacks_room(&error) => {
                let why = format!("{} cannot record {:?}: {error}", run.workflow, shown(&path));
                return Err(Halt::Parked(shortened(why)));
            }
            outcome => outcome?,
        }
        run.open(&self.turn);
        Ok(true)
    }

    /// The new time of the schedule, if it must change. Steps that follow each other leave it alone.
    fn next_due(&self, run: &Run, is_waiting: bool) -> Option<WallMs> {
        let now = self.turn.host.now();
        let (soon, latest) = (now.after(BUSY_AHEAD), now.after(WAITING_AHEAD));
        if !is_waiting {
            return self.due.is_none_or(|due| due > soon).then_some(soon);
        }
        let deadline = run.state().waits.values().filter_map(|wait| wait.until).min();
        match deadline.filter(|deadline| *deadline <= latest) {
            Some(deadline) => (self.due != Some(deadline)).then_some(deadline),
            None => self
                .due
                .is_none_or(|due| due <= now.after(PARKED_AHEAD))
                .then_some(latest),
        }
    }

    /// Commits a change in one turn, and adds it to the history in memory.
    async fn commit(
        &mut self,
        run: &Run,
        head: &Head,
        mut change: Change,
        due: Option<WallMs>,
    ) -> Result<(), Halt> {
        let has_newest_layout = self.turn.host.has_newest_layout();
        super::branches::end_races(&run.state(), &mut change, has_newest_layout);
        let (name, head) = (self.workflow.run.clone(), (head.run, head.generation));
        let Change {
            mut puts,
            clears,
            messages,
            update,
            ..
        } = change;
        let deletes: Vec<String> = {
            let mut state = run.state();
            clears.iter().for_each(|prefix| state.note_cleared(prefix));
            clears
                .iter()
                .flat_map(|prefix| state.history.paths_from(prefix))
                .cloned()
                .collect()
        };
        let pins = run.state().pins(&puts);
        let ended = run.state().keys_of_ended_steps(&self.turn.actor, &puts);
        let has_update = update.is_some();
        let work = move |state: Option<&mut StateArc>, turn: &Arc<Turn>| {
            let name = &*name;
            if Head::read(turn, name)?.is_none_or(|now| (now.run, now.generation) != head) {
                return Ok(None);
            }
            if let (Some(update), Some(state), Some((_, record))) = (update, state, puts.first_mut()) {
                record.value = Some(update(state, turn)?);
                record.cause.0 = turn.popped().map(|cause| (cause, 0));
            }
            if let Some(pins) = pins {
                pins.add_to(&mut puts, turn.now);
            }
            let mut effects: Vec<Effect> = messages.into_iter().map(Effect::Queue).collect();
            effects.extend(
                deletes
                    .iter()
                    .map(|path| Effect::Kv(records::record_key(name, path), None)),
            );
            let mut written = Vec::with_capacity(puts.len());
            for (path, record) in puts {
                let bytes = records::encode(&record)?;
                let (key, len) = (records::record_key(name, &path), bytes.len());
                effects.push(Effect::Kv(key, Some(bytes)));
                written.push((path, record, len));
            }
            turn.record_all(effects)?;
            ended.into_iter().try_for_each(|key| turn.end_step(key))?;
            due.map(|due| control::plan(turn, name, due)).transpose()?;
            Ok::<_, Error>(Some((written, deletes)))
        };
        let committed: Option<Committed> = if has_update {
            let update: UpdateState = Box::new(move |state, turn| {
                let value = work(Some(state), turn)?;
                turn.verdict("the update")?;
                Ok(Box::new(value))
            });
            let turn = &self.turn;
            *downcast(
                turn.host
                    .update_state(turn.actor.id, turn.clone(), update)
                    .await?,
            )?
        } else {
            self.turn.commit_without_state(|turn| work(None, turn)).await?
        };
        let (written, deletes) = committed.ok_or(Halt::Changed)?;
        self.due = due.or(self.due);
        run.state().apply(written, &deletes);
        Ok(())
    }

    /// Changes the head in a turn, together with the schedule that belongs to it.
    async fn change_head(
        &mut self,
        head: &Head,
        change: impl FnOnce(&mut Head) + Send + 'static,
    ) -> Result<(), Halt> {
        let (name, replayed) = (self.workflow.run.clone(), head.clone());
        let work = move |turn: &Arc<Turn>| {
            let Some(mut head) = Head::read(turn, &name)?.filter(|now| now.is_same(&replayed)) else {
                return Ok(None);
            };
            change(&mut head);
            control::store(turn, &name, head).map(Some)
        };
        self.due = self.turn.commit_without_state(work).await?.ok_or(Halt::Changed)?;
        Ok(())
    }
}

/// Such an error parks no run: that would wait for an hour, although room may return in seconds.
fn lacks_room(error: &Error) -> bool {
    error.is("storage", code::FULL) || error.is(group::NAMESPACE, code::FULL)
}

/// Takes the changes for the next turn: one that does more than write records, or several that do not.
fn take_changes(run: &Run) -> (Change, Vec<Receipt>) {
    let mut all = Change {
        begins_wait: true,
        ..Change::default()
    };
    let (mut receipts, mut bytes) = (Vec::new(), 0);
    loop {
        let fits = |(change, _): &mut (Change, Receipt)| {
            receipts.is_empty() || change.is_plain() && bytes < BATCH_MAX
        };
        let next = run.state().changes.pop_front_if(fits);
        match next {
            None => return (all, receipts),
            // The operation has lost a race.
            Some((_, receipt)) if receipt.is_closed() => {}
            Some((change, receipt)) if !change.is_plain() => return (change, vec![receipt]),
            Some((change, receipt)) => {
                let values = change.puts.iter().filter_map(|(_, record)| record.value.as_ref());
                bytes += values.map(Vec::len).sum::<usize>() + 2048;
                all.puts.extend(change.puts);
                all.clears.extend(change.clears);
                all.begins_wait &= change.begins_wait;
                receipts.push(receipt);
            }
        }
    }
}
