//! `clinch namespaces import` and `restore`.
//!
//! Invariant: no actor is deleted before an image of the stopped namespace is durable, and the command that imports it is shown.

use std::fs::File;
use std::io::{Read, Seek};
use std::path::{Path, PathBuf};
use std::time::Duration;

use clinch_backup::time;
use clinch_membership::DEFAULT_NAMESPACE;
use clinch_types::WallMs;
use tokio::time::Instant;

use super::namespace::{Origin, read_cut, report, write_cut, write_image};
use super::replace::Shared;
use super::undo::UndoTo;
use super::{Gateway, NewFile, confirm, failure, undo};
use crate::commands::status_notes::counted;
use crate::exit::{Failure, Outcome};
use crate::terminal::{Progress, grouped, print, say};
use crate::typed::Ask as _;
use clinch_server::internal::images::namespace::{NamespaceCut, NamespaceImage};
use clinch_server::internal::images::replace::{self, Reached};
use clinch_server::internal::images::scratch;

/// Time between two updates of the progress.
const SHOW_EVERY: Duration = Duration::from_secs(2);

/// Create a namespace from a file of `clinch namespaces export`
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Without --replace, the namespace must be new, removed or empty. It takes calls when all actors have arrived. If the command is interrupted, \
    run it again.\n\nExample:\n  clinch namespaces import acme.image"
)]
pub(crate) struct ImportArgs {
    /// The image
    file: PathBuf,
    /// Delete the actors that the namespace has; they go to an undo file
    #[arg(long)]
    replace: bool,
    #[command(flatten)]
    how: How,
}

/// Set all actors of a namespace back to one cut of a backup, with their sends under way
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Lists the pending work, asks, and prints the command that undoes it. Calls wait meanwhile. Tokens, pools and limits stay.\n\n\
    Example:\n  clinch namespaces restore default --from /var/backups/shop --at 2026-03-01T12:00Z --run-pending-work"
)]
pub(crate) struct RestoreArgs {
    /// Name of the namespace
    name: String,
    /// The backup: a folder, or s3://bucket/prefix
    #[arg(long, value_name = "BACKUP")]
    from: String,
    /// Restore the last cut at or before this time; default: the newest cut, or the last one before the namespace was removed
    #[arg(long, value_name = "TIME", value_parser = time::parse)]
    at: Option<WallMs>,
    /// Leave out actors whose state is damaged in the cut
    #[arg(long)]
    skip_damaged: bool,
    #[command(flatten)]
    how: How,
}

#[derive(Debug, clap::Args)]
struct How {
    /// Do not ask
    #[arg(long)]
    yes: bool,
    #[command(flatten)]
    shared: Shared,
}

pub(crate) async fn import(args: &ImportArgs) -> Outcome {
    let image = File::open(&args.file)
        .map_err(anyhow::Error::from)
        .and_then(|file| NamespaceImage::open(file, |_| {}));
    let image = image
        .map_err(|error| failure(error.context(format!("{} cannot be imported", args.file.display()))))?;
    args.how.run(image, args.replace, "imported").await
}

pub(crate) async fn restore(args: &RestoreArgs) -> Outcome {
    let origin = Origin {
        name: &args.name,
        from: Some(&args.from),
        at: args.at,
        skip_damaged: args.skip_damaged,
        replaces: true,
    };
    let image = write_image(&origin, &args.how.shared.common.remote, scratch()).await?;
    args.how.run(image, true, "restored").await
}

async fn is_closed(gateway: &Gateway, namespace: &str) -> bool {
    let cluster = gateway.client.get::<serde_json::Value>("/cluster").await;
    cluster.is_ok_and(|cluster| {
        cluster["importing"]
            .as_array()
            .is_some_and(|all| all.iter().any(|name| name == namespace))
    })
}

impl How {
    async fn run(&self, mut image: NamespaceImage<impl Read + Seek>, replaces: bool, verb: &str) -> Outcome {
        let Shared { work, undo, common } = &self.shared;
        let gateway = Gateway::reach(&common.remote).await?;
        let path = match undo.existing() {
            _ if !replaces => None,
            // The interrupted command has written it.
            Some(_) if is_closed(&gateway, &image.header.namespace).await => {
                Some(UndoTo::default().path("image")?)
            }
            _ => Some(undo.path("image")?),
        };
        image.check(&gateway).await.map_err(failure)?;
        let mut busy = work
            .review(&gateway, &mut image.file, replaces, |actor, _, lines| {
                for send in actor.listed_sends.iter().filter(|send| !send.has_failed) {
                    lines.say(
                        &actor.identity.name,
                        &format!("a send under way will arrive: {}", send.text),
                    );
                }
            })
            .await?;
        if image.totals.sends > 0 {
            busy.push(format!(
                "the targets of {}",
                counted(image.totals.sends as usize, "send")
            ));
        }
        if replaces {
            say(
                "all later actors, turns and undelivered sends of the namespace will be deleted; effects outside of it stay",
            );
        }
        say(crate::backup::restore::KEYS_RULE);
        let changed = work.apply(&mut image.file, true)?;
        if work.dry_run {
            return print(&report("checked", &image, common, None));
        }
        work.allow(busy)?;
        if replaces && !self.yes {
            let (name, actors, at) = (
                &image.header.namespace,
                counted(image.totals.actors, "actor"),
                time::show(image.header.at),
            );
            confirm(
                &format!("Replace all actors of namespace {name:?} by {actors} as of {at}?"),
                true,
            )?;
        }
        let imported = async {
            match changed {
                Some(file) => {
                    self.import(
                        &gateway,
                        &mut NamespaceImage::open(file, |_| {}).map_err(failure)?,
                        path.as_deref(),
                    )
                    .await
                }
                None => self.import(&gateway, &mut image, path.as_deref()).await,
            }
        };
        // Temporary files are deleted after Ctrl-C, too.
        let undo = tokio::select! {
            done = Box::pin(imported) => done?,
            _ = crate::asked_to_end() => {
                return Err(Failure::failed("interrupted, and the namespace may be closed: run the command again"));
            }
        };
        if work.paused {
            say(
                "the actors are paused: `clinch actors resume ID` lets one go on, and `clinch namespaces resume NAME` all",
            );
        }
        print(&report(verb, &image, common, undo.as_deref()))
    }

    /// With a path for the undo, it replaces the namespace. Returns the command of that undo.
    async fn import(
        &self,
        gateway: &Gateway,
        image: &mut NamespaceImage<impl Read + Seek>,
        path: Option<&Path>,
    ) -> Outcome<Option<String>> {
        let (name, mut undo) = (image.header.namespace.clone(), None);
        let unfinished = |error| {
            let verb = if name == DEFAULT_NAMESPACE { "open" } else { "rm" };
            say("the import is not finished, and the namespace may be closed");
            say(&format!(
                "run the command again, or give up with `clinch namespaces {verb}`"
            ));
            error
        };
        let version = if let Some(path) = path {
            let origin = Origin {
                name: &name,
                from: None,
                at: None,
                skip_damaged: true,
                replaces: false,
            };
            let read = |version| {
                say("the namespace is stopped; reading its present actors");
                read_cut(&origin, &self.shared.common.remote, Some(version))
            };
            let save = |present: Option<&NamespaceCut>| {
                match present {
                    Some(present) => undo = Some(self.save(&origin, present, path)?),
                    None => say(
                        "an earlier import was interrupted, so no undo file is written: keep that of the earlier command",
                    ),
                }
                Ok(())
            };
            let closing = image.check(gateway).await.map_err(failure)?;
            let emptied = Box::pin(replace::empty(gateway, closing, read, save, failure)).await;
            emptied.map_err(|(reached, error)| match reached {
                Reached::Closing => error,
                Reached::Unchanged => {
                    say("nothing was changed, because the present actors could not be saved");
                    error
                }
                Reached::Unfinished => unfinished(error),
            })?
        } else {
            image.close(gateway).await.map_err(failure)?
        };
        let (all, mut progress, mut shown) = (
            grouped(image.totals.actors as u64),
            Progress::new(),
            Instant::now(),
        );
        let show = move |done| {
            if shown.elapsed() >= SHOW_EVERY {
                shown = Instant::now();
                progress.update(&format!("importing: {} of {all} actors", grouped(done as u64)));
            }
        };
        image
            .fill(gateway, version, show)
            .await
            .map_err(failure)
            .map_err(unfinished)?;
        Ok(undo)
    }

    /// Writes the image of a stopped namespace. Shows and returns the command that imports it.
    fn save(&self, origin: &Origin<'_>, present: &NamespaceCut, path: &Path) -> Outcome<String> {
        let mut new = NewFile::create(path)?;
        write_cut(origin, present, &mut new.file)?;
        new.keep()?;
        let command = undo::command(
            &self.shared.common.remote,
            &[
                "namespaces",
                "import",
                &path.to_string_lossy(),
                "--replace",
                "--run-pending-work",
                "--yes",
            ],
        );
        say(&format!("to undo the restore:\n  {command}"));
        Ok(command)
    }
}
