//! Stops an actor, changes its rows here, and imports the result. It needs no runner, and a paused actor stays paused.
//!
//! Invariant: the actor is replaced only if it has been held since its export. So none of its writes is lost.

use std::fs::File;

use anyhow::{Context as _, Result, bail, ensure};
use clinch_runner::{DatabaseFile, RetryPlan};
use clinch_shard::images::{ActorCopy, Fold, Name, Plan, Present, Reply, Step};
use clinch_types::hosted;

use super::database::Database;
use super::{Gateway, failure};
use crate::exit::Outcome;
use crate::remote::Remote;
use clinch_server::internal::images::export::{Wanted, fold_live};
use clinch_server::internal::images::session::{ATTEMPTS, Session};

/// Runs work on another thread, so that a hold is renewed meanwhile.
#[expect(clippy::disallowed_methods, reason = "no simulation runs these commands")]
pub(super) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T> + Send + 'static,
) -> Result<T> {
    tokio::task::spawn_blocking(work).await?
}

fn as_hosted(shown: &Name) -> Name {
    Name {
        actor_type: hosted::stored_name(&shown.actor_type),
        ..shown.clone()
    }
}

/// The stored name of an actor. A TypeScript type hides an example with its name.
pub(super) async fn stored_name(gateway: &Gateway, shown: &Name) -> Result<Name> {
    let hosted = as_hosted(shown);
    let session = Session::new(gateway, &hosted);
    let found = session.ask(Step::Watch).await?;
    session.cancel().await;
    Ok(if found == Reply::Missing {
        shown.clone()
    } else {
        hosted
    })
}

fn copy_of(fold: &Fold, name: Name) -> Result<ActorCopy> {
    let rows = fold
        .actor(&name)?
        .map(|actor| fold.rows(&actor))
        .transpose()?
        .flatten();
    let mut rows =
        rows.with_context(|| format!("{name} was destroyed meanwhile, or its state is damaged"))?;
    Ok(ActorCopy::read(name, || rows.row())?)
}

/// `change` runs again if the owner changes meanwhile.
pub(super) async fn edit<T: Send + 'static>(
    gateway: &Gateway,
    name: &Name,
    change: impl Fn(&mut ActorCopy) -> Result<T> + Clone + Send + 'static,
) -> Result<T> {
    let plan = Plan {
        keeps: None,
        code: 0,
        present: Present::Edit,
    };
    for _ in 0..ATTEMPTS {
        let session = Session::new(gateway, name);
        ensure!(
            session.ask(Step::Begin(plan)).await? != Reply::Missing,
            "{name} was destroyed meanwhile"
        );
        let staged = async {
            let present = fold_live(gateway, &Wanted::exactly(name.clone()), usize::MAX).await?;
            let (change, name) = (change.clone(), name.clone());
            let (done, copy) = blocking(move || {
                let mut copy = copy_of(&present, name)?;
                Ok((change(&mut copy)?, copy))
            })
            .await?;
            Ok((session.stage(copy.iter().map(|row| Ok(row?))).await?, done))
        };
        let done = async {
            let (hold, (count, done)) = session.hold(staged).await?;
            anyhow::Ok(session.finish(count, Some(hold)).await?.map(|_| done))
        }
        .await;
        session.cancel().await;
        if let Some(done) = done? {
            return Ok(done);
        }
    }
    bail!("{name} is unchanged: its owner keeps changing. Try again")
}

/// An error of a database file, with its cause.
pub(super) fn explained(error: impl std::fmt::Display) -> anyhow::Error {
    anyhow::anyhow!("{error}")
}

/// Changes the database of a TypeScript actor. It starts afterwards, or when its pause ends.
pub(crate) async fn edit_hosted<T: Send + 'static>(
    remote: &Remote,
    shown: &Name,
    change: impl Fn(DatabaseFile<'_>) -> Result<T, clinch_actor::Error> + Clone + Send + 'static,
) -> Outcome<T> {
    let change = move |actor: &mut ActorCopy| {
        let database = Database::of(actor)?;
        let done = change(DatabaseFile(database.path())).map_err(explained)?;
        database.store(actor)?;
        actor.set_starts(true)?;
        Ok(done)
    };
    let gateway = Gateway::reach(remote).await?;
    let name = stored_name(&gateway, shown).await.map_err(failure)?;
    if !name.is_hosted() {
        return Err(crate::exit::Failure::failed(format!(
            "{name} cannot be changed now: `clinch actors inspect` says why"
        )));
    }
    Box::pin(edit(&gateway, &name, change)).await.map_err(failure)
}

/// What a retry of the workflow of a TypeScript actor would do. It neither stops nor wakes the actor.
pub(crate) async fn retry_plan(remote: &Remote, shown: &Name) -> Outcome<Option<RetryPlan>> {
    let gateway = Gateway::reach(remote).await?;
    let plan = async {
        let name = stored_name(&gateway, shown).await?;
        let present = fold_live(&gateway, &Wanted::exactly(name.clone()), usize::MAX).await?;
        let database = Database::of(&copy_of(&present, name)?)?;
        DatabaseFile(database.path()).retry_plan().map_err(explained)
    };
    Box::pin(plan).await.map_err(failure)
}

/// Writes all pages of an actor's database again, without its deleted rows.
pub(crate) async fn rewrite_database(remote: &Remote, shown: &Name) -> Outcome {
    let change = |actor: &mut ActorCopy| {
        let database = Database::of(actor)?;
        ensure!(
            database.path().metadata()?.len() > 0,
            "the actor has no SQL database"
        );
        #[cfg(feature = "sql")]
        database.erase_copies()?;
        database.store(actor)
    };
    let gateway = Gateway::reach(remote).await?;
    let name = stored_name(&gateway, shown).await.map_err(failure)?;
    Box::pin(edit(&gateway, &name, change)).await.map_err(failure)
}

/// Writes the database of an actor to a file, without waking it. Returns its bytes.
pub(crate) async fn copy_database(remote: &Remote, shown: &Name, mut to: &File) -> Outcome<u64> {
    let gateway = Gateway::reach(remote).await?;
    let copy = async {
        let name = stored_name(&gateway, shown).await?;
        let present = fold_live(&gateway, &Wanted::exactly(name.clone()), usize::MAX).await?;
        let database = Database::of(&copy_of(&present, name)?)?;
        let bytes = std::io::copy(&mut File::open(database.path())?, &mut to)?;
        ensure!(bytes > 0, "{shown} has no SQL database");
        Ok(bytes)
    };
    Box::pin(copy).await.map_err(failure)
}
