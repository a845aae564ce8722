//! `clinch status` and `clinch shards`: the state of the cluster as one of its nodes reports it.

use clinch_types::text::visible;
use http::Method;
use serde_json::Value;

use super::status_notes::{self, counted, silent_regions};
pub(crate) use super::status_notes::{cell, items};
use crate::cli::exit::Outcome;
use crate::cli::remote::Remote;
use crate::cli::terminal::{print, table};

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

/// Show the owner and the replicas of each shard
#[derive(Debug, clap::Args)]
#[command(after_help = "Example:\n  clinch shards --json")]
pub(crate) struct ShardsArgs {
    #[command(flatten)]
    remote: Remote,
    /// Print as JSON
    #[arg(long)]
    json: bool,
}

pub(crate) async fn status(args: &StatusArgs) -> Outcome {
    let cluster = args
        .remote
        .client()?
        .request(Method::GET, "/cluster", None)
        .await?;
    print(&if args.json {
        cluster.to_string()
    } else {
        status_text(&cluster)
    })
}

pub(crate) async fn shards(args: &ShardsArgs) -> Outcome {
    let cluster = args
        .remote
        .client()?
        .request(Method::GET, "/cluster", None)
        .await?;
    print(&if args.json {
        Value::from(items(&cluster["shards"])).to_string()
    } else {
        shards_text(&cluster)
    })
}

/// The `nodes` or `shards` of a cluster as a table of these fields. With several regions, the region follows, and then `last`.
fn table_of(cluster: &Value, list: &str, id: &str, fields: &[&str], last: &[&str]) -> String {
    let regions = Some(items(&cluster["regions"])).filter(|regions| regions.len() > 1);
    let row = |item: &Value| {
        let region = regions.map(|regions| {
            let has = |region: &&Value| items(&region[list]).contains(&item["id"]);
            regions
                .iter()
                .find(has)
                .map_or(&Value::Null, |region| &region["name"])
        });
        let values = ["id"].iter().chain(fields).map(|field| &item[field]);
        let last = last.iter().map(|field| &item[field]);
        values.chain(region).chain(last).map(cell).collect()
    };
    let heads = [id].into_iter().chain(fields.iter().copied());
    let heads = heads.chain(regions.map(|_| "region")).chain(last.iter().copied());
    let heads: Vec<String> = heads.map(str::to_uppercase).collect();
    let heads: Vec<&str> = heads.iter().map(String::as_str).collect();
    table(&heads, &items(&cluster[list]).iter().map(row).collect::<Vec<_>>())
}

/// Whether a shard has no owner. A node does not know the owner of a shard without a local replica until it sends a call there.
pub(crate) fn is_orphan(shard: &Value) -> bool {
    shard["available"] == false || shard["here"] != false && shard["owner"].is_null()
}

fn status_text(cluster: &Value) -> String {
    if cluster.get("cluster").is_none() {
        return format!("node {} is not part of a cluster yet", cell(&cluster["node"]));
    }
    let [name, id, version, node] = ["name", "cluster", "version", "node"].map(|field| cell(&cluster[field]));
    // Nodes of earlier releases do not name it.
    let engine = cluster["engine"].as_str();
    let engine = engine.map_or_else(String::new, |engine| {
        format!(" (storage engine: {})", visible(engine))
    });
    let mut lines = vec![
        format!("cluster {name} ({id}), version {version}, seen by node {node}{engine}"),
        owners_text(cluster),
    ];
    lines.extend(status_notes::all(cluster));
    let fields = [
        "state",
        "owned",
        "replicas",
        "zone",
        "incarnation",
        "gateway",
        "address",
    ];
    format!(
        "{}\n\n{}",
        lines.join("\n"),
        table_of(cluster, "nodes", "node", &fields, &["release", "commit"])
    )
}

/// Whether the shards have owners, apart from those in regions that do not answer.
fn owners_text(cluster: &Value) -> String {
    if cluster["formed"] != true {
        return match cluster["restore"].is_null() {
            true => "not formed yet: waiting for more nodes to join".to_owned(),
            false => "no shards yet".to_owned(),
        };
    }
    let silent = silent_regions(cluster);
    let is_known = |shard: &&Value| {
        !silent
            .iter()
            .any(|region| items(&region["shards"]).contains(&shard["id"]))
    };
    let known = || items(&cluster["shards"]).iter().filter(is_known);
    let orphans = known().filter(|shard| is_orphan(shard));
    let orphans: Vec<String> = orphans.map(|shard| cell(&shard["id"])).collect();
    let count = counted(known().count(), "shard");
    if orphans.is_empty() {
        format!("{count}, each with an owner")
    } else {
        format!("{count}, without an owner: {}", orphans.join(", "))
    }
}

fn shards_text(cluster: &Value) -> String {
    let fields = ["owner", "epoch", "preferred", "replicas", "voters"];
    table_of(cluster, "shards", "shard", &fields, &[])
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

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
