//! The operations around other operations: `join`, `race` and `repeat`.
//!
//! Invariant: the commit that ends a round or decides a race deletes the records that no replay will ask for.
//! A `join` records nothing.

use std::future::poll_fn;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::task::{Context, Poll};

use clinch_types::{WallMs, planted};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::operations::bounded;
use super::records::{INSIDE, Kind, Progress, Record, shown};
use super::run::{Change, Operation, Run, Scope};
use crate::{BoxFuture, Error, cbor};

/// Polls a future so that its operations belong to `scope`.
pub(super) fn poll_in<T>(
    run: &Run,
    scope: &Arc<Scope>,
    future: &mut BoxFuture<'_, T>,
    context: &mut Context<'_>,
) -> Poll<T> {
    let outer = std::mem::replace(&mut run.state().scope, scope.clone());
    let polled = future.as_mut().poll(context);
    run.state().scope = outer;
    polled
}

/// The branches of a join. Begin it where it is polled.
pub(super) fn join(run: &Run) -> impl Fn(usize) -> Scope + use<> {
    let mut state = run.state();
    let outer = state.scope.clone();
    state.branches_of(outer)
}

/// Runs one of them.
pub(super) async fn within<T>(run: &Run, scope: Scope, mut branch: BoxFuture<'_, T>) -> T {
    let scope = Arc::new(scope);
    poll_fn(|context| poll_in(run, &scope, &mut branch, context)).await
}

/// What the paths in a branch of a race begin with. People count the branches from 1.
fn branch_prefix(race: &str, branch: u64) -> String {
    format!("{race}{INSIDE}{}{INSIDE}", branch + 1)
}

/// Adds the decision of a race to a change. `record.count` is the winner.
pub(super) fn win(change: &mut Change, race: &str, mut record: Record, now: WallMs) {
    change.clears.push(branch_prefix(race, 1 - record.count));
    (record.progress, record.ended) = (Progress::Done, Some(now));
    if record.began == WallMs(0) {
        record.began = now;
    }
    change.puts.push((race.to_owned(), record));
}

/// Polls both branches until one has won, and returns its output.
pub(super) async fn race<T>(run: &Arc<Run>, name: &str, branches: [BoxFuture<'_, T>; 2]) -> T {
    let mut race = run.ask(Kind::Race, name).await;
    let scope_of = run.state().branches_of(race.scope.clone());
    let scopes = [0, 1].map(|branch| {
        let mut scope = scope_of(branch as usize);
        scope.prefix = branch_prefix(&race.path, branch);
        let record = Record {
            count: branch,
            ..race.record.clone()
        };
        scope.races.push((race.path.clone(), record));
        Arc::new(scope)
    });
    let mut branches = branches.map(Some);
    let (winner, output) = poll_fn(|context| {
        let recorded = run.state().history.winner(&race.path);
        let end = |loser: usize, branches: &mut [Option<BoxFuture<'_, T>>; 2]| {
            if let Some(branch) = branches[loser].take() {
                run.discard(branch);
                let undos = run.state().take_undos(&scopes[loser].prefix);
                if let (Some(undo), Some(turn)) = (undos.last(), &run.state().turn) {
                    let (actor, workflow, step) = (turn.actor.id, &*run.workflow, &undo.name);
                    tracing::warn!(%actor, workflow, race = name, step, "the loser of a race is not undone: `w.deadline` runs its steps of `on_failure`");
                }
                drop(undos);
                run.state().skip(&scopes[loser].prefix);
            }
        };
        if let Some(winner) = recorded {
            end(usize::from(winner == 0), &mut branches);
        }
        for index in [0, 1] {
            if let Some(branch) = &mut branches[index]
                && let Poll::Ready(output) = poll_in(run, &scopes[index], branch, context)
            {
                end(1 - index, &mut branches);
                return Poll::Ready((index as u64, output));
            }
        }
        Poll::Pending
    })
    .await;
    if run.state().history.winner(&race.path).is_none() {
        let turn = race.live().await;
        race.record.count = winner;
        let mut change = Change::default();
        win(&mut change, &race.path, race.record.clone(), turn.host.now());
        race.commit(change).await;
    }
    race.end();
    output
}

/// Runs rounds until one breaks or fails. The records of a failed round stay, so a replay fails in the same way.
pub(super) async fn repeat<'a, V, T>(
    run: &Arc<Run>,
    name: &str,
    first: V,
    mut round: impl FnMut(V) -> BoxFuture<'a, Result<ControlFlow<T, V>, Error>> + Send,
) -> Result<T, Error>
where
    V: Serialize + DeserializeOwned + Send,
    T: Serialize + DeserializeOwned + Send,
{
    let mut repeat = run.ask(Kind::Repeat, name).await;
    let first = cbor::to_vec(&first);
    let rounds = async {
        if repeat.is_new {
            repeat.end_round(first?, Progress::Unfinished).await?;
        }
        while !repeat.is_finished() {
            let scope = repeat.scope_of_round().await;
            let mut future = round(repeat.value(cbor::from_slice_strict).await);
            let next = poll_fn(|context| poll_in(run, &scope, &mut future, context)).await?;
            let (value, progress) = match next {
                ControlFlow::Continue(value) => (cbor::to_vec(&value)?, Progress::Unfinished),
                ControlFlow::Break(result) => (cbor::to_vec(&result)?, Progress::Done),
            };
            repeat.record.count += 1;
            repeat.end_round(value, progress).await?;
        }
        Ok(())
    };
    match rounds.await {
        Ok(()) => repeat.result().await,
        Err(error) => {
            run.state().note_failed_loop(&repeat.path);
            repeat.end();
            Err(error)
        }
    }
}

impl Operation {
    async fn scope_of_round(&self) -> Arc<Scope> {
        let (version, ours) = (self.record.version, self.run.version);
        if version > ours {
            let name = shown(&self.path);
            let why =
                format!("began a round of {name:?} with version {version}, but this code has version {ours}");
            return self.run.parked(why).await;
        }
        Arc::new(Scope {
            prefix: self.inside(),
            branches: self.scope.branches.clone(),
            version,
            races: self.scope.races.clone(),
        })
    }

    /// Commits the value for the next round, or the result, and deletes the records of the last round.
    async fn end_round(&mut self, value: Vec<u8>, progress: Progress) -> Result<(), Error> {
        let value = bounded(|| format!("the value of {:?}", shown(&self.path)), value)?;
        let turn = self.live().await;
        let follows_round = !std::mem::take(&mut self.is_new);
        if follows_round {
            self.record.cause = self
                .run
                .state()
                .carried(&self.inside(), &self.record, &value, progress);
        }
        (self.record.value, self.record.version) = (Some(value), self.run.version);
        if progress == Progress::Done {
            self.finish(progress, &turn);
        }
        let mut change = self.change();
        if !planted!("round-keeps-records") {
            change.clears.push(self.inside());
        }
        self.commit(change).await;
        let undos = self.run.state().forget(&self.inside());
        drop(undos);
        Ok(())
    }
}
