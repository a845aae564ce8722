//! What a supervisor and a load balancer see of a node: probes, signals, exit codes and metrics.

use std::process::Command;

use crate::cli_support::nodes::{Nodes, curl};
use crate::cli_support::{
    PATIENCE, Running, failure_of, lives, program, run_command, signal, stdout_of, wait_until,
};

#[test]
fn wait_for_admission_is_reported_on_every_route_and_then_the_node_serves() {
    let nodes = Nodes::new();
    let _second = nodes.start(2, "");
    nodes.wait_for(2, "/ready", 503, &nodes.address(1));
    assert_eq!(nodes.get(2, "/health").0, 200);
    // The cluster may have tokens, so a client of a proxy is not refused for good.
    let forwarded = || {
        let url = format!("{}/namespaces", nodes.gateway(2));
        curl(&["-H", "x-forwarded-for: 192.0.2.1", &url])
    };
    for (status, body) in [
        forwarded(),
        nodes.increment(2, "a"),
        nodes.get(2, "/actors?name=counter"),
        nodes.get(2, "/namespaces"),
    ] {
        assert!(
            status == 503 && body.contains(&nodes.address(1)),
            "{status} {body}"
        );
    }
    let said = failure_of(&["status", "--gateway", &nodes.gateway(2)], 3);
    assert!(said.contains("admit"), "{said}");
    let _first = nodes.start(1, "");
    nodes.wait_for(2, "/ready", 200, "");
    assert_eq!(nodes.increment(2, "a").0, 200);
    assert_eq!(forwarded().0, 403);
}

#[test]
fn signals_end_a_node_at_any_moment() {
    let nodes = Nodes::new();
    let mut waiting = nodes.start(2, "");
    nodes.wait_for(2, "/health", 200, "");
    waiting.signal(libc::SIGTERM);
    assert_eq!(waiting.wait(), Some(0), "{}", waiting.stderr());

    for fatal in [libc::SIGABRT, libc::SIGSEGV, libc::SIGILL] {
        let file = nodes.configure(1, "");
        let mut command = Command::new("sh");
        command
            .args(["-c", "ulimit -c 0; exec \"$0\" start --config \"$1\""])
            .arg(program())
            .arg(file);
        let mut running = Running::start_command(command, nodes.dir.path().join("fatal.log"));
        nodes.wait_for(1, "/ready", 200, "");
        running.signal(fatal);
        assert_eq!(running.wait(), None, "signal {fatal} has ended it");
    }
}

/// Runs a line of the shell in namespaces of its own.
fn unshared(nodes: &Nodes, options: &[&str], line: &str) -> Running {
    let command = |line: &str| {
        let mut command = Command::new("sh");
        command
            .args(["-c", "exec \"$@\"", "sh", "unshare", "--map-root-user"])
            .args(options);
        command
            .args(["sh", "-c", line])
            .arg(program())
            .current_dir(nodes.dir.path());
        command
    };
    let trial = run_command(command("true"), PATIENCE);
    assert!(trial.status.success(), "`unshare` is not allowed: {trial:?}");
    Running::start_command(command(line), nodes.dir.path().join("unshared.log"))
}

#[test]
#[ignore = "needs permission to create a PID namespace"]
fn process_1_of_a_container_stops_while_it_waits_for_admission() {
    let nodes = Nodes::new();
    nodes.configure(2, "");
    let options = ["--pid", "--fork", "--kill-child"];
    let mut parent = unshared(&nodes, &options, "exec \"$0\" start --config 2.toml");
    nodes.wait_for(2, "/health", 200, "");
    let children = std::fs::read_to_string(format!("/proc/{0}/task/{0}/children", parent.pid()));
    let children = children.expect("the kernel lists the children of a process");
    signal(children.trim().parse().unwrap(), libc::SIGTERM);
    assert_eq!(parent.wait(), Some(0), "{}", parent.stderr());
}

#[test]
fn a_lost_shard_closes_no_gateway_but_a_stop_is_announced() {
    let nodes = Nodes::new();
    let settings = "cluster = { expect-nodes = 3, replicas = 1 }\nhttp.stop-delay-ms = 600000";
    let [_first, mut second, third] = [1, 2, 3].map(|node| nodes.start(node, settings));
    (1..=3).for_each(|node| nodes.wait_for(node, "/ready", 200, ""));
    nodes.wait_for(1, "/metrics", 200, "\nclinch_shards_without_owner 0\n");

    second.signal(libc::SIGTERM);
    nodes.wait_for(2, "/ready", 503, "stopping");
    assert_eq!(nodes.increment(2, "a").0, 200);
    assert!(lives(second.pid()));
    second.signal(libc::SIGTERM);
    assert_eq!(second.wait(), Some(0), "{}", second.stderr());

    nodes.wait_for(1, "/ready?shards=all", 503, "no majority");
    nodes.wait_for(1, "/metrics", 200, "\nclinch_shards_without_owner 1\n");
    for node in [1, 3] {
        assert_eq!(nodes.get(node, "/ready").0, 200);
    }
    // After a start, the answer also says whether the next node may be restarted.
    drop(third);
    let _third = nodes.start(3, settings);
    nodes.wait_for(3, "/ready", 503, "no majority");
    let _second = nodes.start(2, settings);
    nodes.wait_for(3, "/ready", 200, "");
}

#[test]
fn a_drained_node_takes_no_traffic_and_a_removed_one_has_an_exit_code_of_its_own() {
    let nodes = Nodes::new();
    let settings = "capacity = 0\nhttp.stop-delay-ms = 0";
    let (_first, mut second) = (nodes.start(1, ""), nodes.start(2, settings));
    nodes.wait_for(2, "/ready", 200, "");
    let gateway = nodes.gateway(1);
    stdout_of(&["drain", "2", "--gateway", &gateway]);
    nodes.wait_for(2, "/ready", 503, "drained");
    assert_eq!(nodes.increment(2, "a").0, 200);
    stdout_of(&["remove", "2", "--gateway", &gateway]);
    assert_eq!(second.wait(), Some(4), "{}", second.stderr());
    for _with_its_data_and_without in 0..2 {
        let mut again = nodes.start(2, settings);
        assert_eq!(again.wait(), Some(4), "{}", again.stderr());
        std::fs::remove_dir_all(nodes.dir.path().join("data-2")).unwrap();
    }
    let unit = include_str!("../../../deploy/packages/node.service");
    assert!(unit.contains("\nRestartPreventExitStatus=4 "));
}

#[test]
#[ignore = "needs permission to mount a hosts file of its own"]
fn a_node_joins_through_a_name_whose_first_address_is_its_own() {
    let nodes = Nodes::new();
    let port = nodes.port(1) + 1000;
    // The resolver may sort the addresses. Node 2 takes the first one, and node 1 the other.
    let hosts = "127.0.0.2 nodes.test\n127.0.0.3 nodes.test\n";
    for (name, text) in [("hosts", hosts), ("nsswitch.conf", "hosts: files\n")] {
        std::fs::write(nodes.dir.path().join(name), text).unwrap();
    }
    nodes.configure(2, &format!("cluster.join = [\"nodes.test:{port}\"]"));
    let line = format!(
        "mount --bind hosts /etc/hosts && mount --bind nsswitch.conf /etc/nsswitch.conf || {{ echo none; exit; }}
         export RESOLV_MULTI=on; first=$(getent ahosts nodes.test | head -n 1 | cut -d ' ' -f 1); echo $first
         CLINCH_LISTEN=$first:{port} exec \"$0\" start --config 2.toml"
    );
    let second = unshared(&nodes, &["--mount"], &line);
    let other = match second.line().as_str() {
        "127.0.0.2" => "127.0.0.3",
        "127.0.0.3" => "127.0.0.2",
        said => panic!("the test has no hosts file of its own: {said}"),
    };
    let _first = nodes.start(1, &format!("listen = \"{other}:{port}\""));
    nodes.wait_for(2, "/ready", 200, "");
}

#[test]
fn an_advertised_address_at_which_the_node_does_not_answer_is_named() {
    let nodes = Nodes::new();
    let wrong = nodes.address(3);
    let _first = nodes.start(1, "");
    let second = nodes.start(2, &format!("advertise = \"{wrong}\""));
    wait_until("the log names the address", || {
        let named = format!("does not reach itself at {wrong}");
        second.stderr().contains(&named).then_some(())
    });
    nodes.wait_for(2, "/ready", 503, &wrong);
}

#[test]
#[ignore = "needs IPv6"]
fn both_wildcards_can_be_listed_as_gateways() {
    let nodes = Nodes::new();
    let port = nodes.port(1);
    let file = nodes.configure(
        1,
        &format!("insecure = true\ngateway = [\"[::]:{port}\", \"0.0.0.0:{port}\"]"),
    );
    // The check binds the addresses as the node does, and serves nothing there.
    stdout_of(&["config", "check", file.to_str().unwrap()]);
}

#[test]
fn a_scraper_reads_conventional_metrics_with_a_token_that_allows_nothing_else() {
    let nodes = Nodes::new();
    let token = |kind: &str| {
        let digest = ring::digest::digest(&ring::digest::SHA256, kind.as_bytes());
        let hash: String = digest.as_ref().iter().map(|byte| format!("{byte:02x}")).collect();
        format!("[[tokens]]\nkind = \"{kind}\"\nsha256 = \"{hash}\"\n")
    };
    let _node = nodes.start(1, &["metrics", "publishable", "admin"].map(token).concat());
    nodes.wait_for(1, "/ready", 200, "");
    let ask =
        |token: &str, path: &str| curl(&["--oauth2-bearer", token, &format!("{}{path}", nodes.gateway(1))]);
    for (token, path, status) in [
        ("admin", "/metrics", 200),
        ("publishable", "/metrics", 403),
        ("other", "/metrics", 401),
        ("metrics", "/cluster", 403),
        ("metrics", "/actors/names", 403),
    ] {
        assert_eq!(ask(token, path).0, status, "{token} {path}");
    }
    // A histogram by actor type has no series before the first call.
    let call = "/gateway/counter/action/increment?rvt-namespace=default&rvt-method=getOrCreate&rvt-runner=default&rvt-key=a";
    let call = format!("{}{call}", nodes.gateway(1));
    assert_eq!(
        curl(&["--oauth2-bearer", "admin", "-d", r#"{"args":[1]}"#, &call]).0,
        200
    );
    let text = wait_until("the call is counted", || {
        let (_, text) = ask("metrics", "/metrics");
        text.contains("clinch_actor_call_duration_seconds_bucket")
            .then_some(text)
    });
    let types = text
        .lines()
        .filter_map(|line| line.strip_prefix("# TYPE ")?.split_once(' '));
    assert!(types.clone().count() >= 15, "{text}");
    for (name, kind) in types {
        assert!(
            name.starts_with("clinch_") && text.contains(&format!("# HELP {name} ")),
            "{name}"
        );
        assert_eq!(name.ends_with("_total"), kind == "counter", "{name}");
        let bucket = format!("{name}_bucket{{");
        let is_last_bucket = |line: &str| line.starts_with(&bucket) && line.contains("le=\"+Inf\"} ");
        assert_eq!(text.lines().any(is_last_bucket), kind == "histogram", "{name}");
        assert!(!name.ends_with("_count") && kind != "summary", "{name}");
    }
    assert!(text.contains("\nclinch_replicas 2\n"), "{text}");
}

#[test]
fn wait_for_nodes_is_reported_to_calls_and_commands() {
    let nodes = Nodes::new();
    let _first = nodes.start(1, "cluster.expect-nodes = 3");
    nodes.wait_for(1, "/ready", 503, "1 of 3 nodes");
    let gateway = nodes.gateway(1);
    let call = ["actors", "call", "counter", "a", "increment", "--timeout", "30"];
    let said = failure_of(&[&call[..], &["--gateway", &gateway]].concat(), 3);
    assert!(
        said.contains("1 of 3 nodes") && said.contains("Start the other nodes"),
        "{said}"
    );
    let said = stdout_of(&["set", "replicas", "5", "--gateway", &gateway]);
    assert!(said.contains("not formed yet"), "{said}");
}

#[test]
fn shard_of_a_new_cluster_can_be_split_as_soon_as_it_is_ready() {
    let nodes = Nodes::new();
    let _node = nodes.start(1, "cluster.replicas = 1");
    nodes.wait_for(1, "/ready?shards=all", 200, "");
    let (status, body) = curl(&[
        "-X",
        "POST",
        &format!("{}/cluster/shards/0/split", nodes.gateway(1)),
    ]);
    assert!((200..300).contains(&status), "{status}: {body}");
}
