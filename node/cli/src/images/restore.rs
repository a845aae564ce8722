//! `clinch actors restore`: an export from a backup, and its import into the running cluster.

use clinch_backup::time;
use clinch_types::WallMs;
use serde_json::json;

use super::export::from_backup;
use super::replace::{Import, Shared};
use super::selection::Selection;
use super::{Gateway, actor_json, confirm, failure, tenant};
use crate::commands::status_notes::counted;
use crate::exit::Outcome;
use clinch_server::internal::images::import::Image;
use clinch_server::internal::images::scratch;

/// Restore actors from a backup, while the others keep running
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Shows what would change, asks, and prints the command that undoes it.\n\nExamples:\n  \
    clinch actors restore room a --from /var/backups/shop --at 2026-03-01T12:00Z\n  \
    clinch actors restore --tenant acme --from /var/backups/shop\n  \
    clinch actors restore --list spoilt.jsonl --from /var/backups/shop --yes"
)]
pub(crate) struct Args {
    #[command(flatten)]
    selection: Selection,
    /// The backup: a folder, or s3://bucket/prefix
    #[arg(long, value_name = "BACKUP")]
    from: String,
    /// Restore the last cut at or before this time; default: the newest cut
    #[arg(long, value_name = "TIME", value_parser = time::parse)]
    at: Option<WallMs>,
    /// Do not ask
    #[arg(long)]
    yes: bool,
    #[command(flatten)]
    shared: Shared,
}

pub(crate) async fn run(args: &Args) -> Outcome {
    let common = &args.shared.common;
    let (gateway, mut file) = (Gateway::reach(&common.remote).await?, scratch());
    let mut import = Import {
        // A restore does not run without its undo.
        undo_path: Some(args.shared.undo.path("image")?),
        prints_undo: !common.json,
        ..Import::new(&gateway, &args.shared, None, true)?
    };
    from_backup(&args.selection, &args.from, args.at, &mut file).await?;
    let image = Image::open(file).map_err(failure)?;
    if let [actor] = &image.actors[..] {
        args.selection
            .check_unambiguous(&common.remote, &actor.identity.name)
            .await?;
    }
    if let Some(of) = args.selection.tenant() {
        import.newer = Box::pin(tenant::newer(&gateway, of, &image.actors)).await?;
    }
    let and_newer = |verb: &str, count: usize| match count {
        0 => String::new(),
        _ => format!(", and {verb} {}", counted(count, "newer actor")),
    };
    let newer = and_newer("destroy", import.newer.len());
    let question = format!("Restore {}{newer}?", counted(image.actors.len(), "actor"));
    let ask = || match args.yes {
        true => Ok(()),
        false => confirm(&question, !args.selection.reads_stdin()),
    };
    let Some(done) = import.run(image, ask).await? else {
        return Ok(());
    };
    let [restored, destroyed] = [&done.actors, &done.destroyed]
        .map(|actors| Vec::from_iter(actors.iter().map(|(name, id)| actor_json(name, *id))));
    let json = json!({ "restored": restored, "destroyed": destroyed, "undo": done.undo });
    let newer = and_newer("destroyed", done.destroyed.len());
    let text = format!("restored {}{newer}", counted(done.actors.len(), "actor"));
    common.show(&json, &text)
}
