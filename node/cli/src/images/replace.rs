//! What `clinch actors restore`, `import` and `fork` share: the checks, the preview, the import and its undo.
//!
//! Invariant: no actor changes before all are checked, and the command that undoes the change is shown.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{Read, Seek};
use std::path::{Path, PathBuf};

use clinch_shard::images::{Name, Summary};
use clinch_types::{ActorError, ActorId, Key, code, group};
use futures_util::future::join_all;

use super::review::PendingWork;
use super::undo::{self, Journal, UndoTo};
use super::{Gateway, NewFile, failure, left, tenant};
use crate::exit::Outcome;
use crate::remote::Common;
use crate::terminal::{print, say, table};
use clinch_server::internal::images::export::{self, Wanted};
use clinch_server::internal::images::import::{Image, Options};
use clinch_server::internal::images::{ACTORS_AT_ONCE, scratch};

/// The flags of all commands that import an image.
#[derive(Debug, clap::Args)]
pub(super) struct Shared {
    #[command(flatten)]
    pub(super) work: PendingWork,
    #[command(flatten)]
    pub(super) undo: UndoTo,
    #[command(flatten)]
    pub(super) common: Common,
}

/// The actors that have the keys. `None` for one whose state is damaged.
type Present = BTreeMap<Name, Option<Summary>>;
/// The actors of an image that were destroyed since, with the sends that they have left.
type Destroyed = BTreeMap<Name, Summary>;

pub(super) struct Import<'a> {
    pub(super) gateway: &'a Gateway,
    pub(super) args: &'a Shared,
    pub(super) options: Options,
    /// `None` if nothing may be replaced, or no folder is writable.
    pub(super) undo_path: Option<PathBuf>,
    /// Whether the commands of the undo go to standard output.
    pub(super) prints_undo: bool,
    /// Actors that are destroyed first. That needs an undo.
    pub(super) newer: Vec<(Name, ActorId)>,
}

#[derive(Default)]
pub(super) struct Done {
    pub(super) actors: Vec<(Name, ActorId)>,
    pub(super) destroyed: Vec<(Name, ActorId)>,
    pub(super) undo: Vec<String>,
}

fn by_name(file: impl Read + Seek) -> Outcome<Present> {
    let actors = Image::open(file).map_err(failure)?.actors.into_iter();
    Ok(actors
        .map(|actor| (actor.identity.name.clone(), Some(actor)))
        .collect())
}

impl<'a> Import<'a> {
    pub(super) fn new(
        gateway: &'a Gateway,
        args: &'a Shared,
        fork_as: Option<Key>,
        replaces: bool,
    ) -> Outcome<Self> {
        Ok(Self {
            gateway,
            args,
            options: Options {
                fork_as,
                replaces,
                pauses: args.work.paused,
            },
            undo_path: replaces
                .then(|| args.undo.path_if_possible("image"))
                .transpose()?
                .flatten(),
            prints_undo: false,
            newer: Vec::new(),
        })
    }

    /// `None` after a dry run.
    pub(super) async fn run(
        &self,
        mut image: Image<impl Read + Seek>,
        ask: impl FnOnce() -> Outcome,
    ) -> Outcome<Option<Done>> {
        image
            .check(self.gateway, &self.options)
            .await
            .map_err(|mut error| {
                if let Some(taken) = error.downcast_mut::<ActorError>()
                    && taken.is(group::ACTOR, code::DUPLICATE_KEY)
                {
                    taken.message += ": --replace replaces it, and --as gives another key";
                }
                failure(error)
            })?;
        let (work, present) = (&self.args.work, self.present(&image.actors).await?);
        let destroyed = self.destroyed(&image.actors, &present).await;
        let (mut rows, mut all_left) = (Vec::new(), 0);
        let busy = work
            .review(
                self.gateway,
                &mut image.file,
                !present.is_empty(),
                |actor, pending, lines| {
                    let name = self.options.plan(actor).0;
                    let (now, gone) = (present.get(&name).and_then(Option::as_ref), destroyed.get(&name));
                    let left = left::show(actor, &Vec::from_iter(now.into_iter().chain(gone)), lines);
                    let is_read = gone.is_some()
                        || now.is_some_and(|now| {
                            self.options.fork_as.is_some() || now.identity.id == actor.identity.id
                        });
                    all_left += left;
                    rows.push(row(
                        &name,
                        actor,
                        present.get(&name),
                        pending,
                        is_read.then_some(left),
                    ));
                },
            )
            .await?;
        for (name, id) in &self.newer {
            let now = present.get(name).and_then(Option::as_ref);
            all_left += now.map_or(0, |now| now.listed_sends.len());
            rows.push(row_of_newer(name, *id, now));
        }
        if self.options.replaces {
            show_rows(&rows);
        }
        if all_left > 0 && !work.drop_pending_work {
            say(
                "warning: the sends of undone turns may still arrive or call `on_send_failed`: --drop-pending-work or `clinch sends drop` drops them",
            );
        }
        let changed = work.apply(&mut image.file, false)?;
        if work.dry_run {
            return Ok(None);
        }
        work.allow(busy)?;
        ask()?;
        let done = match changed {
            Some(file) => {
                Box::pin(self.import(Image::open(file).map_err(failure)?, present, &destroyed)).await?
            }
            None => Box::pin(self.import(image, present, &destroyed)).await?,
        };
        if work.paused {
            say("the actors are paused: `clinch actors resume ID` lets one go on");
        }
        Ok(Some(done))
    }

    async fn present(&self, actors: &[Summary]) -> Outcome<Present> {
        let replaced = actors.iter().filter(|_| self.options.replaces);
        let names = replaced.map(|actor| self.options.plan(actor).0);
        let names = names.chain(self.newer.iter().map(|(name, _)| name.clone()));
        let (wanted, mut file) = (Vec::from_iter(names.map(Wanted::exactly)), scratch());
        let left_out = export::live(self.gateway, &wanted, usize::MAX, &mut file)
            .await
            .map_err(failure)?;
        let mut present = by_name(file)?;
        present.extend(left_out.incomplete.into_iter().map(|name| (name, None)));
        Ok(present)
    }

    async fn destroyed(&self, actors: &[Summary], present: &Present) -> Destroyed {
        let (mut gone, mut destroyed) = (Vec::new(), Destroyed::new());
        for actor in actors {
            let is_gone = present.get(&actor.identity.name).is_none_or(|now| {
                now.as_ref()
                    .is_some_and(|now| now.identity.id != actor.identity.id)
            });
            if is_gone && self.options.fork_as.is_none() {
                gone.push(actor);
            }
        }
        for some in gone.chunks(ACTORS_AT_ONCE) {
            let found = join_all(some.iter().map(|actor| left::destroyed(self.gateway, actor))).await;
            for left in found.into_iter().flatten() {
                destroyed.insert(left.identity.name.clone(), left);
            }
        }
        destroyed
    }

    async fn import(
        &self,
        mut image: Image<impl Read + Seek>,
        mut present: Present,
        destroyed: &Destroyed,
    ) -> Outcome<Done> {
        let (mut done, mut journal) = (Done::default(), None);
        if let Some(path) = &self.undo_path {
            journal = Some(Journal::create(path)?);
            // A fork has no id yet.
            let known = image.actors.iter().filter(|_| self.options.fork_as.is_none());
            let planned = Vec::from_iter(known.map(|actor| (actor.identity.name.clone(), actor.identity.id)));
            self.show_undo(&mut done.undo, path, &planned, &present)?;
        }
        let imported = async {
            // First, so that no restored actor writes to one of them.
            if let Some(journal) = &journal {
                let destroyed = tenant::destroy(self.gateway, &self.newer, journal, &mut done.destroyed);
                Box::pin(destroyed).await?;
            }
            let imported = image.import(
                self.gateway,
                &self.options,
                journal.as_ref().map(|journal| journal as _),
                &mut done.actors,
            );
            imported.await.map_err(failure)
        };
        let imported = self.gateway.interruptible(imported).await?;
        if let Some(path) = &self.undo_path {
            match self.end_journal(path).await {
                Ok(replaced) => {
                    present.retain(|_, actor| actor.is_none());
                    present.extend(replaced);
                }
                Err(failed) => say(&format!(
                    "{} stays a journal, which `clinch actors import` also reads: {:#}",
                    path.display(),
                    failed.error
                )),
            }
            self.show_undo(&mut done.undo, path, &done.actors, &present)?;
        }
        let (imported_actors, mut first_other) = (BTreeMap::from_iter(done.actors.clone()), None);
        for actor in &image.actors {
            let name = &self.options.plan(actor).0;
            if !imported_actors.contains_key(name) {
                first_other = first_other.or(Some(&actor.identity.name));
                continue;
            }
            let senders = present.get(name).into_iter().flatten().chain(destroyed.get(name));
            for sender in senders.filter(|_| self.args.work.drop_pending_work) {
                left::drop_undone(self.gateway, Some(actor), sender).await?;
            }
        }
        for (name, _) in done.destroyed.iter().filter(|_| self.args.work.drop_pending_work) {
            if let Some(Some(sender)) = present.get(name) {
                left::drop_undone(self.gateway, None, sender).await?;
            }
        }
        match (imported, done.actors.len(), first_other) {
            (Ok(()), ..) => Ok(done),
            (Err(failed), 0, _) | (Err(failed), _, None) => Err(failed),
            (Err(failed), count, Some(next)) => Err(failure(anyhow::anyhow!(
                "{count} of {} actors are done, and {next} has failed: {:#}",
                image.actors.len(),
                failed.error
            ))),
        }
    }

    /// Makes an image of the journal, or deletes it if nothing was replaced.
    async fn end_journal(&self, path: &Path) -> Outcome<Present> {
        let mut new = NewFile::replace(path)?;
        Journal::read(self.gateway, File::open(path)?, &mut new.file)
            .await
            .map_err(failure)?;
        let replaced = by_name(&mut new.file)?;
        match replaced.is_empty() {
            true => std::fs::remove_file(path)?,
            false => new.keep()?,
        }
        Ok(replaced)
    }

    /// Shows the commands, unless they are those that were `shown` last.
    fn show_undo(
        &self,
        shown: &mut Vec<String>,
        path: &Path,
        imported: &[(Name, ActorId)],
        present: &Present,
    ) -> Outcome {
        let command = |words: &[&str]| undo::command(&self.args.common.remote, words);
        // The work of the replaced actors has not run yet.
        let import = command(&[
            "actors",
            "import",
            &path.to_string_lossy(),
            "--replace",
            "--run-pending-work",
        ]);
        let new = imported.iter().filter(|(name, _)| !present.contains_key(name));
        // A paused actor does not run `on_destroy` a second time.
        let destroy = new.flat_map(|(name, id)| {
            let id = id.to_string();
            ["pause", "destroy"].map(|verb| {
                let mut words = vec![
                    "actors",
                    verb,
                    id.as_str(),
                    "--namespace",
                    name.namespace.as_str(),
                ];
                words.extend((verb == "destroy" && name.is_hosted()).then_some("--skip-hook"));
                command(&words)
            })
        });
        let commands = Vec::from_iter(
            present
                .values()
                .any(Option::is_some)
                .then_some(import)
                .into_iter()
                .chain(destroy),
        );
        let text = format!("to undo the restore:\n  {}", commands.join("\n  "));
        match self.prints_undo {
            _ if commands.is_empty() || commands == *shown => {}
            true => print(&text)?,
            false => say(&text),
        }
        *shown = commands;
        Ok(())
    }
}

fn show_rows(rows: &[Vec<String>]) {
    let head = [
        "ACTOR",
        "ID",
        "CHANGES",
        "PENDING WORK",
        "UNDELIVERED SENDS OF UNDONE TURNS",
    ];
    say(&table(&head, rows));
    say(
        "other actors keep what the undone turns have delivered; `clinch namespaces restore` restores all actors together",
    );
    say(crate::backup::restore::KEYS_RULE);
}

fn row_of_newer(name: &Name, id: ActorId, now: Option<&Summary>) -> Vec<String> {
    let change = match now {
        Some(_) => "is newer than the cut: destroyed",
        None => "is newer than the cut and was not read: destroyed, perhaps without an undo",
    };
    let left = now.map_or_else(|| "-".to_owned(), |now| now.listed_sends.len().to_string());
    vec![
        name.to_string(),
        id.to_string(),
        change.into(),
        "none".into(),
        left,
    ]
}

fn row(
    name: &Name,
    actor: &Summary,
    present: Option<&Option<Summary>>,
    pending: String,
    left: Option<usize>,
) -> Vec<String> {
    let or_none = |text: String| if text.is_empty() { "none".to_owned() } else { text };
    let change = match present {
        None => "is created again".to_owned(),
        Some(None) => "replaces a damaged state, which cannot be undone".to_owned(),
        Some(Some(other)) if other.identity.id != actor.identity.id => {
            format!("destroys {}, which has the key now", other.identity.id)
        }
        Some(Some(same)) => or_none(actor.changes_from(same).join(", ")),
    };
    let is_fork = *name != actor.identity.name;
    let left = left.map_or("not read: see `clinch sends ls`".to_owned(), |left| {
        left.to_string()
    });
    let id = if is_fork {
        "new".to_owned()
    } else {
        actor.identity.id.to_string()
    };
    vec![name.to_string(), id, change, or_none(pending), left]
}
