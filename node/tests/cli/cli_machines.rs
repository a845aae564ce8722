//! The life of a cluster as `docs/guide/machines.md` describes it, with the configuration from that page and a process for each
//! machine: three nodes, a fourth one, a drain, a removal, a machine that is lost for good, and its successor. And machines that have lost their disk.

use serde_json::Value;

use crate::cli_support::machines::Machines;
use crate::cli_support::{Running, failure_of, signal, stdout_of, wait_until};

const ACTORS: usize = 12;

/// Increments each counter, and checks that no increment is missing.
fn increment(machines: &Machines<'_>, through: u16, expected: usize) {
    let gateway = machines.gateway(through);
    for actor in 0..ACTORS {
        let key = format!("machine-{actor}");
        let args = [
            "actors",
            "call",
            "counter",
            &key,
            "increment",
            "[1]",
            "--gateway",
            &gateway,
        ];
        assert_eq!(stdout_of(&args).trim(), expected.to_string(), "{key}");
    }
}

#[test]
fn the_commands_of_the_guide_grow_drain_and_repair_a_cluster() {
    let dir = tempfile::tempdir().unwrap();
    let machines = Machines::prepare(dir.path());
    let mut first = machines.start(1);
    let mut second = machines.start(2);
    let _third = machines.start(3);
    machines.wait_for_copies(1, &[1, 2, 3]);
    increment(&machines, 1, 1);

    let gateway = machines.gateway(2);
    let refused = failure_of(&["drain", "1", "--gateway", &gateway], 1);
    assert!(refused.contains("Start another node first"), "{refused}");
    let _fourth = machines.start(4);
    wait_until("node 4 has joined", || {
        let nodes = machines.cluster(2)?["nodes"].as_array()?.len();
        (nodes == 4).then_some(())
    });
    let drained = stdout_of(&["drain", "1", "--gateway", &gateway]);
    assert!(drained.contains("node 1 has no replicas left"), "{drained}");
    increment(&machines, 1, 2);
    stdout_of(&["remove", "1", "--gateway", &gateway]);
    first.wait();
    assert!(
        first.stderr().contains("node 1 was removed from the cluster"),
        "{}",
        first.stderr()
    );
    machines.wait_for_copies(2, &[2, 3, 4]);
    increment(&machines, 2, 3);

    signal(second.pid(), libc::SIGKILL);
    second.wait();
    let _fifth = machines.start(5);
    let gateway = machines.gateway(4);
    wait_until("node 2 is down", || {
        let cluster = machines.cluster(4)?;
        let is_down = |node: &Value| node["id"] == 2 && node["state"] == "down";
        cluster["nodes"].as_array()?.iter().any(is_down).then_some(())
    });
    stdout_of(&["remove", "2", "--dead", "--gateway", &gateway]);
    machines.wait_for_copies(4, &[3, 4, 5]);
    increment(&machines, 5, 4);
}

#[test]
#[ignore = "a soak"]
fn with_one_replica_three_nodes_shrink_to_one_and_grow_again() {
    let dir = tempfile::tempdir().unwrap();
    let machines = Machines::prepare(dir.path());
    let mut nodes = [1, 2, 3].map(|node| machines.start(node));
    machines.wait_for_copies(3, &[1, 2, 3]);
    increment(&machines, 3, 1);
    let gateway = machines.gateway(3);
    let at = |arguments: &[&str]| stdout_of(&[arguments, &["--gateway", &gateway]].concat());
    assert!(failure_of(&["set", "replicas", "8"], 2).contains("1..=7"));
    assert!(at(&["set", "replicas", "5"]).contains("start further nodes"));
    assert_eq!(at(&["set", "replicas", "1"]).trim(), "each shard has 1 replica");
    assert!(at(&["status"]).contains("the cluster tolerates no loss"));
    increment(&machines, 3, 2);
    for node in ["1", "2"] {
        at(&["drain", node, "--no-wait"]);
    }
    for (node, process) in ["1", "2"].into_iter().zip(&mut nodes) {
        at(&["drain", node]);
        at(&["remove", node]);
        process.wait();
    }
    increment(&machines, 3, 3);

    at(&["set", "replicas", "3"]);
    let _new = [4, 5].map(|node| machines.start(node));
    machines.wait_for_copies(3, &[3, 4, 5]);
    signal(nodes[2].pid(), libc::SIGKILL);
    increment(&machines, 4, 4);
}

#[test]
#[ignore = "a soak"]
fn a_cluster_is_recovered_from_the_only_disk_that_is_left() {
    let dir = tempfile::tempdir().unwrap();
    let machines = Machines::prepare(dir.path());
    let nodes = [1, 2, 3].map(|node| machines.start(node));
    machines.wait_for_copies(1, &[1, 2, 3]);
    increment(&machines, 1, 1);
    let [first, second, third] = nodes;
    let kill = |mut node: Running| {
        signal(node.pid(), libc::SIGKILL);
        node.wait();
    };
    kill(third);
    // From here on, nodes 1 and 2 have everything that is acknowledged.
    increment(&machines, 1, 2);
    let config = dir.path().join("1.toml");
    let recover = ["shard", "recover", "--config", config.to_str().unwrap()];
    let refused = failure_of(&recover, 1);
    assert!(refused.contains("in use"), "{refused}");
    // The cluster began with two shards, and has a third one when three nodes have been there for long enough.
    let answers = |name, shards| [&recover[..], &["--cluster", name, "--shards", shards]].concat();
    kill(first);
    let refused = failure_of(&answers("shop", "3"), 1);
    assert!(refused.contains("node 2 answers"), "{refused}");
    kill(second);
    for lost in [2, 3] {
        std::fs::remove_dir_all(dir.path().join(format!("data-{lost}"))).unwrap();
    }
    let shown = stdout_of(&[&recover[..], &["--look"]].concat());
    let shards = (shown.lines().count() - 1).to_string();
    let refused = failure_of(&answers("shoe", &shards), 1);
    assert!(refused.contains("nothing was changed"), "{refused}");
    let done = stdout_of(&answers("shop", &shards));
    assert!(done.contains("node 1 is the whole cluster now"), "{done}");

    let _first = machines.start(1);
    machines.wait_for_copies(1, &[1]);
    increment(&machines, 1, 3);
    let _others = [4, 5].map(|node| machines.start(node));
    machines.wait_for_copies(1, &[1, 4, 5]);
    increment(&machines, 4, 4);
}

#[test]
fn machine_with_an_empty_disk_names_the_remedy_and_gets_its_data_again() {
    let dir = tempfile::tempdir().unwrap();
    let machines = Machines::prepare(dir.path());
    let _first = machines.start(1);
    let mut second = machines.start(2);
    let _third = machines.start(3);
    machines.wait_for_copies(1, &[1, 2, 3]);
    increment(&machines, 1, 1);
    signal(second.pid(), libc::SIGKILL);
    second.wait();
    std::fs::remove_dir_all(dir.path().join("data-2")).unwrap();
    let second = machines.start(2);
    wait_until("the node says what to do", || {
        let log = second.stderr();
        log.contains("If it is lost, run `clinch replace-disk 2`")
            .then_some(())
    });
    let wait_for = |state: &str| {
        wait_until(&format!("node 2 is {state}"), || {
            let cluster = machines.cluster(1)?;
            let is_there = |node: &Value| node["id"] == 2 && node["state"] == state;
            cluster["nodes"].as_array()?.iter().any(is_there).then_some(())
        });
    };
    wait_for("down");
    let gateway = machines.gateway(3);
    let done = stdout_of(&["replace-disk", "2", "--json", "--gateway", &gateway]);
    assert_eq!(done.trim(), r#"{"node":2,"state":"disk-given-up"}"#);
    wait_for("up");
    increment(&machines, 2, 2);
}
