//! Stops an actor, changes a copy of its rows, and imports the result. It needs no runner, and a paused actor stays paused.
//!
//! Invariant: the actor is replaced only if it has been held since its export. So none of its writes is lost.

use anyhow::{Context as _, Result, bail, ensure};
use clinch_runner::DatabaseFile;
use clinch_shard::images::{ActorCopy, Fold, Name, Plan, Present, Reply, Step};

use super::Owners;
use super::database::Database;
use super::export::{Wanted, fold_live};
use super::session::{ATTEMPTS, Session};

/// Runs work on another thread, so that a hold is renewed meanwhile.
#[expect(clippy::disallowed_methods, reason = "no simulation edits an actor")]
pub async fn blocking<T: Send + 'static>(work: impl FnOnce() -> Result<T> + Send + 'static) -> Result<T> {
    tokio::task::spawn_blocking(work).await?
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

/// The database of an actor that has at most so many bytes. It neither stops nor wakes the actor.
pub async fn read_database(owners: &dyn Owners, name: Name, bytes_max: usize) -> Result<Database> {
    let present = fold_live(owners, &Wanted::exactly(name.clone()), bytes_max).await?;
    blocking(move || Database::of(&copy_of(&present, name)?)).await
}

/// Changes the database in the copy of a TypeScript actor. That starts afterwards, or when its pause ends.
pub fn in_database<T>(
    actor: &mut ActorCopy,
    change: impl FnOnce(DatabaseFile<'_>) -> Result<T>,
) -> Result<T> {
    let database = Database::of(actor)?;
    let done = change(DatabaseFile(database.path()))?;
    database.store(actor)?;
    actor.set_starts(true)?;
    Ok(done)
}

/// Changes an actor that has at most so many bytes. `change` runs again if the owner changes meanwhile.
pub async fn edit<T: Send + 'static>(
    owners: &dyn Owners,
    name: &Name,
    bytes_max: usize,
    change: impl Fn(&mut ActorCopy) -> Result<T> + Clone + Send + 'static,
) -> Result<T> {
    let plan = Plan {
        keeps: None,
        code: 0,
        present: Present::Edit,
    };
    for _ in 0..ATTEMPTS {
        let session = Session::new(owners, name);
        ensure!(
            session.ask(Step::Begin(plan)).await? != Reply::Missing,
            "{name} was destroyed meanwhile"
        );
        let staged = async {
            let present = fold_live(owners, &Wanted::exactly(name.clone()), bytes_max).await?;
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
