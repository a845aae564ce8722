//! A node whose log is not read, and one whose shard is blocked by user code.

use std::fs::File;
use std::io::{BufRead as _, BufReader};
use std::process::Command;

use clinch_test_support::HttpRequest;
use serde_json::json;

use crate::cli_support::misbehaving::Misbehaving;
use crate::cli_support::{run, text};

fn status(node: &Misbehaving) -> String {
    let output = run(&["status", "--gateway", &format!("http://{}", node.address)]);
    text(&output.stdout) + &text(&output.stderr)
}

#[tokio::test(flavor = "multi_thread")]
async fn unread_log_blocks_no_call_and_keeps_its_audit_lines() {
    let dir = tempfile::tempdir().unwrap();
    let pipe = dir.path().join("pipe");
    assert!(Command::new("mkfifo").arg(&pipe).status().unwrap().success());
    let reader = File::options().read(true).write(true).open(&pipe).unwrap();
    let mut node = Misbehaving::start(dir.path(), pipe, &[]);
    node.until("/metrics", "clinch_log_lines_dropped_total{kind=\"other\"} 0\n")
        .await;

    assert_eq!(
        node.send(Misbehaving::call("a", "log", json!([1, 200_000])))
            .await
            .0,
        200
    );
    assert_eq!(node.send(Misbehaving::call("a", "crash", json!([]))).await.0, 500);
    for _ in 0..9 {
        assert_eq!(
            node.send(Misbehaving::call("a", "log", json!([10, 100_000])))
                .await
                .0,
            200
        );
    }
    let create =
        HttpRequest::new("POST", "/namespaces").json(json!({"name": "shop", "display_name": "shop"}));
    assert_eq!(node.send(create).await.0, 200);
    let counted = node.send(Misbehaving::call("a", "forward", json!([[]]))).await;
    assert_eq!(counted, (200, r#"{"output":1}"#.to_owned()));

    let (_, metrics) = node
        .until("/metrics", "clinch_node_problem{kind=\"log_stalled\"} 1")
        .await;
    assert!(
        !metrics.contains("clinch_log_lines_dropped_total{kind=\"other\"} 0\n"),
        "{metrics}"
    );
    assert!(
        metrics.contains("clinch_log_lines_dropped_total{kind=\"audit\"} 0\n"),
        "{metrics}"
    );
    assert!(status(&node).contains("nothing has read the log of node 1"));
    assert_eq!(node.send(HttpRequest::get("/ready")).await.0, 200);

    let mut lines = BufReader::new(reader).lines().map(Result::unwrap);
    for expected in [
        "a bug in the application",
        "lines are missing here",
        "POST /namespaces",
    ] {
        assert!(lines.any(|line| line.contains(expected)));
    }
    // The pipe is full again, which must not keep the node from stopping.
    node.send(Misbehaving::call("a", "log", json!([2, 200_000])))
        .await;
    node.node.signal(libc::SIGTERM);
    assert_eq!(node.node.wait(), Some(0));
}

#[tokio::test(flavor = "multi_thread")]
async fn stuck_shard_shows_in_ready_and_status_until_it_runs_again() {
    let dir = tempfile::tempdir().unwrap();
    let node = Misbehaving::start(dir.path(), dir.path().join("log"), &[]);
    let file = dir.path().join("go-on");
    let operator = async {
        let (code, reason) = node.until("/ready", "has been stuck on node 1").await;
        assert!(code == 503 && !reason.contains("ada"), "{code} {reason}");
        assert_eq!(node.send(HttpRequest::get("/ready?replicas=all")).await.0, 503);
        let status = status(&node);
        assert!(status.contains("block of hop/ada blocks its thread"), "{status}");
        File::create(&file).unwrap();
    };
    tokio::join!(
        node.send(Misbehaving::call("ada", "block", json!([file]))),
        operator
    );
    node.until("/metrics", "clinch_node_problem{kind=\"shard_stuck\"} 0")
        .await;
    assert_eq!(node.send(HttpRequest::get("/ready")).await.0, 200);
}
