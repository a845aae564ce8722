//! Damage in the files of one node changes no answer, and is repaired without an operator. `CLINCH_DAMAGES=500` is the full size, and
//! `CLINCH_DAMAGE_SEED` draws other places.

use std::ops::Bound;
use std::path::{Path, PathBuf};

use clinch_storage::{FileDisk, FileStore, StateStore as _};
use clinch_test_support::DiskImage;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use serde_json::{Value, json};

use crate::cli_support::nodes::{MAKE, Nodes, curl};
use crate::cli_support::{Running, run, text, wait_until};

const ACTORS: usize = 12;
/// Each round changes one of so many parts of the entries, so that most live data are older than the log.
const PARTS: usize = 4;
const ENTRIES: usize = 25;

struct Cluster {
    running: Vec<Running>,
    nodes: Nodes,
    settings: String,
    /// The acknowledged value of each part.
    values: [Option<String>; PARTS],
}

fn keys(part: usize) -> impl Iterator<Item = String> {
    (0..ENTRIES).map(move |entry| format!("{entry}-{part}"))
}

impl Cluster {
    fn start(engine: &str) -> Self {
        let nodes = Nodes::new();
        let settings = format!(
            "cluster = {{ expect-nodes = 3, shards = 3 }}\nraft = {{ heartbeat-ms = 80, election-min-ms = 200, election-max-ms = 400 }}\n\
             storage = {{ engine = '{engine}', checkpoint-ms = 100, retain-mib = 1, log-mib = 64, cache-mib = 1 }}"
        );
        let running = (1..=3).map(|node| nodes.start(node, &settings)).collect();
        let mut cluster = Self {
            running,
            nodes,
            settings,
            values: Default::default(),
        };
        cluster.wait_for_owners();
        (0..PARTS).for_each(|round| drop(cluster.write(round)));
        cluster
    }

    fn data(&self, node: u16) -> PathBuf {
        self.nodes.dir.path().join(format!("data-{node}"))
    }

    fn call_all(&self, action: &str, argument: &Value) -> String {
        let url = format!(
            "{}/gateway/kvStore/action/{action}?{MAKE}=[1-{ACTORS}]",
            self.nodes.gateway(2)
        );
        curl(&[&url, "-d", &json!({ "args": [argument] }).to_string()]).1
    }

    /// Returns a text that the new values have.
    fn write(&mut self, round: usize) -> String {
        let (part, live) = (round % PARTS, format!("live-{round}-"));
        // One part has large values.
        let value = format!("{live:x<0$}", if part == 0 { 2000 } else { 400 });
        let answers = self.call_all("putBatch", &keys(part).map(|key| json!([key, value])).collect());
        assert_eq!(answers.matches("output").count(), ACTORS, "{answers}");
        self.values[part] = Some(value);
        live
    }

    fn kill(&mut self, node: u16) {
        let process = &mut self.running[usize::from(node) - 1];
        process.signal(libc::SIGKILL);
        process.wait();
    }

    fn restart(&mut self, node: u16, more: &str) {
        self.running[usize::from(node) - 1] = self.nodes.start(
            node,
            &self.settings.replace("engine =", &format!("{more} engine =")),
        );
        self.wait_for_owners();
    }

    /// Waits until each node has all its data, and answers for one shard. A node that finds damage later is started again.
    fn wait_for_owners(&mut self) {
        for node in 1..=3 {
            let mut exits = 0;
            wait_until("each node owns a shard", || {
                let process = &mut self.running[usize::from(node) - 1];
                if !crate::cli_support::lives(process.pid()) {
                    exits += 1;
                    assert!(
                        exits < 3,
                        "node {node} exits again and again: {}",
                        process.stderr()
                    );
                    println!("node {node} has exited: {:?}", process.stderr().lines().last());
                    *process = self.nodes.start(node, &self.settings);
                }
                let status: Value = serde_json::from_str(&self.nodes.get(node, "/cluster").1).ok()?;
                let me = &status["nodes"][usize::from(node) - 1];
                let has_voters = status["shards"]
                    .as_array()?
                    .iter()
                    .all(|shard| shard["voters"][2] == 3);
                let is_whole =
                    has_voters && me["state"] == "up" && status["problem"].is_null() && me["owned"] != 0;
                (is_whole && self.nodes.get(node, "/ready?shards=all").0 == 200).then_some(())
            });
        }
    }

    /// The exit status and the output of `clinch verify`, as soon as it can check all replicas.
    fn verify(&mut self) -> (Option<i32>, String) {
        wait_until("all replicas are checked", || {
            let output = run(&["verify", "--gateway", &self.nodes.gateway(1)]);
            let said = text(&output.stdout);
            let is_complete = said.contains("[4/4]") && !said.contains("incomplete");
            if !is_complete {
                self.wait_for_owners();
            }
            is_complete.then_some((output.status.code(), said))
        })
    }

    fn check(&mut self) {
        for (part, value) in self.values.iter().enumerate() {
            let answers = self.call_all("getBatch", &keys(part).collect());
            assert_eq!(
                answers.matches(&json!(value).to_string()).count(),
                ACTORS * ENTRIES,
                "part {part}: {answers:.300}"
            );
        }
        let (status, said) = self.verify();
        assert_eq!(
            (status, said.matches("3 replicas").count()),
            (Some(0), 4),
            "{said}"
        );
    }

    /// Deletes what a node has set aside. Returns whether there was anything.
    fn delete_damaged(&self, node: u16) -> bool {
        let paths = std::fs::read_dir(self.data(node))
            .unwrap()
            .map(|entry| entry.unwrap().path());
        let aside: Vec<_> = paths
            .filter(|path| path.to_string_lossy().contains(".damaged-"))
            .collect();
        for path in &aside {
            std::fs::remove_dir_all(path)
                .or_else(|_| std::fs::remove_file(path))
                .unwrap();
        }
        !aside.is_empty()
    }
}

fn survives_damage(engine: &str) {
    let number = |variable, default| std::env::var(variable).map_or(default, |text| text.parse().unwrap());
    let (mut cluster, mut rng) = (
        Cluster::start(engine),
        StdRng::seed_from_u64(number("CLINCH_DAMAGE_SEED", 1) as u64),
    );
    let (damages, mut repairs) = (number("CLINCH_DAMAGES", 3), 0);
    for round in 0..damages {
        let (node, of_log) = ((round % 3 + 1) as u16, round % 10 == 0);
        let data = cluster.data(node);
        let (earlier, live) = (DiskImage::read(&data, of_log), cluster.write(PARTS + round));
        wait_until("the values are stored", || {
            (DiskImage::read(&data, of_log).count(&live) >= ACTORS * ENTRIES).then_some(())
        });
        cluster.kill(node);
        let aim = format!(
            "live-{}-",
            PARTS + round - if of_log { 0 } else { rng.random_range(0..PARTS) }
        );
        let what = DiskImage::read(&data, of_log)
            .damage(&earlier, &aim, |below| rng.random_range(0..below))
            .unwrap();
        println!("{engine}, round {round}: node {node} has {what}");
        cluster.restart(node, "");
        cluster.check();
        repairs += usize::from(cluster.delete_damaged(node));
    }
    println!("{engine}: {damages} damages, {repairs} set aside");
}

#[test]
fn g1_damage_is_repaired_with_the_default_engine() {
    survives_damage("auto");
}

#[test]
fn g1_damage_is_repaired_with_redb() {
    survives_damage("redb");
}

/// Deletes the entry `7-1` of an actor from the store of a stopped node.
fn lose_record_in(data: &Path) {
    let disk = FileDisk::open(data).unwrap();
    let store = FileStore::open(&disk, 1 << 20).unwrap();
    let all = store
        .scan(Bound::Unbounded, Bound::Unbounded, usize::MAX, false)
        .unwrap();
    let (key, _) = all
        .into_iter()
        .find(|(key, _)| key.get(5) == Some(&b'V') && key.ends_with(b"7-1"))
        .unwrap();
    store.apply(vec![(key, None)]).unwrap();
    store.flush().unwrap();
}

#[test]
fn g1_missing_record_is_found_by_the_digest_and_without_one_by_verify() {
    let mut cluster = Cluster::start("auto");
    let data = cluster.data(3);
    let lose_record = |cluster: &mut Cluster, round| {
        // The second write shows that the checkpoint of the first is complete.
        for round in [round, round + PARTS] {
            let live = cluster.write(round);
            wait_until("the values are stored", || {
                (DiskImage::read(&data, false).count(&live) >= ACTORS * ENTRIES).then_some(())
            });
        }
        cluster.kill(3);
        lose_record_in(&data);
    };
    lose_record(&mut cluster, 6);
    cluster.restart(3, "");
    assert!(cluster.delete_damaged(3));
    cluster.check();

    // A start without verification drops the digests, so that the store is like one of an earlier release.
    cluster.kill(3);
    cluster.restart(3, "verify = false,");
    lose_record(&mut cluster, 14);
    cluster.restart(3, "");
    let (status, said) = cluster.verify();
    assert_eq!(
        (status, said.matches("DIFFERENT").count()),
        (Some(1), 1),
        "{said}"
    );
    cluster.kill(3);
    std::fs::remove_dir_all(data.join("state"))
        .or_else(|_| std::fs::remove_file(data.join("state.redb")))
        .unwrap();
    cluster.restart(3, "");
    cluster.check();
}

#[test]
#[ignore = "a soak: writes 200 MB"]
fn g1_damage_after_an_orderly_stop_is_repaired_within_the_same_start() {
    let mut cluster = Cluster::start("auto");
    // A store of 64 MiB is verified later.
    let (value, data) = ("x".repeat(60_000), cluster.data(3));
    for round in 0..95 {
        let answers = cluster.call_all("putBatch", &json!([[format!("large-{round}"), value]]));
        assert_eq!(answers.matches("output").count(), ACTORS, "{answers}");
    }
    let live = cluster.write(PARTS + 2);
    wait_until("the values are stored", || {
        (DiskImage::read(&data, false).count(&live) >= ACTORS * ENTRIES).then_some(())
    });
    for is_damaged in [false, true] {
        cluster.running[2].signal(libc::SIGINT);
        assert_eq!(cluster.running[2].wait(), Some(0));
        if is_damaged {
            lose_record_in(&data);
        }
        cluster.running[2] = cluster.nodes.start(3, &cluster.settings);
        cluster.nodes.wait_for(3, "/ready?replicas=all", 200, "");
        let log = cluster.running[2].stderr();
        assert_eq!(log.contains("starts again, to repair"), is_damaged, "{log}");
        assert_eq!(cluster.delete_damaged(3), is_damaged);
    }
    cluster.check();
}

#[test]
fn g2_a_clone_does_not_start_beside_its_original_and_ends_one_that_was_paused() {
    let mut cluster = Cluster::start("redb");
    let copy = |cluster: &Cluster| {
        let mut cp = std::process::Command::new("cp");
        assert!(
            cp.arg("-a")
                .args([cluster.data(3), cluster.data(4)])
                .status()
                .unwrap()
                .success()
        );
    };
    cluster.kill(3);
    copy(&cluster);
    cluster.restart(3, "");
    let settings = format!("node = 3\n{}", cluster.settings);
    let ends_with = |process: &mut Running, text: String| {
        assert_eq!(process.wait(), Some(1), "{}", process.stderr());
        assert!(process.stderr().contains(&text), "{}", process.stderr());
    };
    ends_with(
        &mut cluster.nodes.start(4, &settings),
        format!("already runs at {}", cluster.nodes.address(3)),
    );

    cluster.running[2].signal(libc::SIGSTOP);
    let _clone = cluster.nodes.start(4, &settings);
    cluster
        .nodes
        .wait_for(1, "/cluster", 200, &cluster.nodes.address(4));
    cluster.running[2].signal(libc::SIGCONT);
    ends_with(
        &mut cluster.running[2],
        format!("started again at {}", cluster.nodes.address(4)),
    );
    cluster.nodes.wait_for(4, "/ready?shards=all", 200, "");
    cluster.write(PARTS);
}

#[test]
#[ignore = "a soak"]
fn g1_damage_on_several_nodes_heals_and_costs_no_state_store() {
    let mut cluster = Cluster::start("redb");
    for round in [PARTS + 1, PARTS + 2] {
        let live = cluster.write(round);
        let is_stored = |node| DiskImage::read(&cluster.data(node), false).count(&live) >= ACTORS * ENTRIES;
        wait_until("the values are stored", || (1..=3).all(is_stored).then_some(()));
    }
    for node in 1..=3 {
        cluster.kill(node);
        let (log, mut draws) = (DiskImage::read(&cluster.data(node), true), [1].into_iter());
        let what = log
            .damage(&log, &format!("live-{node}-"), |_| draws.next().unwrap_or(0))
            .unwrap();
        assert!(what.starts_with("a flipped bit"), "{what}");
    }
    cluster.running = (1..=3)
        .map(|node| cluster.nodes.start(node, &cluster.settings))
        .collect();
    cluster.wait_for_owners();
    cluster.check();
    assert!(!(1..=3).any(|node| cluster.delete_damaged(node)));

    // All three logs are lost, so a checkpoint must have the entries of the last elections.
    std::thread::sleep(std::time::Duration::from_millis(500));
    let segment = "log/0000000000000001.seg";
    std::fs::write(cluster.data(1).join(segment), "").unwrap();
    let verified = run(&["verify", "--gateway", &cluster.nodes.gateway(1)]);
    let said = text(&verified.stdout);
    assert!(
        !verified.status.success() && said.contains(&format!("node 1: its file {segment} is damaged")),
        "{said}"
    );

    (1..=3).for_each(|node| cluster.kill(node));
    std::fs::remove_dir_all(cluster.data(2).join("log")).unwrap();
    for name in [segment, "log/end", "node.meta", "layout"] {
        std::fs::write(cluster.data(3).join(name), "").unwrap();
    }
    cluster.running = (1..=3)
        .map(|node| cluster.nodes.start(node, &cluster.settings))
        .collect();
    cluster.wait_for_owners();
    cluster.check();
    assert!(!(1..=3).any(|node| cluster.data(node).join("state.damaged-1").exists()));
}
