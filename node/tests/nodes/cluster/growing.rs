//! A cluster that began with one node gets copies of its data on nodes that join later.

use clinch::prelude::*;

use crate::common::load::Load;
use crate::common::{Counter, TestCluster, eventually};

/// Number of actors.
const ACTORS: usize = 40;

/// Whether every shard has its votes on exactly these nodes.
fn has_voters(cluster: &TestCluster, nodes: &[u64]) -> bool {
    let status = cluster
        .nodes
        .iter()
        .flatten()
        .next()
        .expect("a node runs")
        .status();
    let shards = status["shards"].as_array().cloned().unwrap_or_default();
    let nodes = serde_json::json!(nodes);
    !shards.is_empty() && shards.iter().all(|shard| shard["voters"] == nodes)
}

#[tokio::test(flavor = "multi_thread")]
async fn one_node_becomes_three_under_load_and_survives_the_loss_of_the_first() {
    let mut cluster = TestCluster::prepare(3, Registry::new().actor::<Counter>());
    for config in &mut cluster.configs {
        config.cluster.expect_nodes = 1;
        config.cluster.replicas = 1;
    }
    cluster.start_node(0).await;
    cluster.ready().await;
    let client = cluster.node(0).cluster().clone();
    let load = Load::begin(vec![client; 4]);
    cluster.start_node(1).await;
    cluster.start_node(2).await;
    eventually("every shard has three voters", || async {
        has_voters(&cluster, &[1, 2, 3])
    })
    .await;
    cluster.settled().await;
    let counts = load.end().await;
    cluster.ready().await;
    cluster.stop_node(0).await;
    let handle = cluster.node(1).cluster();
    for (actor, count) in counts.into_iter().enumerate() {
        let counter = handle.get::<Counter>(actor.to_string());
        assert_eq!(counter.get_count().await.unwrap(), count, "actor {actor}");
    }
    assert!(
        handle.get::<Counter>("0").increment(1).await.is_ok(),
        "two of three nodes commit"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn the_replicas_of_a_lost_node_are_made_again_on_another_and_the_next_loss_stops_nothing() {
    let mut cluster = TestCluster::prepare(4, Registry::new().actor::<Counter>());
    for config in &mut cluster.configs {
        config.cluster.expect_nodes = 3;
    }
    cluster.tuning.cluster.replace_after_s = 2;
    for index in 0..3 {
        cluster.start_node(index).await;
    }
    cluster.ready().await;
    let handle = cluster.node(0).cluster().clone();
    for actor in 0..ACTORS {
        handle
            .get::<Counter>(actor.to_string())
            .increment(1)
            .await
            .unwrap();
    }
    cluster.start_node(3).await;
    cluster.stop_node(1).await;
    eventually("node 4 has replaced node 2", || async {
        has_voters(&cluster, &[1, 3, 4])
    })
    .await;
    cluster.settled().await;
    cluster.stop_node(2).await;
    for actor in 0..ACTORS {
        let counter = handle.get::<Counter>(actor.to_string());
        assert_eq!(counter.increment(1).await.unwrap(), 2, "actor {actor}");
    }
    // The first lost node returns, as a gateway: its old replicas neither serve nor disturb.
    cluster.start_node(1).await;
    cluster.node(1).ready(crate::common::PATIENCE).await.unwrap();
    let counter = cluster.node(1).cluster().get::<Counter>("0");
    assert_eq!(counter.increment(1).await.unwrap(), 3);
}
