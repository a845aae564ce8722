//! The operator's commands that change nodes and shards. The first region has three to five nodes.

use std::time::Duration;

use clinch_types::NodeId;
use serde_json::Value;

use super::{Fault, Nemesis};
use crate::real::finding::FORWARD;
use crate::real::site::{Start, items, until};

/// Replicas begin to move ten seconds after a node has joined. A fault comes within this many ms.
const MOVE_MS: u64 = 13_000;
/// Maximum number of nodes in the first region.
pub(super) const NODES_MAX: usize = 5;

fn ids(list: &Value) -> Vec<NodeId> {
    items(list).iter().filter_map(Value::as_u64).map(NodeId).collect()
}

/// Waits until no shard is split, and each has its replicas on members. Returns the cluster then.
pub(super) async fn settled(nemesis: &Nemesis<'_>) -> anyhow::Result<Value> {
    let site = nemesis.site;
    until(FORWARD, async || {
        let (status, members, far) = (site.status().await?, site.nodes(), site.region(true));
        let is_settled = |shard: &&Value| {
            let voters = ids(&shard["voters"]);
            let is_whole = voters.len() == 3 || !voters.is_empty() && voters == far;
            is_whole && voters == ids(&shard["replicas"]) && voters.iter().all(|node| members.contains(node))
        };
        match items(&status["shards"]).iter().find(|shard| !is_settled(shard)) {
            _ if !status["split"].is_null() => Err(format!("the split {} does not end", status["split"])),
            Some(shard) => Err(format!("a shard does not get its replicas: {shard}")),
            None => Ok(status.clone()),
        }
    })
    .await
}

/// The three nodes with the replicas of a shard.
pub(super) async fn of_a_shard(nemesis: &Nemesis<'_>) -> anyhow::Result<Vec<NodeId>> {
    let status = settled(nemesis).await?;
    let voters = items(&status["shards"]).iter().map(|shard| ids(&shard["voters"]));
    Ok(nemesis.one_of(voters.filter(|voters| voters.len() == 3).collect()))
}

pub(super) async fn join(nemesis: &Nemesis<'_>) -> anyhow::Result<()> {
    let site = nemesis.site;
    if site.region(false).len() == NODES_MAX {
        drain(nemesis).await?;
        nemesis.recover().await?;
    }
    let node = site.add(false).await?;
    site.run(node, Start::Join)?;
    let has_share = until(FORWARD, async || {
        let status = site.status().await?;
        let has = items(&status["shards"])
            .iter()
            .any(|shard| ids(&shard["voters"]).contains(&node));
        has.then_some(()).ok_or(format!("node {node} gets no replica"))
    });
    let joins = async {
        nemesis.disturbed(site.nodes(), MOVE_MS, has_share).await?;
        settled(nemesis).await.map(drop)
    };
    nemesis
        .during(Fault::Join, format!("node {node} joins"), joins)
        .await
}

pub(super) async fn drain(nemesis: &Nemesis<'_>) -> anyhow::Result<()> {
    let site = nemesis.site;
    let node = nemesis.one_of(of_a_shard(nemesis).await?);
    let leaves = async {
        if site.region(false).len() == 3 {
            site.run(site.add(false).await?, Start::Join)?;
            site.ready().await?;
        }
        let drain = format!("drain {node}");
        nemesis
            .disturbed(site.nodes(), MOVE_MS, site.command(&drain))
            .await?;
        site.command(&format!("remove {node}")).await?;
        site.members.lock().remove(&node);
        let has_ended = async || match site.is_running(node) {
            true => Err(format!("node {node} is removed, and does not end")),
            false => Ok(()),
        };
        until(FORWARD, has_ended).await?;
        settled(nemesis).await.map(drop)
    };
    nemesis
        .during(
            Fault::Drain,
            format!("node {node} is drained and removed"),
            leaves,
        )
        .await
}

pub(super) async fn remove(nemesis: &Nemesis<'_>) -> anyhow::Result<()> {
    let site = nemesis.site;
    let node = nemesis.one_of(of_a_shard(nemesis).await?);
    let dies = async {
        site.kill(&[node]).await?;
        site.members.lock().remove(&node);
        if site.region(false).len() < 3 {
            site.run(site.add(false).await?, Start::Join)?;
        }
        site.command(&format!("remove {node} --dead")).await?;
        nemesis
            .disturbed(site.nodes(), MOVE_MS / 2, settled(nemesis))
            .await
            .map(drop)
    };
    nemesis
        .during(Fault::Remove, format!("node {node} dies for good"), dies)
        .await
}

/// The second node dies only when the third has all that the first has acknowledged. So nothing may be lost.
pub(super) async fn lose_quorum(nemesis: &Nemesis<'_>) -> anyhow::Result<()> {
    let (site, voters) = (nemesis.site, nemesis.shuffled(of_a_shard(nemesis).await?));
    let (first, second) = (voters[0], voters[1]);
    let lost = async {
        site.kill(&[first]).await?;
        site.members.lock().remove(&first);
        tokio::time::sleep(Duration::from_secs(3)).await;
        for node in site.nodes() {
            until(FORWARD, async || site.get(node, "/ready?shards=all").await).await?;
        }
        site.kill(&[second]).await?;
        site.members.lock().remove(&second);
        let recover = format!("shards recover-quorum --lost {first},{second}");
        nemesis
            .disturbed(site.nodes(), 6000, site.command(&recover))
            .await?;
        // The command may have been cut off before the removals.
        for node in [first, second] {
            site.command(&format!("remove {node} --dead")).await?;
        }
        while site.region(false).len() < 3 {
            site.run(site.add(false).await?, Start::Join)?;
        }
        settled(nemesis).await.map(drop)
    };
    nemesis
        .during(
            Fault::LostQuorum,
            format!("nodes {first} and {second} die for good"),
            lost,
        )
        .await
}

/// Splits a shard: one of those on this node, if it is given.
pub(super) async fn split(nemesis: &Nemesis<'_>, on: Option<NodeId>) -> anyhow::Result<()> {
    let (site, before) = (nemesis.site, settled(nemesis).await?);
    let shards = items(&before["shards"]);
    let is_there = |shard: &&Value| on.is_none_or(|node| ids(&shard["voters"]).contains(&node));
    let shard = &nemesis.one_of(shards.iter().filter(is_there).collect())["id"];
    let through = nemesis.one_of(site.nodes());
    // A command that has failed may have begun the split.
    let begins = until(FORWARD, async || {
        if items(&site.status().await?["shards"]).len() > shards.len() {
            return Ok(());
        }
        site.attempt(through, &format!("shard split {shard}"))
            .await
            .map(drop)
    });
    let splits = async {
        nemesis.disturbed(site.nodes(), 600, begins).await?;
        settled(nemesis).await.map(drop)
    };
    nemesis
        .during(Fault::Split, format!("shard {shard} is split"), splits)
        .await
}
