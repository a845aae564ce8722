//! `clinch shards recover-quorum`: recovers the shards that have lost their majority, and removes the lost nodes.

use std::collections::BTreeSet;
use std::time::Duration;

use clinch_client::HttpClient;
use clinch_server::internal::model::{RecoveredGroup, Recovery};
use clinch_types::NodeId;
use http::Method;
use serde_json::json;
use tokio::time::Instant;

use crate::exit::{Failure, Outcome};
use crate::remote::Common;
use crate::terminal::{grouped, say, table};
use crate::typed::Ask as _;

const PATH: &str = "/cluster/recovery";

/// Recover the shards that have lost most of their replicas for good, while the others go on serving
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Start all nodes that still have their disks first. Each such shard goes on from its latest replica, and the lost nodes \
                  are removed. Writes that only they had are lost.\n\n\
                  Examples:\n  clinch shards recover-quorum --look\n  clinch shards recover-quorum --lost 4,5"
)]
pub(crate) struct Args {
    /// Dry run: only list these shards
    #[arg(long)]
    look: bool,
    /// Confirm the lost nodes without a prompt: their ids, or `none`
    #[arg(long, value_name = "NODES", value_parser = nodes)]
    lost: Option<BTreeSet<NodeId>>,
    /// Proceed even if no node has a complete replica of some shards; their actors are lost
    #[arg(long)]
    lose_shards: bool,
    /// Proceed although this whole region does not answer; its nodes must never start again
    #[arg(long, value_name = "REGION")]
    lose_region: Vec<String>,
    #[command(flatten)]
    common: Common,
}

fn nodes(text: &str) -> Result<BTreeSet<NodeId>, String> {
    let words = text.trim().split([',', ' ']).filter(|word| !word.is_empty());
    match words
        .map(|word| word.parse().map(NodeId))
        .collect::<Result<BTreeSet<_>, _>>()
    {
        Ok(nodes) if !nodes.is_empty() => Ok(nodes),
        _ if text.trim() == "none" => Ok(BTreeSet::new()),
        _ => Err("give the ids of nodes, as in 4,5, or `none`".to_owned()),
    }
}

pub(super) async fn run(args: &Args) -> Outcome {
    let client = args.common.remote.client()?;
    let plan = client.get::<Recovery>(PATH).await?;
    if args.look || plan.groups.is_empty() {
        return args.common.show(&plan.json, &shown(&plan));
    }
    say(&shown(&plan));
    if let Some(refusal) = plan.without_replica().filter(|_| !args.lose_shards) {
        return Err(Failure::failed(refusal));
    }
    let mut named = args.lost.clone();
    if named.is_none() {
        say(
            "Make sure that the lost nodes are switched off, and not only unreachable. Type their ids, or `none`, to go on:",
        );
        named = nodes(&std::io::stdin().lines().next().transpose()?.unwrap_or_default()).ok();
    }
    if named.as_ref() != Some(&plan.lost) {
        return Err(Failure::failed(
            "the answer does not name exactly the lost nodes: nothing was changed",
        ));
    }
    let consent =
        json!({ "lost": plan.lost, "loseShards": args.lose_shards, "loseRegions": args.lose_region });
    let done = client.ask::<Recovery>(Method::POST, PATH, Some(&consent)).await?;
    for node in &done.lost {
        remove(&client, *node, args.common.remote.timeout()).await?;
    }
    for name in &done.lost_regions {
        say(&format!(
            "The nodes of region {name} must never start again. Run `clinch regions promote --from {name} --to REGION --namespace NAME` for each namespace with a copy, \
             and then `clinch regions remove {name}`"
        ));
    }
    args.common.show(&done.json,
        "recovered. Each of these shards has one replica until `clinch shards` shows more: add nodes with new ids if too few are left",
    )
}

fn shown(plan: &Recovery) -> String {
    if plan.groups.is_empty() {
        return "nothing to recover: each shard of the regions that answer has a majority of its replicas"
            .to_owned();
    }
    let row = |group: &RecoveredGroup| {
        let warning = if group.may_be_old {
            " (had no vote: may be much older)"
        } else {
            ""
        };
        vec![
            group
                .shard
                .map_or("cluster state".to_owned(), |shard| shard.to_string()),
            group.node.to_string(),
            group
                .entry
                .map_or("no complete replica".to_owned(), |entry| grouped(entry) + warning),
        ]
    };
    let rows = table(
        &["SHARD", "GOES ON AT NODE", "LAST ENTRY"],
        &Vec::from_iter(plan.groups.iter().map(row)),
    );
    let lost = Vec::from_iter(plan.lost.iter().map(ToString::to_string)).join(", ");
    let lost = if lost.is_empty() { "none" } else { &lost };
    format!("{rows}\nLater writes of these shards are lost. Lost nodes, which are removed for good: {lost}")
}

/// Removes a lost node, as soon as the cluster has recorded that it is down and that its shards have other voters.
async fn remove(client: &HttpClient, node: NodeId, timeout: Duration) -> Outcome {
    let (until, path) = (
        Instant::now() + timeout,
        format!("/cluster/nodes/{node}/remove-dead"),
    );
    while let Err(error) = client.request(Method::POST, &path, None).await {
        if Instant::now() >= until {
            return Err(Failure::failed(format!(
                "the shards are recovered, but node {node} is not removed: {error}. Run `clinch nodes remove NODE --dead` for each lost node"
            )));
        }
        tokio::time::sleep(Duration::from_millis(500)).await;
    }
    Ok(())
}
