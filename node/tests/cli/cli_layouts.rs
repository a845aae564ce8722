//! Older data are raised before anything is served, and the newest layout follows by itself.

use clinch::SystemClock;
use clinch_types::Clock as _;
use serde_json::{Value, json};

use crate::cli_released::{call, key_counts_once, unpack};
use crate::cli_support::nodes::Nodes;
use crate::cli_support::{failure_of, run, stdout_of, text, wait_until};

/// The fixture has other addresses than this test.
const MOVED: &str = "cluster.trust-new-address = true";
const DAY_MS: u64 = 24 * 3600 * 1000;

fn cluster(nodes: &Nodes) -> Value {
    serde_json::from_str(&nodes.get(1, "/cluster").1).unwrap_or_default()
}

fn layout_file(nodes: &Nodes, node: u16) -> String {
    let text = std::fs::read_to_string(nodes.dir.path().join(format!("data-{node}/layout"))).unwrap();
    text.split(' ').next().unwrap().to_owned()
}

#[test]
fn older_data_wait_for_a_dead_node_until_it_is_removed_and_then_rise_by_themselves() {
    let nodes = Nodes::new();
    unpack("three-nodes.tar.gz", nodes.dir.path());
    let running = [1, 2].map(|node| nodes.start(node, MOVED));
    let gateway = nodes.gateway(1);
    let args = |line: &'static str| Vec::from_iter(line.split(' ').chain(["--gateway", &gateway]));
    nodes.wait_for(1, "/ready", 503, "node 3 is down or runs an earlier release");
    std::thread::scope(|scope| {
        let change = scope.spawn(|| failure_of(&args("tokens create --kind admin"), 3));
        let (status, refusal) = nodes.increment(2, "c0");
        assert!(
            status == 503 && refusal.contains("clinch nodes remove 3 --dead"),
            "{status} {refusal}"
        );
        let refusal = change.join().unwrap();
        assert!(refusal.contains("nothing is served before"), "{refusal}");
    });
    assert!(text(&run(&args("status")).stdout).contains("clinch nodes remove 3 --dead"));
    assert_eq!(
        (&cluster(&nodes)["layout"], layout_file(&nodes, 2)),
        (&json!(5), "9".to_owned())
    );

    // A kill after the directories are raised, and before the cluster is.
    drop(running);
    let killed = SystemClock.wall().0;
    let running = [1, 2].map(|node| nodes.start(node, MOVED));
    nodes.wait_for(1, "/ready", 503, "node 3 is down or runs an earlier release");
    wait_until("the node is removed", || {
        run(&args("nodes remove 3 --dead")).status.success().then_some(())
    });
    nodes.wait_for(1, "/ready?shards=all", 200, "");
    key_counts_once(&gateway, None);
    wait_until("the split has ended", || {
        cluster(&nodes)["split"].is_null().then_some(())
    });
    for counter in 0..20 {
        let count = call(&gateway, &["counter", &format!("c{counter}"), "getCount"]);
        assert_eq!(count, (102 + 2 * counter).to_string());
    }
    stdout_of(&args("set layout 6"));
    assert_eq!(cluster(&nodes)["layout"], 9);
    for command in ["status", "doctor"] {
        let said = text(&run(&args(command)).stdout);
        assert!(
            said.contains("gets layout 10 by itself at 20") && said.contains("a downgrade works"),
            "{said}"
        );
    }
    assert!(failure_of(&args("set layout 11"), 1).contains("choose 10"));
    assert!(
        failure_of(&args("tokens issue --actor counter c0 --read-only"), 1).contains("clinch set layout 10")
    );

    // The time counts from the first start, not from the last one.
    let due = cluster(&nodes)["nextLayout"]["at"].as_u64().unwrap();
    assert!((killed..=killed + DAY_MS).contains(&due), "{killed} {due}");

    // A kill after one directory has the mark of the next layout.
    drop(running);
    let file = nodes.dir.path().join("data-2/layout");
    let marked = std::fs::read_to_string(&file).unwrap().replacen('9', "10", 1);
    std::fs::write(file, marked).unwrap();
    let _running = [1, 2].map(|node| nodes.start(node, "cluster.raise-layout-after-s = 1"));
    wait_until("the layout rises", || {
        (cluster(&nodes)["layout"] == 10).then_some(())
    });
    assert_eq!([1, 2].map(|node| layout_file(&nodes, node)), ["10", "10"]);
    assert!(cluster(&nodes)["nextLayout"].is_null());
    nodes.wait_for(1, "/ready?shards=all", 200, "");
    key_counts_once(&gateway, None);
}
