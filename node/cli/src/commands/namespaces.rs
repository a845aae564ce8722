//! `clinch namespaces`: listing and creating namespaces, and their copies in other regions.

use std::time::Duration;

use clap::Subcommand;
use clinch_client::percent_encode;
use clinch_types::text::visible;
use clinch_types::{Clock as _, WallMs};
use http::Method;
use serde_json::json;

use super::status::cell;
use crate::exit::Outcome;
use crate::images::namespace as images;
use crate::images::namespace_import;
use crate::remote::Common;
use crate::terminal::print;
use crate::typed::Ask as _;
use clinch_server::SystemClock;
use clinch_server::internal::model::{CopyPlace, CopyStatus, NamespaceCreated, NamespaceList};

/// List, create, copy and remove namespaces
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    #[command(subcommand)]
    command: NamespacesCommand,
}

#[derive(Debug, Subcommand)]
enum NamespacesCommand {
    /// List namespaces
    Ls {
        #[command(flatten)]
        common: Common,
    },
    /// Create a namespace, if it does not exist
    #[command(
        after_help = "In a cluster with several regions, an actor lives near its first caller. A namespace with a region has all its actors there, for ever.\n\nExamples:\n  clinch namespaces create shop\n  clinch namespaces create shop \
                      --region us"
    )]
    Create {
        /// Name: letters, digits, `-`, `_` and `.`, at most 64 characters
        name: String,
        /// Region in which all its actors live
        #[arg(long, value_name = "NAME")]
        region: Option<String>,
        #[command(flatten)]
        common: Common,
    },
    Limit(super::namespaces_limit::Args),
    Rm(super::namespaces_rm::Args),
    Export(images::ExportArgs),
    Import(namespace_import::ImportArgs),
    Restore(namespace_import::RestoreArgs),
    Resume(images::ResumeArgs),
    Open(images::OpenArgs),
    /// Keep a copy of a namespace in another region
    #[command(
        after_help = "The copy is always a little behind. `clinch namespaces copy shop` says how much, and `clinch regions promote` lets it take over. If the actors of the namespace may live in both regions of the cluster, each region keeps a copy of what is in the other one. With more regions, only a namespace with a region of its own can have a copy. Earlier releases cannot open the data directories afterwards.\n\nExamples:\n  clinch namespaces set shop --copy us\n  clinch namespaces set shop --no-copy"
    )]
    Set {
        /// Name of the namespace
        name: String,
        /// Region of the copy
        #[arg(long, value_name = "REGION", required_unless_present = "no_copy")]
        copy: Option<String>,
        /// Delete the copy
        #[arg(long, conflicts_with = "copy")]
        no_copy: bool,
        /// Delete the copy even if the home region is unreachable
        #[arg(long, conflicts_with = "copy")]
        data_is_not_needed: bool,
        #[command(flatten)]
        common: Common,
    },
    /// Show how old the copy of a namespace is
    Copy {
        /// Name of the namespace
        name: String,
        #[command(flatten)]
        common: Common,
    },
}

/// Sets or drops the copy of a namespace.
async fn set(name: &str, region: Option<&str>, data_is_not_needed: bool, common: &Common) -> Outcome {
    let (client, path) = (common.remote.client()?, copy_path(name));
    let answer = match region {
        Some(region) => {
            client
                .request(Method::PUT, &path, Some(&json!({ "region": region })))
                .await?
        }
        None => {
            client
                .request(
                    Method::DELETE,
                    &format!("{path}?force={data_is_not_needed}"),
                    None,
                )
                .await?
        }
    };
    let Some(region) = region.filter(|_| !common.json) else {
        return common.show(&answer, &format!("{name} has no copy"));
    };
    let copy = client.get::<CopyStatus>(&path).await?;
    let done = match copy.copies[..] {
        [_] => format!("{name} is copied to region {region}"),
        _ => format!("each region gets a copy of what the other one has of {name}"),
    };
    print(&warnings_of(&copy).fold(done, |text, warning| format!("{text}\n{warning}")))
}

/// Names the copies that could not take over, because the region of their actors has the majority of the votes.
fn warnings_of(answer: &CopyStatus) -> impl Iterator<Item = String> {
    let helpless = answer.copies.iter().filter(|copy| copy.source_has_majority);
    helpless.map(|copy| {
        let (region, source) = (cell(&copy.place.region), cell(&copy.source));
        format!(
            "region {region} cannot take over while the cluster runs, because region {source} has the majority of the votes: start a \
             node in a third region, `capacity = 0` is enough"
        )
    })
}

/// The path of the copy of a namespace.
pub(super) fn copy_path(name: &str) -> String {
    format!("/namespaces/{}/copy", percent_encode(name))
}

/// How old a copy is, as a sentence.
pub(super) fn copy_text(copy: &CopyPlace, problem: Option<&str>, now: WallMs) -> String {
    let region = visible(&copy.region);
    match copy.complete {
        Some(WallMs(at)) => {
            let behind = Duration::from_millis(now.0.saturating_sub(at)).as_secs_f64();
            format!("the copy in region {region} has everything until {behind:.1} s ago")
        }
        None => match problem {
            Some(problem) => format!(
                "the age of the copy in region {region} is not known: {}",
                visible(problem)
            ),
            None => format!("the copy in region {region} is not complete yet"),
        },
    }
}

pub(crate) async fn run(args: &Args) -> Outcome {
    match &args.command {
        NamespacesCommand::Ls { common } => {
            let answer = common
                .remote
                .client()?
                .get::<NamespaceList>("/namespaces")
                .await?;
            let named = answer
                .namespaces
                .iter()
                .map(|one| (visible(&one.name), &one.region));
            let names: Vec<String> = named
                .map(|(name, region)| match region {
                    Some(region) => format!("{name}  (region {})", visible(region)),
                    None => name.into_owned(),
                })
                .collect();
            common.show(&answer.json, &names.join("\n"))
        }
        NamespacesCommand::Limit(args) => super::namespaces_limit::run(args).await,
        NamespacesCommand::Export(args) => Box::pin(images::export(args)).await,
        NamespacesCommand::Import(args) => Box::pin(namespace_import::import(args)).await,
        NamespacesCommand::Restore(args) => Box::pin(namespace_import::restore(args)).await,
        NamespacesCommand::Resume(args) => images::resume(args).await,
        NamespacesCommand::Open(args) => images::open(args).await,
        NamespacesCommand::Rm(args) => super::namespaces_rm::run(args).await,
        NamespacesCommand::Set {
            name,
            copy,
            data_is_not_needed,
            common,
            ..
        } => set(name, copy.as_deref(), *data_is_not_needed, common).await,
        NamespacesCommand::Copy { name, common } => {
            let client = common.remote.client()?;
            let copy = client.get::<CopyStatus>(&copy_path(name)).await?;
            let lines = copy
                .copies
                .iter()
                .map(|copy| copy_text(&copy.place, copy.problem.as_deref(), SystemClock.wall()));
            let text = lines.chain(warnings_of(&copy)).collect::<Vec<_>>().join("\n");
            common.show(&copy.json, &text)
        }
        NamespacesCommand::Create { name, region, common } => {
            let body = json!({ "name": name, "region": region });
            let client = common.remote.client()?;
            let answer = client
                .ask::<NamespaceCreated>(Method::PUT, "/namespaces", Some(&body))
                .await?;
            let done = if answer.created {
                "created"
            } else {
                "already exists"
            };
            common.show(&answer.json, &format!("{name} {done}"))
        }
    }
}
