//! `clinch actors check`: says what this program would misread of the actors that a running cluster has stored.
//!
//! Invariant: it writes nothing and wakes no actor. It holds one page, one actor and a bounded report in memory.
//! Not here: reading the pages (`api::stored`).

mod database;
mod judge;
pub(super) mod pages;
mod report;
mod unread;

use clinch_actor::Registry;
use clinch_client::HttpClient;
use clinch_shard::stored::StoredActor;
use clinch_types::{ActorError, code};

use self::judge::Judge;
use self::pages::Pages;
use self::report::{Example, Report};
use super::exit::{Failure, Outcome};
use super::remote::Common;

/// Say which stored states, schedules, workflows and databases of Rust actors this program would misread
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Example:\n  clinch actors check --gateway http://10.0.0.1:6420\n\n\
                        Run it with the new build of your program, before you deploy that. It wakes no actor and writes nothing. \
                        Exit codes: 0 all is read, 1 something would be misread or could not be checked, 3 the cluster does not answer."
)]
pub(crate) struct Args {
    /// Only this namespace; default: all
    #[arg(long, value_name = "NAME")]
    namespace: Option<String>,
    /// Pass although there are TypeScript actors, which cannot be checked
    #[arg(long)]
    rust_only: bool,
    #[command(flatten)]
    common: Common,
}

pub(crate) async fn run(args: &Args, registry: &Registry) -> Outcome {
    let (client, namespace) = (args.common.remote.client()?, args.namespace.as_deref());
    let mut report = Report::default();
    if let Err(mut error) = check_all(&client, args, registry, &mut report).await {
        if namespace.is_none() && error.is("api", code::FORBIDDEN) {
            error.message += " (all namespaces need a secret token for all, and on 0.1.3 an admin token or --rust-only; --namespace checks one)";
        }
        return Err(error.into());
    }
    args.common.show(&report.as_json(), &report.as_text())?;
    report.failure().map_or(Ok(()), |text| Err(Failure::failed(text)))
}

async fn check_all(
    client: &HttpClient,
    args: &Args,
    registry: &Registry,
    report: &mut Report,
) -> Result<(), ActorError> {
    let mut pages = Pages::of_contents(client, args.namespace.as_deref());
    let mut judge = Judge { registry, report };
    // The last actor, whose rows may go on in the next page.
    let mut open: Option<StoredActor> = None;
    while let Some(page) = pages.next().await? {
        for mut actor in page {
            judge.state_and_schedules(&actor);
            if let Some(kind) = registry.get(&actor.name)
                && let Some(problem) = database::problem(client, &**kind, &actor).await
            {
                judge.report.add(&actor.name, &problem, Example::of(&actor));
            }
            match &mut open {
                Some(open) if open.id == actor.id && actor.state.is_none() => {
                    open.workflows.append(&mut actor.workflows);
                }
                _ => open
                    .replace(actor)
                    .iter()
                    .for_each(|whole| judge.whole_actor(whole)),
            }
        }
    }
    open.iter().for_each(|whole| judge.whole_actor(whole));
    if !args.rust_only {
        let namespaces = args.namespace.clone().map(|only| vec![only]).or(pages.namespaces);
        judge.report.unread = unread::types(client, namespaces).await?;
    }
    Ok(())
}
