//! `clinch actors export`.

use std::io::Write;
use std::path::PathBuf;

use clinch_backup::{Archive, time};
use clinch_types::WallMs;
use serde_json::json;

use super::selection::Selection;
use super::{Gateway, NewFile, actor_json, failure};
use crate::backup::restore::Source;
use crate::commands::status_notes::counted;
use crate::exit::Outcome;
use crate::remote::Common;
use crate::terminal::{grouped, say};
use clinch_server::internal::images::import::Image;
use clinch_server::internal::images::{export, past};

/// Write all data of an actor to a file, from the cluster or from a backup
#[derive(Debug, clap::Args)]
#[command(
    after_help = "The actor goes on running. With --from, no cluster is needed.\n\nExamples:\n  \
    clinch actors export room a --to a.image\n  \
    clinch actors export room a --from /var/backups/shop --at 2026-03-01T12:00Z --to a.image"
)]
pub(crate) struct Args {
    #[command(flatten)]
    selection: Selection,
    /// The file to create
    #[arg(long, value_name = "FILE")]
    to: PathBuf,
    /// Backup to read instead of the cluster: a folder, or s3://bucket/prefix
    #[arg(long, value_name = "BACKUP")]
    from: Option<String>,
    /// Read the last cut at or before this time; default: the newest cut
    #[arg(long, value_name = "TIME", value_parser = time::parse, requires = "from")]
    at: Option<WallMs>,
    #[command(flatten)]
    common: Common,
}

pub(super) async fn from_backup(
    selection: &Selection,
    backup: &str,
    at: Option<WallMs>,
    out: &mut (dyn Write + Send),
) -> Outcome {
    let source = Source::find(backup, at).await?;
    let cut = format!("cut {} of {}", source.cut.number, time::show(source.cut.at));
    say(&format!("reading {cut}, of cluster {:?}", source.cut.name));
    let archive = Archive::new(&*source.target);
    let left_out = match selection.tenant() {
        Some(tenant) => Box::pin(past::export_tenant(archive, &source.cut, tenant, out)).await,
        None => {
            let wanted = selection.in_backup(&source).await?;
            export::from_backup(archive, &source.cut, &wanted, out).await
        }
    };
    selection.accept(left_out.map_err(failure)?, &cut)
}

pub(crate) async fn run(args: &Args) -> Outcome {
    let mut new = NewFile::create(&args.to)?;
    if let Some(backup) = &args.from {
        from_backup(&args.selection, backup, args.at, &mut new.file).await?;
    } else {
        let (wanted, gateway) = (
            args.selection.in_cluster(&args.common.remote).await?,
            Gateway::reach(&args.common.remote).await?,
        );
        let left_out = export::live(&gateway, &wanted, usize::MAX, &mut new.file).await;
        args.selection.accept(left_out.map_err(failure)?, "the cluster")?;
    }
    let actors = Image::open(&mut new.file).map_err(failure)?.actors;
    new.keep()?;
    let bytes: u64 = actors.iter().map(|actor| actor.bytes).sum();
    let (count, to) = (counted(actors.len(), "actor"), args.to.display());
    let actors = actors
        .iter()
        .map(|actor| actor_json(&actor.identity.name, actor.identity.id));
    let json = json!({ "exported": Vec::from_iter(actors), "bytes": bytes });
    let text = format!("exported {count} with {} bytes to {to}", grouped(bytes));
    args.common.show(&json, &text)
}
