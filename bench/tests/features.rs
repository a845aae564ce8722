//! `clinch-bench features` chooses rows by their words, and this program can be `clinch` for it.

use std::process::Command;

const PROGRAM: &str = env!("CARGO_BIN_EXE_clinch-bench");

#[test]
#[ignore = "needs Node.js"]
fn rows_match_in_each_column_that_has_a_word() {
    let list = |rows: &str| {
        let args = ["features", "--list", "--rows", rows];
        let output = Command::new(PROGRAM).args(args).output().unwrap();
        String::from_utf8([output.stdout, output.stderr].concat()).unwrap()
    };
    assert_eq!(
        list("queue,events,typescript,large"),
        "| queue | http | typescript | large |\n| events | websocket | typescript | large |\n"
    );
    assert!(list("queues").contains("unknown word \"queues\". Choose from: "));
    assert!(list("queue,command").contains("no row has all of queue, command"));
}

#[test]
fn the_program_has_the_commands_of_clinch_with_its_variable() {
    let mut command = Command::new(PROGRAM);
    let output = command
        .args(["up", "--help"])
        .env("BENCH_IS_CLINCH", "1")
        .output()
        .unwrap();
    assert!(String::from_utf8(output.stdout).unwrap().contains("--base-port"));
}
