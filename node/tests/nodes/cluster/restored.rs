//! Nodes that start on an older copy of their data.

use std::path::Path;
use std::time::Duration;

use clinch::prelude::*;

use crate::common::{Probe, TestCluster, eventually};

/// Number of actors in each test: several for each shard.
const ACTORS: usize = 12;

fn copy_dir(from: &Path, to: &Path) {
    std::fs::create_dir_all(to).unwrap();
    for entry in std::fs::read_dir(from).unwrap() {
        let entry = entry.unwrap();
        let to = to.join(entry.file_name());
        if entry.file_type().unwrap().is_dir() {
            copy_dir(&entry.path(), &to)
        } else {
            std::fs::copy(entry.path(), to).unwrap();
        }
    }
}

/// Adds one to every actor, `rounds` times, through one node.
async fn add(cluster: &TestCluster, through: usize, rounds: i64) {
    let adds = (0..ACTORS).map(|actor| async move {
        let probe = cluster
            .node(through)
            .cluster()
            .get::<Probe>(format!("restored-{actor}"));
        for _ in 0..rounds {
            probe.add(1).await.unwrap();
        }
    });
    futures_util::future::join_all(adds).await;
}

async fn assert_counts(cluster: &TestCluster, expected: i64) {
    for actor in 0..ACTORS {
        let probe = cluster
            .node(0)
            .cluster()
            .get::<Probe>(format!("restored-{actor}"));
        assert_eq!(probe.get().await.unwrap(), expected, "actor {actor}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn g1_a_node_on_an_older_copy_of_its_data_loses_nothing_for_others() {
    let mut cluster = TestCluster::start(3, Registry::new().actor::<Probe>()).await;
    add(&cluster, 0, 2).await;
    let data = cluster.configs[2].data_dir.clone();
    let backup = cluster.dir.path().join("backup");
    cluster.stop_node(2).await;
    copy_dir(&data, &backup);
    cluster.start_node(2).await;
    cluster.ready().await;

    // Only nodes 2 and 3 acknowledge these writes.
    cluster.stop_node(0).await;
    add(&cluster, 1, 20).await;
    cluster.stop_all().await;
    std::fs::remove_dir_all(&data).unwrap();
    copy_dir(&backup, &data);

    cluster.start_node(0).await;
    cluster.start_node(2).await;
    let says = "node 3 does not vote with 5 of its replicas, because its data directory is a copy, or was restored from one: \
                start node 2, to learn what is missing here";
    eventually("both say what to do", || async {
        [0, 2]
            .iter()
            .all(|node| cluster.node(*node).status()["problem"] == says)
    })
    .await;
    let missing = cluster
        .node(2)
        .ready(Duration::ZERO)
        .await
        .unwrap_err()
        .to_string();
    assert!(missing.contains(says), "{missing}");

    cluster.start_node(1).await;
    cluster.ready().await;
    assert_counts(&cluster, 22).await;
    add(&cluster, 2, 1).await;
    assert_counts(&cluster, 23).await;
    eventually("nothing is in doubt any more", || async {
        (0..3).all(|node| cluster.node(node).status()["problem"].is_null())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_whose_folders_were_all_moved_goes_on() {
    let mut cluster = TestCluster::start(3, Registry::new().actor::<Probe>()).await;
    add(&cluster, 0, 2).await;
    cluster.stop_all().await;
    for config in &mut cluster.configs {
        let moved = config.data_dir.with_extension("moved");
        copy_dir(&config.data_dir, &moved);
        config.data_dir = moved;
    }
    cluster.start_all(Registry::new().actor::<Probe>()).await;
    assert_counts(&cluster, 2).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_single_node_starts_on_a_copy() {
    let mut cluster = TestCluster::start(1, Registry::new().actor::<Probe>()).await;
    add(&cluster, 0, 2).await;
    cluster.stop_all().await;
    let copy = cluster.dir.path().join("copy");
    copy_dir(&cluster.configs[0].data_dir, &copy);
    cluster.configs[0].data_dir = copy;
    cluster.start_all(Registry::new().actor::<Probe>()).await;
    assert_counts(&cluster, 2).await;
}
