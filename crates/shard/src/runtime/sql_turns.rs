//! Runs a turn of an actor with SQL: within its transaction, and with each poll on the node's pool.
//!
//! Invariant: a turn never ends while its code is running. A statement watches the deadline itself.
//! Not here: the threads (`pool`), the transaction (`clinch-actor`).

use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::task::{Poll, Wake, Waker};

use clinch_actor::database::Schema;
use clinch_actor::{BoxFuture, Turn};
use tokio::sync::Notify;
use tokio::time::Instant;

use crate::Context;
use crate::crashes::notes::RunningTurn;
use crate::crashes::signal_handler;
use crate::runtime::pool::Pool;
use crate::runtime::run::{Exclusive, Outcome, panic_text};

/// Allows SQL in a turn, until it is dropped.
struct Entered(Arc<dyn Schema>, Arc<Turn>);

impl Entered {
    fn new(turn: &Arc<Turn>) -> Option<Self> {
        let schema = turn.life.actor_type().schema()?.clone();
        schema.enter(turn);
        Some(Self(schema, turn.clone()))
    }
}

impl Drop for Entered {
    fn drop(&mut self) {
        self.0.leave(&self.1);
    }
}

/// The future of an exclusive turn, with its transaction if the actor has SQL.
pub(crate) fn writing(
    turn: &Arc<Turn>,
    future: BoxFuture<'static, Exclusive>,
) -> BoxFuture<'static, Exclusive> {
    let Some(entered) = Entered::new(turn) else {
        return future;
    };
    Box::pin(async move {
        let entered = entered;
        match future.await {
            (state, Ok(output)) => (state, entered.0.commit(entered.1.clone()).await.map(|()| output)),
            failed => failed,
        }
    })
}

/// As [`writing`], for a shared turn.
pub(crate) fn reading<T: 'static>(turn: &Arc<Turn>, future: BoxFuture<'static, T>) -> BoxFuture<'static, T> {
    let Some(entered) = Entered::new(turn) else {
        return future;
    };
    Box::pin(async move {
        let _entered = entered;
        future.await
    })
}

/// The pool, if the turn must run there.
pub(crate) fn pool_for(context: &Context, turn: &Turn) -> Option<Arc<Pool>> {
    let may_use_sql =
        turn.life.actor_type().schema().is_some() && turn.kind != clinch_actor::ActionKind::Interleaved;
    may_use_sql.then(|| context.thread.pool()).flatten()
}

/// A turn on its way through the pool.
pub(crate) struct Pooled<T, E> {
    pub(crate) context: Arc<Context>,
    pub(crate) pool: Arc<Pool>,
    pub(crate) turn: Arc<Turn>,
    pub(crate) future: BoxFuture<'static, T>,
    pub(crate) deadline: Instant,
    /// Gets the outcome, on any thread. It must not block.
    pub(crate) end: E,
}

#[derive(Default)]
struct Woken(Notify);

impl Wake for Woken {
    fn wake(self: Arc<Self>) {
        self.0.notify_one();
    }
}

impl<T: Send + 'static, E: FnOnce(Outcome<T>) + Send + 'static> Pooled<T, E> {
    /// Polls the turn on the pool, and again whenever it is woken.
    pub(crate) fn run(self) {
        // A node that stops waits for the poll.
        let running = self.context.tasks.tracker().token();
        self.pool.clone().run(self.turn.actor.id, move || {
            self.poll();
            drop(running);
        });
    }

    fn poll(mut self) {
        let woken = Arc::new(Woken::default());
        let waker = Waker::from(woken.clone());
        let reporter = RunningTurn {
            turn: &self.turn,
            notes: &self.context.crash_notes,
        };
        let poll = || {
            self.future
                .as_mut()
                .poll(&mut std::task::Context::from_waker(&waker))
        };
        let began = Instant::now();
        let polled = std::panic::catch_unwind(AssertUnwindSafe(|| signal_handler::with(&reporter, poll)));
        self.context
            .thread
            .times
            .note(self.turn.actor.id, began.elapsed());
        match polled {
            Ok(Poll::Ready(value)) => self.finish(Outcome::Done(value)),
            Err(panic) => self.finish(Outcome::Panicked(panic_text(&*panic))),
            Ok(Poll::Pending) => self.context.clone().tasks.spawn(self.wait(woken)),
        }
    }

    async fn wait(self, woken: Arc<Woken>) {
        let stop = self.context.tasks.stop().clone();
        tokio::select! {
            biased;
            // The turn can no longer be committed.
            () = stop.cancelled() => {}
            () = tokio::time::sleep_until(self.deadline) => self.finish(Outcome::TimedOut),
            () = woken.0.notified() => self.run(),
        }
    }

    fn finish(self, outcome: Outcome<T>) {
        // The future may hold the state, which the next turn needs for itself.
        drop(self.future);
        (self.end)(outcome);
    }
}
