//! Runs background work of an actor in tasks: `run` hooks and spawned work.
//!
//! Invariant: the work belongs to one activation of its actor (`Life`), and ends at most `background_timeout` after that.
//! Not here: when it starts, and what follows its end (`shard::background`).

use std::panic::AssertUnwindSafe;
use std::sync::Arc;

use clinch_actor::trace::Source;
use clinch_actor::trouble::Kind;
use clinch_actor::{ActionKind, BoxFuture, Error, Life, Origin, Spawn, Turn, TurnInit};
use clinch_types::RequestId;
use futures_util::FutureExt;
use tokio::time::Instant;

use crate::Context;
use crate::crashes::notes::{unnoted, with_crash_report};
use crate::runtime::run::{panic_text, poll_measured};

/// What background work other than a workflow is called in logs and in notes about crashes.
pub(crate) const BESIDE: &str = "work beside the turns";

/// A turn without a deadline, for background work.
pub(crate) fn beside_turn(
    what: &'static str,
    actor: Arc<clinch_actor::ActorMeta>,
    life: Arc<Life>,
    host: Arc<dyn clinch_actor::Host>,
) -> Arc<Turn> {
    Turn::new(TurnInit {
        actor,
        what,
        began: Instant::now(),
        request: RequestId::default(),
        chain: Vec::new(),
        origin: Origin::Background,
        kind: ActionKind::Interleaved,
        deadline: None,
        input: None,
        host,
        life,
        fire: None,
    })
}

/// The turn of work that `parent` has spawned.
pub(crate) fn turn_of(parent: &Turn, spawn: &Spawn) -> Arc<Turn> {
    let what = spawn.workflow.unwrap_or(BESIDE);
    let turn = beside_turn(
        what,
        parent.actor.clone(),
        parent.life.clone(),
        parent.host.clone(),
    );
    turn.spans.set_source(parent.spans.for_links().map(Source::Link));
    turn
}

/// Starts spawned work.
pub(crate) fn begin(context: &Arc<Context>, turn: &Turn, spawn: Spawn) {
    let turn = turn_of(turn, &spawn);
    let (own, workflow) = (turn.clone(), spawn.workflow);
    let (life, id) = (turn.life.clone(), turn.actor.id);
    let work = poll_measured(context.thread.clone(), turn.clone(), async move {
        (spawn.start)(turn).await
    });
    let work: BoxFuture<'static, _> = Box::pin(async move {
        work.await;
        Ok(())
    });
    let work: BoxFuture<'static, _> = match workflow {
        Some(_) => Box::pin(with_crash_report(context.crash_notes.clone(), own.clone(), work)),
        None => Box::pin(unnoted(own.clone(), work)),
    };
    run_beside(context, life, spawn.keep_awake, work, move |outcome| async move {
        match outcome {
            Some(Ok(())) => {}
            Some(Err(error)) => own.report(Kind::Background, workflow.unwrap_or("spawn"), &error),
            None => {
                tracing::warn!(
                    actor = %id,
                    "spawned work was cancelled: it ran longer than `background_timeout` after its actor stopped"
                )
            }
        }
    });
}

/// Runs background work of one activation in a task. `end` receives `None` if the work exceeded `background_timeout` after the
/// stop.
pub(crate) fn run_beside<F, E>(
    context: &Arc<Context>,
    life: Arc<Life>,
    keep_awake: bool,
    work: BoxFuture<'static, Result<(), Error>>,
    end: E,
) where
    E: FnOnce(Option<Result<(), Error>>) -> F + Send + 'static,
    F: Future<Output = ()> + Send,
{
    let grace = life.actor_type().options().background_timeout;
    let task = life.task(keep_awake);
    context.tasks.spawn(async move {
        let stop = life.stop().clone();
        let mut work = AssertUnwindSafe(work).catch_unwind();
        let outcome = tokio::select! {
            biased;
            outcome = &mut work => Some(outcome),
            () = stop.cancelled() => tokio::time::timeout(grace, &mut work).await.ok(),
        };
        let outcome = outcome.map(|outcome| match outcome {
            Ok(outcome) => outcome,
            Err(panic) => Err(Error::internal(format!("it panicked: {}", panic_text(&*panic)))),
        });
        // The work and its guard are dropped before the end is reported, so nothing of it remains then.
        drop(work);
        drop(task);
        end(outcome).await;
    });
}
