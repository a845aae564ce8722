//! The background work of a storage actor: it ends a generation whose runner is gone, and starts an actor that has work without a caller.
//!
//! Each change of the place spawns a task, which ends the one before it. A task keeps the storage actor awake. A wrong suspicion only
//! restarts the actor: the fence keeps the old generation out.

use std::sync::Arc;
use std::time::Duration;

use clinch_actor::{Ctx, Error};
use clinch_types::hosted;
use futures_util::future::{OptionFuture, join3};
use tokio::sync::watch;

use super::record::{Outcome, PAUSE_MIN, Place, Record};
use crate::callers::HostedActor;
use crate::calls::starts::Starts;
use crate::runners::Runners;
use crate::serverless;
use crate::socket::lost_after;

/// Pause after an attempt that has failed.
const RETRY: Duration = Duration::from_secs(1);

/// The highest [`Record::changes`] that has a task.
#[derive(Default)]
pub(super) struct Changes(watch::Sender<u64>);

/// Spawns the task for the record as it is now. It begins when the turn is committed.
pub(super) fn spawn(record: &Record, c: &Ctx<Record>) {
    let (changes, place, pool) = (record.changes, record.place.clone(), record.pool.clone());
    let (pause, is_assigned) = (record.start_after(c.now()), record.is_assigned);
    let failures = record.failures();
    if let Some(failures) = failures.as_ref().filter(|_| place.is_none()) {
        Starts(c).show(failures, pause);
    }
    let has_failed = failures.is_some();
    c.keep_awake(async move |c| {
        let latest = &c.vars().changes.0;
        latest.send_modify(|latest| *latest = changes.max(*latest));
        let Some(runners) = Runners::of(&c) else { return };
        let task = Task {
            actor: HostedActor::by_id(c.id(), c.namespace(), hosted::shown_name(c.name())),
            c: &c,
            runners,
            changes,
            pool,
        };
        let work = async {
            match (place, pause) {
                (Some(place), _) => {
                    let start = OptionFuture::from(is_assigned.then(|| Box::pin(task.start_assigned())));
                    let recovers = has_failed && place.runner.is_some();
                    let recovery = OptionFuture::from(recovers.then(|| Box::pin(task.note_recovery())));
                    task.unless_changed(join3(task.watch(&place), start, recovery))
                        .await;
                }
                (None, Some(pause)) => drop(task.start(pause).await),
                (None, None) => {}
            }
        };
        c.cancellation().run_until_cancelled(work).await;
    });
}

struct Task<'a> {
    c: &'a Ctx<Record>,
    runners: Arc<Runners>,
    actor: HostedActor,
    pool: String,
    changes: u64,
}

impl Task<'_> {
    /// `None` if the place changes first.
    async fn unless_changed<T>(&self, work: impl Future<Output = T>) -> Option<T> {
        self.unless_beyond(self.changes, work).await
    }

    async fn unless_beyond<T>(&self, changes: u64, work: impl Future<Output = T>) -> Option<T> {
        let mut latest = self.c.vars().changes.0.subscribe();
        tokio::select! {
            biased;
            _ = latest.wait_for(|latest| *latest > changes) => None,
            output = work => Some(output),
        }
    }

    /// Ends the generation when its runner is gone.
    async fn watch(&self, place: &Place) {
        let outcome = if place.runner.is_some() {
            tokio::select! {
                biased;
                () = self.runners.until_gone(place) => {}
                never = Box::pin(self.follow_region(place)) => never,
            }
            // A plain runner that comes back in time may still save.
            tokio::time::sleep(lost_after(place.is_durable)).await;
            Outcome::Lost
        } else {
            let lost = Box::pin(self.runners.until_request_is_lost(place));
            match tokio::time::timeout(serverless::CONNECT_MAX, lost).await {
                Ok(()) => Outcome::Lost,
                Err(_) => Outcome::Failed(serverless::not_connected(&self.pool)),
            }
        };
        loop {
            let (changes, outcome) = (self.changes, outcome.clone());
            let ended = self.c.try_update(move |record, c| {
                if record.changes == changes {
                    record.end_and_settle(c, outcome)?;
                }
                Ok::<(), Error>(())
            });
            if ended.await.is_ok() {
                return;
            }
            tokio::time::sleep(RETRY).await;
        }
    }

    /// Moves a generation that runs in another region, as soon as this region has a runner for it.
    async fn follow_region(&self, place: &Place) {
        let (directory, region) = (&self.runners.directory, self.c.region());
        if self
            .runners
            .router
            .maps()
            .1
            .nodes
            .get(&place.node)
            .is_some_and(|there| *there != region)
        {
            loop {
                directory.until_ready(&self.actor, &self.pool, Some(region)).await;
                self.runners.move_away(&self.actor).await;
                tokio::time::sleep(RETRY).await;
            }
        }
        std::future::pending().await
    }

    /// Stops showing the actor as crashed once this generation runs.
    async fn note_recovery(&self) {
        if self.runners.start(&self.actor).await.is_ok() {
            Starts(self.c).forget();
        }
    }

    /// Starts an assigned generation, unless the caller that has created the actor does.
    async fn start_assigned(&self) {
        tokio::time::sleep(PAUSE_MIN).await;
        while !self.c.vars().assignment.is_claimed() {
            let turn = self.runners.until_startable(&self.actor, &self.pool).await;
            if Box::pin(self.runners.start(&self.actor)).await.is_ok() {
                return;
            }
            drop(turn);
            tokio::time::sleep(RETRY).await;
        }
    }

    async fn start(&self, mut pause: Duration) -> Option<()> {
        // An actor that ends its runner gives the others there the same pauses. They must not always start together with it.
        pause -= pause / 2 * u32::from(self.runners.rng.u128() as u8) / 256;
        loop {
            let turn = self.unless_changed(async {
                tokio::time::sleep(pause).await;
                self.runners.until_startable(&self.actor, &self.pool).await
            });
            let _turn = turn.await?;
            // The claim of this start changes the place. The task goes on until the actor runs, because it holds the turn. If the runner
            // ends before that, the next task starts the actor, after its own pause.
            let start = self.unless_beyond(self.changes + 1, Box::pin(self.runners.start(&self.actor)));
            if let Err(error) = start.await? {
                tracing::debug!(actor = %self.c.id(), %error, "a TypeScript actor has not started");
            }
            pause = RETRY;
        }
    }
}
