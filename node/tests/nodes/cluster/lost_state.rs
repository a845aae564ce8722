//! Nodes that have lost their state store, but not their log: the store was damaged, or the file system has returned an
//! older one.

use std::sync::Arc;

use clinch::prelude::*;
use clinch_storage::{FileDisk, FileStore, Storage, StorageOptions};

use crate::common::{Probe, TestCluster};

const ACTORS: usize = 24;

/// Bytes of each write: enough to fill the part of the log that nodes keep for slow replicas.
const BYTES: usize = 100_000;

/// Three nodes whose logs begin late.
async fn start() -> TestCluster {
    let mut cluster = TestCluster::prepare(3, Registry::new().actor::<Probe>());
    for config in &mut cluster.configs {
        config.storage.retain_mib = 1;
        config.storage.checkpoint_ms = 50;
    }
    cluster.start_all(Registry::new().actor::<Probe>()).await;
    cluster
}

/// Writes to each actor once more, and checks that nothing is missing.
async fn write(cluster: &TestCluster, through: usize, expected: i64) {
    let handle = cluster.node(through).cluster();
    for actor in 0..ACTORS {
        let probe = handle.get::<Probe>(format!("lost-{actor}"));
        let count = probe.everything("x".repeat(BYTES)).await.unwrap();
        assert_eq!(count, 100 * expected, "actor {actor}");
    }
}

/// Deletes the state store of a stopped node. Returns how many groups cannot be restored from its log.
fn lose_state(cluster: &TestCluster, index: usize) -> usize {
    let dir = &cluster.configs[index].data_dir;
    let removed = std::fs::remove_dir_all(dir.join("state"));
    removed
        .or_else(|_| std::fs::remove_file(dir.join("state.redb")))
        .unwrap();
    let disk = Arc::new(FileDisk::open(dir).unwrap());
    let store = Arc::new(FileStore::open(&disk, 1 << 20).unwrap());
    let storage = Storage::open(StorageOptions::default(), disk, store).unwrap();
    storage.needs_rebuild().len()
}

#[tokio::test(flavor = "multi_thread")]
async fn g1_a_node_that_has_lost_its_state_gets_it_back_and_then_replaces_others() {
    let mut cluster = start().await;
    let mut written = 0;
    loop {
        written += 1;
        write(&cluster, 0, written).await;
        cluster.stop_node(2).await;
        // A log that was not shortened yet restores everything.
        if lose_state(&cluster, 2) > 0 {
            break;
        }
        cluster.start_node(2).await;
        cluster.ready().await;
    }
    write(&cluster, 0, written + 1).await;
    cluster.start_node(2).await;
    cluster.ready().await;
    write(&cluster, 2, written + 2).await;
    // The restored replica is one of the two that commit from now on.
    cluster.settled().await;
    cluster.stop_node(0).await;
    write(&cluster, 2, written + 3).await;
    cluster.stop_node(1).await;
    cluster.start_node(0).await;
    cluster.ready().await;
    write(&cluster, 2, written + 4).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn g1_two_of_three_states_are_restored_from_the_third() {
    let mut cluster = start().await;
    let mut written = 0;
    loop {
        written += 1;
        write(&cluster, 0, written).await;
        cluster.stop_all().await;
        let lost = [lose_state(&cluster, 1), lose_state(&cluster, 2)];
        cluster.start_all(Registry::new().actor::<Probe>()).await;
        written += 1;
        write(&cluster, 1, written).await;
        if lost.iter().all(|groups| *groups > 0) {
            break;
        }
    }
    cluster.stop_node(0).await;
    write(&cluster, 1, written + 1).await;
}
