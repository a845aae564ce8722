//! The commands' uses of the database in a copy of an actor. They need no runner, and a paused actor stays paused.
//!
//! Not here: stopping the actor, and putting the copy back (`clinch_server::internal::images::edit`).

use std::fs::File;

use anyhow::{Result, ensure};
use clinch_runner::{DatabaseFile, RetryPlan};
use clinch_shard::images::{ActorCopy, Name, Reply, Step};
use clinch_types::hosted;

use super::{Gateway, failure};
use crate::exit::Outcome;
use crate::remote::Remote;
use clinch_server::internal::images::database::Database;
use clinch_server::internal::images::edit::{edit, in_database, read_database};
use clinch_server::internal::images::session::Session;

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
    let change = move |actor: &mut ActorCopy| in_database(actor, |file| change(file).map_err(explained));
    let gateway = Gateway::reach(remote).await?;
    let name = stored_name(&gateway, shown).await.map_err(failure)?;
    if !name.is_hosted() {
        return Err(crate::exit::Failure::failed(format!(
            "{name} cannot be changed now: `clinch actors inspect` says why"
        )));
    }
    Box::pin(edit(&gateway, &name, usize::MAX, change))
        .await
        .map_err(failure)
}

/// What a retry of the workflow of a TypeScript actor would do. It neither stops nor wakes the actor.
pub(crate) async fn retry_plan(remote: &Remote, shown: &Name) -> Outcome<Option<RetryPlan>> {
    let gateway = Gateway::reach(remote).await?;
    let plan = async {
        let name = stored_name(&gateway, shown).await?;
        let database = read_database(&gateway, name, usize::MAX).await?;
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
    Box::pin(edit(&gateway, &name, usize::MAX, change))
        .await
        .map_err(failure)
}

/// Writes the database of an actor to a file, without waking it. Returns its bytes.
pub(crate) async fn copy_database(remote: &Remote, shown: &Name, mut to: &File) -> Outcome<u64> {
    let gateway = Gateway::reach(remote).await?;
    let copy = async {
        let name = stored_name(&gateway, shown).await?;
        let database = read_database(&gateway, name, usize::MAX).await?;
        let bytes = std::io::copy(&mut File::open(database.path())?, &mut to)?;
        ensure!(bytes > 0, "{shown} has no SQL database");
        Ok(bytes)
    };
    Box::pin(copy).await.map_err(failure)
}
