//! A primary of Valkey with two replicas, all with `appendfsync always`. Each caller sends `INCR` and `WAITAOF 1 1 0` in one write.

use std::path::Path;
use std::process::Command;

use anyhow::Context as _;
use clinch_harness::load::{Caller, Failure};
use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpStream;

use super::Compare;
use super::processes::{Process, answers, ports, version};
use super::results::{Sample, thousands};
use crate::caller::OPERATION_MAX;
use crate::volume::Disk;

const PROGRAM: &str = "valkey-server";
const DURABLE: &str =
    "fsync at the primary and at one of two replicas before the reply; no user code, TLS or elections";

/// Starts the servers, and measures increments with each number of callers.
///
/// # Errors
/// When Valkey is not installed, or does not start.
pub(super) async fn measure(asked: &Compare, dir: &Path) -> anyhow::Result<Vec<Sample>> {
    let said = version(PROGRAM)
        .context("the program `valkey-server` is not installed (conda-forge: valkey-server)")?;
    let system = format!(
        "Valkey {}",
        said.split(' ')
            .find_map(|word| word.strip_prefix("v="))
            .unwrap_or_default()
    );
    let folder = tempfile::Builder::new().prefix("valkey-").tempdir_in(dir)?;
    let (disks, ports) = (Disk::for_nodes(folder.path(), 3, asked.volumes)?, ports::<3>()?);
    let log = |node| dir.join(format!("valkey-{node}.log"));
    let mut servers = Vec::new();
    for (node, disk) in disks.iter().enumerate() {
        let mut command = Command::new(PROGRAM);
        command.args(
            "--bind 127.0.0.1 --appendonly yes --appendfsync always --repl-diskless-sync-delay 0".split(' '),
        );
        command
            .args(["--save", "", "--port", &ports[node].to_string(), "--dir"])
            .arg(&disk.path);
        if node > 0 {
            command.args(["--replicaof", "127.0.0.1", &ports[0].to_string()]);
        }
        servers.push(Process::start(&mut command, &log(node))?);
    }
    let has_replicas = async || Client::new(ports[0], 1, 2, 0).call().await.is_ok();
    answers("Valkey", &log(0), has_replicas).await?;
    let what = format!("increments, {} keys", thousands(asked.actors.into()));
    asked
        .samples((&system, &what, DURABLE), |seed| {
            Ok(Client::new(ports[0], asked.actors, 1, seed))
        })
        .await
}

struct Client {
    port: u16,
    keys: u32,
    replicas: i64,
    rng: SmallRng,
    connection: Option<BufReader<TcpStream>>,
}

impl Client {
    fn new(port: u16, keys: u32, replicas: i64, seed: usize) -> Self {
        Self {
            port,
            keys,
            replicas,
            rng: SmallRng::seed_from_u64(seed as u64),
            connection: None,
        }
    }

    async fn increment(&mut self) -> anyhow::Result<i64> {
        let mut connection = match self.connection.take() {
            Some(connection) => connection,
            None => {
                let stream = TcpStream::connect(("127.0.0.1", self.port)).await?;
                stream.set_nodelay(true)?;
                BufReader::new(stream)
            }
        };
        let mut text = format!(
            "INCR k{}\r\nWAITAOF 1 {} 0\r\n",
            self.rng.random_range(0..self.keys),
            self.replicas
        );
        connection.write_all(text.as_bytes()).await?;
        // The count, the length of an array, and in it the syncs of the primary and of replicas.
        let mut numbers = [0; 4];
        for number in &mut numbers {
            text.clear();
            connection.read_line(&mut text).await?;
            *number = text
                .trim_start_matches([':', '*'])
                .trim()
                .parse()
                .with_context(|| format!("the answer is {text:?}"))?;
        }
        anyhow::ensure!(
            numbers[2] == 1 && numbers[3] >= self.replicas,
            "too few servers have synced"
        );
        self.connection = Some(connection);
        Ok(numbers[0])
    }
}

impl Caller for Client {
    async fn call(&mut self) -> Result<i64, Failure> {
        let answer = tokio::time::timeout(OPERATION_MAX, self.increment())
            .await
            .unwrap_or_else(|late| Err(late.into()));
        answer.map_err(|error| Failure::perhaps("valkey.failed", error.to_string()))
    }
}
