//! The engines of the state store in real processes: the setting, a rolling migration, and disk space.

use std::path::Path;

use clinch_storage::Engine;
use serde_json::{Value, json};

use crate::cli_support::nodes::{MAKE, Nodes, curl};
use crate::cli_support::{Running, failure_of, run, stdout_of, text, wait_until};

const REDB: &str = "storage.engine = 'redb'";

fn start(nodes: &Nodes, node: u16, settings: &str) -> Running {
    let file = nodes.configure(node, settings);
    let args = ["start", "--example-actors", "--config", file.to_str().unwrap()];
    Running::start(&args, nodes.dir.path().join(format!("{node}.log")))
}

fn default_engine(nodes: &Nodes) -> &'static str {
    Engine::check_sled(nodes.dir.path()).map_or("redb", |()| "sled")
}

#[test]
fn nodes_change_to_redb_one_after_the_other_and_say_which_engine_they_have() {
    let nodes = Nodes::new();
    let three = "cluster.expect-nodes = 3\nstorage.checkpoint-ms = 50";
    let mut running: Vec<Running> = (1..=3).map(|node| start(&nodes, node, three)).collect();
    let status = |node| stdout_of(&["status", "--gateway", &nodes.gateway(node)]);
    (1..=3).for_each(|node| nodes.wait_for(node, "/ready", 200, ""));
    for node in 1..=3 {
        let before = format!("(storage engine: {})", default_engine(&nodes));
        assert!(status(node).contains(&before), "{}", status(node));
        for key in 0..10 {
            let counted = nodes.increment(node, &format!("c{key}"));
            assert_eq!(counted, (200, json!({ "output": node }).to_string()));
        }
        let process = &mut running[usize::from(node) - 1];
        process.signal(libc::SIGTERM);
        assert_eq!(process.wait(), Some(0));
        *process = start(&nodes, node, &format!("{three}\n{REDB}"));
        nodes.wait_for(node, "/ready", 200, "");
        assert!(status(node).contains("(storage engine: redb)"));
    }
    drop(running);
    // Without the setting, the nodes keep redb.
    let _running: Vec<Running> = (1..=3).map(|node| start(&nodes, node, three)).collect();
    nodes.wait_for(1, "/ready", 200, "");
    assert_eq!(
        nodes.increment(1, "c9"),
        (200, json!({ "output": 4 }).to_string())
    );
    let file = nodes.dir.path().join("1.toml");
    let report = run(&["doctor", "--json", "--config", file.to_str().unwrap()]);
    let report = text(&report.stdout);
    assert_eq!(report.matches(r#"{"engine":"redb"}"#).count(), 2, "{report}");
}

#[test]
fn an_unknown_engine_is_refused_with_the_known_ones() {
    let nodes = Nodes::new();
    let file = nodes.configure(1, "storage.engine = 'rocks'");
    let said = failure_of(&["config", "check", file.to_str().unwrap()], 2);
    for part in ["storage.engine", "rocks", "auto", "sled", "redb"] {
        assert!(said.contains(part), "{said}");
    }
}

#[test]
fn disk_space_comes_back_after_actors_are_destroyed() {
    gives_space_back("");
}

#[test]
fn disk_space_comes_back_with_redb() {
    gives_space_back(REDB);
}

fn gives_space_back(engine: &str) {
    let nodes = Nodes::new();
    let _node = start(
        &nodes,
        1,
        &format!("cluster.replicas = 1\nstorage.checkpoint-ms = 200\n{engine}"),
    );
    nodes.wait_for(1, "/ready", 200, "");
    let (gateway, data) = (nodes.gateway(1), nodes.dir.path().join("data-1"));
    let value = "x".repeat(60_000);
    for entry in 0..20 {
        // curl sends a request for each key of the range.
        let url = format!("{gateway}/gateway/kvStore/action/put?{MAKE}=a[1-20]");
        let (status, _) = curl(&[
            &url,
            "-d",
            &json!({ "args": [entry.to_string(), value] }).to_string(),
        ]);
        assert_eq!(status, 200);
    }
    assert_eq!(nodes.increment(1, "stays").0, 200);
    let stored = || bytes(&data.join("state")) + bytes(&data.join("state.redb"));
    wait_until("the entries are in the state store", || {
        (stored() > 20 << 20).then_some(())
    });
    let (_, listed) = nodes.get(1, "/actors?name=kvStore&limit=100");
    let listed: Value = serde_json::from_str(&listed).unwrap();
    let ids = listed["actors"].as_array().unwrap().iter();
    let ids = Vec::from_iter(ids.map(|actor| actor["actor_id"].as_str().unwrap()));
    // All at once: a copy that begins before the last few are destroyed keeps their space.
    let url = format!("{gateway}/actors/{{{}}}", ids.join(","));
    let (last, earlier) = curl(&["--parallel", "--parallel-immediate", "-X", "DELETE", &url]);
    assert_eq!((last, earlier.matches("\n200").count() + 1), (200, ids.len()));
    wait_until("the state store is small again", || {
        (1..10 << 20).contains(&stored()).then_some(())
    });
    assert_eq!(
        nodes.increment(1, "stays"),
        (200, json!({ "output": 2 }).to_string())
    );
}

/// The size of a file or of a folder. 0 if it does not exist.
fn bytes(path: &Path) -> u64 {
    match std::fs::read_dir(path) {
        Ok(entries) => entries.flatten().map(|entry| bytes(&entry.path())).sum(),
        Err(_) => std::fs::metadata(path).map_or(0, |found| found.len()),
    }
}
