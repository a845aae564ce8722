//! The commands of the tutorial run in one shell, and print what the page shows.
//!
//! Only `cargo build` is replaced, since it would compile Clinch again: the example `tutorial` is the program of the page.

use std::fmt::Write as _;
use std::process::Command;

use crate::cli_support::{PATIENCE, free_base, program, run_command, text};

const PAGE: &str = include_str!("../../../docs/guide/tutorial.md");

/// `sleep` ends the loops of the page when `up` has failed, or when the test is about to time out.
const PRELUDE: &str = r#"
unset "${!CLINCH_@}"
trap 'kill $(jobs -p) 2>/dev/null || true; wait' EXIT
clinch() { "$PROGRAM" "$@"; }
cargo() { test -f src/main.rs; mkdir -p target/debug; ln -s "$EXAMPLE" target/debug/chat; }
sleep() { kill -0 $!; test $SECONDS -lt 300; command sleep 0.1; }
"#;

#[test]
fn tutorial_chat_survives_the_kill_of_one_node_and_of_all() {
    let source = include_str!("../../examples/tutorial.rs");
    assert!(
        PAGE.contains(&format!("```rust,no_run\n{source}```")),
        "the page and the example differ"
    );
    let example = clinch_test_support::profile_folder().join("examples/tutorial");
    assert!(example.is_file(), "run `cargo build --example tutorial` first");

    let mut script = PRELUDE.to_owned();
    let blocks = PAGE
        .split("```")
        .filter_map(|block| block.strip_prefix("console\n"));
    let mut lines = blocks.flat_map(str::lines).peekable();
    while let Some(line) = lines.next() {
        let command = line.strip_prefix("$ ").expect("at most one line of output");
        match lines.next_if(|line| !line.starts_with("$ ")) {
            Some(output) => writeln!(script, "said=$({command}); test \"$said\" = '{output}'").unwrap(),
            None => writeln!(script, "{command}").unwrap(),
        }
    }
    assert_eq!(script.matches("said=").count(), 4);
    let base = free_base(3);
    let script = script.replace("6420", "${PORT_1}").replace("6421", "${PORT_2}");

    let dir = tempfile::tempdir().unwrap();
    let mut shell = Command::new("bash");
    shell.args(["-exc", &script]).current_dir(dir.path());
    shell
        .env("PROGRAM", program())
        .env("EXAMPLE", example)
        .env("no_proxy", "*");
    shell
        .env("PORT_1", base.to_string())
        .env("PORT_2", (base + 1).to_string());
    let output = run_command(shell, 3 * PATIENCE);
    assert!(output.status.success(), "{}", text(&output.stderr));
}
