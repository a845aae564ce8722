//! `clinch actors state`: shows and replaces the state of an actor through its inspector, also of one that cannot be woken.

use std::path::{Path, PathBuf};

use clinch_types::text::visible;
use http::Method;
use serde::de::IgnoredAny;
use serde_json::json;

use crate::address::{Actor, ActorArgs};
use crate::exit::{Failure, Outcome, ResultExt as _};
use crate::images::edit::edit_hosted;
use crate::images::undo::{self, UndoTo};
use crate::remote::Common;
use crate::terminal::say;
use crate::typed::Ask as _;
use clinch_server::internal::input;
use clinch_server::internal::model::InspectedState;

/// The largest file of `--replace`.
const FILE_MIB: u64 = 512;

/// Show or replace the state of an actor
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  clinch actors state counter my-counter > state.json\n  \
                        clinch actors state counter my-counter --replace state.json\n\n\
                        The state is JSON. An actor that cannot be woken is shown as it is stored. Replacing the state of a TypeScript actor needs \
                        a runner on which it starts, unless it is paused."
)]
pub(crate) struct Args {
    #[command(flatten)]
    actor: ActorArgs,
    /// Replace the state with the JSON in this file; - is standard input
    #[arg(long, value_name = "FILE")]
    replace: Option<PathBuf>,
    /// Replace a TypeScript actor's state even if it has values that JSON cannot represent, such as a Map, Set or Date
    #[arg(long, requires = "replace")]
    force: bool,
    #[command(flatten)]
    undo: UndoTo,
    #[command(flatten)]
    common: Common,
}

pub(crate) async fn run(args: &Args) -> Outcome {
    let new = args.replace.as_deref().map(read).transpose()?;
    let client = args.common.remote.client()?;
    let Actor { id, name } = args.actor.address()?.existing(&client).await?;
    let path = format!("/gateway/{id}/inspector/state");
    if let Some(state) = new {
        let (remote, is_forced) = (&args.common.remote, args.force);
        match client.get::<InspectedState>(&path).await {
            Ok(old) => {
                if let Some(file) = args.undo.write("json", old.state.to_string().as_bytes())? {
                    say(&format!(
                        "to undo the change:\n  {}",
                        undo::for_actor(remote, &["state", "--replace", &file], &name)
                    ));
                }
            }
            Err(error) => say(&visible(&format!(
                "warning: no undo is kept, because the state cannot be read: {error}"
            ))),
        }
        let path = if is_forced { path + "?force=true" } else { path };
        match client
            .request_with_text(Method::PATCH, &path, format!(r#"{{"state":{state}}}"#))
            .await
        {
            Err(error) if error.is("actor", "paused") => {
                let state = serde_json::from_str(&state).usage()?;
                edit_hosted(remote, &name, move |file| file.replace_state(&state, is_forced)).await?;
            }
            done => drop(done?),
        }
        return args.common.show(
            &json!({ "replaced": id }),
            &format!("the state of {id} is replaced"),
        );
    }
    let shown = client.get::<InspectedState>(&path).await?;
    if let Some(why) = &shown.not_woken {
        say(&format!("warning: the actor cannot be woken: {}", visible(why)));
    }
    args.common.show(&shown.state, &format!("{:#}", shown.state))
}

/// The JSON of a file, as text: parsing would round integers beyond 64 bits.
fn read(file: &Path) -> Outcome<String> {
    let bytes = input::read_or_stdin(file, FILE_MIB);
    let refused = |why: String| Failure::usage(format!("--replace {}: {why}", file.display()));
    let bytes = bytes.map_err(|error| refused(error.to_string()))?;
    let text = clinch_types::text::decode(&bytes).map_err(|error| refused(error.to_string()))?;
    serde_json::from_str::<IgnoredAny>(&text)
        .map_err(|error| refused(format!("this is not JSON: {error}")))?;
    Ok(text)
}
