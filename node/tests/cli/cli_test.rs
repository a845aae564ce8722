//! `clinch test` with shell commands. `.ci/packages` runs it with vitest.

use std::path::Path;
use std::process::Command;

use crate::cli_support::{
    PATIENCE, Running, clinch, failure_of, lives, program, run_command, text, wait_until,
};

/// The script has the program as `$0`.
fn test_of(script: &str, temporary: &Path) -> Command {
    let mut command = clinch(&["test", "--", "sh", "-c", script]);
    command.arg(program()).env("TMPDIR", temporary);
    command
}

fn assert_nothing_is_left(temporary: &Path, pid: &str) {
    assert_eq!(std::fs::read_dir(temporary).unwrap().count(), 0);
    let pid = pid.trim().parse().unwrap();
    wait_until("the end of the command's child", || (!lives(pid)).then_some(()));
}

#[test]
fn test_runs_once_on_new_data_and_ends_with_the_code_of_the_command() {
    let dir = tempfile::tempdir().unwrap();
    for (end, code) in [("exit 0", 0), ("exit 7", 7), ("kill -9 $$", 137)] {
        let script = format!(
            r#"[ -z "$RIVET_ENGINE" ] && ! "$0" namespaces ls | grep shop && "$0" namespaces create shop >&2 || exit 99
            sleep 600 & echo $!; {end}"#
        );
        let mut command = test_of(&script, dir.path());
        command.envs(["CLINCH_ENDPOINT", "RIVET_ENGINE"].map(|name| (name, "another cluster")));
        let output = run_command(command, PATIENCE);
        assert_eq!(output.status.code(), Some(code), "{}", text(&output.stderr));
        assert_nothing_is_left(dir.path(), &text(&output.stdout));
    }
    assert!(failure_of(&["test"], 2).contains("COMMAND"));
    assert!(failure_of(&["test", "--", "no-such-tests"], 2).contains("\"no-such-tests\" cannot be run"));
}

#[test]
fn test_fails_and_cleans_up_after_a_signal() {
    let (dir, logs) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    // The first command reports success, and the second does not end.
    for (trap, signal) in [("exit 0", libc::SIGINT), ("", libc::SIGTERM)] {
        let script = format!("trap '{trap}' TERM; sleep 600 & echo $!; wait");
        let mut running = Running::start_command(test_of(&script, dir.path()), logs.path().join("log"));
        let pid = running.line();
        running.signal(signal);
        assert_eq!(running.wait(), Some(128 + signal));
        assert_nothing_is_left(dir.path(), &pid);
    }
}
