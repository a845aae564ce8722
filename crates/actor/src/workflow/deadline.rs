//! A time limit around a branch. When it passes, the branch is dropped and its steps of `on_failure` run.
//!
//! Its record is that of a sleep, with the count 1. It has an error once the time has passed, and is `Failed` once all is undone.
//! Invariant: the records of the branch stay, because only its replay can declare the steps of `on_failure` again.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{Either, select};

use super::GROUP;
use super::branches::{poll_in, replay};
use super::records::{Failure, Kind, Progress, Record, shown};
use super::run::{Operation, Run, Scope};
use crate::{BoxFuture, Error};

pub(super) fn is_deadline(record: &Record) -> bool {
    record.kind == Kind::Sleep && record.count == 1
}

/// Polls the branch until it ends or the time has passed.
pub(super) async fn around<T>(
    run: &Arc<Run>,
    name: &str,
    time: Duration,
    mut branch: BoxFuture<'_, Result<T, Error>>,
) -> Result<T, Error> {
    let mut deadline = run.ask(Kind::Sleep, name).await;
    if deadline.is_new {
        let now = deadline.start_of_wait().await;
        (deadline.is_new, deadline.record.count) = (false, 1);
        deadline.begin_wait(Some(now.after(time)), None).await;
    }
    let scope = Arc::new(Scope {
        prefix: deadline.inside(),
        ..Scope::clone(&deadline.scope)
    });
    let failure = if let Some(failure) = deadline.record.error.clone() {
        replay(run, &scope, branch);
        failure
    } else {
        let work = poll_fn(|context| poll_in(run, &scope, &mut branch, context));
        if let Some(output) = in_time(&mut deadline, work).await {
            end(deadline, Progress::Done).await;
            return output;
        }
        run.discard(branch);
        let message = format!("{:?} has not ended within {time:?}", shown(&deadline.path));
        let failure = Failure::of(&Error::new(GROUP, "deadline_exceeded", message));
        deadline.record.error = Some(failure.clone());
        deadline.commit(deadline.change()).await;
        failure
    };
    if !deadline.is_finished() {
        run.undo(&scope.prefix).await;
    }
    end(deadline, Progress::Failed).await;
    let undos = run.state().take_undos(&scope.prefix);
    drop(undos);
    Err(failure.to_error())
}

async fn in_time<T>(deadline: &mut Operation, work: impl Future<Output = T> + Unpin) -> Option<T> {
    if deadline.is_finished() {
        return Some(work.await);
    }
    let timer = async {
        let turn = deadline.live().await;
        deadline.wait_for_time(&turn).await;
    };
    // The branch comes first, so it has seen all its committed records when it is dropped.
    let output = match select(work, pin!(timer)).await {
        Either::Left((output, _)) => Some(output),
        Either::Right(_) => None,
    };
    deadline.run.state().waits.remove(&deadline.path);
    output
}

async fn end(mut deadline: Operation, progress: Progress) {
    if !deadline.is_finished() {
        let turn = deadline.live().await;
        deadline.finish(progress, &turn);
        deadline.commit(deadline.change()).await;
    }
    deadline.end();
}
