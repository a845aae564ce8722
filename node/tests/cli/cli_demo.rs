//! `clinch demo`: it succeeds with the correct program, and fails with planted bugs.

use std::time::Duration;

use crate::cli_support::{run_within, text};
use serde_json::Value;

fn demo(args: &[&str]) -> (Option<i32>, Value, String) {
    let dir = tempfile::tempdir().unwrap();
    let folder = dir.path().join("d");
    // The demo has a shorter timeout of its own.
    let args = [
        &["demo", "--timeout", "500", "--dir", folder.to_str().unwrap()],
        args,
    ]
    .concat();
    let output = run_within(&args, Duration::from_secs(600));
    let (out, said) = (text(&output.stdout), text(&output.stderr));
    assert_eq!(out.lines().count(), 1, "{out}{said}");
    assert_eq!(
        folder.exists(),
        output.status.code() != Some(0),
        "only the folder of a failed run is kept: {said}"
    );
    (output.status.code(), serde_json::from_str(&out).unwrap(), said)
}

#[test]
fn nothing_acknowledged_is_lost_when_all_nodes_are_killed_at_once() {
    let args = [
        "--increments",
        "1000",
        "--actors",
        "20",
        "--kills",
        "0",
        "--kill-all",
        "1",
        "--via",
        "http",
    ];
    let (code, result, said) = demo(&args);
    assert_eq!(code, Some(0), "{said}");
    assert_eq!(
        (&result["lost"], &result["wrong"], &result["kill_all"]),
        (&0.into(), &0.into(), &1.into())
    );
    assert!(result["recovery_ms_max"].as_u64().unwrap() > 0, "{result}");
}

#[test]
#[ignore = "a soak"]
fn nothing_acknowledged_is_lost_while_nodes_join_leave_and_lose_their_disks() {
    let load = ["--increments", "2000", "--actors", "50", "--kills", "0"];
    let (code, result, said) = demo(&[&load[..], &["--changes", "1"]].concat());
    assert_eq!(code, Some(0), "{said}");
    assert!(said.contains("node 4 joined, node 1 was drained"), "{said}");
    assert_eq!(
        (&result["lost"], &result["wrong"], &result["changes"]),
        (&0.into(), &0.into(), &1.into())
    );
}

/// Programs with planted bugs: the demo must detect each of them.
#[cfg(all(feature = "planted", debug_assertions))]
mod broken {
    use crate::cli_support::{clinch, run_command};

    use super::*;

    /// Runs a demo that kills all nodes at once under load, with this bug in the program.
    fn demo_with(bug: &str) -> (Option<i32>, String) {
        let dir = tempfile::tempdir().unwrap();
        let folder = dir.path().join("d");
        let load = ["--increments", "1500", "--actors", "100", "--timeout", "200"];
        let faults = ["--kills", "0", "--kill-all", "3"];
        let args = [&["demo", "--dir", folder.to_str().unwrap()][..], &load, &faults].concat();
        let mut command = clinch(&args);
        command.env("PLANTED_BUG", bug);
        let output = run_command(command, Duration::from_secs(300));
        let said = text(&output.stdout) + &text(&output.stderr);
        (output.status.code(), said)
    }

    #[test]
    fn loss_of_unsynced_writes_loses_nothing_acknowledged() {
        let (code, said) = demo_with("volatile-disk");
        assert_eq!(code, Some(0), "{said}");
    }

    #[test]
    fn a_program_that_acknowledges_before_the_sync_is_found_out_on_such_a_disk() {
        let (code, said) = demo_with("no-sync");
        assert!(code.is_some_and(|code| code > 0), "{said}");
        // Replicas that have forgotten entries may also contradict each other, which ends their node.
        let serves_no_more = [
            "not ready after",
            "the Raft group of",
            "which contradicts the entries",
        ]
        .iter()
        .any(|text| said.contains(text));
        assert!(serves_no_more || said.contains("verification failed"), "{said}");
    }

    #[test]
    fn a_program_that_acknowledges_before_the_commit_is_found_out() {
        // A kill must hit the moment between an answer and its commit. On a busy machine, many runs miss it.
        let mut runs = (0..20).map(|_| demo_with("early-reply"));
        let found = runs.find(|(code, _)| *code == Some(1));
        let (_, said) = found.expect("one of twenty runs finds the bug");
        assert!(said.contains("verification failed"), "{said}");
    }
}
