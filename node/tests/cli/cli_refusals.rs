//! Nodes that must not join a cluster: each ends with an error that names the reason.

use std::path::{Path, PathBuf};

use crate::cli_support::nodes::Nodes;
use crate::cli_support::{PATIENCE, Running, failure_of, free_base, program, stdout_of, wait_until};
use clinch::cli::local::{LocalCluster, LocalOptions};
use clinch_types::NodeId;

async fn one_node(dir: PathBuf) -> LocalCluster {
    let options = LocalOptions {
        nodes: 1,
        ..LocalOptions::new(dir, program())
    };
    let cluster = LocalCluster::start(options).await.unwrap();
    cluster.wait_ready(PATIENCE).await.unwrap();
    cluster
}

/// The configuration of node 2, to join a cluster.
fn joiner(dir: &Path, data: &Path, certs: &Path, seed: &str) -> PathBuf {
    let file = dir.join("joiner.toml");
    let text = format!(
        "node = 2\ndata-dir = {data:?}\ncert-dir = {certs:?}\nlisten = \"127.0.0.1:{}\"\n[cluster]\njoin = [{seed:?}]\n",
        free_base(1)
    );
    std::fs::write(&file, text).unwrap();
    file
}

/// Starts a node with the flags of the unit. It must end with this exit code.
fn as_a_service(file: &Path, code: i32) -> String {
    let unit = include_str!("../../../deploy/packages/node.service");
    let command = unit.lines().find(|line| line.starts_with("ExecStart=")).unwrap();
    let flags: Vec<&str> = command.split_once(".toml ").unwrap().1.split(' ').collect();
    failure_of(
        &[&["start", "--config", file.to_str().unwrap()], &flags[..]].concat(),
        code,
    )
}

#[test]
fn a_node_whose_port_is_taken_is_not_refused_for_good() {
    let nodes = Nodes::new();
    let _taken = std::net::UdpSocket::bind(nodes.address(1)).unwrap();
    assert!(as_a_service(&nodes.configure(1, ""), 1).contains(&nodes.address(1)));
}

#[tokio::test]
async fn a_node_with_a_certificate_of_another_authority_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = one_node(dir.path().join("ours")).await;
    let seed = cluster.addresses()[&NodeId(1)].clone();
    let foreign = dir.path().join("foreign");
    let path = foreign.to_str().unwrap();
    stdout_of(&["cert", "init", "--dir", path, "--cluster", "local"]);
    stdout_of(&["cert", "issue", "--dir", path, "--node", "2"]);
    let file = joiner(dir.path(), &dir.path().join("data"), &foreign, &seed);
    let node = Running::start(
        &["start", "--config", file.to_str().unwrap()],
        dir.path().join("joiner.log"),
    );
    let said = wait_until("the node says that its certificate is refused", || {
        let said = node.stderr();
        said.to_lowercase().contains("certificate").then_some(said)
    });
    assert!(said.contains(&seed), "{said}");
    let status = cluster.status().await.unwrap();
    assert_eq!(status["nodes"].as_array().unwrap().len(), 1, "{status}");
}

#[tokio::test]
#[ignore = "a soak"]
async fn a_node_with_the_data_of_another_cluster_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    let other = LocalCluster::start(LocalOptions {
        nodes: 2,
        ..LocalOptions::new(dir.path().join("other"), program())
    })
    .await
    .unwrap();
    other.wait_ready(PATIENCE).await.unwrap();
    other.stop_all().await;
    let ours = one_node(dir.path().join("ours")).await;
    let certs = ours.cert_dir();
    stdout_of(&["cert", "issue", "--dir", certs.to_str().unwrap(), "--node", "2"]);
    let data = other.dir().join("node-2/data");
    let file = joiner(dir.path(), &data, &certs, &ours.addresses()[&NodeId(1)]);
    let mut node = Running::start(
        &["start", "--config", file.to_str().unwrap()],
        dir.path().join("joiner.log"),
    );
    wait_until("the node says that its data is another cluster's", || {
        node.stderr().contains("belongs to cluster").then_some(())
    });
    assert_eq!(node.wait(), Some(1), "{}", node.stderr());
    assert!(as_a_service(&file, 5).contains("belongs to cluster"));
    let status = ours.status().await.unwrap();
    assert_eq!(status["nodes"].as_array().unwrap().len(), 1, "{status}");
}

#[tokio::test]
async fn a_first_node_that_lost_its_data_does_not_stay_in_a_cluster_of_its_own() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = LocalCluster::start(LocalOptions::new(dir.path(), program()))
        .await
        .unwrap();
    cluster.wait_ready(PATIENCE).await.unwrap();
    let first = NodeId(1);
    cluster.kill(first).await.unwrap();
    std::fs::remove_dir_all(dir.path().join("node-1/data")).unwrap();
    cluster.restart(first).unwrap();
    let status = tokio::time::timeout(PATIENCE, cluster.exited(first)).await;
    let said = std::fs::read_to_string(cluster.log(first)).unwrap();
    assert_eq!(status.expect(&said).unwrap().code(), Some(1), "{said}");
    assert!(said.contains("counts node 1 as its own"), "{said}");
    let file = dir.path().join("node-1/clinch.toml");
    assert!(as_a_service(&file, 5).contains("counts node 1 as its own"));
    // The other nodes soon serve all shards without it.
    for node in [NodeId(2), NodeId(3)] {
        cluster.wait_node_ready(node, PATIENCE).await.unwrap();
    }
}
