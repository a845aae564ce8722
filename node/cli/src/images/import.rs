//! `clinch actors import` and `clinch actors fork`.

use std::fs::File;
use std::io::{Read, Seek};
use std::path::PathBuf;

use clinch_types::Key;
use serde_json::json;

use super::replace::{Done, Import, Shared};
use super::undo::Journal;
use super::{Gateway, actor_json, expect_all, failure};
use crate::address::ActorArgs;
use crate::exit::{Failure, Outcome, ResultExt as _};

use crate::terminal::table;
use clinch_server::internal::images::export::{self, Wanted};
use clinch_server::internal::images::import::Image;
use clinch_server::internal::images::scratch;

/// Create or replace actors from a file of `clinch actors export`
#[derive(Debug, clap::Args)]
#[command(
    after_help = "The whole file is checked before anything changes. An actor keeps its namespace, key and id.\n\nExamples:\n  \
    clinch actors import a.image\n  clinch actors import a.image --as copy-of-a"
)]
pub(crate) struct Args {
    /// The image
    file: PathBuf,
    /// The parts of another key; the actor then gets a new id
    #[arg(long = "as", value_name = "KEY", num_args = 1..)]
    fork_as: Option<Vec<String>>,
    #[command(flatten)]
    how: How,
}

/// Copy an actor with all its data to a new key
#[derive(Debug, clap::Args)]
#[command(after_help = "Example:\n  clinch actors fork room a --as b")]
pub(crate) struct ForkArgs {
    #[command(flatten)]
    actor: ActorArgs,
    /// The parts of the new key
    #[arg(long = "as", value_name = "KEY", num_args = 1.., required = true)]
    fork_as: Vec<String>,
    #[command(flatten)]
    how: How,
}

#[derive(Debug, clap::Args)]
struct How {
    /// Replace an actor that has the key; its data go to an undo file
    #[arg(long)]
    replace: bool,
    #[command(flatten)]
    shared: Shared,
}

pub(crate) async fn run(args: &Args) -> Outcome {
    let path = args.file.display();
    let refused = |error: anyhow::Error| failure(error.context(format!("{path} cannot be imported")));
    let mut file = File::open(&args.file).map_err(|error| refused(error.into()))?;
    if Journal::is_in(&file) {
        let (gateway, journal) = (
            Gateway::reach(&args.how.shared.common.remote).await?,
            std::mem::replace(&mut file, tempfile::tempfile()?),
        );
        Journal::read(&gateway, journal, &mut file)
            .await
            .map_err(refused)?;
    }
    let image = Image::open(file).map_err(refused)?;
    let fork_as = match (&args.fork_as, &image.actors[..]) {
        (None, _) => None,
        (Some(key), [_]) => Some(Key::new(key).usage()?),
        (Some(_), all) => {
            return Err(Failure::usage(format!(
                "--as needs an image of one actor, and {path} has {}",
                all.len()
            )));
        }
    };
    args.how
        .import(
            &Gateway::reach(&args.how.shared.common.remote).await?,
            image,
            fork_as,
        )
        .await
}

pub(crate) async fn fork(args: &ForkArgs) -> Outcome {
    let client = args.how.shared.common.remote.client()?;
    let name = args.actor.address()?.name(&client).await?;
    let fork_as = Key::new(&args.fork_as).usage()?;
    if name.key == fork_as {
        return Err(Failure::usage(
            "--as names the key of the actor itself: give another one",
        ));
    }
    let (gateway, mut file) = (Gateway::reach(&args.how.shared.common.remote).await?, scratch());
    let left_out = export::live(&gateway, &[Wanted::shown_as(name, None)], usize::MAX, &mut file).await;
    expect_all(&left_out.map_err(failure)?, "the cluster")?;
    args.how
        .import(&gateway, Image::open(file).map_err(failure)?, Some(fork_as))
        .await
}

impl How {
    async fn import(
        &self,
        gateway: &Gateway,
        image: Image<impl Read + Seek>,
        fork_as: Option<Key>,
    ) -> Outcome {
        let import = Import::new(gateway, &self.shared, fork_as, self.replace)?;
        let Some(Done { actors, undo, .. }) = import.run(image, || Ok(())).await? else {
            return Ok(());
        };
        let rows = actors
            .iter()
            .map(|(name, id)| vec![name.to_string(), id.to_string()]);
        let text = table(&["IMPORTED", "ID"], &Vec::from_iter(rows));
        let imported = Vec::from_iter(actors.iter().map(|(name, id)| actor_json(name, *id)));
        let json = json!({ "imported": imported, "undo": undo });
        self.shared.common.show(&json, &text)
    }
}
