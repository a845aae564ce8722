//! Runs the futures of turns: in place until they wait, and then in a task.
//!
//! Invariant: a panic of user code ends only its turn. Most turns never wait, and cost no task, no channel and no timer.
//! Not here: which turn may start (`shard::turns`).

use std::panic::AssertUnwindSafe;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use clinch_actor::{BoxFuture, Error, Life, StateArc, Turn};
use clinch_seams::Tasks;
use clinch_types::{ActorId, code, group};
use futures_util::FutureExt;
use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::time::Instant;

use crate::ShardThread;
use crate::context::Ownership;
use crate::regions::moves::Reported;
use crate::sends::outbox::Attempt;

/// How long a turn may continue after its node was asked to stop.
const STOP_GRACE: Duration = Duration::from_millis(250);

/// How a turn ended.
pub(crate) enum Outcome<T> {
    Done(T),
    /// User code panicked. The state that it held is dropped.
    Panicked(String),
    /// The turn exceeded its limit. The state that it held is dropped.
    TimedOut,
    /// The turn did not run, because it has ended other nodes.
    Refused(Error),
}

/// The output of an exclusive future: the state, and the result.
pub(crate) type Exclusive = (StateArc, Result<Vec<u8>, Error>);

/// The end of something that ran in its own task.
pub(crate) enum Ended {
    Exclusive {
        id: ActorId,
        number: u64,
        outcome: Outcome<Exclusive>,
    },
    Shared {
        id: ActorId,
        number: u64,
        outcome: Outcome<Result<Vec<u8>, Error>>,
    },
    /// A `run` hook has ended.
    Run {
        id: ActorId,
        life: Arc<Life>,
        outcome: Result<(), Error>,
    },
    /// The background work of an actor that falls asleep has ended.
    Quiet { id: ActorId, life: Arc<Life> },
    /// An attempt to deliver a send has ended.
    Sent(Attempt),
    /// The records of an actor are read, which is to wake without a call.
    Preloaded(Ownership, ActorId),
    /// A message about a move has ended.
    Reported(Ownership, Box<Reported>),
}

/// Polls the future once. If it waits, `Err` returns it for [`spawn`].
///
/// The waker of this poll does nothing. No wake-up is lost, because the spawned task polls at once, with its own.
pub(crate) fn poll_now<T>(mut future: BoxFuture<'static, T>) -> Result<Outcome<T>, BoxFuture<'static, T>> {
    let mut context = Context::from_waker(Waker::noop());
    // A panic drops the state together with the future, so no later turn sees a half-changed state.
    let polled = std::panic::catch_unwind(AssertUnwindSafe(|| Pin::new(&mut future).poll(&mut context)));
    match polled {
        Ok(Poll::Ready(value)) => Ok(Outcome::Done(value)),
        Ok(Poll::Pending) => Err(future),
        Err(panic) => Ok(Outcome::Panicked(panic_text(&*panic))),
    }
}

/// Runs the future in a task, at most until `deadline`, and calls `end` with the outcome.
pub(crate) fn spawn<T, F, E>(
    tasks: &Tasks,
    future: impl Future<Output = T> + Send + 'static,
    deadline: Instant,
    end: E,
) where
    T: Send + 'static,
    E: FnOnce(Outcome<T>) -> F + Send + 'static,
    F: Future<Output = ()> + Send,
{
    let stop = tasks.stop().clone();
    tasks.spawn(async move {
        let future = tokio::time::timeout_at(deadline, AssertUnwindSafe(future).catch_unwind());
        let outcome = tokio::select! {
            biased;
            outcome = future => outcome,
            // The node stops, and this turn can no longer be committed. Its task would only delay the stop.
            () = async { stop.cancelled().await; tokio::time::sleep(STOP_GRACE).await } => return,
        };
        let outcome = match outcome {
            Ok(Ok(value)) => Outcome::Done(value),
            Ok(Err(panic)) => Outcome::Panicked(panic_text(&*panic)),
            Err(_) => Outcome::TimedOut,
        };
        end(outcome).await;
    });
}

/// The text of a panic, for the log.
pub(crate) fn panic_text(panic: &(dyn std::any::Any + Send)) -> String {
    let text = panic.downcast_ref::<&str>().map(|s| (*s).to_owned());
    text.or_else(|| panic.downcast_ref::<String>().cloned())
        .unwrap_or_else(|| "panic without a text".into())
}

/// The error for a turn that exceeded its limit.
pub(crate) fn timed_out(what: &str, limit: std::time::Duration) -> Error {
    Error::new(
        group::ACTOR,
        code::ACTION_TIMED_OUT,
        format!("{what} ran longer than its limit of {} ms", limit.as_millis()),
    )
}

/// Polls a turn in a task. During a poll that will probably be slow, another thread takes over the other tasks.
pub(crate) async fn poll_measured<T>(
    thread: ShardThread,
    turn: Arc<Turn>,
    future: impl Future<Output = T>,
) -> T {
    let mut future = std::pin::pin!(future);
    std::future::poll_fn(|task| {
        let mut poll = || thread.measure(&turn, || future.as_mut().poll(task));
        if thread.is_slow(&turn)
            && Handle::current().runtime_flavor() == RuntimeFlavor::MultiThread
            && let Some(_permit) = thread.spare_thread()
        {
            return tokio::task::block_in_place(poll);
        }
        poll()
    })
    .await
}
