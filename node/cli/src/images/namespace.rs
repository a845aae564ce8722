//! `clinch namespaces export`, `import` and `open`.

use std::fs::File;
use std::path::PathBuf;
use std::time::Duration;

use clinch_backup::{Archive, time};
use clinch_membership::{ClusterState, DEFAULT_NAMESPACE};
use clinch_types::WallMs;
use clinch_types::text::visible;
use serde_json::json;
use tokio::time::Instant;

use super::{Gateway, Listed, NewFile, PendingWork, failure, listed};
use crate::backup::restore::Source;
use crate::backup::{left_out, temporary};
use crate::commands::status_notes::counted;
use crate::exit::{Failure, Outcome};
use crate::remote::Common;
use crate::terminal::{Progress, grouped, print, say};
use clinch_server::internal::images::Request;
use clinch_server::internal::images::namespace::{self, NamespaceImage};

/// Time between two updates of the progress.
const SHOW_EVERY: Duration = Duration::from_secs(2);

/// Write all actors of a namespace to a file, from the cluster or from a backup
#[derive(Debug, clap::Args)]
#[command(
    after_help = "All actors are of one moment. Without --from, the command first takes a backup of the cluster in TMPDIR.\n\nExample:\n  \
    clinch namespaces export acme --from /var/backups/shop --to acme.image"
)]
pub(crate) struct ExportArgs {
    /// Name of the namespace
    name: String,
    /// The file to create
    #[arg(long, value_name = "FILE")]
    to: PathBuf,
    /// Backup to read instead of the cluster: a folder, or s3://bucket/prefix
    #[arg(long, value_name = "BACKUP")]
    from: Option<String>,
    /// Read the last cut at or before this time; default: the newest cut, or the last one before the namespace was removed
    #[arg(long, value_name = "TIME", value_parser = time::parse, requires = "from")]
    at: Option<WallMs>,
    /// Leave out actors whose state is damaged
    #[arg(long)]
    skip_damaged: bool,
    #[command(flatten)]
    common: Common,
}

/// Create a namespace from a file of `clinch namespaces export`
#[derive(Debug, clap::Args)]
#[command(
    after_help = "The namespace must be new, removed or empty. It takes calls when all actors have arrived. If the command is interrupted, \
    run it again.\n\nExample:\n  clinch namespaces import acme.image"
)]
pub(crate) struct ImportArgs {
    /// The image
    file: PathBuf,
    #[command(flatten)]
    work: PendingWork,
    #[command(flatten)]
    common: Common,
}

/// Give up an interrupted import, and serve the actors that have arrived
#[derive(Debug, clap::Args)]
#[command(
    after_help = "This is for `default`, which cannot be removed. Otherwise run the import again, or `clinch namespaces rm`.\n\nExample:\n  \
    clinch namespaces open default"
)]
pub(crate) struct OpenArgs {
    /// Name of the namespace
    name: String,
    #[command(flatten)]
    common: Common,
}

impl ExportArgs {
    /// The cut to read.
    async fn source(&self, backup: &str) -> Outcome<Source> {
        let mut at = self.at;
        loop {
            let source = Source::find(backup, at).await?;
            let state = ClusterState::decode(source.cut.state()).map_err(anyhow::Error::from)?;
            let Some(removal) = state.access.removed.get(&self.name) else {
                return Ok(source);
            };
            let removed = format!(
                "namespace {:?} was removed at {}",
                self.name,
                time::show(removal.since)
            );
            if self.at.is_some() || self.from.is_none() {
                return Err(Failure::failed(format!(
                    "{removed}: give --from a backup, and no later time with --at"
                )));
            }
            say(&removed);
            at = Some(removal.since.min(source.cut.at.before(Duration::from_millis(1))));
        }
    }
}

pub(crate) async fn export(args: &ExportArgs) -> Outcome {
    // Temporary files are deleted after Ctrl-C, too.
    tokio::select! {
        done = Box::pin(write_image(args)) => done,
        _ = crate::asked_to_end() => Err(Failure::failed("the export was interrupted")),
    }
}

async fn write_image(args: &ExportArgs) -> Outcome {
    let (mut new, folder) = (NewFile::create(&args.to)?, tempfile::tempdir()?);
    let Source { target, cut } = match &args.from {
        Some(backup) => args.source(backup).await?,
        None => {
            args.source(&temporary::take(&args.common.remote, folder.path()).await?)
                .await?
        }
    };
    say(&format!(
        "reading the cut of {}, of cluster {:?}",
        time::show(cut.at),
        cut.name
    ));
    for region in left_out(&cut) {
        say(&format!(
            "the cut lacks region {region:?}, and so the image lacks the actors there"
        ));
    }
    let damaged = namespace::export(Archive::new(&*target), &cut, &args.name, &mut new.file)
        .await
        .map_err(failure)?;
    if !damaged.is_empty() {
        let text = format!(
            "the state of {} is damaged, or an import was replacing it",
            listed(&damaged)
        );
        if !args.skip_damaged {
            return Err(Failure::failed(format!(
                "{text}: choose another cut, or add --skip-damaged"
            )));
        }
        say(&format!("left out: {text}"));
    }
    let image = NamespaceImage::open(&mut new.file, |_| {}).map_err(failure)?;
    if image.totals.actors == 0 {
        return Err(Failure::failed(format!(
            "the cut has no actors in namespace {:?}: check its name, and the time",
            args.name
        )));
    }
    let done = report("exported", &image, &args.common);
    new.keep()?;
    print(&done)
}

fn report<F>(verb: &str, image: &NamespaceImage<F>, common: &Common) -> String {
    let (name, at, totals) = (
        &image.header.namespace,
        time::show(image.header.at),
        &image.totals,
    );
    if common.json {
        return json!({ "namespace": name, "at": at, verb: totals }).to_string();
    }
    let (actors, bytes, sends) = (
        counted(totals.actors, "actor"),
        grouped(totals.bytes),
        counted(totals.sends as usize, "pending send"),
    );
    format!(
        "{verb} namespace {} as of {at}: {actors} with {bytes} bytes, {sends}",
        visible(name)
    )
}

pub(crate) async fn import(args: &ImportArgs) -> Outcome {
    let (mut busy, file) = (
        Listed::default(),
        File::open(&args.file).map_err(anyhow::Error::from),
    );
    let image = file.and_then(|file| NamespaceImage::open(file, |actor| busy.push_work(actor)));
    let mut image = image
        .map_err(|error| failure(error.context(format!("{} cannot be imported", args.file.display()))))?;
    if image.totals.sends > 0 {
        busy.push(format!(
            "the targets of {}",
            counted(image.totals.sends as usize, "send")
        ));
    }
    args.work.allow(busy)?;
    let gateway = Gateway::reach(&args.common.remote).await?;
    let version = image.close(&gateway).await.map_err(failure)?;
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
    image.fill(&gateway, version, show).await.map_err(|error| {
        let verb = if image.header.namespace == DEFAULT_NAMESPACE {
            "open"
        } else {
            "rm"
        };
        say("the import is not finished, and the namespace may be closed");
        say(&format!(
            "run the command again, or give up with `clinch namespaces {verb}`"
        ));
        failure(error)
    })?;
    print(&report("imported", &image, &args.common))
}

pub(crate) async fn open(args: &OpenArgs) -> Outcome {
    Request::Open(args.name.clone(), None)
        .ask(&Gateway::reach(&args.common.remote).await?)
        .await?;
    print(&match args.common.json {
        true => json!({ "opened": args.name }).to_string(),
        false => format!(
            "{} is open, and may lack actors of its image",
            visible(&args.name)
        ),
    })
}
