//! Commands on the data of another user.

use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::Command;

use crate::cli_dev::dev;
use crate::cli_support::nodes::Nodes;
use crate::cli_support::{Running, free_base, lives, program, stdout_of, text, wait_until};

const ALONE: &str = "cluster = { name = 'shop', replicas = 1, shards = 1 }";

fn shell(dir: &Path, line: &str) -> String {
    let output = Command::new("sh")
        .args(["-c", line])
        .current_dir(dir)
        .output()
        .unwrap();
    assert!(output.status.success(), "{}", text(&output.stderr));
    text(&output.stdout)
}

/// The files below a folder that do not belong to its user.
fn foreign(dir: &Path, folder: &str) -> String {
    shell(
        dir,
        &format!("find {folder} -ignore_readdir_race ! -type l \\( ! -uid 4321 -o ! -gid 4000 \\) | sort"),
    )
}

/// Increments a counter, and kills the node.
#[track_caller]
fn counts(nodes: &Nodes, mut node: Running, count: u32) {
    nodes.wait_for(1, "/ready", 200, "ready");
    assert_eq!(nodes.increment(1, "a").1, format!(r#"{{"output":{count}}}"#));
    node.signal(9);
    node.wait();
}

#[test]
#[ignore = "needs root"]
fn owner_of_a_data_directory_stays_under_root_and_under_a_member_of_its_group() {
    let nodes = Nodes::new();
    let (dir, config) = (nodes.dir.path(), nodes.configure(1, ALONE).display().to_string());
    counts(&nodes, nodes.start(1, ALONE), 1);
    shell(
        dir,
        "chmod 700 . && chown 4321:4000 data-1 && touch a b data-1/own.key && ln -s ../a data-1/log.old && ln b data-1/log.new",
    );
    let node = nodes.start(1, ALONE);
    nodes.wait_for(1, "/ready", 200, "ready");
    stdout_of(&["reload", "--gateway", &nodes.gateway(1)]);
    counts(&nodes, node, 2);
    assert_eq!(foreign(dir, "a data-1"), "a\ndata-1/log.new\ndata-1/own.key\n");
    shell(dir, "rm data-1/log.* data-1/own.key");
    stdout_of(&[
        "shard",
        "recover",
        "--config",
        &config,
        "--cluster",
        "shop",
        "--shards",
        "1",
    ]);
    assert_eq!(foreign(dir, "data-1"), "");

    // Other users may be unable to reach the folder of the build.
    shell(
        dir,
        &format!(
            "chmod -R a+rX certs 1.toml && chmod 755 . && (ln {0:?} clinch || cp {0:?} clinch)",
            program()
        ),
    );
    let start_as = |user| {
        let mut start = Command::new(dir.join("clinch"));
        start.args(["start", "--config", &config]).uid(user).gid(4000);
        Running::start_command(start, dir.join("1.log"))
    };
    let mut stranger = start_as(4322);
    assert_eq!(stranger.wait(), Some(1));
    assert!(
        stranger.stderr().contains("sudo -u '#4321'"),
        "{}",
        stranger.stderr()
    );
    counts(&nodes, start_as(4321), 3);
    shell(dir, "chmod -R g+rwX data-1");
    counts(&nodes, start_as(4322), 4);
    counts(&nodes, start_as(4321), 5);
}

#[test]
#[ignore = "needs root"]
fn owner_of_the_folder_of_dev_and_up_stays_under_root() {
    let dir = tempfile::tempdir().unwrap();
    let (dir, up) = (dir.path(), dir.path().join("up"));
    shell(dir, "chmod 700 . && mkdir -m 700 d up && chown 4321:4000 d up");
    drop(dev(dir, free_base(1), Some("dev.log")));
    let port = free_base(1).to_string();
    let args = [
        "up",
        "--json",
        "--nodes",
        "1",
        "--dir",
        up.to_str().unwrap(),
        "--base-port",
        &port,
    ];
    let parent = Running::start(&args, dir.join("up.log"));
    parent.line();
    let node = shell(dir, "cat up/node-1/data/lock").parse().unwrap();
    parent.signal(9);
    wait_until("the node ends with its parent", || (!lives(node)).then_some(()));
    assert_eq!(foreign(dir, "d up"), "");
}

#[test]
#[ignore = "needs root"]
fn files_of_root_that_no_node_has_written_keep_their_owner() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    drop(dev(dir, free_base(1), Some("dev.log")));
    shell(
        dir,
        "chown 4321:4000 d && cd d && mkdir -p data/other node-2/data/log && touch certs/site.key data/state.json",
    );
    drop(dev(dir, free_base(1), Some("dev.log")));
    assert_eq!(
        foreign(dir, "d").replace('\n', " "),
        "d/certs d/certs/site.key d/data d/data/other d/data/state.json d/node-2 d/node-2/data d/node-2/data/log "
    );
}
