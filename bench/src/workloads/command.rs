//! A command of the program `clinch` as a process of its own, whose memory is measured.

use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use anyhow::Context as _;
use clinch::cli::local::LocalCluster;
use clinch_types::NodeId;
use tokio::io::{AsyncBufReadExt as _, BufReader, Lines};
use tokio::process::{Child, ChildStdout, Command};

use crate::usage::resident;

/// Interval between two looks at the memory.
pub(super) const LOOK_EVERY: Duration = Duration::from_millis(100);

/// A command that runs, with the most memory that it and a node were seen to have.
pub(super) struct Run {
    pub(super) child: Child,
    pub(super) lines: Lines<BufReader<ChildStdout>>,
    pub(super) memory: u64,
    pub(super) node_memory: u64,
}

impl Run {
    pub(super) fn start(command: &[&str], target: &Path, cluster: &LocalCluster) -> anyhow::Result<Self> {
        Self::spawn(
            Command::new(std::env::current_exe()?).args(command).arg(target),
            cluster,
        )
    }

    pub(super) fn spawn(command: &mut Command, cluster: &LocalCluster) -> anyhow::Result<Self> {
        let mut child = command
            .args(["--json", "--gateway", &cluster.gateways()[&NodeId(1)]])
            .stdout(Stdio::piped())
            .kill_on_drop(true)
            .spawn()?;
        let lines = BufReader::new(child.stdout.take().context("the output of a command")?).lines();
        Ok(Self {
            child,
            lines,
            memory: 0,
            node_memory: 0,
        })
    }

    /// Waits for the next line of JSON.
    pub(super) async fn line(&mut self, cluster: &LocalCluster) -> anyhow::Result<serde_json::Value> {
        loop {
            self.memory = self.memory.max(largest(self.child.id()));
            self.node_memory = self.node_memory.max(largest(cluster.pids().into_values()));
            if let Ok(line) = tokio::time::timeout(LOOK_EVERY, self.lines.next_line()).await {
                return Ok(serde_json::from_str(&line?.context("a command has failed")?)?);
            }
        }
    }
}

/// The memory of the largest of these processes.
pub(super) fn largest(pids: impl IntoIterator<Item = u32>) -> u64 {
    let sizes = pids.into_iter().filter_map(|pid| resident(pid).ok());
    sizes.map(|size| size.own).max().unwrap_or_default()
}
