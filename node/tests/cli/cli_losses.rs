//! Disks that are lost or restored: the node with the data wins, and the commands lead to the remedy.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use clinch::cli::actors::Counter;
use clinch::cli::extension::tail;
use clinch::cli::local::{LocalCluster, LocalOptions};
use clinch_types::{Key, NodeId, slot_of};
use tokio::time::Instant;

use crate::cli_support::{PATIENCE, calm, failure_of, program, run, stdout_of, text};

const NODES: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];

async fn three_nodes(dir: &Path) -> LocalCluster {
    let options = LocalOptions {
        settings: calm(),
        ..LocalOptions::new(dir, program())
    };
    let cluster = LocalCluster::start(options).await.unwrap();
    cluster.wait_ready(PATIENCE).await.unwrap();
    cluster
}

async fn add(cluster: &LocalCluster, key: &str, by: i64) -> i64 {
    let client = cluster.client().await.unwrap();
    let counter = client.cluster().get::<Counter>(key);
    counter.increment(Some(by)).timeout(PATIENCE).await.unwrap()
}

/// Adds to one counter in each shard, and returns their counts.
async fn add_in_each_shard(cluster: &LocalCluster, by: i64) -> Vec<i64> {
    let routes = cluster.client().await.unwrap().cluster().router().routes();
    let shard_of = |key: &str| routes.shard_of(slot_of("default", "counter", &Key::new([key]).unwrap()));
    let mut counts = Vec::new();
    for &shard in routes.shards.keys() {
        let mut keys = (0..1000).map(|number| number.to_string());
        let key = keys.find(|key| shard_of(key) == Some(shard)).unwrap();
        counts.push(add(cluster, &key, by).await);
    }
    counts
}

fn copy(from: &Path, to: &Path) {
    let status = Command::new("cp").arg("-a").arg(from.join(".")).arg(to).status();
    assert!(status.unwrap().success());
}

#[track_caller]
fn wait_for_status(cluster: &LocalCluster, node: NodeId, says: &str) -> String {
    let gateway = &cluster.gateways()[&node];
    let deadline = Instant::now() + PATIENCE;
    loop {
        let output = run(&["status", "--gateway", gateway]);
        let status = text(&output.stdout);
        if status.contains(says) {
            return status;
        }
        let log = |node| format!("node {node}:\n{}", tail(&cluster.log(node)));
        assert!(
            Instant::now() < deadline,
            "not within {PATIENCE:?}: {says}\n{status}{}\n{}",
            text(&output.stderr),
            NODES.map(log).join("\n")
        );
        std::thread::sleep(Duration::from_millis(10));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn g1_a_backup_that_is_written_over_the_files_loses_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = three_nodes(&dir.path().join("cluster")).await;
    let [first, restored, behind] = NODES;
    let (data, backup) = (cluster.data_dir(restored), dir.path().join("backup"));
    assert_eq!(add(&cluster, "a", 1).await, 1);
    cluster.pause(restored).unwrap();
    copy(&data, &backup);
    cluster.resume(restored).unwrap();
    cluster.kill(behind).await.unwrap();
    assert_eq!(add(&cluster, "a", 100).await, 101);
    cluster.kill_all().await.unwrap();
    copy(&backup, &data);
    cluster.restart(restored).unwrap();
    cluster.restart(behind).unwrap();
    wait_for_status(&cluster, restored, "was restored from one: start node 1");
    let call = ["actors", "call", "counter", "a", "getCount", "--timeout", "30"];
    let said = failure_of(
        &[&call[..], &["--gateway", &cluster.gateways()[&behind]]].concat(),
        3,
    );
    assert!(said.contains("data are missing on node 2"), "{said}");
    cluster.restart(first).unwrap();
    cluster.wait_ready(PATIENCE).await.unwrap();
    assert_eq!(add(&cluster, "a", 1).await, 102);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "a soak"]
async fn g1_g10_the_last_disk_wins_against_two_empty_ones_and_every_command_leads_to_its_recovery() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = three_nodes(dir.path()).await;
    let (emptied, last) = (&NODES[..2], NODES[2]);
    assert_eq!(add_in_each_shard(&cluster, 500).await, [500; 3]);
    // A node can be ready before it has received an entry of a shard. With one node down, the next writes need the last node.
    cluster.kill(emptied[0]).await.unwrap();
    assert_eq!(add_in_each_shard(&cluster, 1).await, [501; 3]);
    cluster.kill_all().await.unwrap();
    for &node in emptied {
        std::fs::remove_dir_all(cluster.data_dir(node)).unwrap();
        cluster.restart(node).unwrap();
    }
    wait_for_status(&cluster, emptied[1], "seen by node 2");
    cluster.restart(last).unwrap();
    for &node in emptied {
        for starts in 1..=2 {
            let ended = tokio::time::timeout(PATIENCE, cluster.exited(node)).await;
            let log = std::fs::read_to_string(cluster.log(node)).unwrap();
            assert_eq!(ended.expect(&log).unwrap().code(), Some(1), "{log}");
            let last_words = log
                .lines()
                .filter(|line| line.starts_with("clinch: ") && line.contains("as its own"));
            assert_eq!(last_words.count(), starts, "{log}");
            if starts == 1 {
                cluster.restart(node).unwrap();
            }
        }
    }

    let status = wait_for_status(&cluster, last, "because nodes 1, 2 do not answer");
    assert!(
        status.contains("shards recover") && !status.contains("--dead"),
        "{status}"
    );
    let gateway = &cluster.gateways()[&last];
    let doctor = text(&run(&["doctor", "--gateway", gateway]).stdout);
    assert!(
        doctor.contains("no majority") && doctor.contains("shards recover"),
        "{doctor}"
    );
    let commands = [
        "drain 1",
        "drain 3",
        "remove 1",
        "remove 1 --dead",
        "replace-disk 1",
        "shard split 0",
        "set replicas 1",
        "namespaces create shop",
    ];
    std::thread::scope(|threads| {
        for command in commands {
            threads.spawn(move || {
                let args: Vec<&str> = command.split(' ').chain(["--gateway", gateway]).collect();
                let output = run(&args);
                let said = text(&output.stderr);
                let code = if said.contains("Nothing was changed") {
                    3
                } else {
                    1
                };
                assert_eq!(output.status.code(), Some(code), "{command}: {said}");
                let is_named = said.contains("nodes 1, 2 do not answer node 3");
                assert!(is_named && said.contains("shards recover"), "{command}: {said}");
            });
        }
    });

    // A process that waits for its admission is no replica.
    std::fs::remove_dir_all(cluster.data_dir(emptied[1])).unwrap();
    cluster.restart(emptied[1]).unwrap();
    wait_for_status(&cluster, last, "node 2 runs without its data");
    let said = failure_of(&["replace-disk", "2", "--gateway", gateway], 3);
    assert!(said.contains("nodes 1, 2 do not answer node 3"), "{said}");

    wait_for_status(&cluster, last, "because nodes 1, 2 do not answer");

    cluster.kill(emptied[1]).await.unwrap();
    cluster.stop(last).await.unwrap();
    let config = dir.path().join("node-3/clinch.toml");
    let answers = ["--cluster", "local", "--shards", "3"];
    stdout_of(
        &[
            &["shard", "recover", "--config", config.to_str().unwrap()],
            &answers[..],
        ]
        .concat(),
    );
    cluster.restart(last).unwrap();
    cluster.wait_node_ready(last, PATIENCE).await.unwrap();
    assert_eq!(add_in_each_shard(&cluster, 1).await, [502; 3]);
}
