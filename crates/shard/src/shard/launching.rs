//! Where the code of a turn runs: in place or on another thread until it waits, and then in a task.
//!
//! Invariant: a turn never ends while its code is running. So its timeout acts only where the code waits.
//! Not here: which turn may start (`turns`), which turns are offloaded (`crate::runtime::offload` and `slow`).

use std::sync::Arc;

use clinch_actor::{ActionKind, BoxFuture, Turn};
use tokio::sync::mpsc;
use tokio::sync::mpsc::error::TrySendError;
use tokio::time::Instant;

use super::{Finished, Shard};
use crate::crashes::notes::{RunningTurn, with_crash_report};
use crate::crashes::signal_handler;
use crate::crashes::watchdog::{Offload, ShardThread};
use crate::runtime::run::{Outcome, poll_measured, poll_now, spawn};
use crate::runtime::sql_turns::{Pooled, pool_for};
use crate::{Context, Ended};

/// A turn that has not ended in place.
pub(super) struct Unfinished<T> {
    future: BoxFuture<'static, T>,
    place: Place,
}

/// Where the next poll of a turn without SQL runs.
enum Place {
    Task,
    /// On another thread, for which the turn has a permit.
    Thread(Offload),
    /// On the next thread that is free.
    NextThread,
}

impl Shard {
    /// Polls a turn once in place, unless it is offloaded or may use SQL. Returns the outcome, or what [`Shard::run_rest`] needs. A turn that has
    /// ended other nodes is refused.
    pub(super) fn run_first<T>(
        &mut self,
        turn: &Arc<Turn>,
        future: BoxFuture<'static, T>,
    ) -> Result<Outcome<T>, Unfinished<T>> {
        if let Some(error) = self.crashed_turns.judge(turn, &self.context).refusal() {
            return Ok(Outcome::Refused(error));
        }
        if pool_for(&self.context, turn).is_some() {
            return Err(Unfinished {
                future,
                place: Place::Task,
            });
        }
        // Actions without `self` must begin in the order of their calls.
        if self.context.thread.is_slow(turn)
            && turn.kind != ActionKind::Interleaved
            && self.crashed_turns.suspect(turn).is_none()
        {
            let place = Place::NextThread;
            return Err(Unfinished { future, place });
        }
        if self.long_actions.wants_offload(turn)
            && self.crashed_turns.suspect(turn).is_none()
            && let Some(place) = self.context.thread.offload().map(Place::Thread)
        {
            return Err(Unfinished { future, place });
        }
        let polled = poll_watched(&self.context, &self.context.thread, turn, future);
        self.long_actions.ran(turn, self.clock.read());
        self.context.thread.slow.note(turn, self.clock.now() - turn.began);
        if polled.is_ok() {
            self.crashed_turns.survived(&mut self.commit, turn);
        }
        polled.map_err(|future| Unfinished {
            future,
            place: Place::Task,
        })
    }

    /// Runs the rest of a turn outside of the task of the shard. `end` makes the message about its end.
    pub(super) fn run_rest<T: Send + 'static>(
        &self,
        turn: Arc<Turn>,
        Unfinished { future, place }: Unfinished<T>,
        deadline: Instant,
        end: impl FnOnce(Outcome<T>) -> Ended + Send + 'static,
    ) {
        if let Some(pool) = pool_for(&self.context, &turn) {
            let context = self.context.clone();
            let pooled = Pooled {
                context: context.clone(),
                pool,
                turn,
                future,
                deadline,
                end: move |outcome| {
                    if let Err(TrySendError::Full(Finished(ended))) =
                        context.ended.try_send(Finished(end(outcome)))
                    {
                        context.tasks.spawn(report(context.ended.clone(), ended));
                    }
                },
            };
            return pooled.run();
        }
        match place {
            Place::Task => run_in_task(&self.context, turn, future, deadline, end),
            Place::Thread(offload) => run_on_thread(&self.context, offload, turn, future, deadline, end),
            Place::NextThread => {
                let context = self.context.clone();
                self.context.tasks.spawn_until_stop(async move {
                    let offload = context
                        .thread
                        .wait_for_offload(&turn, context.reader.is_cold())
                        .await;
                    run_on_thread(&context, offload, turn, future, deadline, end);
                });
            }
        }
    }
}

/// Runs a turn on another thread until it waits.
fn run_on_thread<T: Send + 'static>(
    context: &Arc<Context>,
    offload: Offload,
    turn: Arc<Turn>,
    future: BoxFuture<'static, T>,
    deadline: Instant,
    end: impl FnOnce(Outcome<T>) -> Ended + Send + 'static,
) {
    let (tasks, context) = (&context.tasks, context.clone());
    tasks.tracker().spawn_blocking(move || {
        let polled = context
            .thread
            .measure(&turn, || poll_watched(&context, &offload.thread, &turn, future));
        drop(offload);
        match polled {
            Ok(outcome) => context.tasks.spawn(report(context.ended.clone(), end(outcome))),
            Err(future) => run_in_task(&context, turn, future, deadline, end),
        }
    });
}

/// Polls a turn once, so that it is reported if it blocks this thread or ends the process.
fn poll_watched<T>(
    context: &Context,
    thread: &ShardThread,
    turn: &Arc<Turn>,
    future: BoxFuture<'static, T>,
) -> Result<Outcome<T>, BoxFuture<'static, T>> {
    let _in_turn = thread.runs(turn.clone());
    let notes = &context.crash_notes;
    signal_handler::with(&RunningTurn { turn, notes }, || poll_now(future))
}

fn run_in_task<T: Send + 'static>(
    context: &Context,
    turn: Arc<Turn>,
    future: BoxFuture<'static, T>,
    deadline: Instant,
    end: impl FnOnce(Outcome<T>) -> Ended + Send + 'static,
) {
    let future = with_crash_report(context.crash_notes.clone(), turn.clone(), future);
    let future = poll_measured(context.thread.clone(), turn, future);
    let shard = context.ended.clone();
    spawn(&context.tasks, future, deadline, move |outcome| {
        report(shard, end(outcome))
    });
}

async fn report(shard: mpsc::Sender<Finished>, ended: Ended) {
    // The shard's task may have ended. The outcome is not needed then.
    drop(shard.send(Finished(ended)).await);
}
