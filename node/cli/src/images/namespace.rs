//! `clinch namespaces export`, `open` and `resume`.

use std::io::{Read, Seek, Write};
use std::path::PathBuf;
use std::time::Duration;

use clinch_backup::{Archive, time};
use clinch_membership::ClusterState;
use clinch_types::text::visible;
use clinch_types::{Version, WallMs};
use futures_util::{StreamExt as _, TryStreamExt as _};
use http::Method;
use serde_json::json;

use super::{Gateway, NewFile, failure, listed};
use crate::backup::restore::Source;
use crate::backup::{left_out, temporary};
use crate::commands::status_notes::counted;
use crate::exit::{Failure, Outcome};
use crate::find::FoundPages;
use crate::remote::{Common, Remote};
use crate::terminal::{grouped, print, say};
use clinch_server::internal::images::Request;
use clinch_server::internal::images::namespace::{NamespaceCut, NamespaceImage};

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

/// What an image is made from.
pub(super) struct Origin<'a> {
    pub(super) name: &'a str,
    /// A backup, or else the cluster.
    pub(super) from: Option<&'a str>,
    pub(super) at: Option<WallMs>,
    pub(super) skip_damaged: bool,
    /// Whether the image will take the place of all actors.
    pub(super) replaces: bool,
}

impl Origin<'_> {
    /// The cut to read.
    async fn source(&self, backup: &str) -> Outcome<Source> {
        let mut at = self.at;
        loop {
            let source = Source::find(backup, at).await?;
            let state = ClusterState::decode(source.cut.state()).map_err(anyhow::Error::from)?;
            let Some(removal) = state.access.removed.get(self.name) else {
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
    let written = async {
        let mut new = NewFile::create(&args.to)?;
        let origin = Origin {
            name: &args.name,
            from: args.from.as_deref(),
            at: args.at,
            skip_damaged: args.skip_damaged,
            replaces: false,
        };
        let image = write_image(&origin, &args.common.remote, &mut new.file).await?;
        let done = report("exported", &image, &args.common, None);
        new.keep()?;
        print(&done)
    };
    // Temporary files are deleted after Ctrl-C, too.
    tokio::select! {
        done = Box::pin(written) => done,
        _ = crate::asked_to_end() => Err(Failure::failed("the export was interrupted")),
    }
}

pub(super) async fn write_image<F: Read + Write + Seek>(
    args: &Origin<'_>,
    remote: &Remote,
    file: F,
) -> Outcome<NamespaceImage<F>> {
    write_cut(args, &read_cut(args, remote, None).await?, file).and_then(|image| match image.totals.actors {
        0 => Err(Failure::failed(format!(
            "the cut has no actors in namespace {:?}: check its name, and the time",
            args.name
        ))),
        _ => Ok(image),
    })
}

/// `stopped` is the import that has stopped the namespace.
pub(super) async fn read_cut(
    args: &Origin<'_>,
    remote: &Remote,
    stopped: Option<Version>,
) -> Outcome<NamespaceCut> {
    let folder = tempfile::tempdir()?;
    let Source { target, cut } = match &args.from {
        Some(backup) => args.source(backup).await?,
        None => {
            args.source(&temporary::take(remote, folder.path()).await?)
                .await?
        }
    };
    say(&format!(
        "reading the cut of {}, of cluster {:?}",
        time::show(cut.at),
        cut.name
    ));
    let state = ClusterState::decode(cut.state()).map_err(anyhow::Error::from)?;
    for region in left_out(&cut) {
        if args.replaces && state.spans_regions(args.name) {
            return Err(Failure::failed(format!(
                "the cut lacks region {region:?}, so a restore would delete the actors there: choose another cut with --at, or use `clinch \
                 namespaces export` and `import --replace`"
            )));
        }
        say(&format!(
            "the cut lacks region {region:?}, and so the image lacks the actors there"
        ));
    }
    NamespaceCut::read(Archive::new(&*target), &cut, args.name, stopped)
        .await
        .map_err(failure)
}

pub(super) fn write_cut<F: Read + Write + Seek>(
    args: &Origin<'_>,
    cut: &NamespaceCut,
    mut file: F,
) -> Outcome<NamespaceImage<F>> {
    let damaged = cut.write(&mut file).map_err(failure)?;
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
    NamespaceImage::open(file, |_| {}).map_err(failure)
}

pub(super) fn report<F>(
    verb: &str,
    image: &NamespaceImage<F>,
    common: &Common,
    undo: Option<&str>,
) -> String {
    let (name, at, totals) = (
        &image.header.namespace,
        time::show(image.header.at),
        &image.totals,
    );
    if common.json {
        let mut done = json!({ "namespace": name, "at": at, verb: totals });
        if let Some(undo) = undo {
            done["undo"] = json!([undo]);
        }
        return done.to_string();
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

pub(crate) async fn open(args: &OpenArgs) -> Outcome {
    Request::Open(args.name.clone(), None)
        .ask(&Gateway::reach(&args.common.remote).await?)
        .await?;
    args.common.show(
        &json!({ "opened": args.name }),
        &format!(
            "{} is open, and may lack actors of its image",
            visible(&args.name)
        ),
    )
}

/// Let all paused actors of a namespace go on
#[derive(Debug, clap::Args)]
#[command(
    after_help = "This wakes each actor of the namespace.\n\nExample:\n  clinch namespaces resume acme"
)]
pub(crate) struct ResumeArgs {
    /// Name of the namespace
    name: String,
    #[command(flatten)]
    common: Common,
}

pub(crate) async fn resume(args: &ResumeArgs) -> Outcome {
    let (client, namespace) = (
        &args.common.remote.client()?,
        &clinch_client::percent_encode(&args.name),
    );
    let mut pages = FoundPages::new(client, &args.name, json!({}));
    while let Some(page) = pages.page().await? {
        let paths = page
            .actors
            .into_iter()
            .map(|actor| format!("/actors/{}/resume?namespace={namespace}", actor.actor_id));
        let resume = |path: String| async move {
            match client.request(Method::POST, &path, None).await {
                Err(error) if !error.is("actor", "not_found") => Err(error),
                _ => Ok(()),
            }
        };
        futures_util::stream::iter(paths)
            .map(Ok)
            .try_for_each_concurrent(16, resume)
            .await?;
    }
    args.common.show(
        &json!({ "resumed": args.name }),
        &format!("no actor of {} is paused now", visible(&args.name)),
    )
}
