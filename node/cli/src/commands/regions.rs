//! `clinch regions`: the regions of a cluster, and giving one shards of its own, and replacing or giving up a lost one.

use clap::Subcommand;
use clinch_client::percent_encode;
use clinch_types::Clock as _;
use clinch_types::text::visible;
use http::Method;
use serde_json::json;

use super::lost::{diff, discard};
use super::namespaces::{copy_path, copy_text};
use super::status::{Lists, cell};
use super::{status_notes, switch};
use crate::exit::{Failure, Outcome};
use crate::remote::Common;
use crate::terminal::table;
use crate::typed::{Ask as _, read};
use clinch_server::SystemClock;
use clinch_server::internal::model::{PromotionReport, RegionLosses, RegionStatus};

/// List regions, give a region shards of its own, and replace a lost one
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    #[command(subcommand)]
    command: RegionsCommand,
}

#[derive(Debug, Subcommand)]
enum RegionsCommand {
    /// List regions with their nodes and shards
    Ls {
        #[command(flatten)]
        common: Common,
    },
    /// Give the nodes of a region shards of their own
    #[command(
        after_help = "Start the nodes first, with a number of their own in the setting `region`. All nodes of the cluster must answer, and \
                      run this release: earlier ones cannot open the data directories afterwards. From then \
                      on, a new actor lives in the region of its first caller.\n\nExample:\n  clinch regions add us"
    )]
    Add {
        /// Name: lower-case letters, digits and hyphens, at most 32
        name: String,
        /// Number of the region in the settings of its nodes, if several regions have no shards
        #[arg(long, value_name = "NUMBER")]
        number: Option<u16>,
        /// Name for the cluster's original region; used only when adding the second
        #[arg(long, value_name = "NAME", default_value = "first")]
        first: String,
        #[command(flatten)]
        common: Common,
    },
    /// Move a namespace to its copy while both regions run, without losing a write
    #[command(
        after_help = "Calls wait until the copy has everything and has taken over. The namespace is then pinned to that region, and the old home keeps its copy. The cluster goes on if the command is interrupted.\n\nExample:\n  clinch regions switch --to us --namespace shop"
    )]
    Switch {
        /// The region with the copy
        #[arg(long, value_name = "REGION", required_unless_present = "cancel")]
        to: Option<String>,
        /// End a switch or an unpinning, and leave the namespace where it is now
        #[arg(long, conflicts_with = "to")]
        cancel: bool,
        /// Cut off slow actions instead of waiting for them; they run again at the next owner
        #[arg(long, conflicts_with = "cancel")]
        interrupt: bool,
        #[command(flatten)]
        args: switch::Args,
    },
    /// Let a pinned namespace span regions, as it did before a promotion or a switch
    #[command(
        after_help = "Existing actors stay where they are until you move them. New ones live in the region of their caller. All regions must be running.\n\nExample:\n  clinch regions unpin --namespace default"
    )]
    Unpin(switch::Args),
    /// Let the copy of a namespace take over, because its region is lost
    #[command(
        after_help = "The command says what may be missing, and changes nothing without --region-is-off. It is refused while a node of the lost region answers, and while the copy is not complete or its region does not answer. Give the flag only if no node of the lost region runs any more: nothing can stop nodes that are cut off, and they would serve the same actors. Nodes that come back later do not serve the namespace.\n\nExample:\n  clinch regions promote --from eu --to us --namespace shop"
    )]
    Promote {
        /// The lost region
        #[arg(long, value_name = "REGION")]
        from: String,
        /// The region with the copy
        #[arg(long, value_name = "REGION")]
        to: String,
        /// The namespace
        #[arg(long, value_name = "NAME")]
        namespace: String,
        /// Confirm that every node in the lost region is stopped
        #[arg(long)]
        region_is_off: bool,
        /// Promote an incomplete copy; actors may be missing or have partial data
        #[arg(long)]
        incomplete_copy: bool,
        #[command(flatten)]
        common: Common,
    },
    /// Give up a region that is lost for good, and remove all its nodes
    #[command(
        after_help = "Let the copies of its namespaces take over first. The command says what is lost, and changes nothing without --data-is-not-needed. It is refused while a node of the region answers. The number of the region is never used again, its name can be.\n\nExample:\n  clinch regions remove eu"
    )]
    Remove {
        /// The lost region
        name: String,
        /// Confirm that the region will never return; actors without a promoted copy are lost
        #[arg(long)]
        data_is_not_needed: bool,
        #[command(flatten)]
        common: Common,
    },
    /// List what only a lost region has, after the copy has taken over
    #[command(
        after_help = "Start the nodes of the lost region first, with their data directories. They do not serve the namespace any more. The list has each actor that they changed, created or destroyed after the last moment that the copy had. With --json, each actor is a line.\n\nExamples:\n  clinch regions diff --from eu --namespace shop\n  clinch regions diff --from eu --namespace shop --states --json"
    )]
    Diff {
        #[command(flatten)]
        lost: Lost,
        /// Include each actor's state, KV entries, queue messages and schedules from the lost region
        #[arg(long)]
        states: bool,
    },
    /// Delete what a lost region has of a namespace, so that it can get a copy again
    #[command(
        after_help = "The command says how many actors have changes that no other region has, and deletes nothing without --data-is-not-needed. If it is interrupted, repeat it.\n\nExample:\n  clinch regions discard --from eu --namespace shop"
    )]
    Discard {
        #[command(flatten)]
        lost: Lost,
        /// Confirm the deletion
        #[arg(long)]
        data_is_not_needed: bool,
    },
}

/// What `diff` and `discard` are about.
#[derive(Debug, clap::Args)]
pub(super) struct Lost {
    /// The region that was lost
    #[arg(long, value_name = "REGION")]
    pub(super) from: String,
    /// The namespace
    #[arg(long, value_name = "NAME")]
    pub(super) namespace: String,
    #[command(flatten)]
    pub(super) common: Common,
}

pub(crate) async fn run(args: &Args) -> Outcome {
    match &args.command {
        RegionsCommand::Ls { common } => {
            let cluster = common.remote.client()?.cluster().await?;
            let notes = status_notes::of_regions(&cluster).into_iter();
            let text = notes.fold(regions_text(&cluster.regions), |text, note| {
                format!("{text}\n{note}")
            });
            common.show(&json!(read::<Lists>(&cluster.json)?.regions), &text)
        }
        RegionsCommand::Promote {
            from,
            to,
            namespace,
            region_is_off,
            incomplete_copy,
            common,
        } => promote((from, to, namespace), (*region_is_off, *incomplete_copy), common).await,
        RegionsCommand::Remove {
            name,
            data_is_not_needed,
            common,
        } => remove(name, *data_is_not_needed, common).await,
        RegionsCommand::Switch {
            cancel: true, args, ..
        } => switch::cancel(args).await,
        RegionsCommand::Switch {
            to, interrupt, args, ..
        } => switch::run(args, to.as_deref(), *interrupt).await,
        RegionsCommand::Unpin(args) => switch::run(args, None, false).await,
        RegionsCommand::Diff { lost, states } => diff(lost, *states).await,
        RegionsCommand::Discard {
            lost,
            data_is_not_needed,
        } => discard(lost, *data_is_not_needed).await,
        RegionsCommand::Add {
            name,
            number,
            first,
            common,
        } => {
            let body = json!({ "name": name, "first": first, "number": number });
            let client = common.remote.client()?;
            let answer = client
                .request(Method::POST, "/cluster/regions", Some(&body))
                .await?;
            let text = format!(
                "region {name} has shards of its own now: new actors live in the region of their first caller"
            );
            common.show(&answer, &text)
        }
    }
}

async fn promote(
    (from, to, namespace): (&str, &str, &str),
    (region_is_off, incomplete): (bool, bool),
    common: &Common,
) -> Outcome {
    if from == to {
        return Err(Failure::usage(format!(
            "region {from} cannot take over from itself: --to is the region with the copy"
        )));
    }
    let (client, path) = (common.remote.client()?, copy_path(namespace));
    let query = format!("{path}?lost={}&incomplete={incomplete}", percent_encode(from));
    let copy = client.get::<PromotionReport>(&query).await?;
    let (home, is_repeated) = (cell(&copy.place.region), copy.repeated);
    let said = match (home == to, is_repeated) {
        (_, true) => format!(
            "{namespace} was taken over from region {from} already, and lives in region {home}: nothing was changed"
        ),
        (false, false) => {
            format!("region {to} has no copy of what region {from} has of {namespace}: the copy is in {home}")
        }
        (true, false) => copy_text(&copy.place, None, SystemClock.wall()),
    };
    if home != to {
        return Err(Failure::usage(said));
    }
    if is_repeated {
        return common.show(&copy.json, &said);
    }
    let lost = match copy.place.complete.is_none() {
        true => "Actors may be missing, or have only a part of their data".to_owned(),
        false => format!("What region {from} has acknowledged since then is not in it"),
    };
    if !region_is_off {
        return Err(Failure::usage(format!(
            "{said}. {lost}. If no node of region {from} runs any more, repeat the command with --region-is-off"
        )));
    }
    let body = json!({ "lost": from, "incomplete": incomplete });
    let copy = client.request(Method::POST, &path, Some(&body)).await?;
    let text = format!("{said}. Region {to} takes {namespace} over with that. {lost}");
    common.show(&copy, &text)
}

async fn remove(name: &str, data_is_not_needed: bool, common: &Common) -> Outcome {
    let path = format!(
        "/cluster/regions?name={}&dry-run={}",
        percent_encode(name),
        !data_is_not_needed
    );
    let answer = common
        .remote
        .client()?
        .ask::<RegionLosses>(Method::DELETE, &path, None)
        .await?;
    let text = match (&answer.nodes[..], data_is_not_needed) {
        ([], _) => format!("region {name} was given up already"),
        (_, true) => format!("region {name} is given up:\n{}", losses_text(&answer)),
        (_, false) => {
            return Err(Failure::usage(format!(
                "nothing was changed. If region {name} is given up:\n{}\nIf it is lost for good, repeat the command with --data-is-not-needed",
                losses_text(&answer)
            )));
        }
    };
    common.show(&answer.json, &text)
}

/// What is lost with a region, a line for each kind.
fn losses_text(answer: &RegionLosses) -> String {
    let nodes = Vec::from_iter(answer.nodes.iter().map(ToString::to_string));
    let kinds = [
        (&nodes, "these nodes are removed, and must never start again"),
        (&answer.emptied, "these namespaces lose all their actors"),
        (
            &answer.spread,
            "these namespaces lose the actors that live in the region",
        ),
        (&answer.uncopied, "these namespaces lose their copy"),
    ];
    let kinds = kinds.into_iter().filter(|(kind, _)| !kind.is_empty());
    let lines = kinds.map(|(kind, text)| format!("  {text}: {}", cell(kind)));
    let set_back = answer.set_back.iter().map(|back| {
        let (namespace, region) = (cell(&back.namespace), cell(&back.region));
        format!("  namespace {namespace} goes back to the old data that region {region} has")
    });
    lines.chain(set_back).collect::<Vec<_>>().join("\n")
}

fn regions_text(regions: &[RegionStatus]) -> String {
    let row = |region: &RegionStatus| {
        vec![
            visible(&region.name).into_owned(),
            region.id.to_string(),
            match region.shards.len() {
                0 if region.given_up => "none: given up".to_owned(),
                0 => "none: gateways".to_owned(),
                count => count.to_string(),
            },
            Vec::from_iter(region.nodes.iter().map(ToString::to_string)).join(", "),
        ]
    };
    let rows: Vec<Vec<String>> = regions.iter().map(row).collect();
    table(&["REGION", "NUMBER", "SHARDS", "NODES"], &rows)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_region_without_shards_says_that_its_nodes_are_gateways() {
        let regions = json!([
            {"id": 0, "name": "eu", "nodes": [1, 2, 3], "shards": [0, 1]},
            {"id": 1, "name": "1", "nodes": [4], "shards": []},
        ]);
        let text = regions_text(&read::<Vec<_>>(&regions).unwrap());
        let lines: Vec<&str> = text.lines().collect();
        assert!(
            lines[1].starts_with("eu") && lines[1].ends_with("1, 2, 3"),
            "{text}"
        );
        assert!(lines[2].contains("none: gateways"), "{text}");
    }
}
