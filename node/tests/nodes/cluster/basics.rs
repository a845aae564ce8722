//! Clusters from the perspective of their users.

use std::time::Duration;

use crate::common::{Counter, PATIENCE, Probe, TestCluster, eventually, free_udp, gate, probe_target};
use clinch::prelude::*;

#[tokio::test(flavor = "multi_thread")]
async fn one_node_alone_keeps_its_actors_over_a_restart() {
    let mut cluster = TestCluster::start(1, Registry::new().actor::<Counter>()).await;
    let counter = cluster.node(0).cluster().get::<Counter>("a");
    assert_eq!(counter.increment(3).await.unwrap(), 3);
    assert_eq!(counter.increment(4).await.unwrap(), 7);
    assert_eq!(counter.get_count().await.unwrap(), 7);
    // A handle keeps the socket of its node open.
    drop(counter);
    cluster.stop_node(0).await;
    cluster.start_node(0).await;
    cluster.ready().await;
    assert_eq!(
        cluster
            .node(0)
            .cluster()
            .get::<Counter>("a")
            .get_count()
            .await
            .unwrap(),
        7
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn any_of_three_nodes_answers_for_any_actor() {
    let cluster = TestCluster::start(3, Registry::new().actor::<Counter>()).await;
    for round in 1..=3i64 {
        for index in 0..3 {
            for key in ["a", "b", "c", "d", "e"] {
                let counter = cluster.node(index).cluster().get::<Counter>(key);
                let expected = (round - 1) * 3 + index as i64 + 1;
                assert_eq!(
                    counter.increment(1).await.unwrap(),
                    expected,
                    "{key} through node {}",
                    index + 1
                );
                assert_eq!(counter.get_count().await.unwrap(), expected);
            }
        }
    }
}

/// All machines may return with new addresses at once. It is enough that each node knows one other address.
#[tokio::test(flavor = "multi_thread")]
async fn nodes_that_all_have_new_addresses_find_each_other_again() {
    let registry = Registry::new().actor::<Counter>();
    let mut cluster = TestCluster::start(3, registry.clone()).await;
    let counter = cluster.node(0).cluster().get::<Counter>("a");
    assert_eq!(counter.increment(3).await.unwrap(), 3);
    drop(counter);
    cluster.stop_all().await;
    for config in &mut cluster.configs {
        config.listen = free_udp();
    }
    let first = cluster.configs[0].listen.to_string();
    for config in &mut cluster.configs[1..] {
        config.cluster.join = vec![first.clone()];
    }
    cluster.start_all(registry).await;
    for index in 0..3 {
        let counter = cluster.node(index).cluster().get::<Counter>("a");
        assert_eq!(counter.increment(1).await.unwrap(), 4 + index as i64);
    }
}

/// A node with a new disk and `cluster.bootstrap` creates a new cluster. The configuration of the other nodes names
/// only that node, but their data name all members.
#[tokio::test(flavor = "multi_thread")]
async fn a_first_node_that_begins_anew_costs_the_others_nothing() {
    let mut cluster = TestCluster::prepare(3, Registry::new().actor::<Counter>());
    let first = cluster.configs[0].listen.to_string();
    for config in &mut cluster.configs[1..] {
        config.cluster.join = vec![first.clone()];
    }
    for index in 0..3 {
        cluster.start_node(index).await;
    }
    cluster.ready().await;
    assert_eq!(
        cluster
            .node(1)
            .cluster()
            .get::<Counter>("a")
            .increment(3)
            .await
            .unwrap(),
        3
    );
    cluster.stop_node(0).await;
    std::fs::remove_dir_all(&cluster.configs[0].data_dir).unwrap();
    cluster.start_node(0).await;
    cluster.stop_node(1).await;
    cluster.start_node(1).await;
    for index in [1, 2] {
        cluster.node(index).ready(PATIENCE).await.unwrap();
        let counter = cluster.node(index).cluster().get::<Counter>("a");
        assert_eq!(counter.increment(1).await.unwrap(), 3 + index as i64);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_caller_with_little_time_does_not_make_others_avoid_the_owner() {
    let cluster = TestCluster::start(3, Registry::new().actor::<Probe>()).await;
    cluster.settled().await;
    eventually("an owner is known", || async {
        cluster.owner(0, &probe_target("slow")).is_some()
    })
    .await;
    let (_, owner) = cluster.owner(0, &probe_target("slow")).expect("an owner");
    let elsewhere = cluster.node((owner + 1) % 3).cluster();
    let slow = elsewhere.get::<Probe>("slow");
    assert_eq!(slow.get().await.expect("it is there"), 0);
    let little = Duration::from_millis(300);
    for round in 1..=5 {
        let held = slow.add_held(1, format!("little-{round}")).timeout(little).await;
        assert!(held.expect_err("the gate stays closed").is_perhaps());
        // From now on the owner can answer immediately.
        gate(&format!("little-{round}")).add_permits(1);
        let asked = tokio::time::Instant::now();
        let count = slow.get().timeout(Duration::from_millis(900)).await;
        assert_eq!(
            count.expect("an answer of the owner"),
            round,
            "after {:?}",
            asked.elapsed()
        );
    }
}
