//! Nodes on this machine with settings of a test's choice, and requests to them with `curl`.

use std::path::{Path, PathBuf};
use std::process::Command;

use tempfile::TempDir;

use super::{
    PATIENCE, Running, calm, free_base, on_its_own, program, run_command, stdout_of, text, wait_until,
};

/// The query that creates an actor, up to its key.
pub(crate) const MAKE: &str = "rvt-namespace=default&rvt-method=getOrCreate&rvt-runner=default&rvt-key";

/// The files and ports of nodes 1 to 3. Further ports up to 6 are free.
pub(crate) struct Nodes<D = TempDir> {
    pub(crate) dir: D,
    base: u16,
}

impl Nodes {
    pub(crate) fn new() -> Self {
        let nodes = Self::at(tempfile::tempdir().unwrap());
        (1..=3).for_each(|node| nodes.issue(node));
        nodes
    }
}

impl<D: AsRef<Path>> Nodes<D> {
    /// Creates the CA in a folder. No node has a certificate yet.
    pub(super) fn at(dir: D) -> Self {
        let certs = dir.as_ref().join("certs").display().to_string();
        stdout_of(&["cert", "init", "--dir", &certs, "--cluster", "shop"]);
        let base = free_base(7);
        Self { dir, base }
    }

    pub(crate) fn issue(&self, node: u16) {
        let certs = self.dir.as_ref().join("certs").display().to_string();
        stdout_of(&["cert", "issue", "--dir", &certs, "--node", &node.to_string()]);
    }

    pub(crate) fn port(&self, node: u16) -> u16 {
        self.base + node
    }

    pub(crate) fn gateway(&self, node: u16) -> String {
        format!("http://127.0.0.1:{}", self.port(node))
    }

    /// The address for other nodes.
    pub(crate) fn address(&self, node: u16) -> String {
        format!("127.0.0.1:{}", self.port(node) + 1000)
    }

    /// Writes the file of a node, with these settings over the usual ones. Node 1 creates the cluster, and the others join it.
    pub(crate) fn configure(&self, node: u16, settings: &str) -> PathBuf {
        let way = match node {
            1 => "bootstrap = true".to_owned(),
            _ => format!("join = [\"{}\"]", self.address(1)),
        };
        let usual = format!(
            "node = {node}\ndata-dir = \"data-{node}\"\ncert-dir = \"certs\"\nlisten = \"{}\"\ngateway = [\"127.0.0.1:{}\"]\ncluster.{way}",
            self.address(node),
            self.port(node)
        );
        let mut table: toml::Table = usual.parse().unwrap();
        table.extend(calm());
        for (name, value) in settings.parse::<toml::Table>().unwrap() {
            match (table.get_mut(&name), value) {
                (Some(toml::Value::Table(section)), toml::Value::Table(more)) => section.extend(more),
                (_, value) => drop(table.insert(name, value)),
            }
        }
        let file = self.dir.as_ref().join(format!("{node}.toml"));
        std::fs::write(&file, table.to_string()).unwrap();
        file
    }

    pub(crate) fn start(&self, node: u16, settings: &str) -> Running {
        self.start_program(program(), node, settings)
    }

    pub(crate) fn start_program(&self, program: &Path, node: u16, settings: &str) -> Running {
        let mut command = on_its_own(Command::new(program));
        command
            .args(["start", "--config"])
            .arg(self.configure(node, settings));
        Running::start_command(command, self.dir.as_ref().join(format!("{node}.log")))
    }

    pub(crate) fn get(&self, node: u16, path: &str) -> (u16, String) {
        curl(&[&format!("{}{path}", self.gateway(node))])
    }

    pub(crate) fn increment(&self, node: u16, key: &str) -> (u16, String) {
        let url = format!(
            "{}/gateway/counter/action/increment?{MAKE}={key}",
            self.gateway(node)
        );
        curl(&[&url, "-d", "{}"])
    }

    /// Waits for a response with this status and this text in its body.
    pub(crate) fn wait_for(&self, node: u16, path: &str, status: u16, part: &str) {
        let mut last = None;
        wait_until(&format!("{path} of node {node} answers {status} {part}"), || {
            let (found, body) = self.get(node, path);
            if last.replace((found, body.len())) != Some((found, body.len())) {
                println!("{path} of node {node}: {found} {body:.300}");
            }
            (found == status && body.contains(part)).then_some(())
        });
    }
}

/// The status and the body of a response. The status is 0 if there is none.
pub(crate) fn curl(args: &[&str]) -> (u16, String) {
    let mut command = Command::new("curl");
    command
        .args(["-s", "--noproxy", "*", "-w", "\n%{http_code}"])
        .args(args);
    let output = text(&run_command(command, PATIENCE).stdout);
    let (body, status) = output.rsplit_once('\n').unwrap();
    (status.parse().unwrap(), body.to_owned())
}
