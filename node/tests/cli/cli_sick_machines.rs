//! Nodes whose machines run, but have a hung disk, a wrong clock, or few file descriptors.

use std::io::Write as _;
use std::net::TcpStream;
use std::path::PathBuf;
use std::process::Command;

use crate::cli_support::nodes::Nodes;
use crate::cli_support::{PATIENCE, Running, clinch, run_command, stdout_of, text, wait_until};

/// Lets a process obey the files in the returned folder, such as `hung`.
fn faulty(nodes: &Nodes, name: &str, command: &mut Command) -> PathBuf {
    let folder = nodes.dir.path().join(name);
    std::fs::create_dir_all(&folder).unwrap();
    command
        .env(
            "LD_PRELOAD",
            clinch_harness::faults::disk::build(&folder).unwrap(),
        )
        .env("FAULTY_NODE", &folder);
    folder
}

fn start_faulty(nodes: &Nodes, node: u16) -> (Running, PathBuf) {
    let file = nodes.configure(node, "data-dir = 'sick/data'");
    let mut command = clinch(&["start", "--config", file.to_str().unwrap()]);
    let folder = faulty(nodes, "sick", &mut command);
    (Running::start_command(command, folder.join("log")), folder)
}

#[test]
fn g11_probes_before_a_stop_count_no_replica_on_a_hung_disk() {
    let nodes = Nodes::new();
    let _healthy = [1, 2].map(|node| nodes.start(node, "cluster.expect-nodes = 3"));
    let (_sick, folder) = start_faulty(&nodes, 3);
    nodes.wait_for(1, "/ready?replicas=all", 200, "");
    std::fs::write(folder.join("hung"), "").unwrap();
    for probe in ["/ready?replicas=all", "/ready?shards=all"] {
        nodes.wait_for(1, probe, 503, "node 3");
    }
    nodes.wait_for(1, "/ready", 200, "");
    std::fs::remove_file(folder.join("hung")).unwrap();
    nodes.wait_for(1, "/ready?replicas=all", 200, "");
}

#[test]
fn cut_gets_the_time_of_two_clocks_and_is_never_refused() {
    let nodes = Nodes::new();
    let (_node, of_node) = start_faulty(&nodes, 1);
    nodes.wait_for(1, "/ready", 200, "");
    let target = nodes.dir.path().join("backup").display().to_string();
    let mut times = Vec::new();
    for (is_node, fault) in [
        (false, "behind"),
        (true, "ahead"),
        (true, "behind"),
        (false, "ahead"),
    ] {
        let mut backup = clinch(&["backup", "--to", &target, "--gateway", &nodes.gateway(1)]);
        let of_command = faulty(&nodes, "command", &mut backup);
        let flag = if is_node { &of_node } else { &of_command }.join(fault);
        std::fs::write(&flag, "").unwrap();
        wait_until("the wrong clock is noticed", || {
            let mut again = clinch(&[]);
            again
                .args(backup.get_args())
                .envs(backup.get_envs().filter_map(|(name, value)| Some((name, value?))));
            let output = run_command(again, PATIENCE);
            assert!(output.status.success(), "{output:?}");
            let said = text(&output.stderr);
            times.push(
                clinch_backup::time::parse(said.split_once("The cut gets ")?.1.split_once(": ")?.0)
                    .unwrap()
                    .0,
            );
            Some(())
        });
        std::fs::remove_file(flag).unwrap();
    }
    assert!(
        times.is_sorted() && times[3] - times[0] < 3_600_000,
        "{}",
        stdout_of(&["backup", "ls", &target])
    );
}

#[test]
fn g10_connections_leave_file_descriptors_for_the_store() {
    let nodes = Nodes::new();
    let node = nodes.start(1, "");
    nodes.wait_for(1, "/ready", 200, "");
    let mut limit = Command::new("prlimit");
    assert!(
        limit
            .args(["--nofile=200:200", "--pid", &node.pid().to_string()])
            .status()
            .unwrap()
            .success()
    );
    let open = |request: &str| {
        Vec::from_iter((0..300).map(|_| {
            let mut stream = TcpStream::connect(("127.0.0.1", nodes.port(1))).unwrap();
            let _may_be_refused = stream.write_all(request.as_bytes());
            stream
        }))
    };
    let busy =
        open("POST /actors?namespace=default HTTP/1.1\r\nhost: localhost\r\ncontent-length: 9\r\n\r\n");
    nodes.wait_for(1, "/cluster", 503, "limit of open files");
    nodes.wait_for(1, "/ready", 200, "");
    assert!(
        std::fs::read_dir(format!("/proc/{}/fd", node.pid()))
            .unwrap()
            .count()
            < 190
    );
    drop(busy);
    nodes.wait_for(1, "/cluster", 200, "");
    let _idle = open("");
    nodes.wait_for(1, "/cluster", 200, "");
}
