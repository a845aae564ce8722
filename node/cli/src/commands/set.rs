//! `clinch set`: changes the number of replicas of each shard, the layout or the backups in a running cluster.

use std::time::Duration;

use clap::Subcommand;
use clinch_membership::limits;
use clinch_types::NodeId;
use http::Method;
use serde_json::json;

use super::nodes::Progress;
use super::status_notes::counted;
use crate::backup::setting;
use crate::exit::Outcome;
use crate::remote::Common;
use crate::terminal::{print, say};
use crate::typed::Ask as _;
use clinch_server::internal::model::{ClusterStatus, SeenState};

/// How often the command asks whether the replicas are in place.
const LOOK: Duration = Duration::from_millis(500);

/// Change a setting of the running cluster
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    #[command(subcommand)]
    command: SetCommand,
}

#[derive(Debug, Subcommand)]
enum SetCommand {
    Backup(setting::Args),
    /// Set the number of replicas of each shard
    #[command(
        after_help = "Replicas are made or deleted while calls go on. Three tolerate the loss of one node, five of two, one of none. The \
                      command waits until they are in place, if there are enough nodes. Ctrl-C ends the waiting, not the \
                      change.\n\nExample:\n  clinch set replicas 5"
    )]
    Replicas {
        /// Number of replicas
        #[arg(value_parser = clap::value_parser!(u8).range(1..=i64::from(limits::REPLICAS_MAX)))]
        number: u8,
        /// Do not wait until the replicas are in place
        #[arg(long)]
        no_wait: bool,
        #[command(flatten)]
        common: Common,
    },
    /// Give an upgraded cluster the newest data layout at once
    #[command(
        after_help = "The layout rises by itself when all nodes have run this release for `cluster.raise-layout-after-s`. This command ends \
                      that wait. All nodes must be up and run this release. Afterwards no earlier release opens their data.\n\nExample:\n  \
                      clinch set layout 10"
    )]
    Layout {
        /// Number of the layout
        number: u8,
        #[command(flatten)]
        common: Common,
    },
}

pub(crate) async fn run(args: &Args) -> Outcome {
    match &args.command {
        SetCommand::Backup(args) => setting::run(args).await,
        SetCommand::Replicas {
            number,
            no_wait,
            common,
        } => set_replicas(*number, *no_wait, common).await,
        SetCommand::Layout { number, common } => set_layout(*number, common).await,
    }
}

async fn set_layout(number: u8, common: &Common) -> Outcome {
    let (client, body) = (common.remote.client()?, json!({ "layout": number }));
    client
        .request(Method::PUT, "/cluster/settings", Some(&body))
        .await?;
    let text = format!(
        "the cluster has layout {number} or a later one: releases that lack it no longer open its data"
    );
    common.show(&body, &text)
}

async fn set_replicas(number: u8, no_wait: bool, common: &Common) -> Outcome {
    let client = common.remote.client()?;
    let body = json!({ "replicas": number });
    client
        .request(Method::PUT, "/cluster/settings", Some(&body))
        .await?;
    if number == 1 && !common.json {
        say("the other replicas are deleted: from then on, a lost disk loses the actors of its shards");
    }
    let wanted = usize::from(number);
    let mut progress = Progress::new("shards".into(), "to change");
    let (left, later, is_formed) = loop {
        let cluster = client.cluster().await?;
        let (left, later) = unfinished(&cluster, wanted);
        if left == 0 || no_wait {
            break (left, later, cluster.formed);
        }
        progress.show(left as u64, &cluster)?;
        tokio::time::sleep(LOOK).await;
    };
    let replicas = counted(wanted, "replica");
    print(&match (left, later) {
        _ if common.json => json!({ "replicas": number, "done": is_formed && left + later == 0 }).to_string(),
        _ if !is_formed => {
            format!("the cluster is not formed yet: its shards get {replicas} when it has {number} nodes")
        }
        (0, 0) => format!("each shard has {replicas}"),
        (0, _) => format!("shards get {replicas} when their region has {number} nodes: start further nodes"),
        _ => format!("shards get {replicas}; `clinch shards` shows the progress"),
    })
}

/// The shards without this number of replicas: those that can get it now, and those whose region has too few nodes.
fn unfinished(cluster: &ClusterStatus, wanted: usize) -> (usize, usize) {
    let can_hold = |id: &&NodeId| {
        cluster.node(**id).is_some_and(|node| {
            node.state != SeenState::Draining && !node.is_removed() && node.has_capacity()
        })
    };
    let (mut now, mut later) = (0, 0);
    for region in &cluster.regions {
        let shards = cluster
            .shards
            .iter()
            .filter(|shard| region.shards.contains(&shard.id));
        let count = shards.filter(|shard| shard.voters.len() != wanted).count();
        if region.nodes.iter().filter(can_hold).count() >= wanted {
            now += count;
        } else {
            later += count;
        }
    }
    (now, later)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_command_does_not_wait_for_a_region_with_too_few_nodes() {
        let nodes = (1..=6).map(|id| json!({ "id": id, "state": "up", "capacity": u64::from(id != 6) }));
        let cluster = json!({
            "nodes": nodes.collect::<Vec<_>>(),
            "regions": [{"nodes": [1, 2, 3], "shards": [0, 1]}, {"nodes": [4, 5, 6], "shards": [7]}],
            "shards": [{"id": 0, "voters": [1]}, {"id": 1, "voters": [1, 2, 3]}, {"id": 7, "voters": [4]}],
        });
        let cluster = serde_json::from_value(cluster).unwrap();
        assert_eq!(unfinished(&cluster, 3), (1, 1));
        assert_eq!(unfinished(&cluster, 1), (1, 0));
    }
}
