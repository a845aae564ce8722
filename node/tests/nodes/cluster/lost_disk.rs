//! Nodes that have lost their disk, and come back under their id with an empty one.

use std::time::Duration;

use clinch::Node;
use clinch::prelude::*;
use tokio::task::JoinHandle;

use crate::common::load::Load;
use crate::common::{Counter, PATIENCE, TestCluster, eventually};

/// Deletes the data of a stopped node, and starts it.
fn start_empty(cluster: &TestCluster, index: usize) -> JoinHandle<Result<Node, String>> {
    std::fs::remove_dir_all(&cluster.configs[index].data_dir).unwrap();
    tokio::spawn(cluster.starting(index))
}

async fn started(starting: JoinHandle<Result<Node, String>>) -> Node {
    let started = tokio::time::timeout(PATIENCE, starting).await;
    started.expect("the node is admitted").unwrap().unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_gets_its_data_again_under_load_and_then_another_may_fail() {
    let mut cluster = TestCluster::start(3, Registry::new().actor::<Counter>()).await;
    let clients = [0, 2].map(|index| cluster.node(index).cluster().clone());
    let load = Load::begin(clients.into());
    let (status, message) = cluster.change(0, 2, "replace-disk").await;
    assert!(status == 400 && message.contains("node 2 answers"), "{message}");
    cluster.stop_node(1).await;
    let starting = start_empty(&cluster, 1);
    eventually(
        "node 2 is down, although its new process asks for admission",
        || async {
            [0, 2]
                .iter()
                .all(|through| cluster.seen(*through, 2)["state"] == "down")
        },
    )
    .await;
    assert!(!starting.is_finished(), "the node waits for an operator");
    assert_eq!(cluster.change(2, 2, "replace-disk").await, (200, String::new()));
    cluster.nodes[1] = Some(started(starting).await);
    eventually("node 2 has its data", || async {
        cluster.seen(0, 2)["state"] == "up"
    })
    .await;
    cluster.ready().await;
    let status = cluster.node(1).status();
    let shards = status["shards"].as_array().cloned().unwrap_or_default();
    assert_eq!(shards.len(), 4);
    assert!(
        shards
            .iter()
            .all(|shard| shard["voters"] == serde_json::json!([1, 2, 3])),
        "{status}"
    );
    let counts = load.end().await;
    cluster.stop_node(0).await;
    let handle = cluster.node(1).cluster();
    for (actor, count) in counts.into_iter().enumerate() {
        let counter = handle.get::<Counter>(actor.to_string());
        assert_eq!(counter.increment(1).await.unwrap(), count + 1, "actor {actor}");
    }
}

/// The control group has five voters, and each shard three. So a node can be admitted while a shard lacks another replica.
#[tokio::test(flavor = "multi_thread")]
async fn an_empty_replica_does_not_vote_before_all_others_have_reported() {
    let mut cluster = TestCluster::prepare(5, Registry::new().actor::<Counter>());
    for config in &mut cluster.configs {
        config.cluster.shards = 1;
    }
    for index in 0..5 {
        cluster.start_node(index).await;
    }
    let voters = || -> Vec<u64> {
        let shard = cluster.node(0).status()["shards"][0].clone();
        let voters = shard["voters"].as_array().cloned().unwrap_or_default();
        voters.iter().filter_map(serde_json::Value::as_u64).collect()
    };
    eventually(
        "the shard and the control group have all their voters",
        || async { voters().len() == 3 && cluster.node(0).ready(Duration::ZERO).await.is_ok() },
    )
    .await;
    let voters = voters();
    // Node 1 cannot join a cluster: it creates one.
    let emptied = voters
        .iter()
        .copied()
        .rfind(|node| *node != 1)
        .expect("three voters");
    let absent = voters
        .iter()
        .copied()
        .find(|node| *node != emptied)
        .expect("three voters");
    let outside = (1..=5)
        .find(|node| !voters.contains(node))
        .expect("two nodes without a replica");
    let [emptied_at, absent_at, outside_at] = [emptied, absent, outside].map(|node| node as usize - 1);
    let counter = cluster.node(outside_at).cluster().get::<Counter>("a");
    assert_eq!(counter.increment(1).await.unwrap(), 1);

    cluster.stop_node(emptied_at).await;
    eventually("the node is down", || async {
        cluster.seen(outside_at, emptied)["state"] == "down"
    })
    .await;
    assert_eq!(
        cluster.change(outside_at, emptied, "replace-disk").await,
        (200, String::new())
    );
    cluster.stop_node(absent_at).await;
    cluster.nodes[emptied_at] = Some(started(start_empty(&cluster, emptied_at)).await);
    let call = tokio::spawn(async move { counter.increment(1).await });
    eventually("the node says why it does not vote", || async {
        let problem = cluster.node(emptied_at).ready(Duration::ZERO).await;
        problem.is_err_and(|problem| problem.to_string().contains("because its disk was replaced"))
    })
    .await;
    tokio::time::sleep(Duration::from_secs(3)).await;
    assert!(
        !call.is_finished(),
        "the absent replica may have entries that only it and the lost disk had"
    );
    cluster.start_node(absent_at).await;
    assert_eq!(call.await.unwrap().unwrap(), 2);
    eventually("the node has its data", || async {
        cluster.seen(outside_at, emptied)["state"] == "up"
    })
    .await;
}
