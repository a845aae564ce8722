//! `openapi`: prints an OpenAPI description of this program's actors, for generators of clients.

use clinch_actor::Registry;

use crate::exit::{Outcome, ResultExt as _};
use crate::terminal::{print, say};

/// Write an OpenAPI description of this program's actors
#[derive(Debug, clap::Args)]
#[command(after_help = "Example:\n  shop openapi > actors.json")]
pub(crate) struct Args {}

pub(crate) fn run(registry: &Registry) -> Outcome {
    let text = registry.openapi().map_err(anyhow::Error::new).usage()?;
    for actor in registry.types().filter(|actor| actor.openapi().is_none()) {
        say(&format!(
            "The actor {} is left out. To describe it, add `openapi` to its `#[actor(..)]`.",
            actor.name()
        ));
    }
    print(&text)
}
