//! `clinch dev`, and the commands for a running cluster.

use std::path::Path;

use crate::cli_support::nodes::curl;
use crate::cli_support::{Running, clinch, failure_of, free_base, run, stdout_of, text};
use serde_json::Value;

/// Starts a node. Its stderr goes to the file `log`, or to a closed pipe.
pub(crate) fn dev(dir: &Path, port: u16, log: Option<&str>) -> (Running, String) {
    let (folder, port, listen) = (dir.join("d"), port.to_string(), (port + 1000).to_string());
    let args = [
        "dev",
        "--dir",
        folder.to_str().unwrap(),
        "--port",
        &port,
        "--listen-port",
        &listen,
    ];
    let running = match log {
        Some(log) => Running::start(&args, dir.join(log)),
        None => Running::start_unheard(&args),
    };
    let mut told = String::new();
    while !told.contains("Ctrl-C") {
        told.push_str(&running.line());
        told.push('\n');
    }
    assert!(told.starts_with("ready\n"), "{told}");
    (running, told)
}

#[test]
fn dev_takes_its_settings_from_variables_but_not_its_place() {
    let (dir, port) = (tempfile::tempdir().unwrap(), free_base(1));
    let ports = [port, port + 1000].map(|port| port.to_string());
    let mut command = clinch(&["dev", "--port", &ports[0], "--listen-port", &ports[1]]);
    command.current_dir(dir.path()).envs([
        ("CLINCH_HTTP_ALLOWED_ORIGINS", "https://app.example"),
        ("CLINCH_DATA_DIR", "real"),
        ("CLINCH_GATEWAY", "127.0.0.1:1"),
        ("CLINCH_BACKUP_TARGET", "real"),
        ("CLINCH_CLUSTER_AWAIT_RESTORE", "true"),
        ("CLINCH_HTTP_CLIENT_ENDPOINT", "https://real.example"),
    ]);
    let node = Running::start_command(command, dir.path().join("log"));
    assert_eq!(node.line(), "ready");
    let url = format!("http://127.0.0.1:{port}/actors?all=true");
    let headers = [
        "origin: https://app.example",
        "origin: https://other.example",
        "host: other.example",
    ];
    assert_eq!(
        headers.map(|header| curl(&["-H", header, &url]).0),
        [200, 403, 403]
    );
    let (status, metadata) = curl(&[&format!("http://127.0.0.1:{port}/metadata")]);
    assert!(status == 200 && !metadata.contains("real.example"), "{metadata}");
    assert!(!dir.path().join("real").exists());
}

#[test]
fn dev_serves_at_once_keeps_its_data_and_stops_on_a_signal() {
    let dir = tempfile::tempdir().unwrap();
    let base = free_base(1);
    let gateway = format!("http://127.0.0.1:{base}");
    let ask = |args: &[&str]| {
        stdout_of(&[args, &["--gateway", &gateway]].concat())
            .trim()
            .to_owned()
    };

    let (mut node, told) = dev(dir.path(), base, Some("first.log"));
    assert!(
        told.contains(&format!("curl -s '{gateway}/gateway/counter/action/increment")),
        "{told}"
    );
    assert_eq!(
        ask(&["actors", "call", "counter", "a", "b", "increment", "[3]"]),
        "3"
    );
    assert_eq!(ask(&["actors", "call", "counter", "a", "b", "getCount"]), "3");
    let status: Value = serde_json::from_str(&ask(&["status", "--json"])).unwrap();
    assert_eq!(
        (&status["formed"], status["shards"].as_array().unwrap().len()),
        (&true.into(), 2)
    );
    assert!(ask(&["status"]).contains("2 shards, each with an owner"));
    assert_eq!(ask(&["shards"]).lines().count(), 3);

    let listed: Value = serde_json::from_str(&ask(&["actors", "ls", "counter", "--json"])).unwrap();
    assert_eq!(listed["actors"][0]["key"], "a/b", "{listed}");
    assert_eq!(listed["actors"][0]["status"], "running", "{listed}");
    let found = ask(&["actors", "get", "counter", "a", "b"]);
    assert!(
        found.contains("a/b") && found.contains("STATUS") && found.contains("running"),
        "{found}"
    );
    let said = failure_of(&["actors", "get", "counter", "x", "--gateway", &gateway], 1);
    assert!(said.contains("no counter"), "{said}");
    let said = failure_of(
        &["actors", "call", "errors", "e", "withCode", "--gateway", &gateway],
        1,
    );
    assert!(
        said.contains("user.username_too_short: Username is too short"),
        "{said}"
    );

    namespaces_are_worlds_of_their_own(&gateway, ask);

    // An actor with control characters in its key is a single row, and a truncated list says that it is.
    ask(&["actors", "call", "counter", "x\u{1b}[2Jy\nz\u{202e}", "getCount"]);
    let rows = ask(&["actors", "ls", "counter"]);
    assert!(
        rows.contains("x\\u001b[2Jy\\nz\\u202e") && rows.lines().count() == 3,
        "{rows}"
    );
    let cut = run(&["actors", "ls", "counter", "--limit", "1", "--gateway", &gateway]);
    assert_eq!(text(&cut.stdout).lines().count(), 2);
    assert!(
        text(&cut.stderr).contains("there are more"),
        "{}",
        text(&cut.stderr)
    );

    ask(&["actors", "call", "lifecycle", "a", "log"]);
    node.signal(libc::SIGINT);
    assert_eq!(node.wait(), Some(0), "{}", node.stderr());

    // The reader of the log ends before the node.
    let (mut node, _) = dev(dir.path(), base, None);
    let hooks = ask(&["actors", "call", "lifecycle", "a", "log"]);
    assert_eq!(hooks.matches("onSleep").count(), 1, "{hooks}");
    node.signal(libc::SIGHUP);
    assert_eq!(node.wait(), Some(0));

    let (mut node, _) = dev(dir.path(), base, Some("second.log"));
    let hooks = ask(&["actors", "call", "lifecycle", "a", "log"]);
    assert_eq!(hooks.matches("onSleep").count(), 2, "{hooks}");
    assert_eq!(ask(&["namespaces", "ls"]), "default\nshop");
    assert_eq!(ask(&["actors", "call", "counter", "a", "b", "increment"]), "4");
    let id = listed["actors"][0]["actor_id"].as_str().unwrap();
    ask(&["actors", "destroy", id]);
    failure_of(&["actors", "get", "counter", "a", "b", "--gateway", &gateway], 1);
    failure_of(&["actors", "destroy", id, "--gateway", &gateway], 1);
    node.signal(libc::SIGTERM);
    assert_eq!(node.wait(), Some(0), "{}", node.stderr());
}

/// `counter` with the key `a/b` exists in `default` only, at first.
fn namespaces_are_worlds_of_their_own(gateway: &str, ask: impl Fn(&[&str]) -> String) {
    let said = failure_of(
        &[
            "actors",
            "call",
            "counter",
            "a",
            "increment",
            "--namespace",
            "shop",
            "--gateway",
            gateway,
        ],
        1,
    );
    assert!(said.contains("namespace.not_found"), "{said}");
    assert_eq!(ask(&["namespaces", "create", "shop"]), "shop created");
    assert_eq!(ask(&["namespaces", "create", "shop"]), "shop already exists");
    assert_eq!(ask(&["namespaces", "ls"]), "default\nshop");
    let said = failure_of(&["namespaces", "create", "a b", "--gateway", gateway], 1);
    assert!(said.contains("a b"), "{said}");
    let in_shop = [
        "actors",
        "call",
        "counter",
        "a",
        "b",
        "increment",
        "[10]",
        "--namespace",
        "shop",
    ];
    assert_eq!(
        ask(&in_shop),
        "10",
        "another actor than that of the same key in `default`"
    );
    let list: Value = serde_json::from_str(&ask(&[
        "actors",
        "ls",
        "counter",
        "--json",
        "--namespace",
        "shop",
    ]))
    .unwrap();
    assert_eq!(list["actors"].as_array().unwrap().len(), 1, "{list}");
}

#[test]
fn a_second_dev_on_the_same_folder_says_which_process_holds_it() {
    let dir = tempfile::tempdir().unwrap();
    let (base, other) = (free_base(1), free_base(1));
    let (node, _) = dev(dir.path(), base, Some("log"));
    let folder = dir.path().join("d");
    let (port, listen) = (other.to_string(), (other + 1000).to_string());
    let args = [
        "dev",
        "--dir",
        folder.to_str().unwrap(),
        "--port",
        &port,
        "--listen-port",
        &listen,
    ];
    let said = failure_of(&args, 1);
    assert!(said.contains(&format!("process {}", node.pid())), "{said}");
}
