//! Replicas that move while their actors are called: to new nodes, and away from nodes that are drained or removed.

use std::sync::Arc;

use clinch::prelude::*;
use clinch_storage::{FileDisk, FileStore, Storage, StorageOptions};
use serde_json::Value;

use crate::common::load::Load;
use crate::common::{Counter, HttpRequest, TestCluster, eventually, fetch};

const ACTORS: usize = 40;

/// How many groups have data in the folder of a stopped node.
fn groups_with_data(cluster: &TestCluster, index: usize) -> usize {
    let disk = Arc::new(FileDisk::open(&cluster.configs[index].data_dir).unwrap());
    let store = Arc::new(FileStore::open(&disk, 1 << 20).unwrap());
    let storage = Storage::open(StorageOptions::default(), disk, store).unwrap();
    let groups = storage.groups().into_iter();
    groups
        .filter(|group| storage.has_state(*group) || storage.log_bytes(*group) > 0)
        .count()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_is_drained_under_load_without_a_failed_call_and_then_removed() {
    let mut cluster = TestCluster::start(4, Registry::new().actor::<Counter>()).await;
    let clients = (1..4).map(|index| cluster.node(index).cluster().clone());
    let load = Load::begin(clients.collect());
    // The first node leads the control group, at least in most runs.
    let (status, message) = cluster.change(1, 1, "remove").await;
    assert_eq!(status, 400);
    assert!(message.contains("Run `clinch nodes drain 1` first"), "{message}");
    assert_eq!(cluster.change(1, 1, "drain").await, (200, String::new()));
    eventually("node 1 has no replicas", || async {
        let node = cluster.seen(1, 1);
        node["state"] == "draining" && node["replicas"] == 0
    })
    .await;
    // It still serves as a gateway.
    let counter = cluster.node(0).cluster().get::<Counter>("gateway");
    assert_eq!(counter.increment(1).await.unwrap(), 1);
    assert_eq!(cluster.change(2, 1, "remove").await, (200, String::new()));
    let reason = tokio::time::timeout(crate::common::PATIENCE, cluster.node(0).failed()).await;
    assert!(reason.unwrap().contains("was removed from the cluster"));
    cluster.stop_node(0).await;
    let counts = load.end().await;
    // The three others survive the loss of one.
    cluster.ready().await;
    cluster.stop_node(3).await;
    let handle = cluster.node(1).cluster();
    for (actor, count) in counts.into_iter().enumerate() {
        let counter = handle.get::<Counter>(actor.to_string());
        assert_eq!(counter.increment(1).await.unwrap(), count + 1);
    }
    let (_, message) = cluster.change(1, 2, "drain").await;
    assert!(
        message.contains("cannot be drained") && message.contains("Start another node first"),
        "{message}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dead_node_is_removed_and_replaced_at_once() {
    let mut cluster = TestCluster::start(4, Registry::new().actor::<Counter>()).await;
    let counter = |cluster: &TestCluster| cluster.node(0).cluster().get::<Counter>("a");
    assert_eq!(counter(&cluster).increment(1).await.unwrap(), 1);
    let (status, message) = cluster.change(0, 4, "remove-dead").await;
    assert!(status == 400 && message.contains("node 4 answers"), "{message}");
    cluster.stop_node(3).await;
    eventually("node 4 is down", || async {
        cluster.seen(0, 4)["state"] == "down"
    })
    .await;
    assert_eq!(cluster.change(0, 4, "remove-dead").await, (200, String::new()));
    eventually("every shard has three replicas that answer", || async {
        let shards = cluster.node(0).status()["shards"]
            .as_array()
            .cloned()
            .unwrap_or_default();
        shards
            .iter()
            .all(|shard| shard["voters"] == serde_json::json!([1, 2, 3]))
    })
    .await;
    cluster.stop_node(2).await;
    assert_eq!(counter(&cluster).increment(1).await.unwrap(), 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn fourth_node_gets_its_share_and_the_others_delete_the_moved_replicas() {
    let mut cluster = TestCluster::prepare(4, Registry::new().actor::<Counter>());
    for config in &mut cluster.configs {
        config.cluster.expect_nodes = 3;
    }
    for index in 0..3 {
        cluster.start_node(index).await;
    }
    cluster.ready().await;
    let handle = cluster.node(0).cluster().clone();
    for actor in 0..ACTORS {
        let counter = handle.get::<Counter>(actor.to_string());
        assert_eq!(counter.increment(1).await.unwrap(), 1);
    }
    cluster.start_node(3).await;
    let shares = |status: &Value| -> Vec<u64> {
        let nodes = status["nodes"].as_array().cloned().unwrap_or_default();
        nodes
            .iter()
            .filter_map(|node| node["replicas"].as_u64())
            .collect()
    };
    let mut round = 1;
    let moves = async {
        while shares(&cluster.node(0).status()) != [3, 3, 3, 3] {
            round += 1;
            for actor in 0..ACTORS {
                let counter = handle.get::<Counter>(actor.to_string());
                assert_eq!(counter.increment(1).await.unwrap(), round, "actor {actor}");
            }
        }
    };
    let moved = tokio::time::timeout(crate::common::PATIENCE, moves).await;
    moved.expect("four shards have twelve replicas on four nodes");
    // Each of the first three nodes keeps the data of three shards and of the control group. It goes on deleting after a restart.
    loop {
        cluster.stop_node(2).await;
        let groups = groups_with_data(&cluster, 2);
        if groups == 4 {
            break;
        }
        assert_eq!(groups, 5);
        cluster.start_node(2).await;
        cluster.ready().await;
    }
    cluster.start_node(2).await;
    cluster.ready().await;
    cluster.stop_node(1).await;
    for actor in 0..ACTORS {
        let counter = handle.get::<Counter>(actor.to_string());
        assert_eq!(counter.increment(1).await.unwrap(), round + 1, "actor {actor}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_dies_while_it_is_drained_can_be_removed() {
    let mut cluster = TestCluster::start(4, Registry::new().actor::<Counter>()).await;
    assert_eq!(cluster.change(0, 4, "drain").await, (200, String::new()));
    cluster.stop_node(3).await;
    assert_eq!(cluster.change(0, 4, "remove-dead").await, (200, String::new()));
    eventually("the other nodes have all replicas", || async {
        let shards = cluster.node(0).status()["shards"].clone();
        let mut shards = shards.as_array().into_iter().flatten();
        cluster.seen(0, 4)["state"] == "replaced"
            && shards.all(|shard| shard["voters"] == serde_json::json!([1, 2, 3]))
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "a soak"]
async fn shards_with_five_replicas_survive_one_loss_after_another() {
    let mut cluster = TestCluster::prepare(5, Registry::new().actor::<Counter>());
    for config in &mut cluster.configs {
        config.cluster.replicas = 5;
    }
    for index in 0..5 {
        cluster.start_node(index).await;
    }
    cluster.ready().await;
    let handle = cluster.node(0).cluster().clone();
    let increment = async |round| {
        for actor in 0..ACTORS {
            let counter = handle.get::<Counter>(actor.to_string());
            assert_eq!(counter.increment(1).await.unwrap(), round, "actor {actor}");
        }
    };
    increment(1).await;
    for index in [4, 3] {
        cluster.stop_node(index).await;
        let node = index as u64 + 1;
        eventually("the node is down", || async {
            cluster.seen(0, node)["state"] == "down"
        })
        .await;
        assert_eq!(cluster.change(0, node, "remove-dead").await, (200, String::new()));
    }
    eventually("the removed nodes have no vote", || async {
        let shards = cluster.node(0).status()["shards"].clone();
        let mut shards = shards.as_array().into_iter().flatten();
        shards.all(|shard| shard["voters"] == serde_json::json!([1, 2, 3]))
    })
    .await;
    cluster.stop_node(2).await;
    increment(2).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_without_replicas_says_which_shards_have_lost_their_majority() {
    let mut cluster = TestCluster::prepare(5, Registry::new().actor::<Counter>());
    cluster.configs[4].capacity = 0;
    for config in &mut cluster.configs {
        config.cluster.expect_nodes = 4;
    }
    for index in 0..5 {
        cluster.start_node(index).await;
    }
    cluster.ready().await;
    for index in [2, 3] {
        cluster.stop_node(index).await;
    }
    eventually("node 5 is not ready", || async {
        let ready = cluster.node(4).ready(std::time::Duration::ZERO).await;
        ready.is_err_and(|error| error.to_string().contains("no majority of their replicas"))
    })
    .await;
    let status = cluster.node(4).status();
    let lost = status["shards"].as_array().into_iter().flatten();
    let lost = lost.filter(|shard| shard["available"] == false && shard["owner"].is_null());
    assert!(lost.count() > 0, "{status}");
}

#[tokio::test(flavor = "multi_thread")]
async fn each_node_names_the_owners_of_all_shards() {
    let mut cluster = TestCluster::prepare(5, Registry::new().actor::<Counter>());
    // The default: one for each node.
    cluster.configs[0].cluster.shards = 0;
    for index in 0..5 {
        cluster.start_node(index).await;
    }
    cluster.ready().await;
    for index in 0..5 {
        let gateway = cluster.node(index).gateways()[0];
        eventually("each node owns a shard", || async move {
            let request = HttpRequest::get("/cluster");
            let (_, body) = fetch(gateway, request).await;
            let status: Value = serde_json::from_str(&body).unwrap();
            let nodes = status["nodes"].as_array().unwrap();
            nodes.iter().all(|node| node["owned"] == 1)
        })
        .await;
    }
}
