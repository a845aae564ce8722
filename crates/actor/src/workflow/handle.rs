//! What handles offer for workflows: starting a run, and awaiting, cancelling and showing it.
//!
//! Not here: what the actor does with these calls (`control`).

use std::fmt::Display;
use std::future::IntoFuture;
use std::marker::PhantomData;
use std::time::Duration;

use serde::de::DeserializeOwned;
use tokio::time::Instant;

use super::control::{self, COMMAND, Command, RESULT, RUNS};
use super::view::FlowHistory;
use crate::{ActionKind, Any, BoxFuture, Call, Error, RawHandle};

/// The longest pause between two questions for a result. Pauses are a tenth of the time waited so far.
const PAUSE_MAX: Duration = Duration::from_secs(1);

impl RawHandle {
    /// The latest run of the workflow with this name on the wire. `R` is the type of its result.
    pub fn workflow<R>(&self, name: impl Into<String>) -> FlowHandle<R> {
        FlowHandle {
            actor: self.without_params(),
            name: name.into(),
            result: PhantomData,
        }
    }
}

/// A run that is not started yet. Await it for its result, or use [`FlowCall::start`] or [`FlowCall::launch`].
#[must_use = "a workflow does nothing until it is started or awaited"]
pub struct FlowCall<R> {
    workflow: FlowHandle<R>,
    arguments: Result<Vec<u8>, Error>,
    is_again: bool,
}

impl<R> FlowCall<R> {
    /// Gives the run an id of 1 to 64 bytes. Runs with different ids can be unfinished at the same time. An id is used once:
    /// after its run has ended, a start fails with `workflow.already_finished`. An actor remembers the last 1,000 of each workflow.
    pub fn id(self, id: impl Display) -> Self {
        Self {
            workflow: self.workflow.id(id),
            ..self
        }
    }

    /// Lets the run replace one with the same id that has ended.
    pub fn again(self) -> Self {
        Self {
            is_again: true,
            ..self
        }
    }

    /// Starts the run when this turn commits. For another actor, and in an action without `self`, the start is sent one way.
    ///
    /// # Errors
    /// `workflow.already_running` when the actor's own run is unfinished, `workflow.already_finished` when its id is used;
    /// `workflow.value_too_large`; outside a turn.
    pub fn start(self) -> Result<(), Error> {
        match self.workflow.actor.own_turn() {
            Some(turn) if turn.kind == ActionKind::Exclusive => {
                control::start(turn, &self.workflow.name, self.arguments?, self.is_again).map(drop)
            }
            _ if self.workflow.actor.is_outside() => Err(Error::new(
                clinch_types::group::ACTOR,
                "no_turn",
                "`start` needs a handle from the context of a turn: elsewhere use `launch().await`",
            )),
            _ => self.call(true).send(),
        }
    }

    /// The call that starts the run, and returns its number when the start is committed. It fails with `workflow.already_running`
    /// when the actor has an unfinished run of this workflow. An action or a step that runs again, as after a crash, gets the run that
    /// it has started before.
    pub fn launch(self) -> Call<u64> {
        self.call(false)
    }

    fn call(self, is_sent: bool) -> Call<u64> {
        let arguments = match self.arguments {
            Ok(arguments) => arguments,
            Err(error) => return self.workflow.actor.call(Err(error)),
        };
        let key = self
            .workflow
            .actor
            .key_of_start(&self.workflow.name, &arguments, is_sent);
        let start = Command::Start(Any(ciborium::Value::Bytes(arguments)));
        let start = match self.is_again {
            true => (self.workflow.actor).action(COMMAND, (&self.workflow.name, start, true)),
            false => self.workflow.command(start),
        };
        match key {
            Some((key, cause)) => start
                .idempotency_key(key)
                .with(|call| (call.params, call.cause) = (None, cause.map(Box::new))),
            None => start,
        }
    }
}

impl<R: DeserializeOwned + Send + 'static> IntoFuture for FlowCall<R> {
    type Output = Result<R, Error>;
    type IntoFuture = BoxFuture<'static, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        let workflow = self.workflow.actor.workflow::<R>(self.workflow.name.clone());
        Box::pin(async move { workflow.result_of(Some(self.launch().await?)).await })
    }
}

/// The latest run of one workflow of one actor. Its calls do not pass a gateway: they come from actors, nodes and the cluster's client.
pub struct FlowHandle<R> {
    actor: RawHandle,
    name: String,
    result: PhantomData<fn() -> R>,
}

impl<R> FlowHandle<R> {
    /// The latest run with this id; see [`FlowCall::id`].
    #[must_use]
    pub fn id(self, id: impl Display) -> Self {
        Self {
            name: super::ids::name_of(&self.name, &id.to_string()),
            ..self
        }
    }

    /// A new run with encoded arguments. Generated methods use it.
    pub fn with_encoded(self, arguments: Result<Vec<u8>, Error>) -> FlowCall<R> {
        FlowCall {
            workflow: self,
            arguments,
            is_again: false,
        }
    }

    fn command<T>(&self, command: Command) -> Call<T> {
        self.actor.action(COMMAND, (&self.name, command))
    }

    /// Drops the running steps, and runs those of `on_failure`. The result is then `workflow.cancelled`. Returns `false` if the run
    /// has ended or failed before. In a turn of the same actor, use [`Call::send`].
    pub fn cancel(&self) -> Call<bool> {
        self.command(Command::Cancel)
    }

    /// Ends the pauses between attempts, replays a parked run, or starts a new run with the arguments of one that has failed.
    /// Returns `false` if there is nothing to retry. A new run repeats all steps with new keys, which [`FlowHandle::resume`] avoids.
    pub fn retry(&self) -> Call<bool> {
        self.command(Command::Retry)
    }

    /// Continues a run that has failed at its failed step, which keeps its key and gets its attempts again. Finished steps do not run
    /// again. For an unfinished run it is the same as [`FlowHandle::retry`]. Returns `false` if there is nothing to continue.
    /// The step repeats no write that was answered. One without an answer parks the run after 24 hours, until it is resumed again.
    ///
    /// The call fails with `workflow.cannot_resume` if steps of `on_failure` have run, if the run has not ended with a failed operation,
    /// or if the code no longer fits its records.
    pub fn resume(&self) -> Call<bool> {
        self.command(Command::Resume)
    }

    /// Ends the run without the steps of `on_failure`: for a parked run that no code can continue. A failed run gets the error
    /// `workflow.discarded`, of which the inspector does not warn. Returns `false` if the run is done, cancelled or discarded.
    pub fn discard(&self) -> Call<bool> {
        self.command(Command::Discard)
    }

    /// The run with its last 400 operations; `None` if the workflow was never started.
    ///
    /// # Errors
    /// Any error of a call.
    pub fn history(&self) -> BoxFuture<'static, Result<Option<FlowHistory>, Error>> {
        let runs = self.actor.action::<Vec<FlowHistory>>(RUNS, (&self.name,));
        Box::pin(async move { Ok(runs.await?.pop()) })
    }
}

impl<R: DeserializeOwned + Send + 'static> FlowHandle<R> {
    /// Waits until the run has ended, however long that takes. The actor stays awake meanwhile.
    ///
    /// # Errors
    /// The error of the run; `workflow.cancelled`, `workflow.parked` or `workflow.not_started`; any error of a call.
    pub fn result(self) -> BoxFuture<'static, Result<R, Error>> {
        Box::pin(self.result_of(None))
    }

    async fn result_of(self, run: Option<u64>) -> Result<R, Error> {
        let (began, actor) = (Instant::now(), self.actor.existing());
        loop {
            let asked = actor.action::<Vec<R>>(RESULT, (&self.name, run));
            if let Some(result) = asked.await?.pop() {
                return Ok(result);
            }
            tokio::time::sleep((began.elapsed() / 10).min(PAUSE_MAX)).await;
        }
    }
}
