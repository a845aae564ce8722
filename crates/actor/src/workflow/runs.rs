//! The drivers of one activation: at most one for each run.
//!
//! Invariant: a driver leaves only if no turn has reported a change since it last read its head.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use tokio::sync::Notify;

use super::records::{self, Head, Record};
use super::run::Run;
use super::{Workflow, control, driver};
use crate::{Life, Spawn, Turn};

/// The workflows of an awake actor.
#[derive(Default)]
pub(crate) struct Runs {
    drivers: Mutex<BTreeMap<Arc<str>, Arc<Slot>>>,
    parked: Mutex<BTreeSet<Arc<str>>>,
    /// The runs that had work as their actor fell asleep, and have no schedule to continue it.
    pub(super) unplanned: AtomicUsize,
    /// Notified when a driver leaves.
    pub(super) left: Notify,
}

/// How a driver is reached.
#[derive(Default)]
pub(super) struct Slot {
    /// A turn has changed the head or the schedule.
    pub(super) has_news: AtomicBool,
    pub(super) news: Notify,
    pub(super) run: Mutex<Weak<Run>>,
}

impl Runs {
    /// The slot for a new driver. If the workflow has one, that is told to look at its head.
    pub(super) fn enter(&self, workflow: &Arc<str>) -> Option<Arc<Slot>> {
        let mut drivers = self.drivers.lock();
        let Some(slot) = drivers.get(workflow) else {
            return Some(drivers.entry(workflow.clone()).or_default().clone());
        };
        slot.has_news.store(true, Ordering::Release);
        slot.news.notify_one();
        None
    }

    /// Removes the slot of a driver, unless it has news.
    pub(super) fn leave(&self, workflow: &Arc<str>, is_parked: bool) -> bool {
        let mut drivers = self.drivers.lock();
        if drivers
            .get(workflow)
            .is_some_and(|slot| slot.has_news.load(Ordering::Acquire))
        {
            return false;
        }
        drivers.remove(workflow);
        if is_parked {
            self.parked.lock().insert(workflow.clone());
        } else {
            self.parked.lock().remove(workflow);
        }
        self.left.notify_waiters();
        true
    }

    /// The steps of this workflow whose code runs now.
    pub(super) fn running(&self, workflow: &str) -> BTreeMap<String, Record> {
        let run = self
            .drivers
            .lock()
            .get(workflow)
            .and_then(|slot| slot.run.lock().upgrade());
        run.map(|run| run.state().running.clone()).unwrap_or_default()
    }

    pub(crate) fn has_running_step(&self) -> bool {
        let workflows: Vec<_> = self.drivers.lock().keys().cloned().collect();
        workflows
            .iter()
            .any(|workflow| !self.running(workflow).is_empty())
    }

    pub(crate) fn has_unplanned(&self) -> bool {
        self.unplanned.load(Ordering::Acquire) > 0
    }

    pub(crate) fn has_parked(&self) -> bool {
        !self.parked.lock().is_empty()
    }
}

/// The work that drives the run of this workflow, or tells its driver of a change. The actor stays awake until the work has begun.
pub(super) fn nudge(life: &Arc<Life>, workflow: Workflow) -> Spawn {
    let hold = life.task(true);
    Spawn {
        keep_awake: false,
        workflow: Some(workflow.name),
        start: Box::new(move |turn| Box::pin(driver::drive(turn, workflow, hold))),
    }
}

/// The unfinished runs for which this code has a workflow. The driver reports a head that cannot be read.
fn unfinished(turn: &Arc<Turn>) -> Vec<Workflow> {
    let workflows = turn.life.actor_type().workflows();
    let Ok(rows) = records::rows_at(turn, &records::head_key("")) else {
        return workflows.to_vec();
    };
    records::heads(&rows)
        .filter(|(_, head)| !head.as_ref().is_ok_and(Head::is_finished))
        .filter_map(|(name, _)| Workflow::find(workflows, &name))
        .collect()
}

/// The prefix of the KV keys that [`resume_workflows`] reads.
pub fn workflow_heads() -> Vec<u8> {
    records::head_key("")
}

/// The work that continues the unfinished runs of an actor that has woken.
pub fn resume_workflows(turn: &Arc<Turn>) -> Vec<Spawn> {
    unfinished(turn)
        .into_iter()
        .map(|workflow| nudge(&turn.life, workflow))
        .collect()
}

/// The work in place of that of a workflow whose code must not run now: it parks its runs, which are tried again after a minute.
pub fn refuse_workflow(name: &'static str, why: String) -> Spawn {
    let work = move |turn: Arc<Turn>| async move {
        let runs = unfinished(&turn)
            .into_iter()
            .filter(|workflow| workflow.name == name);
        futures_util::future::join_all(runs.map(|workflow| park(&turn, workflow.run, &why))).await;
    };
    Spawn {
        keep_awake: true,
        workflow: None,
        start: Box::new(move |turn| Box::pin(work(turn))),
    }
}

async fn park(turn: &Arc<Turn>, run: Arc<str>, why: &str) {
    let Some(slot) = turn.life.runs().enter(&run) else {
        return;
    };
    loop {
        let (name, why) = (run.clone(), why.to_owned());
        let park = move |turn: &Arc<Turn>| {
            let Some(mut head) = Head::read(turn, &name)?.filter(|head| !head.is_finished()) else {
                return Ok(false);
            };
            head.parked = Some(why);
            head.write(turn, &name)?;
            control::plan(turn, &name, turn.now.after(control::BUSY_AHEAD)).map(|()| true)
        };
        slot.has_news.store(false, Ordering::Release);
        // After an error the run still has its schedule.
        let is_parked = turn.commit_without_state(park).await.unwrap_or(true);
        if turn.life.runs().leave(&run, is_parked) {
            return;
        }
    }
}
