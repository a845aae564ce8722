//! What a failed command says about its effect: "nothing was done" only if that is certain.

use std::io::{Read as _, Write as _};
use std::net::TcpListener;

use crate::cli_support::nodes::Nodes;
use crate::cli_support::{Running, failure_of, run, stdout_of, text, wait_until};

const ID: &str = "000003ff0123456789abcdef00112233";

/// What a server does after it has read a request.
#[derive(Clone, Copy)]
enum Then {
    Closes,
    Waits,
    Answers(&'static str),
}

/// Runs a command against a server that treats its requests in this way. Returns its exit code and its error.
fn against(script: &[Then], command: &[&str]) -> (Option<i32>, String) {
    let (dir, listener) = (
        tempfile::tempdir().unwrap(),
        TcpListener::bind("127.0.0.1:0").unwrap(),
    );
    listener.set_nonblocking(true).unwrap();
    let gateway = listener.local_addr().unwrap().to_string();
    let timeout = if matches!(script, [Then::Waits]) {
        "3"
    } else {
        "70"
    };
    let args = [command, &["--gateway", &gateway, "--timeout", timeout]].concat();
    let mut running = Running::start(&args, dir.path().join("log"));
    let mut open = Vec::new();
    for then in script {
        let (mut stream, _) = wait_until("the command connects", || listener.accept().ok());
        assert!(stream.read(&mut [0; 4096]).unwrap() > 0);
        match then {
            Then::Closes => continue,
            Then::Waits => {}
            Then::Answers(status) => {
                let body = if status.starts_with('2') { "{}" } else { "<>" };
                write!(
                    stream,
                    "HTTP/1.1 {status}\r\nconnection: close\r\ncontent-length: 2\r\n\r\n{body}"
                )
                .unwrap();
            }
        }
        open.push(stream);
    }
    drop(listener);
    (running.wait(), running.stderr())
}

#[test]
fn a_change_without_an_answer_is_perhaps_done() {
    let call = ["actors", "call", "counter", "a", "increment"];
    let mut outcomes = vec![against(&[Then::Waits], &call)];
    let changes: [&[&str]; 4] = [
        &call,
        &["actors", "destroy", ID],
        &["actors", "move", ID, "--region", "us"],
        &["namespaces", "create", "shop"],
    ];
    for command in changes {
        outcomes.push(against(&[Then::Closes], command));
        outcomes.push(against(&[Then::Answers("502 Bad Gateway")], command));
    }
    // The gateway ends after it has accepted the change, while the command waits for its progress.
    outcomes.push(against(&[Then::Answers("200 OK")], &["shard", "split", "0"]));
    for (code, said) in outcomes {
        assert!(
            code == Some(1) && said.contains("guard.request_timeout"),
            "{code:?} {said}"
        );
    }
    for (code, said) in [
        against(&[], &["status", "--json"]),
        against(&[Then::Closes], &["status"]),
    ] {
        assert!(
            code == Some(3) && said.contains("guard.service_unavailable"),
            "{code:?} {said}"
        );
    }
    // Nothing listens there.
    let gateway = Nodes::new().gateway(1);
    let said = failure_of(&[&call[..], &["--gateway", &gateway]].concat(), 3);
    assert!(said.contains("refused"), "{said}");
}

#[test]
fn a_change_of_the_cluster_that_a_leader_has_got_is_perhaps_done() {
    let nodes = Nodes::new();
    let all = [1, 2, 3].map(|node| nodes.start(node, "cluster.expect-nodes = 3"));
    (1..=3).for_each(|node| nodes.wait_for(node, "/ready", 200, ""));
    let gateway = nodes.gateway(1);
    all[1..].iter().for_each(|node| node.signal(libc::SIGSTOP));
    let output = run(&["namespaces", "create", "shop", "--gateway", &gateway]);
    let said = text(&output.stderr);
    // On a slow machine, the node may know no leader any more when the command arrives.
    let expected = match said.contains("Nothing was changed") {
        true => (Some(3), "guard.service_unavailable"),
        false => (Some(1), "guard.request_timeout"),
    };
    assert!(
        output.status.code() == expected.0 && said.contains(expected.1),
        "{said}"
    );
    // A node that can serve no shard should get no traffic.
    nodes.wait_for(1, "/ready", 503, "");
}

#[test]
fn a_call_of_an_action_that_does_not_exist_creates_nothing() {
    let nodes = Nodes::new();
    let _node = nodes.start(1, "");
    nodes.wait_for(1, "/ready", 200, "");
    let gateway = nodes.gateway(1);
    let said = failure_of(
        &[
            "actors",
            "call",
            "counter",
            "a",
            "increment",
            "5",
            "--gateway",
            &gateway,
        ],
        1,
    );
    assert!(
        said.contains("no action \"5\"") && said.contains("brackets"),
        "{said}"
    );
    let listed = stdout_of(&["actors", "ls", "counter", "--json", "--gateway", &gateway]);
    assert_eq!(listed.trim(), r#"{"actors":[]}"#);
}
