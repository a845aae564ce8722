//! The operations around other operations: `join`, `race` and `repeat`.
//!
//! Invariant: the commit that ends a round or decides a race deletes the records that no replay will ask for. A race whose loser has
//! steps of `on_failure` stays unfinished until they have run, and keeps its records: only their replay can declare those steps again.
//! A `join` records nothing.

use std::future::poll_fn;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use clinch_types::{WallMs, planted};
use futures_util::future;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::operations::bounded;
use super::records::{INSIDE, Kind, Progress, Record, shown};
use super::replay::{POLLS_MAX, Signal};
use super::run::{Change, Operation, Run, Scope, State};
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

/// Polls a branch that was too late or has lost as far as its records go. The run is being replayed, so nothing starts.
pub(super) fn replay<T>(run: &Run, scope: &Arc<Scope>, mut branch: BoxFuture<'_, T>) {
    for _ in 0..POLLS_MAX {
        let signal = Arc::<Signal>::default();
        let waker = Waker::from(signal.clone());
        if poll_in(run, scope, &mut branch, &mut Context::from_waker(&waker)).is_ready() || !signal.is_woken()
        {
            break;
        }
    }
    run.discard(branch);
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
    (record.progress, record.ended) = (Progress::Done, Some(now));
    if record.began == WallMs(0) {
        record.began = now;
    }
    change.puts.push((race.to_owned(), record));
}

/// Deletes the losers of the races that a change decides, or leaves such a race unfinished. Call it just before the commit: until then,
/// a loser may still declare a step of `on_failure`. The last release would take an unfinished race for a finished one.
pub(super) fn end_races(state: &State, change: &mut Change, has_newest_layout: bool) {
    let races = change.puts.iter_mut().filter(|(_, it)| it.kind == Kind::Race);
    for (race, record) in races {
        let loser = branch_prefix(race, 1 - record.count);
        let has_undos = state.undos.iter().any(|it| it.scope.prefix.starts_with(&loser));
        match has_undos && has_newest_layout {
            true => (record.progress, record.ended) = (Progress::Unfinished, None),
            false => change.clears.push(loser),
        }
    }
}

/// Polls both branches until one has won, and returns its output when the other one is undone.
pub(super) async fn race<T>(run: &Arc<Run>, name: &str, mut branches: [BoxFuture<'_, T>; 2]) -> T {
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
    let (winner, output) = poll_fn(|context| {
        if let Some(winner) = run.state().history.winner(&race.path) {
            return Poll::Ready((usize::from(winner != 0), None));
        }
        for index in [0, 1] {
            if let Poll::Ready(output) = poll_in(run, &scopes[index], &mut branches[index], context) {
                return Poll::Ready((index, Some(output)));
            }
        }
        Poll::Pending
    })
    .await;
    branches.swap(0, winner);
    let ([mut first, loser], lost) = (branches, &scopes[1 - winner]);
    let is_replayed = run.state().turn.is_none();
    match is_replayed && !race.is_finished() {
        true => replay(run, lost, loser),
        false => run.discard(loser),
    }
    run.state().skip(&lost.prefix);
    // A branch that has won by a message goes on meanwhile.
    let winning = async {
        match output {
            Some(output) => output,
            None => poll_fn(|context| poll_in(run, &scopes[winner], &mut first, context)).await,
        }
    };
    let (output, ()) = future::join(winning, race.end_race(winner as u64, &lost.prefix)).await;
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
            repeat.end();
            Err(error)
        }
    }
}

impl Operation {
    /// Records the winner, unless a message has, and undoes the loser.
    async fn end_race(&mut self, winner: u64, loser: &str) {
        let progress = |run: &Run, race: &str| {
            let state = run.state();
            let record = state.history.get(race).filter(|it| it.kind == Kind::Race);
            record.map(|record| record.progress)
        };
        if progress(&self.run, &self.path).is_none() {
            self.commit_winner(winner).await;
        }
        let is_unfinished = progress(&self.run, &self.path) == Some(Progress::Unfinished);
        if is_unfinished {
            self.run.undo(loser).await;
        }
        let undos = self.run.state().take_undos(loser);
        if !is_unfinished
            && !undos.is_empty()
            && let Some(turn) = &self.run.state().turn
        {
            let (actor, workflow, race) = (turn.actor.id, &*self.run.workflow, shown(&self.path));
            tracing::warn!(%actor, workflow, race, "the loser of a race is not undone before data layout 10");
        }
        drop(undos);
        if is_unfinished {
            self.is_new = false;
            self.commit_winner(winner).await;
        }
        self.end();
    }

    async fn commit_winner(&mut self, winner: u64) {
        let turn = self.live().await;
        self.record.count = winner;
        let mut change = Change::default();
        win(&mut change, &self.path, self.record.clone(), turn.host.now());
        self.commit(change).await;
    }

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
