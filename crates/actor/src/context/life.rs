//! The data that the turns of one activation share: variables, cancellation, background tasks.
//!
//! Invariant: an activation ends once and does not start again. `stop` fires before the activation's last hook runs.
//! Not here: deciding when an activation ends (`clinch-shard`).

use std::any::Any;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};

use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

use super::leases::Leases;
use crate::database::Database;
use crate::workflow::runs::Runs;
use crate::{ActorType, Error};

/// One activation. It is small, since every actor in memory has one: the parts that most actors never use are allocated
/// on first use.
pub struct Life {
    actor_type: Arc<dyn ActorType>,
    /// Cancelled when the node loses ownership of the shard.
    parent: CancellationToken,
    rest: OnceLock<Box<Rest>>,
}

/// The parts that only actors with variables, queues, cancellation watchers or background tasks need.
#[derive(Default)]
struct Rest {
    stop: OnceLock<CancellationToken>,
    vars: OnceLock<Arc<dyn Any + Send + Sync>>,
    leases: OnceLock<Box<Leases>>,
    runs: OnceLock<Box<Runs>>,
    database: OnceLock<Box<Database>>,
    tasks: AtomicUsize,
    holds: AtomicUsize,
    running: AtomicBool,
    quiet: Notify,
}

impl Life {
    /// A new activation. It ends with `parent` at the latest.
    pub fn new(actor_type: Arc<dyn ActorType>, parent: CancellationToken) -> Arc<Self> {
        Arc::new(Self {
            actor_type,
            parent,
            rest: OnceLock::new(),
        })
    }

    fn rest(&self) -> &Rest {
        self.rest.get_or_init(Box::default)
    }

    /// The type of the actor.
    pub fn actor_type(&self) -> &Arc<dyn ActorType> {
        &self.actor_type
    }

    /// Fires when the activation ends: sleep, move, destruction, shutdown of the node.
    pub fn stop(&self) -> &CancellationToken {
        // Created on first use: most actors never need it, and a child token costs its parent an entry.
        self.rest().stop.get_or_init(|| self.parent.child_token())
    }

    /// Fires when the node may no longer run the actor: the shard has another owner, or the node shuts down. It never
    /// fires before [`Life::stop`], and leaves no time to finish anything.
    pub fn lost(&self) -> &CancellationToken {
        &self.parent
    }

    /// Ends the activation: fires [`Life::stop`].
    pub fn end(&self) {
        self.stop().cancel();
    }

    /// Sets the variables. Only the first call has an effect.
    pub fn set_vars(&self, vars: Arc<dyn Any + Send + Sync>) {
        // A second start of the same activation would be a bug of the node. The first variables may be in use.
        drop(self.rest().vars.set(vars));
    }

    /// The variables, once they exist.
    pub(crate) fn vars(&self) -> Option<&Arc<dyn Any + Send + Sync>> {
        self.rest.get()?.vars.get()
    }

    /// The leases on messages of the actor's queues.
    pub fn leases(&self) -> &Leases {
        self.rest().leases.get_or_init(Box::default)
    }

    /// What the activation knows of the actor's SQL database.
    pub fn database(&self) -> &Database {
        self.rest().database.get_or_init(Box::default)
    }

    /// Wakes the receivers of the actor's queues after a commit that may have added messages.
    pub fn queue_changed(&self) {
        if let Some(leases) = self.rest.get().and_then(|rest| rest.leases.get()) {
            leases.changed();
        }
    }

    pub(crate) fn runs(&self) -> &Runs {
        self.rest().runs.get_or_init(Box::default)
    }

    fn any_run(&self, test: impl FnOnce(&Runs) -> bool) -> bool {
        let runs = self.rest.get().and_then(|rest| rest.runs.get());
        runs.is_some_and(|runs| test(runs))
    }

    /// Whether the code of a workflow's step is running.
    pub fn has_running_step(&self) -> bool {
        self.any_run(Runs::has_running_step)
    }

    /// Whether this activation has found a run that its code cannot continue.
    pub fn has_parked_run(&self) -> bool {
        self.any_run(Runs::has_parked)
    }

    /// Whether a run has work, and nothing would wake the actor for it.
    pub fn has_unplanned_run(&self) -> bool {
        self.any_run(Runs::has_unplanned)
    }

    /// Registers a background task. With `hold` the actor stays awake while the task runs.
    pub fn task(self: &Arc<Self>, hold: bool) -> LifeTask {
        let rest = self.rest();
        rest.tasks.fetch_add(1, Ordering::AcqRel);
        if hold {
            rest.holds.fetch_add(1, Ordering::AcqRel);
        }
        LifeTask {
            life: self.clone(),
            hold,
        }
    }

    /// Whether the `run` hook is running.
    pub fn is_running(&self) -> bool {
        self.rest
            .get()
            .is_some_and(|rest| rest.running.load(Ordering::Acquire))
    }

    /// Records that the `run` hook has started or ended.
    pub fn set_running(&self, running: bool) {
        self.rest().running.store(running, Ordering::Release);
    }

    /// Whether the actor must stay awake: a task holds it, or a queue message is being processed.
    pub fn is_held(&self) -> bool {
        self.rest.get().is_some_and(|rest| {
            rest.holds.load(Ordering::Acquire) > 0 || rest.leases.get().is_some_and(|l| l.any())
        })
    }

    /// Whether background tasks are running.
    pub fn has_tasks(&self) -> bool {
        self.rest
            .get()
            .is_some_and(|rest| rest.tasks.load(Ordering::Acquire) > 0)
    }

    /// Returns when no background task is running.
    pub async fn quiet(&self) {
        loop {
            let quiet = self.rest().quiet.notified();
            if !self.has_tasks() {
                return;
            }
            quiet.await;
        }
    }

    pub(crate) fn own_action(&self, name: &str) -> Result<(), Error> {
        use clinch_types::group::SCHEDULE;
        let kind = self
            .actor_type
            .action(name)
            .map(|i| self.actor_type.actions()[i].kind);
        match kind {
            Some(crate::ActionKind::Exclusive) => Ok(()),
            Some(crate::ActionKind::Shared | crate::ActionKind::Interleaved) => {
                let message = format!(
                    "schedule actions with `&mut self`: `{name}` has none, and could not take effect exactly once"
                );
                Err(Error::new(SCHEDULE, "not_exclusive", message))
            }
            None => {
                let message = format!(
                    "actor type {} has no action {name:?} to schedule",
                    self.actor_type.name()
                );
                Err(Error::new(SCHEDULE, "unknown_action", message))
            }
        }
    }
}

/// A registered background task. It ends when dropped.
pub struct LifeTask {
    life: Arc<Life>,
    hold: bool,
}

impl Drop for LifeTask {
    fn drop(&mut self) {
        let rest = self.life.rest();
        if self.hold {
            rest.holds.fetch_sub(1, Ordering::AcqRel);
        }
        if rest.tasks.fetch_sub(1, Ordering::AcqRel) == 1 {
            rest.quiet.notify_waiters();
        }
    }
}
