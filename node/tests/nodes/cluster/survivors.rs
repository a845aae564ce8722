//! What nodes report when others are gone, or never came.

use clinch::Registry;
use serde_json::{Value, json};

use crate::common::{Counter, TestCluster, eventually};

fn counters() -> Registry {
    Registry::new().actor::<Counter>()
}

/// The two nodes that are left see each other, and name no owner: none of them can commit anything.
#[tokio::test(flavor = "multi_thread")]
async fn two_of_five_replicas_name_no_owner_and_see_each_other() {
    let mut cluster = TestCluster::prepare(5, counters());
    for config in &mut cluster.configs {
        config.cluster.replicas = 5;
    }
    cluster.start_all(counters()).await;
    cluster.settled().await;
    let gone: Vec<_> = cluster.nodes[2..].iter_mut().filter_map(Option::take).collect();
    futures_util::future::join_all(gone.into_iter().map(clinch::Node::stop)).await;
    for asked in [0, 1] {
        eventually("no shard has an owner, and only the other node is up", || async {
            let status = cluster.node(asked).status();
            let shards = status["shards"].as_array().cloned().unwrap_or_default();
            let is_lost = |shard: &Value| shard["available"] == false && shard["owner"].is_null();
            let is_up = |node: &u64| cluster.seen(asked, *node)["state"] == "up";
            let up: Vec<u64> = (1..=5).filter(is_up).collect();
            !shards.is_empty() && shards.iter().all(is_lost) && up == [1, 2]
        })
        .await;
        let problem = cluster
            .node(asked)
            .ready(std::time::Duration::ZERO)
            .await
            .unwrap_err();
        assert!(
            format!("{problem:#}").contains("no majority of their replicas"),
            "{problem:#}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_whose_http_port_is_taken_never_becomes_a_member() {
    let mut cluster = TestCluster::prepare(2, counters());
    for config in &mut cluster.configs {
        config.cluster.expect_nodes = 1;
    }
    cluster.start_node(0).await;
    cluster.ready().await;
    let taken = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    cluster.configs[1].gateway = vec![taken.local_addr().unwrap()];
    let error = cluster.starting(1).await.map(drop).unwrap_err();
    assert!(error.contains("gateway: listening on"), "{error}");
    assert_eq!(cluster.seen(0, 2), json!(null));
    drop(taken);
    cluster.start_node(1).await;
    cluster.ready().await;
}
