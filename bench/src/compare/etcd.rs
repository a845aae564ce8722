//! Three nodes of etcd, and puts by its gRPC client. 16 callers share a connection.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, ensure};
use clinch_harness::load::Http;
use serde::Deserialize;

use super::Compare;
use super::processes::{Process, answers, lines, ports, run, version};
use super::results::{Sample, thousands};
use crate::volume::Disk;

/// Timeout of a question whether a node is healthy.
const HEALTH_MAX: Duration = Duration::from_secs(5);

pub(super) struct Etcd {
    /// The client, `bench/peers/etcd`.
    puts: PathBuf,
    dir: PathBuf,
    version: String,
}

/// A line of the client.
#[derive(Deserialize)]
struct Puts {
    callers: u32,
    rate: f64,
    p50_us: f64,
    errors: u64,
    durable: String,
}

impl Etcd {
    /// Builds the client in `dir`.
    ///
    /// # Errors
    /// When `etcd`, `protoc` or the client's source is missing.
    pub(super) fn install(dir: &Path) -> anyhow::Result<Self> {
        let etcd = version("etcd").context("the program `etcd` is not installed (Debian: etcd-server)")?;
        version("protoc")
            .context("the program `protoc` is not installed (Debian: protobuf-compiler, libprotobuf-dev)")?;
        let source = Path::new(env!("CARGO_MANIFEST_DIR")).join("peers/etcd/Cargo.toml");
        ensure!(
            source.exists(),
            "the source of its client is not at {}",
            source.display()
        );
        let built = dir.join("etcd-client");
        let mut cargo = Command::new("cargo");
        cargo
            .args(["build", "--release", "--locked", "--quiet", "--manifest-path"])
            .arg(source);
        run(cargo.env("CARGO_TARGET_DIR", &built)).context("building its client")?;
        Ok(Self {
            puts: built.join("release/etcd-puts"),
            dir: dir.to_owned(),
            // "etcd Version: 3.4.23"
            version: etcd.rsplit(' ').next().unwrap_or_default().to_owned(),
        })
    }

    /// Starts a new cluster and measures puts with each number of callers.
    ///
    /// # Errors
    /// When a node does not start, or the client fails.
    pub(super) async fn measure(&self, asked: &Compare) -> anyhow::Result<Vec<Sample>> {
        let folder = tempfile::Builder::new().prefix("etcd-").tempdir_in(&self.dir)?;
        let disks = Disk::for_nodes(folder.path(), 3, asked.volumes)?;
        let ports: [u16; 6] = ports()?;
        let (clients, peers) = ports.split_at(3);
        let url = |port: &u16| format!("http://127.0.0.1:{port}");
        let members = peers
            .iter()
            .enumerate()
            .map(|(n, port)| format!("n{n}={}", url(port)));
        let members = members.collect::<Vec<_>>().join(",");
        let mut nodes = Vec::new();
        for n in 0..3 {
            let mut command = Command::new("etcd");
            command.args(["--name", &format!("n{n}"), "--initial-cluster", &members]);
            command.arg("--data-dir").arg(disks[n].path.join("etcd"));
            for (option, port) in [("peer", &peers[n]), ("client", &clients[n])] {
                command.args([&format!("--listen-{option}-urls"), &url(port)]);
            }
            command.args(["--initial-advertise-peer-urls", &url(&peers[n])]);
            command.args(["--advertise-client-urls", &url(&clients[n])]);
            nodes.push(Process::start(&mut command, &self.log(n))?);
        }
        for (n, port) in clients.iter().enumerate() {
            let url = url(port);
            let healthy = async || {
                let Ok(mut http) = Http::new(&url, HEALTH_MAX) else {
                    return false;
                };
                http.get("/health")
                    .await
                    .is_ok_and(|body| body.windows(6).any(|part| part == b"\"true\""))
            };
            answers("etcd", &self.log(n), healthy).await?;
        }
        let endpoints = clients.iter().map(url).collect::<Vec<_>>().join(",");
        let mut samples = Vec::new();
        for callers in &asked.callers {
            let mut command = Command::new(&self.puts);
            command.args(["--endpoints", &endpoints, "--callers", &callers.to_string()]);
            // The client counts whole seconds.
            command.args(["--seconds", &asked.seconds.as_secs().max(1).to_string()]);
            command.args(["--keys", &asked.actors.to_string()]);
            let puts: Vec<Puts> = lines(&mut command)?;
            samples.extend(puts.into_iter().map(|puts| Sample {
                system: format!("etcd {}", self.version),
                what: format!("puts, {} keys", thousands(f64::from(asked.actors))),
                durable: puts.durable,
                callers: puts.callers,
                rate: puts.rate,
                p50_us: Some(puts.p50_us),
                errors: puts.errors,
                ..Sample::default()
            }));
        }
        // The processes end before their folder is removed.
        drop(nodes);
        Ok(samples)
    }

    fn log(&self, node: usize) -> PathBuf {
        self.dir.join(format!("etcd-{node}.log"))
    }
}
