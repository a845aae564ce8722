//! `clinch actors restore`: an export from a backup, and its import into the running cluster.
//!
//! Invariant: no actor changes before an image of all present ones is durable, and the command that imports it is shown. In the end that file
//! is replaced by one that has each actor with its last write.

use std::collections::BTreeMap;
use std::io::{Read, Seek, Write};
use std::path::{Path, PathBuf};

use clinch_backup::time;
use clinch_shard::images::{Name, Summary};
use clinch_types::{Clock as _, WallMs};
use serde_json::json;

use super::export::from_backup;
use super::import::import_all;
use super::selection::Selection;
use super::{Gateway, NewFile, PendingWork, actor_json, failure};
use crate::commands::status_notes::counted;
use crate::exit::{Failure, Outcome};
use crate::remote::Common;
use crate::terminal::{print, say, table};
use clinch_server::SystemClock;
use clinch_server::internal::images::export::{self, Export, LeftOut, Wanted};
use clinch_server::internal::images::import::{Image, Options};
use clinch_server::internal::images::scratch;

/// Set actors back to a backup, while all others go on
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Shows what would change, asks, and prints the command that undoes it.\n\nExamples:\n  \
    clinch actors restore room a --from /var/backups/shop --at 2026-03-01T12:00Z\n  \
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
    /// File for the image of the present actors [default: undo-TIME.image]
    #[arg(long, value_name = "FILE")]
    undo_to: Option<PathBuf>,
    /// Do not ask
    #[arg(long)]
    yes: bool,
    #[command(flatten)]
    work: PendingWork,
    #[command(flatten)]
    common: Common,
}

/// The actors that have the keys now. `None` for one whose state is damaged.
type Present = BTreeMap<Name, Option<Summary>>;

pub(crate) async fn run(args: &Args) -> Outcome {
    let default = || format!("undo-{}.image", SystemClock.wall().0).into();
    let undo_path = args.undo_to.clone().unwrap_or_else(default);
    // Only a check, so that an interrupted question leaves no file.
    NewFile::create(&undo_path)?;
    let (gateway, mut file) = (Gateway::reach(&args.common.remote).await?, scratch());
    from_backup(&args.selection, &args.from, args.at, &mut file).await?;
    let mut image = Image::open(file).map_err(failure)?;
    let options = Options {
        fork_as: None,
        replaces: true,
    };
    image.check(&gateway, &options).await.map_err(failure)?;
    if !args.yes {
        say(&changes(
            &image.actors,
            &export_present(&gateway, &image.actors, scratch()).await?,
        ));
    }
    args.work.check(&image.actors)?;
    if !args.yes {
        confirm(args, image.actors.len())?;
    }
    // After the question, because the actors have gone on meanwhile.
    let mut undo_file = NewFile::create(&undo_path)?;
    let present = export_present(&gateway, &image.actors, &mut undo_file.file).await?;
    if args.yes {
        say(&changes(&image.actors, &present));
    }
    if present.values().any(Option::is_some) {
        undo_file.keep()?;
    }
    let mut undo = undo_commands(args, &undo_path, &image.actors, &present);
    show_undo(args, &undo)?;
    let mut undo_file = NewFile::replace(&undo_path)?;
    let mut replaced = Export::new(&mut undo_file.file).map_err(failure)?;
    let done = gateway
        .interruptible(import_all(&gateway, &mut image, &options, Some(&mut replaced)))
        .await?;
    let replaced = replaced.finish().map_err(failure).and_then(|left_out| {
        let replaced = present_in(&mut undo_file.file, left_out)?;
        replaced
            .values()
            .any(Option::is_some)
            .then(|| undo_file.keep())
            .transpose()?;
        Ok(replaced)
    });
    match replaced.map(|replaced| undo_commands(args, &undo_path, &image.actors, &replaced)) {
        Ok(last) if done.is_ok() && last != undo => {
            undo = last;
            show_undo(args, &undo)?;
        }
        Ok(_) => {}
        Err(failed) => say(&format!(
            "{} lacks the writes that came during the restore: {:#}",
            undo_path.display(),
            failed.error
        )),
    }
    let done = done?;
    print(&if args.common.json {
        let restored = Vec::from_iter(done.iter().map(|(name, id)| actor_json(name, *id)));
        json!({ "restored": restored, "undo": undo }).to_string()
    } else {
        format!("restored {}", counted(done.len(), "actor"))
    })
}

fn show_undo(args: &Args, commands: &[String]) -> Outcome {
    let text = format!("to undo the restore:\n  {}", commands.join("\n  "));
    match (commands, args.common.json) {
        ([], _) => {}
        (_, true) => say(&text),
        (_, false) => print(&text)?,
    }
    Ok(())
}

async fn export_present(
    gateway: &Gateway,
    actors: &[Summary],
    mut file: impl Read + Write + Seek + Send,
) -> Outcome<Present> {
    let wanted = Vec::from_iter(
        actors
            .iter()
            .map(|actor| Wanted::exactly(actor.identity.name.clone())),
    );
    let left_out = export::live(gateway, &wanted, usize::MAX, &mut file)
        .await
        .map_err(failure)?;
    present_in(file, left_out)
}

fn present_in(file: impl Read + Seek, left_out: LeftOut) -> Outcome<Present> {
    let found = Image::open(file).map_err(failure)?.actors.into_iter();
    let damaged = left_out.incomplete.into_iter().map(|name| (name, None));
    Ok(found
        .map(|actor| (actor.identity.name.clone(), Some(actor)))
        .chain(damaged)
        .collect())
}

fn changes(actors: &[Summary], present: &Present) -> String {
    let or_none = |parts: Vec<String>| {
        if parts.is_empty() {
            "none".to_owned()
        } else {
            parts.join(", ")
        }
    };
    let row = |actor: &Summary| {
        let change = match present.get(&actor.identity.name) {
            None => "is created again".to_owned(),
            Some(None) => "replaces a damaged state, which cannot be undone".to_owned(),
            Some(Some(other)) if other.identity.id != actor.identity.id => {
                format!("destroys {}, which has the key now", other.identity.id)
            }
            Some(Some(same)) => or_none(actor.changes_from(same)),
        };
        vec![
            actor.identity.name.to_string(),
            actor.identity.id.to_string(),
            change,
            or_none(actor.pending_work()),
        ]
    };
    table(
        &["ACTOR", "ID", "CHANGES", "PENDING WORK"],
        &Vec::from_iter(actors.iter().map(row)),
    )
}

fn confirm(args: &Args, count: usize) -> Outcome {
    let mut answer = String::new();
    if !args.selection.reads_stdin() {
        say(&format!(
            "Restore {}? Later writes are lost. Type yes to go on:",
            counted(count, "actor")
        ));
        std::io::stdin().read_line(&mut answer)?;
    }
    match &*answer.trim().to_lowercase() {
        "y" | "yes" => Ok(()),
        _ => Err(Failure::failed(
            "nothing was changed: --yes restores without a question",
        )),
    }
}

fn undo_commands(args: &Args, path: &Path, actors: &[Summary], present: &Present) -> Vec<String> {
    let command = |words: &[&str]| {
        let all = [&["clinch", "actors"], words, &args.common.remote.address_flags()].concat();
        Vec::from_iter(all.into_iter().map(for_shell)).join(" ")
    };
    let path = Path::new(".").join(path).display().to_string();
    // The work of the replaced actors has not run yet.
    let import = ["import", &path, "--replace", "--run-pending-work"];
    let import = present.values().any(Option::is_some).then(|| command(&import));
    let new = actors
        .iter()
        .map(|actor| &actor.identity)
        .filter(|actor| !present.contains_key(&actor.name));
    let destroy = new.map(|actor| {
        command(&[
            "destroy",
            &actor.id.to_string(),
            "--namespace",
            &actor.name.namespace,
        ])
    });
    import.into_iter().chain(destroy).collect()
}

fn for_shell(word: &str) -> String {
    match word
        .chars()
        .all(|c| c.is_ascii_alphanumeric() || "-_./:".contains(c))
    {
        true => word.to_owned(),
        false => format!("'{}'", word.replace('\'', r"'\''")),
    }
}
