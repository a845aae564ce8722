//! Reads an image before its import: lists its pending work, checks that the cluster's code can migrate its data, and drops the work or
//! pauses the actors if the operator says so.
//!
//! Invariant: work that could not be read is never reported as none.

use std::collections::BTreeMap;
use std::io::{Read, Seek};

use anyhow::{Context as _, Result};
use clinch_backup::image::Writer;
use clinch_runner::DatabaseFile;
use clinch_shard::images::{ActorCopy, Code, Fill, Name, Reply, Summary};
use clinch_types::text::visible;
use tempfile::SpooledTempFile;

use super::edit::explained;
use super::{Gateway, Listed, failure};
use crate::exit::{Failure, Outcome};
use crate::terminal::say;
use clinch_server::internal::images::database::Database;
use clinch_server::internal::images::file::Copies;
use clinch_server::internal::images::{Request, scratch};

/// Lines of work that are shown without `--dry-run`.
const LINES_MAX: usize = 50;

/// What happens to the work in an image.
#[derive(Debug, clap::Args)]
pub(super) struct PendingWork {
    /// Let the schedules, queue messages and workflows of the image run, although they may have run before
    #[arg(long)]
    run_pending_work: bool,
    /// Delete those schedules and messages, and end those workflows without compensation
    #[arg(long, conflicts_with = "run_pending_work")]
    pub(super) drop_pending_work: bool,
    /// Let the actors arrive paused, to inspect and repair them before anything runs
    #[arg(long)]
    pub(super) paused: bool,
    /// Check the image and list all its work, but change nothing
    #[arg(long)]
    pub(super) dry_run: bool,
}

/// Lines for the operator, of which only the first are shown.
pub(super) struct Lines {
    count: usize,
    max: usize,
}

impl Lines {
    pub(super) fn say(&mut self, actor: &Name, line: &str) {
        self.count += 1;
        if self.count <= self.max {
            say(&visible(&format!("{actor}: {line}")));
        }
    }

    pub(super) fn end(self) {
        if self.count > self.max {
            say(&format!(
                "and {} more: --dry-run lists all",
                self.count - self.max
            ));
        }
    }
}

/// What the nodes know of the code of an actor's type.
pub(super) async fn code_of(gateway: &Gateway, name: &Name) -> Result<Code> {
    let request = Request::Fill(name.slot(), Fill::Code(name.actor_type.clone()));
    match request.ask(gateway).await? {
        Reply::Code(code) => Ok(code),
        other => anyhow::bail!("unexpected answer: {other:?}"),
    }
}

/// The database of a TypeScript actor that has stored anything.
fn hosted_database(actor: &Summary, copy: &ActorCopy) -> Result<Option<Database>> {
    (copy.name.is_hosted() && actor.kv_bytes > 0)
        .then(|| Database::of(copy))
        .transpose()
}

fn work_of(actor: &Summary, copy: &ActorCopy) -> Result<Vec<String>> {
    match hosted_database(actor, copy)? {
        Some(database) => DatabaseFile(database.path()).work().map_err(explained),
        None => Ok(actor.work.clone()),
    }
}

/// Fails if the state does not fit, or if a migration fails and the import `replaces` actors that may work.
async fn check_versions(
    gateway: &Gateway,
    code: &Code,
    actor: &Summary,
    copy: &ActorCopy,
    replaces: bool,
) -> Result<()> {
    let name = &copy.name;
    if actor.code != Some(code.version) {
        Request::Fill(name.slot(), Fill::Decode(name.clone(), copy.state()?))
            .ask(gateway)
            .await?;
    }
    if actor
        .schema
        .zip(code.schema)
        .is_some_and(|(theirs, own)| theirs != own)
    {
        match try_migrations(code, copy) {
            Ok(Ok(())) => {}
            Ok(Err(error)) if replaces => return Err(error),
            Ok(Err(error)) => say(&visible(&format!("warning: {error:#}"))),
            Err(why) => say(&visible(&format!(
                "warning: {name} has run other SQL migrations than the cluster's code, and {why:#}"
            ))),
        }
    }
    Ok(())
}

/// The outcome of a trial run, or why there is none.
#[cfg(feature = "sql")]
fn try_migrations(code: &Code, copy: &ActorCopy) -> Result<Result<()>> {
    let database = Database::of(copy).context("they cannot be tried in TMPDIR")?;
    let now = clinch_types::Clock::wall(&clinch_server::SystemClock);
    let tried = clinch_actor::database::files::try_migrations(database.path(), &code.migrations, now.0);
    Ok(tried.with_context(|| format!("{} would not wake", copy.name)))
}

#[cfg(not(feature = "sql"))]
fn try_migrations(_: &Code, _: &ActorCopy) -> Result<Result<()>> {
    anyhow::bail!("this program needs the feature `sql` to try them")
}

impl PendingWork {
    pub(super) fn lines(&self) -> Lines {
        Lines {
            count: 0,
            max: if self.dry_run { usize::MAX } else { LINES_MAX },
        }
    }

    /// Lists the work, and passes each actor on with the sum of it. Returns the actors that need a decision.
    pub(super) async fn review(
        &self,
        gateway: &Gateway,
        file: impl Read + Seek,
        replaces: bool,
        mut each: impl FnMut(&Summary, String, &mut Lines),
    ) -> Outcome<Listed> {
        let (mut copies, mut codes) = (Copies::new(file).map_err(failure)?, BTreeMap::new());
        let (mut busy, mut lines) = (Listed::default(), self.lines());
        let verb = if self.drop_pending_work {
            "to be dropped"
        } else {
            "pending"
        };
        while let Some((actor, copy)) = copies.actor().map_err(failure)? {
            let name = &copy.name;
            if !name.is_hosted() && !actor.identity.is_destroyed() && !codes.contains_key(&name.actor_type) {
                codes.insert(
                    name.actor_type.clone(),
                    code_of(gateway, name).await.map_err(failure)?,
                );
            }
            if let Some(code) = codes.get(&name.actor_type)
                && let Err(error) = check_versions(gateway, code, &actor, &copy, replaces).await
            {
                if !self.paused {
                    say(
                        "nothing was changed; with --paused, an actor whose data do not fit arrives for a repair",
                    );
                    return Err(failure(error));
                }
                say(&visible(&format!("warning: {error:#}")));
            }
            let mut sum = actor.pending_work();
            let found = work_of(&actor, &copy);
            if let Ok(work) = &found {
                work.iter()
                    .for_each(|one| lines.say(name, &format!("{verb}: {one}")));
                if name.is_hosted() && !work.is_empty() {
                    sum.push(format!("schedules, messages and workflows: {}", work.len()));
                }
            }
            if !sum.is_empty() {
                busy.push(format!("{name} ({})", sum.join(", ")));
            }
            if let Err(error) = found {
                lines.say(
                    name,
                    &format!("its schedules, messages and workflow were not read: {error:#}"),
                );
                sum.push("not read".to_owned());
            }
            each(&actor, sum.join(", "), &mut lines);
        }
        lines.end();
        Ok(busy)
    }

    fn is_decided(&self) -> bool {
        self.run_pending_work || self.drop_pending_work || self.paused
    }

    /// Fails if there is work, and no decision.
    pub(super) fn allow(&self, busy: Listed) -> Outcome {
        if busy.1 == 0 || self.is_decided() {
            return Ok(());
        }
        Err(Failure::failed(format!(
            "nothing was changed: work that may have run before would run again in {}. --run-pending-work allows that, \
--drop-pending-work drops it, and --paused lets you decide for each actor",
            busy.text()
        )))
    }

    /// The image as it is to be imported, unless that is the same.
    pub(super) fn apply(
        &self,
        file: impl Read + Seek,
        is_namespace: bool,
    ) -> Outcome<Option<SpooledTempFile>> {
        let pauses = self.paused && is_namespace;
        let change = |actor: &Summary, copy: &mut ActorCopy| {
            if self.drop_pending_work {
                drop_work(actor, copy).with_context(|| {
                    format!(
                        "nothing was changed: the work of {} cannot be dropped",
                        actor.identity.name
                    )
                })?;
            }
            if pauses {
                copy.pause()?;
            }
            Ok(())
        };
        let write = || {
            let mut new = scratch();
            let mut image = Writer::new(&mut new)?;
            Copies::new(file)?.write(&mut image, change)?;
            image.finish()?;
            Ok(new)
        };
        (self.drop_pending_work || pauses)
            .then(write)
            .transpose()
            .map_err(failure)
    }
}

fn drop_work(actor: &Summary, copy: &mut ActorCopy) -> Result<()> {
    if let Some(database) = hosted_database(actor, copy)? {
        DatabaseFile(database.path()).drop_work().map_err(explained)?;
        database.store(copy)?;
    }
    Ok(copy.drop_work()?)
}
