//! G1, G5: a cluster under load loses nothing while nodes are drained, removed, added, killed for good, and lose their disks.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use clinch_types::{NodeId, ShardId};
use http::Method;
use jepsen_like_tests::bed::{Bed, READY_MAX, keys, number};
use jepsen_like_tests::history::{Op, Operation, Outcome};
use jepsen_like_tests::stats::Distribution;
use jepsen_like_tests::workload::{ClientPlan, Load};
use serde_json::Value;
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::ONE_AT_A_TIME;

/// The node whose gateway stays for the whole test.
const STAYS: NodeId = NodeId(1);
/// Timeout for all replicas to be on their nodes again.
const MOVED_MAX: Duration = Duration::from_secs(120);
/// How long a shard is without an owner when that fails, at least: the lease of the owner and a vote.
const ELECTION_MIN: Duration = Duration::from_millis(450);
/// Number of concurrent calls that create the actors.
const CREATORS: usize = 64;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "a soak: little can run beside it"]
async fn g1_g5_nodes_leave_join_and_lose_their_disks_under_load() -> anyhow::Result<()> {
    let _alone = ONE_AT_A_TIME.lock().await;
    let actors = usize::try_from(number("CLINCH_ACTORS", 500))?;
    let drains = number("CLINCH_DRAINS", 1);
    let mut bed = Bed::start_first("g1-elastic", 3, |options| {
        options.nodes = 5;
        let first = toml::toml! {
            [cluster]
            expect-nodes = 3
        };
        options.settings.extend(first);
    })
    .await?;
    let keys = keys("e", actors);
    create(&bed, &keys).await?;

    let plan = ClientPlan::new(bed.gateway(STAYS)?, &keys);
    let mut plans = vec![plan; 4];
    // A client calls one actor of each shard all the time. The time between two of its answers shows how long a move takes.
    for key in one_of_each_shard(&bed, &keys)?.into_values() {
        let probe = ClientPlan::new(bed.roaming(), &[key]);
        plans.push(ClientPlan {
            pause: Duration::from_millis(1),
            ..probe
        });
    }
    let load = Load::start(&bed.calls, plans);
    bed.wait_acknowledged(100, READY_MAX).await?;

    for node in [4, 5] {
        bed.cluster.restart(NodeId(node))?;
    }
    settled(&bed, &[1, 2, 3, 4, 5], "nodes 4 and 5 have joined").await?;
    for round in 0..drains {
        change(&bed, 3, "drain").await?;
        settled(&bed, &[1, 2, 4, 5], "node 3 is drained").await?;
        if round + 1 < drains {
            change(&bed, 3, "keep").await?;
            settled(&bed, &[1, 2, 3, 4, 5], "node 3 is back").await?;
        }
    }
    change(&bed, 3, "remove").await?;
    bed.cluster.exited(NodeId(3)).await?;
    let moved = pauses(&bed.calls.recorder.operations());
    println!("g1-elastic: pauses of actors whose shard got another owner: {moved}");
    ensure!(moved.max() > Duration::ZERO, "no client saw another owner");
    ensure!(
        moved.percentile(50) < ELECTION_MIN,
        "planned moves take as long as elections: {moved}"
    );

    bed.calls.recorder.mark("kill -9 of node 2, for good");
    bed.cluster.kill(NodeId(2)).await?;
    change_when_silent(&bed, 2, "remove-dead").await?;
    settled(&bed, &[1, 4, 5], "node 2 is replaced").await?;

    bed.calls
        .recorder
        .mark("kill -9 of node 4, which then has an empty disk");
    bed.cluster.kill(NodeId(4)).await?;
    std::fs::remove_dir_all(bed.cluster.dir().join("node-4/data"))?;
    change_when_silent(&bed, 4, "replace-disk").await?;
    bed.cluster.restart(NodeId(4))?;
    bed.cluster.wait_node_ready(NodeId(4), MOVED_MAX).await?;
    settled(&bed, &[1, 4, 5], "node 4 has its data again").await?;

    bed.wait_acknowledged(100, READY_MAX).await?;
    load.stop().await;
    let failed = bed.calls.recorder.operations().into_iter();
    let failed: Vec<Operation> = failed
        .filter(|operation| !matches!(operation.outcome, Outcome::Ok(_)))
        .collect();
    ensure!(
        failed.is_empty(),
        "{} calls failed, the first was {:?}",
        failed.len(),
        failed[0]
    );
    bed.judge(&keys).await;
    bed.pass().await;
    Ok(())
}

/// Increments each counter once.
async fn create(bed: &Bed, keys: &[String]) -> anyhow::Result<()> {
    let begun = Instant::now();
    let mut creators = JoinSet::new();
    for part in keys.chunks(keys.len().div_ceil(CREATORS)) {
        let (calls, door, part) = (bed.calls.clone(), bed.roaming(), part.to_vec());
        creators.spawn(async move {
            for key in part {
                let op: Op = calls.increment();
                calls.call(&door, "creator", &key, op, READY_MAX).await;
            }
        });
    }
    creators.join_all().await;
    println!(
        "g1-elastic: {} actors created in {:?}",
        keys.len(),
        begun.elapsed()
    );
    Ok(())
}

fn one_of_each_shard(bed: &Bed, keys: &[String]) -> anyhow::Result<BTreeMap<ShardId, String>> {
    keys.iter()
        .map(|key| Ok((bed.shard_of(key)?, key.clone())))
        .collect()
}

/// Changes a node as `clinch nodes drain` and its neighbours do.
async fn change(bed: &Bed, node: u64, change: &str) -> anyhow::Result<()> {
    let client = bed.cluster.http(STAYS)?;
    let path = format!("/cluster/nodes/{node}/{change}");
    client
        .request(Method::POST, &path, None)
        .await
        .with_context(|| path.clone())?;
    Ok(())
}

/// Like [`change`], for a node that was just killed. It counts as down after some seconds of silence.
async fn change_when_silent(bed: &Bed, node: u64, what: &str) -> anyhow::Result<()> {
    let begun = Instant::now();
    while let Err(error) = change(bed, node, what).await {
        ensure!(begun.elapsed() < READY_MAX, "{error:#}");
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    Ok(())
}

/// Waits until these nodes are up, and have all replicas in equal shares. A node with an empty disk is up once it has its data.
async fn settled(bed: &Bed, nodes: &[u64], what: &str) -> anyhow::Result<()> {
    let begun = Instant::now();
    let done = async {
        loop {
            let status = bed.cluster.http(STAYS)?;
            let status = status.request(Method::GET, "/cluster", None).await?;
            if is_settled(&status, nodes) {
                return anyhow::Ok(());
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    tokio::time::timeout(MOVED_MAX, done)
        .await
        .with_context(|| format!("not within {MOVED_MAX:?}: {what}"))??;
    println!("g1-elastic: {what} after {:?}", begun.elapsed());
    Ok(())
}

fn is_settled(status: &Value, nodes: &[u64]) -> bool {
    let list = |name: &str| status[name].as_array().cloned().unwrap_or_default();
    let (shards, all) = (list("shards"), list("nodes"));
    let shares: Vec<u64> = all
        .iter()
        .filter(|node| node["state"] == "up" && nodes.iter().any(|id| node["id"] == *id))
        .filter_map(|node| node["replicas"].as_u64())
        .collect();
    let placed: u64 = shares.iter().sum();
    let replicas = shards.len() * nodes.len().min(3);
    let is_even = shares
        .iter()
        .max()
        .zip(shares.iter().min())
        .is_some_and(|(most, least)| most - least <= 1);
    let are_there = shards
        .iter()
        .all(|shard| shard["voters"] == shard["replicas"] && !shard["owner"].is_null());
    !shards.is_empty() && shares.len() == nodes.len() && placed == replicas as u64 && is_even && are_there
}

/// For each change of an owner that a client of a single actor saw: the time from the last answer of the old owner to the first of
/// the new one.
fn pauses(operations: &[Operation]) -> Distribution {
    let mut last: BTreeMap<&str, (u64, u64)> = BTreeMap::new();
    let mut pauses = Vec::new();
    let of_one_actor = |operation: &&Operation| operation.client.ends_with("-roaming");
    for operation in operations.iter().filter(of_one_actor) {
        let (Some(meta), Some(at)) = (&operation.meta, operation.return_ns) else {
            continue;
        };
        if let Some((epoch, before)) = last.insert(&operation.client, (meta.epoch, at))
            && epoch != meta.epoch
        {
            pauses.push(Duration::from_nanos(at.saturating_sub(before)));
        }
    }
    Distribution::new(pauses)
}
