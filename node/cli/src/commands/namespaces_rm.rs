//! `clinch namespaces rm`: shows what a namespace has, asks for its name, and waits until the cluster has deleted it.

use std::time::Duration;

use clinch_client::{HttpClient, percent_encode};
use clinch_types::text::visible;
use clinch_types::{code, group};
use http::Method;
use tokio::time::Instant;

use super::shard::ask;
use super::status::cell;
use crate::exit::{Failure, Outcome};
use crate::remote::Common;
use crate::terminal::{Progress, grouped, say};
use crate::typed::{Ask as _, WithJson};
use clinch_server::internal::model::{NamespaceContents, NamespaceState, NamespaceStatus};
use clinch_server::internal::notes::counted;

/// Time between two questions about the progress.
const LOOK_EVERY: Duration = Duration::from_millis(250);
/// How long the command waits for a gateway that does not answer, or for shards without an owner.
const PATIENCE: Duration = Duration::from_secs(60);

/// Remove a namespace with all its actors and tokens
#[derive(Debug, clap::Args)]
#[command(
    after_help = "It shows what the namespace has, and asks for its name. The actors are deleted without on_destroy. The cluster \
                        goes on if the command is interrupted; the same command waits again.\n\nExample:\n  clinch namespaces rm shop"
)]
pub(crate) struct Args {
    /// Name of the namespace
    name: String,
    /// Do not ask
    #[arg(long, short)]
    yes: bool,
    #[command(flatten)]
    common: Common,
}

pub(super) async fn run(Args { name, yes, common }: &Args) -> Outcome {
    let (client, path) = (
        common.remote.client()?,
        format!("/namespaces/{}", percent_encode(name)),
    );
    let (mut seen, shown) = (client.get::<NamespaceStatus>(&path).await?, visible(name));
    if let NamespaceState::Active(has) = &seen.state {
        if let Some(reason) = &has.cannot_remove {
            return Err(Failure::failed(format!(
                "namespace {shown} cannot be removed: {}",
                visible(reason)
            )));
        }
        say(&format!(
            "Namespace {shown} has {}. They are deleted for good, without on_destroy.",
            contents(has)
        ));
        if !yes {
            ask("the name of the namespace", &None, name)?;
        }
        seen = client.ask(Method::DELETE, &path, None).await?;
    }
    let seen = wait(&client, &path, seen).await.map_err(|why| {
        Failure::failed(format!(
            "{shown} is not removed yet: {why}. The cluster goes on, and the same command waits again"
        ))
    })?;
    common.show(&seen.json, &format!("{shown} removed"))
}

fn contents(seen: &NamespaceContents) -> String {
    let each: Vec<String> = seen
        .actors
        .iter()
        .map(|(name, actors)| format!("{} {}", grouped(*actors), visible(name)))
        .collect();
    let each = if each.is_empty() {
        String::new()
    } else {
        format!(" ({})", each.join(", "))
    };
    let actors = counted(seen.actors.values().sum::<u64>() as usize, "actor");
    let least = if seen.counted_all { "" } else { "at least " };
    format!("{least}{actors}{each} and {}", counted(seen.tokens, "token"))
}

/// Waits for the end of a removal. The error says what has stopped it for too long.
async fn wait(
    client: &HttpClient,
    path: &str,
    mut seen: WithJson<NamespaceStatus>,
) -> Result<WithJson<NamespaceStatus>, String> {
    let (mut progress, begun, mut moved) = (Progress::new(), Instant::now(), Instant::now());
    while matches!(seen.state, NamespaceState::Removing { .. }) {
        tokio::time::sleep(LOOK_EVERY).await;
        let problem = match client.get(path).await {
            Ok(answer) => {
                seen = answer;
                match &seen.state {
                    NamespaceState::Removing { waits_for } if !waits_for.is_empty() => {
                        Some(format!("shards {} have no owner", cell(waits_for)))
                    }
                    _ => None,
                }
            }
            Err(error) if error.is(group::GUARD, code::REQUEST_TIMEOUT) => {
                Some(visible(&error.message).into_owned())
            }
            Err(error) => return Err(visible(&error.message).into_owned()),
        };
        match problem {
            Some(problem) if moved.elapsed() >= PATIENCE => return Err(problem),
            Some(problem) => progress.update(&format!("waiting: {problem}")),
            None => {
                moved = Instant::now();
                progress.update(&format!("deleting for {} s", begun.elapsed().as_secs()));
            }
        }
    }
    if let NamespaceState::Other { state } = &seen.state {
        return Err(format!(
            "its state is {state:?}, which this release does not know"
        ));
    }
    Ok(seen)
}
