//! Runs the commands of `docs/guide/access.md` that need only one node.

use std::process::Command;

use super::start;
use crate::cli_support::nodes::Nodes;
use crate::cli_support::{PATIENCE, program, run_command, text};

const PAGE: &str = include_str!("../../../../docs/guide/access.md");

#[test]
fn access_guide_commands_succeed_in_their_order() {
    let nodes = Nodes::new();
    let node = start(&nodes, 1, "").remove(0);
    let commands = PAGE.lines().filter_map(|line| line.strip_prefix("$ "));
    let commands: Vec<&str> = commands.filter(|command| !command.contains("https://")).collect();
    assert!(commands.len() > 12, "{commands:?}");
    let script = commands
        .join("\n")
        .replace("http://127.0.0.1:6420", &nodes.gateway(1));
    let path = format!(
        "{}:{}",
        program().parent().unwrap().display(),
        std::env::var("PATH").unwrap()
    );
    let mut shell = Command::new("bash");
    shell
        .args(["-euxo", "pipefail", "-c", &script])
        .current_dir(nodes.dir.path());
    shell
        .env("PATH", path)
        .env("CLINCH_ENDPOINT", nodes.gateway(1))
        .env("no_proxy", "*");
    let output = run_command(shell, PATIENCE);
    assert!(output.status.success(), "{}", text(&output.stderr));
    assert_eq!(
        node.stderr()
            .matches("the certificate of the node is replaced")
            .count(),
        4
    );
    assert_eq!(nodes.increment(1, "a").0, 401);
}
