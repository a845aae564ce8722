//! `clinch status` and `clinch shards`: the state of the cluster as one of its nodes reports it.

use clinch_types::text::visible;
use serde_json::Value;

pub(crate) use super::status_notes::cell;
use super::status_notes::{self, counted};
use crate::exit::Outcome;
use crate::remote::Remote;
use crate::terminal::{print, print_as, table};
use crate::typed::{Ask as _, read};
use clinch_server::internal::model::{ClusterStatus, NodeStatus, RegionStatus, ShardStatus};

/// Show the nodes of a cluster
#[derive(Debug, clap::Args)]
#[command(after_help = "Example:\n  clinch status --gateway http://127.0.0.1:6421")]
pub(crate) struct StatusArgs {
    #[command(flatten)]
    remote: Remote,
    /// Print as JSON: the whole response of `GET /cluster`
    #[arg(long)]
    json: bool,
}

/// Show the owner and the replicas of each shard; split and recover shards
#[derive(Debug, clap::Args)]
#[command(
    args_conflicts_with_subcommands = true,
    after_help = "Example:\n  clinch shards --json"
)]
pub(crate) struct ShardsArgs {
    #[command(subcommand)]
    pub(crate) command: Option<super::shard::Command>,
    #[command(flatten)]
    remote: Remote,
    /// Print as JSON
    #[arg(long)]
    json: bool,
}

pub(crate) async fn status(args: &StatusArgs) -> Outcome {
    let cluster = args.remote.client()?.cluster().await?;
    print_as(args.json, &cluster.json, &status_text(&cluster))
}

pub(crate) async fn shards(args: &ShardsArgs) -> Outcome {
    if let Some(command) = &args.command {
        return super::shard::run(command).await;
    }
    let cluster = args.remote.client()?.cluster().await?;
    print(&if args.json {
        Value::from(read::<Lists>(&cluster.json)?.shards).to_string()
    } else {
        shards_text(&cluster)
    })
}

/// The lists of `GET /cluster` as they were sent, for `--json`.
#[derive(Default, serde::Deserialize)]
#[serde(default)]
pub(super) struct Lists {
    shards: Vec<Value>,
    pub(super) regions: Vec<Value>,
}

/// The cell for the region that `has` something. `None` in a cluster with one region.
fn region_cell(cluster: &ClusterStatus, has: impl Fn(&&RegionStatus) -> bool) -> Option<String> {
    (cluster.regions.len() > 1).then(|| cell(&cluster.regions.iter().find(has).map(|region| &region.name)))
}

fn nodes_text(cluster: &ClusterStatus) -> String {
    let mut heads = vec![
        "NODE",
        "STATE",
        "OWNED",
        "REPLICAS",
        "ZONE",
        "INCARNATION",
        "GATEWAY",
        "ADDRESS",
    ];
    heads.extend((cluster.regions.len() > 1).then_some("REGION"));
    heads.extend(["RELEASE", "COMMIT"]);
    let row = |node: &NodeStatus| {
        let mut row = vec![
            cell(&node.id),
            cell(&node.state),
            cell(&node.owned),
            cell(&node.replicas),
            cell(&node.zone),
            cell(&node.incarnation),
            cell(&node.gateway),
            cell(&node.address),
        ];
        row.extend(region_cell(cluster, |region| region.nodes.contains(&node.id)));
        row.extend([cell(&node.release), cell(&node.commit)]);
        row
    };
    table(&heads, &Vec::from_iter(cluster.nodes.iter().map(row)))
}

fn status_text(cluster: &ClusterStatus) -> String {
    let ClusterStatus { node, version, .. } = cluster;
    if cluster.cluster.is_none() {
        return format!("node {node} is not part of a cluster yet");
    }
    let (name, id) = (cell(&cluster.name), cell(&cluster.cluster));
    let engine = cluster.engine.as_deref();
    let engine = engine.map_or_else(String::new, |engine| {
        format!(" (storage engine: {})", visible(engine))
    });
    let mut lines = vec![
        format!("cluster {name} ({id}), version {version}, seen by node {node}{engine}"),
        owners_text(cluster),
    ];
    lines.extend(
        cluster
            .automatic_backup
            .as_ref()
            .map(crate::backup::setting::sentence),
    );
    lines.extend(status_notes::sum_of_views(cluster));
    lines.extend(status_notes::all(cluster));
    format!("{}\n\n{}", lines.join("\n"), nodes_text(cluster))
}

/// Whether the shards have owners, apart from those in regions that do not answer.
fn owners_text(cluster: &ClusterStatus) -> String {
    if !cluster.formed {
        return match cluster.restore.is_none() {
            true => "not formed yet: waiting for more nodes to join".to_owned(),
            false => "no shards yet".to_owned(),
        };
    }
    let orphans = cluster.known_shards().filter(|shard| shard.is_orphan());
    let orphans: Vec<String> = orphans.map(|shard| cell(&shard.id)).collect();
    let count = counted(cluster.known_shards().count(), "shard");
    if orphans.is_empty() {
        format!("{count}, each with an owner")
    } else {
        format!("{count}, without an owner: {}", orphans.join(", "))
    }
}

fn shards_text(cluster: &ClusterStatus) -> String {
    let mut heads = vec!["SHARD", "OWNER", "EPOCH", "PREFERRED", "REPLICAS", "VOTERS"];
    heads.extend((cluster.regions.len() > 1).then_some("REGION"));
    let row = |shard: &ShardStatus| {
        let mut row = vec![
            cell(&shard.id),
            cell(&shard.owner),
            cell(&shard.epoch),
            cell(&shard.preferred),
            cell(&shard.replicas),
            cell(&shard.voters),
        ];
        row.extend(region_cell(cluster, |region| region.shards.contains(&shard.id)));
        row
    };
    table(&heads, &Vec::from_iter(cluster.shards.iter().map(row)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn status_text(cluster: &Value) -> String {
        super::status_text(&read(cluster).unwrap())
    }

    fn shards_text(cluster: &Value) -> String {
        super::shards_text(&read(cluster).unwrap())
    }

    #[test]
    fn a_shard_without_an_owner_is_named() {
        let cluster = json!({
            "node": 1, "formed": true, "cluster": "c", "name": "shop", "version": 7,
            "nodes": [{"id": 1, "state": "up", "owned": 1, "replicas": 2, "zone": "", "incarnation": 3,
                       "gateway": "http://a", "address": "a:1", "release": "0.1.1", "commit": "c0ffee"}],
            "shards": [{"id": 0, "owner": 1, "epoch": 2, "replicas": [1, 2], "voters": [1, 2], "preferred": 1},
                       {"id": 1, "owner": null, "epoch": null, "replicas": [1], "voters": [], "preferred": null}],
        });
        let text = status_text(&cluster);
        assert!(text.contains("2 shards, without an owner: 1"), "{text}");
        assert!(text.contains("   1  up         1"), "{text}");
        let mut splitting = cluster.clone();
        splitting["split"] = json!({"from": 0, "to": 1});
        let text = status_text(&splitting);
        assert!(
            text.contains("\nshard 0 is being split: half of its slots go to shard 1\n"),
            "{text}"
        );
        assert!(!text.contains("without region"), "{text}");
        let mut regions = cluster.clone();
        regions["control"] = json!({"voters": [1, 2, 4], "cannotLose": ["eu"]});
        regions["regions"] = json!([{"id": 0, "name": "eu", "nodes": [1], "shards": [0]},
                                    {"id": 1, "name": "us", "nodes": [4], "shards": [1]}]);
        let text = status_text(&regions);
        assert!(
            text.contains("\n1 shard, each with an owner\nregion us does not answer"),
            "{text}"
        );
        assert!(text.contains("\nwithout region eu, calls go on"), "{text}");
        assert!(
            text.contains("REGION  RELEASE  COMMIT\n") && text.ends_with(" eu      0.1.1    c0ffee"),
            "{text}"
        );
        assert!(shards_text(&regions).ends_with(" us"), "{text}");
        let text = shards_text(&cluster);
        assert!(
            text.contains("    1      -      -          -  1         -"),
            "{text}"
        );
    }

    #[test]
    fn status_reports_a_node_without_a_cluster() {
        assert_eq!(
            status_text(&json!({"node": 3, "formed": false})),
            "node 3 is not part of a cluster yet"
        );
    }
}
