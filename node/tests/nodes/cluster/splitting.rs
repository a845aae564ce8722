//! A shard is split while its actors are called: none of them stops, and nothing is lost or done twice.

use std::time::Duration;

use clinch::prelude::*;
use clinch_engine_tests::actors::alarm::{Alarm, fired};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::shutdown::target;
use crate::common::load::Load;
use crate::common::{Counter, HttpRequest, TestCluster, eventually, fetch};

/// Actors whose schedules are due during the split and after it.
const ALARMS: u64 = 24;

#[derive(Default, Serialize, Deserialize)]
struct Shelf {
    books: String,
}

#[clinch::actor(name = "shelf")]
impl Shelf {
    #[action]
    fn fill(&mut self, bytes: usize) {
        self.books = "x".repeat(bytes);
    }

    #[action]
    fn filled(&self) -> usize {
        self.books.len()
    }
}

fn registry() -> Registry {
    Registry::new()
        .actor::<Counter>()
        .actor::<Alarm>()
        .actor::<Shelf>()
}

/// Requests a split. Returns the status, and the message of an error.
async fn split(cluster: &TestCluster, through: usize, shard: &str) -> (u16, String) {
    let request = HttpRequest::post(&format!("/cluster/shards/{shard}/split"), "");
    let (status, body) = fetch(cluster.node(through).gateways()[0], request).await;
    let body: Value = serde_json::from_str(&body).unwrap_or_default();
    let message = body["message"].as_str().unwrap_or_default().to_owned();
    (status, message)
}

/// Waits until all nodes know that no split is under way, and that there are so many shards.
async fn is_split(cluster: &TestCluster, shards: usize) {
    eventually("the split has ended", || async {
        cluster.nodes.iter().flatten().all(|node| {
            let status = node.status();
            status["split"].is_null() && status["shards"].as_array().map(Vec::len) == Some(shards)
        })
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_shard_is_split_under_load_without_a_failed_call_and_its_schedules_fire_once() {
    let mut cluster = TestCluster::prepare(3, registry());
    for config in &mut cluster.configs {
        config.cluster.shards = 1;
    }
    for index in 0..3 {
        cluster.start_node(index).await;
    }
    cluster.ready().await;
    let clients = (0..3).map(|index| cluster.node(index).cluster().clone());
    let load = Load::begin(clients.collect());
    let name = |number: u64| format!("split-{number}");
    let handle = cluster.node(1).cluster().clone();
    for number in 0..ALARMS {
        let alarm = handle.get::<Alarm>(name(number));
        alarm.set(name(number), 100 * number).await.unwrap();
    }
    eventually("the shard can be split", || async {
        split(&cluster, 1, "0").await == (200, String::new())
    })
    .await;
    is_split(&cluster, 2).await;
    let (status, message) = split(&cluster, 2, "7").await;
    assert_eq!((status, message.as_str()), (400, "no shard 7"));
    eventually("the new shard can be split", || async {
        split(&cluster, 2, "1").await == (200, String::new())
    })
    .await;
    is_split(&cluster, 3).await;
    eventually("all alarms have rung", || async {
        for number in 0..ALARMS {
            if handle.get::<Alarm>(name(number)).rung().await.unwrap().is_empty() {
                return false;
            }
        }
        true
    })
    .await;
    let counts = load.end().await;
    drop(handle);
    cluster.stop_all().await;
    cluster.start_all(registry()).await;
    let handle = cluster.node(2).cluster();
    for (actor, count) in counts.into_iter().enumerate() {
        let counter = handle.get::<Counter>(actor.to_string());
        assert_eq!(counter.get_count().await.unwrap(), count, "actor {actor}");
    }
    for number in 0..ALARMS {
        let alarm = handle.get::<Alarm>(name(number));
        assert_eq!(alarm.rung().await.unwrap(), [name(number)]);
        assert_eq!(alarm.waiting().await.unwrap(), 0);
        assert_eq!(fired(&name(number)).len(), 1, "{}", name(number));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_shard_with_more_data_than_the_limit_is_split_by_itself() {
    let bytes = 64 << 10;
    let mut cluster = TestCluster::prepare(2, registry());
    cluster.tuning.cluster.split_above_mib = 1;
    cluster.tuning.cluster.load_average = Duration::from_secs(3);
    for config in &mut cluster.configs {
        config.cluster.shards = 2;
    }
    for index in 0..2 {
        cluster.start_node(index).await;
    }
    cluster.ready().await;
    // There are as many shards as nodes, so only their size can be a reason to split them. A count sees only what a checkpoint has
    // stored, and only further writes cause another. So the data grow until the splits come.
    let handle = cluster.node(0).cluster();
    let shards = || cluster.node(1).status()["shards"].as_array().map_or(0, Vec::len);
    let mut shelves = 0;
    while shards() < 4 {
        assert!(shelves < 400, "{shelves} shelves are in {} shards", shards());
        let shelf = handle.get::<Shelf>(shelves.to_string());
        shelf.fill(bytes).await.unwrap();
        shelves += 1;
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    eventually("the splits have ended", || async {
        cluster.node(1).status()["split"].is_null()
    })
    .await;
    for number in 0..shelves {
        let shelf = handle.get::<Shelf>(number.to_string());
        assert_eq!(shelf.filled().await.unwrap(), bytes);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_fourth_node_comes_to_own_actors_without_the_split_of_a_large_shard() {
    let bytes = 6 << 20;
    let mut cluster = TestCluster::prepare(4, registry());
    let first = &mut cluster.configs[0].cluster;
    (first.expect_nodes, first.shards) = (3, 0);
    for index in 0..3 {
        cluster.start_node(index).await;
    }
    cluster.ready().await;
    // Shard 0 would be split.
    let is_in_first = |key: &String| matches!(cluster.owner(0, &target("shelf", key)), Some((0, _)));
    let keys = (0..1000).map(|number| number.to_string());
    let keys: Vec<String> = keys.filter(is_in_first).take(3).collect();
    for key in &keys {
        let shelf = cluster.node(0).cluster().get::<Shelf>(key.clone());
        shelf.fill(bytes).await.unwrap();
    }
    cluster.start_node(3).await;
    eventually("node 4 owns a shard", || async {
        cluster.seen(0, 4)["owned"] == 1
    })
    .await;
    assert_eq!(
        cluster.node(0).status()["shards"].as_array().map(Vec::len),
        Some(3)
    );
    for key in keys {
        let shelf = cluster.node(3).cluster().get::<Shelf>(key);
        assert_eq!(shelf.filled().await.unwrap(), bytes);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_chosen_number_of_shards_is_kept_although_there_are_more_nodes() {
    let mut cluster = TestCluster::prepare(2, registry());
    cluster.tuning.cluster.load_average = Duration::from_secs(3);
    cluster.configs[0].cluster.shards = 1;
    for index in 0..2 {
        cluster.start_node(index).await;
    }
    cluster.ready().await;
    // The control leader looks for a shard to split several times meanwhile.
    tokio::time::sleep(Duration::from_secs(4)).await;
    assert_eq!(
        cluster.node(0).status()["shards"].as_array().map(Vec::len),
        Some(1)
    );
}
