//! The commands for deploying by hand, scaling and a lost disk as the manual has them, on hosts with its addresses.

mod restore;

use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use serde_json::Value;

use crate::cli_support::hosts::Hosts;
use crate::cli_support::{CALM, PATIENCE, Running, run_command, signal, text, wait_until};

const PAGE: &str = concat!(
    include_str!("../../../docs/guide/machines.md"),
    include_str!("../../../docs/guide/scaling.md"),
    include_str!("../../../docs/repair/lost-node.md"),
);
const UNIT: &str = include_str!("../../../deploy/packages/node.service");

/// The part of the page between two texts.
fn between(before: &str, after: &str) -> &'static str {
    let rest = PAGE
        .split_once(before)
        .unwrap_or_else(|| panic!("{before:?} is not on the page"))
        .1;
    rest.split_once(after).expect("an end").0
}

/// The command of the page that begins like this.
fn command(start: &str) -> String {
    format!("{start}{}", between(&format!("$ {start}"), "\n"))
}

/// The hosts of a reader who follows the page.
struct Reader {
    dir: PathBuf,
    hosts: Hosts,
    token: String,
    hash: String,
}

impl Reader {
    fn folder(&self, host: usize) -> PathBuf {
        self.dir.join(host.to_string())
    }

    /// A line of the page, with the folders of this host.
    fn here(&self, host: usize, line: &str) -> String {
        let folder = self.folder(host);
        let folder = folder.to_str().unwrap();
        line.replace("/etc/clinch", folder)
            .replace("/var/lib/clinch", &format!("{folder}/data"))
    }

    /// A line for the shell of a host. It uses the program of the package, if the host has installed one.
    fn command(&self, host: usize, line: &str) -> Command {
        let line = format!("PATH=$PWD/{host}/root/usr/bin:$PATH\n{}", self.here(host, line));
        let mut command = self.hosts.command(host, &self.dir, &line);
        command.env("CLINCH_TOKEN", &self.token);
        command
    }

    /// Runs a command on a host.
    fn output(&self, host: usize, line: &str) -> Output {
        run_command(self.command(host, line), PATIENCE)
    }

    /// Runs a command that must succeed.
    fn run(&self, host: usize, line: &str) -> String {
        let output = self.output(host, line);
        let said = text(&output.stdout);
        assert!(output.status.success(), "{line}: {said}{}", text(&output.stderr));
        said
    }

    /// Writes the configuration and the certificate of a host.
    fn prepare(&self, host: usize) {
        let (folder, address) = (self.folder(host), format!("10.0.0.{host}"));
        let issue = command("clinch cert issue").replace("10.0.0.1", &address);
        self.run(1, &issue.replace("--node 1", &format!("--node {host}")));
        std::fs::create_dir_all(folder.join("certs")).unwrap();
        for file in [
            "ca.pem".to_owned(),
            format!("node-{host}.pem"),
            format!("node-{host}.key"),
        ] {
            std::fs::copy(
                self.dir.join("certs").join(&file),
                folder.join("certs").join(file),
            )
            .unwrap();
        }
        // The page shows the files of nodes 1 and 2.
        let shown = host.min(2);
        let line = |line: &str| match line.starts_with("node = ") {
            true => format!("node = {host}"),
            false => line
                .replace(&format!("10.0.0.{shown}"), &address)
                .replace("HASH", &self.hash)
                // The tests call `counter`.
                .replace("example-actors = false", ""),
        };
        let block = PAGE.split("```toml\n").nth(shown).unwrap();
        let page = block.lines().take_while(|line| *line != "```").map(line);
        let config: Vec<String> = CALM.map(str::to_owned).into_iter().chain(page).collect();
        std::fs::write(folder.join("clinch.toml"), self.here(host, &config.join("\n"))).unwrap();
        let checked = self.run(host, "clinch config check /etc/clinch/clinch.toml");
        assert!(checked.contains("sound"), "{checked}");
    }

    fn start(&self, host: usize) -> Running {
        let unit = UNIT.replace("@PREFIX@/bin/", "").replace("@NAME@", "clinch");
        let start = unit.lines().find_map(|line| line.strip_prefix("ExecStart="));
        let command = self.command(host, &format!("exec {}", start.unwrap()));
        Running::start_command(command, self.folder(host).join("log"))
    }

    /// `None` while the node does not answer.
    fn status(&self, host: usize) -> Option<Value> {
        serde_json::from_slice(&self.output(host, "clinch status --json").stdout).ok()
    }

    fn wait_for_state(&self, asked: usize, node: u64, state: &str) {
        wait_until(&format!("node {node} is {state}"), || {
            let status = self.status(asked)?;
            let is_there = |known: &Value| known["id"] == node && known["state"] == state;
            status["nodes"].as_array()?.iter().any(is_there).then_some(())
        });
    }

    fn wait_for_copies(&self, asked: usize, nodes: &[u64]) {
        wait_until("each shard has its copies", || {
            let status = self.status(asked)?;
            let shards = status["shards"].as_array()?;
            let are_there = shards
                .iter()
                .all(|shard| shard["voters"] == serde_json::json!(nodes));
            (!shards.is_empty() && are_there).then_some(())
        });
    }

    fn increment(&self, host: usize, expected: u64) {
        for actor in 0..4 {
            let counted = self.run(
                host,
                &format!("clinch actors call counter visits-{actor} increment '[1]'"),
            );
            assert_eq!(counted.trim(), expected.to_string());
        }
    }
}

/// Prepares the certificates and the token.
fn reader(dir: &Path, hosts: usize) -> Reader {
    let mut reader = Reader {
        dir: dir.to_owned(),
        hosts: Hosts::create(hosts),
        token: String::new(),
        hash: String::new(),
    };
    reader.run(1, &command("clinch cert init"));
    let lines = [
        command("export CLINCH_TOKEN"),
        command("printf %s"),
        "printf %s \"$CLINCH_TOKEN\"".into(),
    ];
    let said = reader.run(1, &lines.join("\n"));
    let (hash, token) = said.split_once('\n').unwrap();
    (reader.hash, reader.token) = (hash.to_owned(), token.to_owned());
    reader
}

#[test]
#[ignore = "needs `ip` and permission to create network namespaces"]
fn the_guide_for_machines_works_word_by_word() {
    let dir = tempfile::tempdir().unwrap();
    let reader = reader(dir.path(), 4);
    (1..=4).for_each(|host| reader.prepare(host));
    let _first = reader.start(1);
    let [second, mut third] = [2, 3].map(|host| reader.start(host));
    reader.wait_for_copies(1, &[1, 2, 3]);
    reader.increment(3, 1);

    let _fourth = reader.start(4);
    reader.wait_for_state(1, 4, "up");
    let drained = reader.run(1, &command("clinch nodes drain"));
    assert!(drained.contains("node 3 has no replicas left"), "{drained}");
    wait_until("the metrics of the node say so", || {
        let ask = "curl -s -H \"authorization: Bearer $CLINCH_TOKEN\" http://127.0.0.1:6420/metrics";
        let metrics = reader.run(3, ask);
        metrics.contains("\nclinch_replicas 0\n").then_some(())
    });
    let removed = reader.run(1, &command("clinch nodes remove"));
    assert!(removed.contains("node 3 is removed"), "{removed}");
    third.wait();
    reader.wait_for_copies(1, &[1, 2, 4]);
    reader.increment(4, 2);

    signal(second.pid(), libc::SIGKILL);
    drop(second);
    std::fs::remove_dir_all(reader.folder(2).join("data")).unwrap();
    let second = reader.start(2);
    let advice = "replace-disk 2`";
    wait_until("the node says what to do", || {
        second.stderr().contains(advice).then_some(())
    });
    reader.wait_for_state(1, 2, "down");
    reader.run(
        4,
        &format!(
            "clinch nodes replace-disk{}",
            between("3. Run `clinch nodes replace-disk", "`")
        ),
    );
    reader.wait_for_state(1, 2, "up");
    reader.increment(2, 3);
}
