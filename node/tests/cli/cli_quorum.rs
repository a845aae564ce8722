//! Who counts for a majority, and `clinch shards recover-quorum` when too few are left.

use serde_json::Value;

use crate::cli_support::nodes::Nodes;
use crate::cli_support::{Running, failure_of, stdout_of, wait_until};

const KEYS: &str = "[1-24]";

/// Starts a cluster with a shard for each node, and increments each counter once.
fn start(count: u16, replicas: usize) -> (Nodes, Vec<Running>, Vec<Vec<u16>>) {
    let nodes = Nodes::new();
    (4..=count).for_each(|node| nodes.issue(node));
    let settings = format!("cluster = {{ expect-nodes = {count}, replicas = {replicas} }}");
    let running = (1..=count).map(|node| nodes.start(node, &settings)).collect();
    let voters = wait_until("the voters are recorded", || {
        let status: Value = serde_json::from_str(&nodes.get(1, "/cluster").1).ok()?;
        let shards = status["shards"].as_array()?.iter();
        let voters: Vec<Vec<u16>> = shards
            .map(|shard| serde_json::from_value(shard["voters"].clone()).unwrap())
            .collect();
        (!voters.is_empty() && voters.iter().all(|voters| voters.len() == replicas)).then_some(voters)
    });
    nodes.wait_for(1, "/ready?replicas=all", 200, "");
    assert_eq!(reaching(&nodes, 1, 1), 24);
    // Then all replicas have the writes.
    stdout_of(&["verify", "--gateway", &nodes.gateway(1)]);
    (nodes, running, voters)
}

/// Increments all counters, and returns how many have this value then.
fn reaching(nodes: &Nodes, through: u16, value: u32) -> usize {
    nodes
        .increment(through, KEYS)
        .1
        .matches(&format!("{{\"output\":{value}}}"))
        .count()
}

fn kill(running: &mut [Running], node: u16) {
    let process = &mut running[usize::from(node) - 1];
    process.signal(libc::SIGKILL);
    process.wait();
}

#[test]
fn g1_recovery_keeps_the_shards_that_other_nodes_have() {
    let (nodes, mut running, voters) = start(5, 3);
    let [one, other, left] = voters[0][..] else {
        panic!("{voters:?}")
    };
    let gateway = nodes.gateway(left);
    let recover = |more| [&["shard", "recover-quorum", "--gateway", &gateway][..], more].concat();
    assert!(stdout_of(&recover(&[])).starts_with("nothing to recover"));
    kill(&mut running, one);
    kill(&mut running, other);
    nodes.wait_for(left, "/ready?replicas=all", 503, "");
    assert!(failure_of(&recover(&["--lost", "none"]), 1).contains("nothing was changed"));

    let lost = format!("{other}, {one}");
    let done: Value = serde_json::from_str(&stdout_of(&recover(&["--json", "--lost", &lost]))).unwrap();
    let stuck = voters
        .iter()
        .filter(|voters| voters.contains(&one) && voters.contains(&other));
    assert_eq!(done["groups"].as_array().unwrap().len(), stuck.count(), "{done}");
    assert_eq!(reaching(&nodes, left, 2), 24);
    for mut returned in [one, other].map(|node| nodes.start(node, "")) {
        assert_eq!(returned.wait(), Some(4), "{}", returned.stderr());
    }
    kill(&mut running, left);
    let _again = nodes.start(left, "");
    nodes.wait_for(left, "/ready", 200, "");
    assert_eq!(reaching(&nodes, left, 3), 24);
}

#[test]
fn recovery_needs_no_control_group_and_empties_a_shard_only_on_request() {
    let (nodes, mut running, _) = start(3, 1);
    kill(&mut running, 1);
    kill(&mut running, 2);
    let gateway = nodes.gateway(3);
    let recover = [
        "shard",
        "recover-quorum",
        "--gateway",
        &gateway,
        "--lost",
        "1,2",
        "--lose-shards",
    ];
    assert!(failure_of(&recover[..6], 1).contains("--lose-shards"));
    stdout_of(&recover);
    let kept = reaching(&nodes, 3, 2);
    assert!((1..24).contains(&kept), "{kept}");
    assert_eq!(reaching(&nodes, 3, 2), 24 - kept);
    // Together they are a majority of the former control group.
    for mut returned in [1, 2].map(|node| nodes.start(node, "")) {
        assert_eq!(returned.wait(), Some(4), "{}", returned.stderr());
    }
}

#[test]
fn g1_node_that_has_missed_a_join_does_not_plan_a_recovery() {
    let (nodes, mut running, _) = start(3, 3);
    kill(&mut running, 3);
    nodes.issue(4);
    running.push(nodes.start(4, ""));
    nodes.wait_for(4, "/ready", 200, "");
    [1, 2, 4].into_iter().for_each(|node| kill(&mut running, node));
    running[2] = nodes.start(3, "");
    nodes.wait_for(3, "/cluster", 200, "");
    running[3] = nodes.start(4, "");
    nodes.wait_for(3, "/cluster/recovery", 400, "with the gateway of node 4");
}

/// The files are the same ones, as on a copy of the block device. The original could be running with node 1.
#[test]
fn g2_node_with_a_new_address_makes_no_majority_unless_it_is_trusted() {
    let (nodes, mut running, _) = start(3, 3);
    kill(&mut running, 1);
    nodes.wait_for(2, "/ready?replicas=all", 503, "node 1 does not answer");
    nodes.wait_for(2, "/ready?shards=all", 200, "");
    kill(&mut running, 3);
    let settings = "node = 3\ndata-dir = 'data-3'";
    running[2] = nodes.start(4, settings);
    nodes.wait_for(4, "/ready", 503, "can run): start node 1,");
    nodes.wait_for(2, "/ready?shards=all", 503, "node 3 does not vote");
    kill(&mut running, 3);
    running[2] = nodes.start(4, &format!("{settings}\ncluster.trust-new-address = true"));
    nodes.wait_for(4, "/ready", 200, "");
    assert_eq!(reaching(&nodes, 4, 2), 24);
}

#[test]
fn g1_trusted_address_does_not_hide_a_rollback() {
    let (nodes, mut running, _) = start(3, 3);
    kill(&mut running, 3);
    // A snapshot of the block device is not known as a copy.
    let mut snapshot = std::process::Command::new("sh");
    snapshot
        .args(["-c", "cp -a data-3 data-4 && rm data-4/place*"])
        .current_dir(nodes.dir.path());
    assert!(snapshot.status().unwrap().success());
    running[2] = nodes.start(3, "");
    nodes.wait_for(2, "/cluster", 200, "\"incarnation\":2");
    nodes.wait_for(3, "/ready?replicas=all", 200, "");
    (1..=3).for_each(|node| kill(&mut running, node));
    running[2] = nodes.start(4, "node = 3");
    nodes.wait_for(4, "/ready", 503, "trust-new-address");
    running[1] = nodes.start(2, "");
    nodes.wait_for(4, "/ready", 503, "node 2 knows of later data");
    kill(&mut running, 2);
    kill(&mut running, 3);
    running[2] = nodes.start(4, "node = 3\ncluster.trust-new-address = true");
    nodes.wait_for(4, "/ready", 503, "node 2 knows of later data");
}

#[test]
fn recovery_ends_the_wait_of_a_survivor_for_a_lost_node() {
    let (nodes, mut running, _) = start(3, 3);
    kill(&mut running, 3);
    kill(&mut running, 2);
    let data = |node| nodes.dir.path().join(format!("data-{node}"));
    assert!(
        std::process::Command::new("cp")
            .arg("-a")
            .args([data(2), data(4)])
            .status()
            .unwrap()
            .success()
    );
    running[1] = nodes.start(2, "data-dir = 'data-4'");
    nodes.wait_for(2, "/ready", 503, "start node 3,");
    stdout_of(&[
        "shard",
        "recover-quorum",
        "--gateway",
        &nodes.gateway(1),
        "--lost",
        "3",
    ]);
    wait_until("node 2 waits no more", || {
        (!nodes.get(2, "/cluster").1.contains("start node 3")).then_some(())
    });
    assert_eq!(reaching(&nodes, 2, 2), 24);
}
