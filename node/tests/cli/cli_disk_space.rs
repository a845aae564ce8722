//! A full disk has a way out, and a namespace can have a limit.

use std::path::PathBuf;
use std::process::Command;

use serde_json::json;

use crate::cli_support::nodes::{MAKE, Nodes, curl};
use crate::cli_support::{Running, failure_of, program, stdout_of, wait_until};

/// Calls an actor of the namespace `greedy`.
fn call(nodes: &Nodes, key: usize, action: &str) -> (u16, String) {
    let args = if action == "put" {
        json!(["k", "x".repeat(60_000)])
    } else {
        json!(["k"])
    };
    let url = format!(
        "{}/gateway/kvStore/action/{action}?{}={key}",
        nodes.gateway(1),
        MAKE.replacen("default", "greedy", 1)
    );
    curl(&[&url, "-d", &json!({ "args": args }).to_string()])
}

/// Creates actors from this number on, until one is refused. Returns its number and the error.
fn fill(nodes: &Nodes, from: usize) -> (usize, String) {
    let answers = (from..2000).map(|key| (key, call(nodes, key, "put")));
    let (key, (status, error)) = answers
        .into_iter()
        .find(|(_, (status, _))| *status != 200)
        .expect("a call is refused");
    assert_eq!(status, 507, "{error}");
    (key, error)
}

fn command(nodes: &Nodes, line: &str) -> String {
    stdout_of(&Vec::from_iter(
        format!("{line} --gateway {}", nodes.gateway(1)).split(' '),
    ))
}

fn takes_data_again(nodes: &Nodes, key: usize) {
    wait_until("data can be added", || {
        (call(nodes, key, "put").0 == 200).then_some(())
    });
}

/// Starts a node on a file system of 48 MiB. Returns its data directory, too.
fn start_on_a_small_disk(nodes: &Nodes, engine: &str) -> (Running, PathBuf) {
    start_on_a_disk(nodes, engine, 48, "true")
}

/// The same with any size in MiB, after a shell command in which `$0` is the disk.
fn start_on_a_disk(nodes: &Nodes, engine: &str, size: u32, prepare: &str) -> (Running, PathBuf) {
    let file = nodes.configure(
        1,
        &format!("cluster.replicas = 1\nstorage = {{ engine = '{engine}', checkpoint-ms = 200 }}"),
    );
    let (data, mut start) = (nodes.dir.path().join("data-1"), Command::new("unshare"));
    let script = format!(
        r#"mkdir "$0" && mount -t tmpfs -o size={size}m tmpfs "$0" && {prepare} && exec "$1" start --config "$2""#
    );
    start
        .args(["-rm", "sh", "-c", &script])
        .args([&data, program(), &file]);
    let node = Running::start_command(start, nodes.dir.path().join("1.log"));
    nodes.wait_for(1, "/ready", 200, "");
    command(nodes, "namespaces create greedy");
    let data = format!("/proc/{}/root{}", node.pid(), data.display()).into();
    (node, data)
}

#[test]
#[ignore = "a soak: needs permission to mount a tmpfs"]
fn full_disk_refuses_new_data_and_recovers_after_a_deletion() {
    for engine in ["sled", "redb"] {
        let nodes = Nodes::new();
        let (_node, _) = start_on_a_small_disk(&nodes, engine);
        let mut stored = 0;
        wait_until("the reserve is reached", || {
            stored = fill(&nodes, stored).0;
            command(&nodes, "status")
                .contains("the disk of node 1 is full")
                .then_some(())
        });
        let error = fill(&nodes, stored).1;
        assert!(
            stored > 50 && error.contains("storage.reserve-mib"),
            "{stored}: {error}"
        );
        assert_eq!(
            [
                call(&nodes, 0, "get").0,
                call(&nodes, 1, "del").0,
                nodes.get(1, "/ready").0
            ],
            [200; 3]
        );
        command(
            &nodes,
            &format!("backup --to {}/backup", nodes.dir.path().display()),
        );
        command(&nodes, "namespaces rm greedy --yes");
        command(&nodes, "namespaces create greedy");
        (0..20).for_each(|key| takes_data_again(&nodes, key));
    }
}

#[test]
#[ignore = "a soak: needs permission to mount a tmpfs"]
fn full_disk_with_small_values_can_be_emptied_and_filled_again_and_again() {
    let nodes = Nodes::new();
    let (_node, _) = start_on_a_small_disk(&nodes, "sled");
    let entries = Vec::from_iter((0..100).map(|key| json!([key.to_string(), "x".repeat(400)])));
    // Fills eight actors in one of four namespaces.
    let put = |part: usize| {
        let query = MAKE.replacen("default", &format!("n{}", part % 4), 1);
        let url = format!(
            "{}/gateway/kvStore/action/putBatch?{query}={part}-[1-8]",
            nodes.gateway(1)
        );
        let answers = curl(&[&url, "-d", &json!({ "args": [entries] }).to_string()]).1;
        (answers.matches("output").count() == 8).then_some(())
    };
    (0..4).for_each(|n| drop(command(&nodes, &format!("namespaces create n{n}"))));
    let mut parts = 0;
    wait_until("the reserve is reached", || {
        parts = (parts..1000).find(|part| put(*part).is_none())?;
        std::thread::sleep(std::time::Duration::from_secs(1));
        put(parts).is_none().then_some(())
    });
    assert!(parts > 10, "{parts}");
    // Too much stays for a compaction.
    for _ in 0..2 {
        for n in 1..4 {
            command(&nodes, &format!("namespaces rm n{n} --yes"));
            command(&nodes, &format!("namespaces create n{n}"));
        }
        for part in (0..parts * 3 / 4).filter(|part| part % 4 > 0) {
            wait_until("the space is used again", || put(part));
        }
    }
}

#[test]
#[ignore = "needs permission to mount a tmpfs"]
fn full_disk_of_another_program_leaves_the_node_up_or_ends_it() {
    let nodes = Nodes::new();
    let (mut node, data) = start_on_a_small_disk(&nodes, "sled");
    (0..20).for_each(|key| takes_data_again(&nodes, key));
    assert!(data.join("reserve").exists());
    let free = clinch_storage::Volume::of(&data).unwrap().free;
    std::fs::write(data.join("other"), vec![1; free as usize - (4 << 20)]).unwrap();
    nodes.wait_for(1, "/metrics", 200, "clinch_node_problem{kind=\"disk_full\"} 1");
    assert_eq!([call(&nodes, 20, "put").0, call(&nodes, 0, "get").0], [507, 200]);
    wait_until("the reserve is released", || {
        (!data.join("reserve").exists()).then_some(())
    });
    std::fs::remove_file(data.join("other")).unwrap();
    takes_data_again(&nodes, 20);

    let mut other = std::fs::File::create(data.join("other")).unwrap();
    wait_until("a write fails", || {
        let _until_it_is_full = std::io::copy(&mut std::io::repeat(1), &mut other);
        call(&nodes, 0, "put");
        node.stderr().contains("No space").then_some(())
    });
    assert_eq!(node.wait(), Some(1));
}

#[test]
fn namespace_limit_stops_one_tenant_and_outlasts_a_restart() {
    let nodes = Nodes::new();
    let start = || {
        let running = [1, 2, 3].map(|node| nodes.start(node, "cluster = { expect-nodes = 3, shards = 3 }"));
        (1..=3).for_each(|node| nodes.wait_for(node, "/ready", 200, ""));
        running
    };
    let running = start();
    let said = failure_of(
        &[
            "namespaces",
            "limit",
            "greedy",
            "--mib",
            "1",
            "--gateway",
            &nodes.gateway(1),
        ],
        1,
    );
    assert!(said.contains("no namespace"), "{said}");
    command(&nodes, "namespaces create greedy");
    command(&nodes, "namespaces limit greedy --mib 1");
    let (stored, error) = fill(&nodes, 0);
    assert!(
        (17..70).contains(&stored) && error.contains("clinch namespaces limit"),
        "{stored}: {error}"
    );
    drop(running);
    let _running = start();
    for node in 1..=3 {
        wait_until("the namespace is counted", || {
            let limit: serde_json::Value =
                serde_json::from_str(&nodes.get(node, "/cluster/limits/greedy").1).ok()?;
            (limit["usedBytes"].as_u64()? / 60_000 == stored as u64).then_some(())
        });
    }
    assert_eq!(
        [
            call(&nodes, stored, "put").0,
            call(&nodes, 0, "get").0,
            nodes.increment(1, "a").0
        ],
        [507, 200, 200]
    );
    (0..stored).for_each(|key| assert_eq!(call(&nodes, key, "del").0, 200));
    takes_data_again(&nodes, 0);
    let (stored, _) = fill(&nodes, 1);
    assert_eq!(
        command(&nodes, "namespaces limit greedy --none").trim(),
        "greedy has no limit"
    );
    takes_data_again(&nodes, stored);
}

#[test]
#[ignore = "needs permission to mount a tmpfs"]
fn disk_with_little_room_at_the_start_takes_data() {
    let nodes = Nodes::new();
    let _node = start_on_a_disk(&nodes, "sled", 512, r#"head -c 400M /dev/zero > "$0/taken""#);
    assert_eq!(call(&nodes, 0, "put").0, 200);
}

#[cfg(feature = "sql")]
#[test]
#[ignore = "needs permission to mount a tmpfs"]
fn temporary_sql_file_moves_to_tmpdir_from_a_small_disk() {
    let nodes = Nodes::new();
    let _node = start_on_a_small_disk(&nodes, "sled");
    let sort = "WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n LIMIT 7777) \
                SELECT count(DISTINCT (i % 7000) || hex(zeroblob(4000))) FROM n";
    let said = stdout_of(&[
        "actors",
        "sql",
        "--gateway",
        &nodes.gateway(1),
        "tenant",
        "a",
        "--write",
        sort,
    ]);
    assert!(said.lines().any(|line| line.trim() == "7000"), "{said}");
}

#[test]
#[ignore = "needs permission to mount a tmpfs"]
fn automatic_backup_stops_before_it_takes_the_reserve() {
    let nodes = Nodes::new();
    let (_node, data) = start_on_a_small_disk(&nodes, "redb");
    // Less than two reserves of 12 MiB are left.
    std::fs::write(data.join("other"), vec![1; 24 << 20]).unwrap();
    let target = format!("{}/data-1/backups", nodes.dir.path().display());
    let said = failure_of(&["set", "backup", &target, "--gateway", &nodes.gateway(1)], 1);
    assert!(said.contains("where the node needs 24 MiB"), "{said}");
    takes_data_again(&nodes, 0);
}

#[cfg(feature = "sql")]
#[test]
#[ignore = "needs permission to mount a tmpfs"]
fn temporary_sql_file_does_not_fill_the_disk_through_an_overlay() {
    let nodes = Nodes::new();
    let overlay = r#"cd "$0" && mkdir l u w tmp && mount -t overlay -o lowerdir=l,upperdir=u,workdir=w overlay tmp && export TMPDIR="$0/tmp""#;
    let _node = start_on_a_disk(&nodes, "sled", 48, overlay);
    let sort = "WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n LIMIT 7777) \
                SELECT count(DISTINCT i || hex(zeroblob(4000))) FROM n";
    let gateway = nodes.gateway(1);
    let said = failure_of(
        &[
            "actors",
            "sql",
            "--gateway",
            &gateway,
            "tenant",
            "a",
            "--write",
            sort,
        ],
        1,
    );
    assert!(said.contains("must leave"), "{said}");
}
