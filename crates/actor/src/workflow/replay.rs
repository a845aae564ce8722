//! Replays a run: polls its function until it needs something that is not recorded.
//!
//! Invariant: a replay runs no step and writes nothing, so it needs no node.
//! Not here: what follows the replay (`driver`).

use std::any::Any;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Wake, Waker};

use tokio::sync::Notify;

use super::records::{self, Head, History, Kind, Progress, UNDO, shown};
use super::run::Run;
use super::{Function, Workflow};
use crate::{Args, Error, KvEntry};

/// Polls of one replay. Combinators wake themselves a few times; a function that does so for ever waits for something else.
pub(super) const POLLS_MAX: usize = 100_000;

/// The waker of a workflow function.
#[derive(Default)]
pub(super) struct Signal {
    is_woken: AtomicBool,
    pub(super) woken: Notify,
}

impl Wake for Signal {
    fn wake(self: Arc<Self>) {
        self.is_woken.store(true, Ordering::Release);
        self.woken.notify_one();
    }
}

impl Signal {
    /// Whether the function was woken since its last poll began.
    pub(super) fn is_woken(&self) -> bool {
        self.is_woken.load(Ordering::Acquire)
    }
}

/// The result of a workflow function.
pub(super) type Output = Result<Vec<u8>, Error>;

/// A function and its run. Dropping it drops the operations without parking the run.
pub(super) struct Execution {
    pub(super) run: Arc<Run>,
    pub(super) signal: Arc<Signal>,
    function: Option<Function>,
}

impl Execution {
    pub(super) fn new(run: Arc<Run>) -> Self {
        Self {
            run,
            signal: Arc::default(),
            function: None,
        }
    }

    /// Drops the function, and continues with this one.
    pub(super) fn replace(&mut self, function: Option<Function>) {
        self.run.discard(std::mem::replace(&mut self.function, function));
    }

    /// Polls the function once. An error is the sentence with which the run is parked.
    pub(super) fn poll(&mut self) -> Result<Option<Output>, String> {
        let Some(function) = &mut self.function else {
            return Ok(None);
        };
        self.signal.is_woken.store(false, Ordering::Release);
        let waker = Waker::from(self.signal.clone());
        let poll = AssertUnwindSafe(|| function.as_mut().poll(&mut Context::from_waker(&waker)));
        let polled = catch_unwind(poll).unwrap_or_else(|panic| {
            self.run
                .park(&format!("has panicked outside a step: {}", panic_text(&*panic)));
            Poll::Pending
        });
        let has_operations = self.run.state().has_operations();
        if polled.is_pending() && !has_operations && !self.signal.is_woken() {
            self.park_for_foreign_wait();
        }
        match (self.run.state().parked.clone(), polled) {
            (Some(why), _) => Err(why),
            (None, Poll::Ready(output)) => Ok(Some(output)),
            (None, Poll::Pending) => Ok(None),
        }
    }

    fn park_for_foreign_wait(&self) {
        let last = {
            let state = self.run.state();
            let asked = state
                .history
                .iter()
                .filter(|(path, _)| state.asked.contains(*path));
            asked
                .max_by_key(|(_, record)| record.position)
                .map(|(path, _)| shown(path))
        };
        let place = last.map_or("at its beginning".to_owned(), |name| format!("after {name:?}"));
        self.run.park(&format!(
            "awaits something outside a step {place}: put it into `w.step`, or use `w.sleep`"
        ));
    }

    /// Calls the function and replays it. Returns its output if the records lead to its end.
    pub(super) fn replay(
        &mut self,
        workflow: &Workflow,
        head: &Head,
        arguments: &[u8],
    ) -> Result<Option<Output>, String> {
        let (name, version) = (&workflow.run, workflow.version);
        if head.version > version {
            return Err(format!(
                "{name} began with version {}, but this code has version {version}",
                head.version
            ));
        }
        let function =
            Args::parse(workflow.name, arguments).and_then(|args| (workflow.begin)(self.run.clone(), args));
        let function = function
            .map_err(|error| format!("{name} cannot read its recorded arguments: {}", error.message()))?;
        self.replace(Some(function));
        for _ in 0..POLLS_MAX {
            let output = self.poll()?;
            if output.is_some() || !self.signal.is_woken() {
                return self.unasked(output.is_some()).map_or(Ok(output), Err);
            }
        }
        self.park_for_foreign_wait();
        self.poll()
    }

    /// Names the first record that the function has not asked for.
    fn unasked(&self, has_ended: bool) -> Option<String> {
        let state = self.run.state();
        let left = state.history.iter().filter(|(path, record)| {
            // A finished step of `on_failure` needs no code any more.
            !(state.asked.contains(*path)
                || state.may_ignore(record)
                || record.kind == Kind::Undo && record.progress == Progress::Done)
        });
        let (path, _) = left.min_by_key(|(_, record)| record.position)?;
        let instead = match state.first_new.as_ref().or(state.held.keys().next()) {
            _ if path.starts_with(UNDO) => "no longer declares it with `on_failure`".to_owned(),
            Some(first) if !has_ended => format!("now asks for {:?} first", shown(first)),
            _ => "now ends without it".to_owned(),
        };
        Some(format!(
            "{} has recorded {:?}, but {instead}",
            self.run.workflow,
            shown(path)
        ))
    }
}

impl Drop for Execution {
    fn drop(&mut self) {
        self.replace(None);
        // These may own a `Flow`, and with it the run.
        let undos = std::mem::take(&mut self.run.state().undos);
        let changes = std::mem::take(&mut self.run.state().changes);
        drop((undos, changes));
    }
}

pub(super) fn panic_text(panic: &(dyn Any + Send)) -> &str {
    let text = panic.downcast_ref::<String>().map(String::as_str);
    text.or(panic.downcast_ref::<&str>().copied())
        .unwrap_or("no text")
}

/// Says that the code lacks the workflow of an unfinished run.
pub(super) fn unknown(name: &str) -> String {
    format!("{name} has an unfinished run, but this code has no workflow of that name")
}

/// Replays the unfinished runs among an actor's KV rows. Returns the sentences with which they would be parked.
pub(crate) fn problems(workflows: &[Workflow], rows: &[KvEntry]) -> Vec<String> {
    let problem = |(name, head): (String, Result<Head, Error>)| {
        let (head, history) = match head.and_then(|head| Ok((head, History::of(&name, rows)?))) {
            Ok((head, _)) if head.is_finished() => return None,
            Ok(stored) => stored,
            Err(error) => return Some(format!("{name} cannot be replayed: {error}")),
        };
        let Some(workflow) = &Workflow::find(workflows, &name) else {
            return Some(unknown(&name));
        };
        let key = records::arguments_key(&name);
        let arguments = rows
            .iter()
            .find(|row| row.key == key)
            .map_or(&[][..], |row| &row.value);
        let mut execution = Execution::new(Run::new(workflow, &head, arguments, history));
        execution.replay(workflow, &head, arguments).err()
    };
    records::heads(rows).filter_map(problem).collect()
}
