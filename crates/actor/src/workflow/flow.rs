//! The operations of a workflow function, with their types.
//!
//! Not here: their rules (`operations`, `branches`).

use std::future::IntoFuture;
use std::marker::PhantomData;
use std::ops::{ControlFlow, Deref};
use std::sync::Arc;
use std::time::Duration;

use clinch_types::{RequestId, SessionId};
use futures_util::future;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::branches;
use super::operations::{Attempt, Inbox, Policy, StepFn};
use super::records::{INSIDE, Kind};
use super::run::{Run, Undo, UpdateFn};
use crate::define::typed::unique;
use crate::trace::CodeSpan;
use crate::{Actor, BoxFuture, Ctx, Error, IntoWallMs, cbor};

/// The context of a workflow of an `A`. Cheap to clone.
///
/// The function runs again from its beginning after each wake, and recorded operations then return at once. So it may await only
/// these operations, and may decide only by its arguments and their results. Each operation has a name that is unique in the run.
///
/// ```
/// # extern crate clinch_actor as clinch;
/// # use clinch::{Flow, Result};
/// # #[derive(Default, serde::Serialize, serde::Deserialize)]
/// # struct Order { is_paid: bool }
/// # async fn charge(_key: String) -> Result<()> { Ok(()) }
/// # use charge as refund;
/// #[clinch::actor]
/// impl Order {
///     #[workflow]
///     async fn pay(w: Flow<Self>, order_id: String) -> Result<()> {
///         // Declare the compensation first: a step can fail after it has taken effect.
///         let refund_key = format!("refund-{order_id}");
///         w.on_failure("refund", move |_| refund(refund_key.clone()));
///         // The key names the job, so the order is charged once even across a restore.
///         w.step("charge", |_| charge(format!("charge-{order_id}"))).attempts(4).await?;
///         w.update("paid", |order, _| { order.is_paid = true; Ok(()) }).await
///     }
/// }
/// # fn main() {}
/// ```
pub struct Flow<A> {
    run: Arc<Run>,
    actor: PhantomData<fn() -> A>,
}

impl<A> Clone for Flow<A> {
    fn clone(&self) -> Self {
        Self::new(self.run.clone())
    }
}

/// The branch that has won [`Flow::race`], with its result.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Winner<T, U> {
    /// The first branch.
    First(T),
    /// The second branch.
    Second(U),
}

impl<A> Flow<A> {
    pub(super) fn new(run: Arc<Run>) -> Self {
        Self {
            run,
            actor: PhantomData,
        }
    }

    /// The id of this run, if it was started with one.
    pub fn id(&self) -> Option<&str> {
        self.run.id.as_deref()
    }

    /// The version of the code with which this run began; inside [`Flow::repeat`], this round.
    pub fn version(&self) -> u32 {
        self.run.state().scope.version
    }

    /// Stands in place of an operation that the code no longer has. Runs that have recorded it skip the record.
    pub fn removed(&self, name: &str) {
        let scope = self.run.state().scope.clone();
        match self.run.claim(&scope, Kind::Step, name) {
            Ok(path) => self.run.state().skip(&format!("{path}{INSIDE}")),
            Err(why) => self.run.park(&why),
        }
    }

    /// Waits for this time. The actor may sleep meanwhile.
    pub fn sleep(&self, name: impl Into<String>, time: Duration) -> BoxFuture<'static, Result<(), Error>> {
        let (run, name) = (self.run.clone(), name.into());
        Box::pin(async move {
            run.ask(Kind::Sleep, &name)
                .await
                .sleep(|now| now.after(time))
                .await;
            Ok(())
        })
    }

    /// Waits until this moment; see [`Flow::sleep`].
    pub fn sleep_until(
        &self,
        name: impl Into<String>,
        time: impl IntoWallMs,
    ) -> BoxFuture<'static, Result<(), Error>> {
        let (run, name, time) = (self.run.clone(), name.into(), time.into_wall_ms());
        Box::pin(async move {
            run.ask(Kind::Sleep, &name).await.sleep(|_| time).await;
            Ok(())
        })
    }

    /// Takes the next message of the actor's queue with this name, exactly once. The actor may sleep meanwhile. Messages that do not
    /// fit `M` are skipped.
    pub fn receive<M: DeserializeOwned + Send + 'static>(&self, name: impl Into<String>) -> Receive<M> {
        let name = name.into();
        Receive {
            run: self.run.clone(),
            queue: name.clone(),
            name,
            message: PhantomData,
        }
    }

    /// Runs two branches at once, and waits for both. If both fail, it returns the error of the first.
    pub fn join<'a, T, U>(
        &self,
        first: impl IntoFuture<Output = Result<T, Error>, IntoFuture: Send + 'a>,
        second: impl IntoFuture<Output = Result<U, Error>, IntoFuture: Send + 'a>,
    ) -> BoxFuture<'a, Result<(T, U), Error>>
    where
        T: Send + 'a,
        U: Send + 'a,
    {
        let (run, first, second) = (
            self.run.clone(),
            Box::pin(first.into_future()),
            Box::pin(second.into_future()),
        );
        let (first, second): (BoxFuture<'a, _>, BoxFuture<'a, _>) = (first, second);
        Box::pin(async move {
            let scope_of = branches::join(&run);
            let (first, second) = future::join(
                branches::within(&run, scope_of(0), first),
                branches::within(&run, scope_of(1), second),
            )
            .await;
            Ok((first?, second?))
        })
    }

    /// As [`Flow::join`], for any number of branches.
    pub fn join_all<'a, T: Send + 'a>(
        &self,
        branches: impl IntoIterator<Item: IntoFuture<Output = Result<T, Error>, IntoFuture: Send + 'a>>,
    ) -> BoxFuture<'a, Result<Vec<T>, Error>> {
        let boxed = Vec::from_iter(
            branches
                .into_iter()
                .map(|branch| Box::pin(branch.into_future()) as BoxFuture<'a, _>),
        );
        let run = self.run.clone();
        Box::pin(async move {
            let (scope_of, mut all) = (branches::join(&run), Vec::new());
            for branch in boxed {
                all.push(branches::within(&run, scope_of(all.len()), branch));
            }
            future::join_all(all).await.into_iter().collect()
        })
    }

    /// Gives a branch this much time. If it has not ended by then, it is dropped, the steps of `on_failure` that it has declared
    /// run, and the result is `workflow.deadline_exceeded`. Otherwise those steps stay declared.
    pub fn deadline<'a, T: Send + 'a>(
        &self,
        name: impl Into<String>,
        time: Duration,
        branch: impl IntoFuture<Output = Result<T, Error>, IntoFuture: Send + 'a>,
    ) -> BoxFuture<'a, Result<T, Error>> {
        let (run, name, branch) = (self.run.clone(), name.into(), Box::pin(branch.into_future()));
        Box::pin(async move { super::deadline::around(&run, &name, time, branch).await })
    }

    /// Runs two branches at once. The first that ends, or that takes a message, wins, also with an error. The loser is dropped,
    /// and the steps of `on_failure` that it has declared run before the race returns.
    pub fn race<'a, T: Send + 'a, U: Send + 'a>(
        &self,
        name: impl Into<String>,
        first: impl IntoFuture<Output = Result<T, Error>, IntoFuture: Send + 'a>,
        second: impl IntoFuture<Output = Result<U, Error>, IntoFuture: Send + 'a>,
    ) -> BoxFuture<'a, Result<Winner<T, U>, Error>> {
        let (run, name) = (self.run.clone(), name.into());
        let (first, second) = (first.into_future(), second.into_future());
        let branches: [BoxFuture<'a, _>; 2] = [
            Box::pin(async move { first.await.map(Winner::First) }),
            Box::pin(async move { second.await.map(Winner::Second) }),
        ];
        Box::pin(async move { branches::race(&run, &name, branches).await })
    }
}

impl<A: Actor> Flow<A> {
    /// Runs `work` at least once, and records its result once. An error is tried again after a growing pause, ten times in all;
    /// [`Error::user`] is final. Its calls of actors count once. Give any other system an idempotency key: see [`Step::key`].
    pub fn step<'a, T, F, W>(&self, name: impl Into<String>, mut work: F) -> StepCall<'a, T>
    where
        T: Serialize + DeserializeOwned + Send + 'static,
        F: FnMut(Step<A>) -> W + Send + 'a,
        W: IntoFuture<Output = Result<T, Error>, IntoFuture: Send + 'a>,
    {
        StepCall {
            run: self.run.clone(),
            name: name.into(),
            policy: Policy::default(),
            work: Box::new(move |attempt| {
                let (step, span) = Step::begin(attempt);
                let work = work(step).into_future();
                span.around(Box::pin(
                    async move { work.await.map(|value| cbor::to_vec(&value)) },
                ))
            }),
            result: PhantomData,
        }
    }

    /// Declares a step that runs if the workflow fails or is cancelled. Such steps run in reverse order, each until it succeeds.
    /// Declare it before the step that it undoes: that step may fail after its effect, or never have had one.
    pub fn on_failure<T, F, W>(&self, name: impl Into<String>, mut work: F)
    where
        F: FnMut(Step<A>) -> W + Send + 'static,
        W: IntoFuture<Output = Result<T, Error>, IntoFuture: Send + 'static>,
    {
        let (name, scope) = (name.into(), self.run.state().scope.clone());
        if let Err(why) = self.run.claim(&scope, Kind::Undo, &name) {
            return self.run.park(&why);
        }
        let work: StepFn<'static> = Box::new(move |attempt| {
            let (step, span) = Step::begin(attempt);
            let work = work(step).into_future();
            span.around(Box::pin(async move { work.await.map(|_| cbor::to_vec(&())) }))
        });
        let work = Arc::new(work.into());
        self.run.state().undos.push(Undo {
            name,
            scope,
            work,
            step: None,
        });
    }

    /// Runs `work` as a turn of the actor, exactly once: its changes and effects commit with the record of its result. An error
    /// rolls the turn back, is recorded, and is not tried again.
    pub fn update<T, F>(&self, name: impl Into<String>, work: F) -> BoxFuture<'static, Result<T, Error>>
    where
        T: Serialize + DeserializeOwned + Send + 'static,
        F: FnOnce(&mut A, &Ctx<A>) -> Result<T, Error> + Send + 'static,
    {
        let (run, name) = (self.run.clone(), name.into());
        let work: UpdateFn = Box::new(move |state, turn| {
            let value = work(unique::<A>(state)?, &Ctx::new(turn.clone()));
            cbor::to_vec(&value.map_err(Error::into_definite)?)
        });
        Box::pin(async move {
            let mut update = run.ask(Kind::Update, &name).await;
            update.update(work).await;
            update.result().await
        })
    }

    /// A loop with a value. Each round gets the value, and returns `Continue` with the next one or `Break` with the result. The commit
    /// that ends a round deletes its records and forgets its steps of `on_failure`, so a loop may run for ever.
    pub fn repeat<'a, V, T, F, W>(
        &self,
        name: impl Into<String>,
        first: V,
        mut round: F,
    ) -> BoxFuture<'a, Result<T, Error>>
    where
        V: Serialize + DeserializeOwned + Send + 'static,
        T: Serialize + DeserializeOwned + Send + 'static,
        F: FnMut(Self, V) -> W + Send + 'a,
        W: Future<Output = Result<ControlFlow<T, V>, Error>> + Send + 'a,
    {
        let (flow, name) = (self.clone(), name.into());
        Box::pin(async move {
            let run = flow.run.clone();
            branches::repeat(&run, &name, first, move |value| {
                Box::pin(round(flow.clone(), value))
            })
            .await
        })
    }
}

/// One attempt of a step. It dereferences to a context like that of background work: `s.emit`, `s.get`, `s.read` and `s.data`.
pub struct Step<A> {
    context: Ctx<A>,
    attempt: Attempt,
}

impl<A: Actor> Step<A> {
    fn begin(attempt: Attempt) -> (Self, CodeSpan) {
        let salt = attempt.run.state().salt_at(&attempt.path);
        let session = SessionId(salt.key(&attempt.turn.actor, &attempt.path));
        let context = Ctx::new(attempt.turn.for_step(
            RequestId { session, seq: 1 },
            attempt.number,
            attempt.calls.clone(),
        ));
        if salt.is_cause {
            context.turn().use_stable_keys();
        }
        let name = || super::records::shown(&attempt.path);
        let span = CodeSpan::of_step(context.turn(), name, attempt.number);
        (Self { context, attempt }, span)
    }

    /// The idempotency key of this step: 32 hexadecimal digits. It is the same in each attempt, and differs between actors, runs,
    /// rounds and names. After a restore, it is the same only if the run has the same arguments, messages and earlier results. So for an
    /// effect that must happen once across a restore, name the job instead, and never by a counter or row id.
    pub fn key(&self) -> String {
        format!("{:032x}", self.context.request_id().session.0)
    }

    /// The key of another step in the same round or branch. A step of `on_failure` tells a service with it what to undo.
    pub fn key_of(&self, name: &str) -> String {
        let path = [&self.attempt.scope.prefix, name].concat();
        let turn = &self.attempt.turn;
        if matches!(
            crate::Kv::new(turn).get_bytes(super::records::record_key(&self.attempt.run.workflow, &path)),
            Ok(None)
        ) {
            let (actor, workflow) = (turn.actor.id, &*self.attempt.run.workflow);
            tracing::warn!(%actor, workflow, name, "`key_of` names a step without a record: it was not reached, or the name is wrong");
        }
        let salt = self.attempt.run.state().salt_at(&path);
        format!("{:032x}", salt.key(&turn.actor, &path))
    }

    /// The number of this attempt, from 1. One that a crash has interrupted does not count.
    pub fn attempt(&self) -> u64 {
        self.attempt.number
    }

    /// The present wall time.
    pub fn now(&self) -> clinch_types::WallMs {
        self.attempt.turn.host.now()
    }
}

impl<A> Deref for Step<A> {
    type Target = Ctx<A>;

    fn deref(&self) -> &Ctx<A> {
        &self.context
    }
}

/// A step with its options. Await it.
#[must_use = "a step does nothing until it is awaited"]
pub struct StepCall<'a, T> {
    run: Arc<Run>,
    name: String,
    policy: Policy,
    work: StepFn<'a>,
    result: PhantomData<fn() -> T>,
}

impl<T> StepCall<'_, T> {
    /// Sets how often the step is tried in all, at least once. Default: 10.
    pub fn attempts(mut self, attempts: u32) -> Self {
        self.policy.attempts = attempts;
        self
    }

    /// Sets the pause after the first attempt. Default: 250 ms. Pauses double up to a minute.
    pub fn backoff(mut self, first: Duration) -> Self {
        self.policy.first_pause = first;
        self
    }

    /// Sets how long one attempt may take. A longer one is dropped, and fails with `workflow.step_timed_out`. Default: no limit.
    pub fn timeout(mut self, limit: Duration) -> Self {
        self.policy.timeout = Some(limit);
        self
    }
}

impl<'a, T: DeserializeOwned + Send + 'static> IntoFuture for StepCall<'a, T> {
    type Output = Result<T, Error>;
    type IntoFuture = BoxFuture<'a, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(async move {
            let mut step = self.run.ask(Kind::Step, &self.name).await;
            step.step(self.policy, self.work).await;
            step.result().await
        })
    }
}

/// The wait for a message. Await it, or give it a timeout with [`Receive::within`].
#[must_use = "nothing is received until this is awaited"]
pub struct Receive<M> {
    run: Arc<Run>,
    name: String,
    queue: String,
    message: PhantomData<fn() -> M>,
}

impl<M: DeserializeOwned + Send + 'static> Receive<M> {
    /// Receives from this queue, not from the one with the operation's name. So several operations can read one queue.
    pub fn from(mut self, queue: impl Into<String>) -> Self {
        self.queue = queue.into();
        self
    }

    /// Waits at most this long. `None` means that no message came in time, and nothing else.
    pub fn within(self, time: Duration) -> BoxFuture<'static, Result<Option<M>, Error>> {
        Box::pin(async move { Ok(self.take(Some(time)).await) })
    }

    async fn take(self, within: Option<Duration>) -> Option<M> {
        let mut receive = self.run.ask(Kind::Receive, &self.name).await;
        let inbox = Inbox {
            queue: self.queue,
            fits: |body| cbor::from_slice::<M>(body).is_ok(),
        };
        receive.receive(inbox, within).await;
        receive.end();
        receive.record.value.as_ref()?;
        Some(receive.value(cbor::from_slice).await)
    }
}

impl<M: DeserializeOwned + Send + 'static> IntoFuture for Receive<M> {
    type Output = Result<M, Error>;
    type IntoFuture = BoxFuture<'static, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        let (run, name) = (self.run.clone(), self.name.clone());
        Box::pin(async move {
            if let Some(message) = self.take(None).await {
                return Ok(message);
            }
            let why = format!("has recorded a timeout for {name:?}, but now waits for it without `within`");
            run.parked(why).await
        })
    }
}
