//! The drivers of one activation: at most one for each workflow.
//!
//! Invariant: a driver leaves only if no turn has reported a change since it last read its head.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use tokio::sync::Notify;

use super::records::{Head, Record};
use super::run::Run;
use super::{Workflow, control, driver};
use crate::{Life, Spawn, Turn};

/// The workflows of an awake actor.
#[derive(Default)]
pub(crate) struct Runs {
    drivers: Mutex<BTreeMap<&'static str, Arc<Slot>>>,
    parked: Mutex<BTreeSet<&'static str>>,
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
    pub(super) fn enter(&self, workflow: &'static str) -> Option<Arc<Slot>> {
        let mut drivers = self.drivers.lock();
        let Some(slot) = drivers.get(workflow) else {
            return Some(drivers.entry(workflow).or_default().clone());
        };
        slot.has_news.store(true, Ordering::Release);
        slot.news.notify_one();
        None
    }

    /// Removes the slot of a driver, unless it has news.
    pub(super) fn leave(&self, workflow: &'static str, is_parked: bool) -> bool {
        let mut drivers = self.drivers.lock();
        if drivers
            .get(workflow)
            .is_some_and(|slot| slot.has_news.load(Ordering::Acquire))
        {
            return false;
        }
        drivers.remove(workflow);
        if is_parked {
            self.parked.lock().insert(workflow);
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
        let workflows: Vec<&str> = self.drivers.lock().keys().copied().collect();
        workflows
            .iter()
            .any(|workflow| !self.running(workflow).is_empty())
    }

    pub(crate) fn has_parked(&self) -> bool {
        !self.parked.lock().is_empty()
    }
}

/// The work that drives the run of this workflow, or tells its driver of a change. The actor stays awake until the work has begun.
pub(super) fn nudge(life: &Arc<Life>, workflow: &Workflow) -> Spawn {
    let (hold, workflow) = (life.task(true), workflow.clone());
    Spawn {
        keep_awake: false,
        workflow: Some(workflow.name),
        start: Box::new(move |turn| Box::pin(driver::drive(turn, workflow, hold))),
    }
}

/// The work that continues the unfinished runs of an actor that has woken.
pub fn resume_workflows(turn: &Arc<Turn>) -> Vec<Spawn> {
    // The driver reports a head that cannot be read.
    let is_over = |name| Head::read(turn, name).is_ok_and(|head| head.is_none_or(|head| head.is_finished()));
    let workflows = turn.life.actor_type().workflows().iter();
    let unfinished = workflows.filter(|workflow| !is_over(workflow.name));
    unfinished.map(|workflow| nudge(&turn.life, workflow)).collect()
}

/// The work in place of that of a workflow whose code must not run now: it parks the run, which is tried again after a minute.
pub fn refuse_workflow(name: &'static str, why: String) -> Spawn {
    let work = move |turn: Arc<Turn>| async move {
        let Some(slot) = turn.life.runs().enter(name) else {
            return;
        };
        loop {
            let why = why.clone();
            let park = move |turn: &Arc<Turn>| {
                let Some(mut head) = Head::read(turn, name)?.filter(|head| !head.is_finished()) else {
                    return Ok(false);
                };
                head.parked = Some(why);
                head.write(turn, name)?;
                control::plan(turn, name, turn.now.after(control::BUSY_AHEAD)).map(|()| true)
            };
            slot.has_news.store(false, Ordering::Release);
            // After an error the run still has its schedule.
            let is_parked = turn.commit_without_state(park).await.unwrap_or(true);
            if turn.life.runs().leave(name, is_parked) {
                return;
            }
        }
    };
    Spawn {
        keep_awake: true,
        workflow: None,
        start: Box::new(move |turn| Box::pin(work(turn))),
    }
}
