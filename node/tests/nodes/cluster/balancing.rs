//! Leaderships of shards follow the load that the nodes measure.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use clinch::prelude::*;
use clinch_types::{Key, Target};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use crate::common::{HttpRequest, TestCluster, eventually, fetch};

#[derive(Default, Serialize, Deserialize)]
struct Grinder {
    turns: u64,
}

#[clinch::actor(name = "grinder")]
impl Grinder {
    /// Keeps its shard busy for two milliseconds.
    #[action]
    fn grind(&mut self) -> u64 {
        let begun = Instant::now();
        while begun.elapsed() < Duration::from_millis(2) {
            std::hint::spin_loop();
        }
        self.turns += 1;
        self.turns
    }
}

fn target(key: &str) -> Target {
    Target::Key {
        namespace: "default".into(),
        name: "grinder".into(),
        key: Key::new([key]).expect("a short key"),
        create: Some(Default::default()),
    }
}

/// The number of shards that each node should lead.
fn leaderships(cluster: &TestCluster) -> BTreeMap<u64, usize> {
    let status = cluster.node(0).status();
    let mut counts = BTreeMap::new();
    for shard in status["shards"].as_array().expect("a formed cluster") {
        let leader = shard["preferred"].as_u64().expect("each shard has one");
        *counts.entry(leader).or_default() += 1;
    }
    counts
}

#[tokio::test(flavor = "multi_thread")]
async fn two_busy_shards_of_one_node_get_different_owners_and_no_call_fails() {
    let mut cluster = TestCluster::prepare(3, Registry::new().actor::<Grinder>());
    cluster.tuning.cluster.load_average = Duration::from_secs(3);
    for index in 0..3 {
        cluster.start_node(index).await;
    }
    cluster.ready().await;
    cluster.settled().await;
    // There are four shards, so one of the three nodes leads two of them.
    let before = leaderships(&cluster);
    let mut by_owner: BTreeMap<usize, BTreeMap<u64, String>> = BTreeMap::new();
    for number in 0..200 {
        let key = number.to_string();
        let (shard, owner) = cluster.owner(0, &target(&key)).expect("an owner");
        by_owner.entry(owner).or_default().insert(shard, key);
    }
    let hot = by_owner.into_values().find(|shards| shards.len() == 2);
    let hot: Vec<String> = hot.expect("a node with two shards").into_values().collect();

    let over = Arc::new(AtomicBool::new(false));
    let callers = hot.iter().cloned().map(|key| {
        let (grinder, over) = (cluster.node(0).cluster().get::<Grinder>(key), over.clone());
        tokio::spawn(async move {
            let mut turns = 0;
            while !over.load(Ordering::Relaxed) {
                turns += 1;
                assert_eq!(grinder.grind().await.expect("no call fails"), turns);
                tokio::time::sleep(Duration::from_millis(4)).await;
            }
        })
    });
    let callers: Vec<_> = callers.collect();
    eventually("the busy shards have different owners", || async {
        let owners = hot
            .iter()
            .map(|key| cluster.owner(0, &target(key)).map(|(_, owner)| owner));
        let owners: Vec<Option<usize>> = owners.collect();
        owners[0].is_some() && owners[1].is_some() && owners[0] != owners[1]
    })
    .await;
    cluster.settled().await;
    over.store(true, Ordering::Relaxed);
    for caller in callers {
        caller.await.expect("all calls succeed");
    }
    assert_eq!(
        leaderships(&cluster),
        before,
        "each node leads as many shards as before"
    );
    let request = HttpRequest::get("/metrics");
    let (_, metrics) = fetch(cluster.node(0).gateways()[0], request).await;
    assert!(
        metrics
            .lines()
            .any(|line| line.starts_with("clinch_shard_leader_swaps_total ")),
        "{metrics}"
    );
}
