//! What the nodes use during a phase: memory, disk and snapshots.

use std::collections::BTreeMap;
use std::fmt;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::pin::pin;
use std::time::Duration;

use anyhow::Context as _;
use clinch::cli::local::LocalCluster;
use serde::Serialize;

use crate::bed::Bed;
use crate::scrape;
use crate::workloads::command::largest;

const LOOK_EVERY: Duration = Duration::from_millis(250);

/// The most that any node was seen to use, in MiB.
#[derive(Debug, Clone, Copy, Default, Serialize)]
pub(super) struct Peaks {
    /// Without pages of files, as the budget counts it.
    memory_mib: u64,
    disk_mib: u64,
    /// The part of the disk without the log.
    store_mib: u64,
}

impl Peaks {
    pub(super) async fn during<T>(cluster: &LocalCluster, work: impl Future<Output = T>) -> (T, Self) {
        let (mut work, mut peaks) = (pin!(work), Self::default());
        loop {
            let ended = tokio::time::timeout(LOOK_EVERY, &mut work).await;
            peaks.look(cluster);
            if let Ok(ended) = ended {
                return (ended, peaks);
            }
        }
    }

    fn look(&mut self, cluster: &LocalCluster) {
        self.memory_mib = self.memory_mib.max(largest(cluster.pids().into_values()) >> 20);
        for dir in cluster.nodes().into_iter().map(|node| cluster.data_dir(node)) {
            let (all, log) = (allocated(&dir), allocated(&dir.join("log")));
            self.disk_mib = self.disk_mib.max(all >> 20);
            self.store_mib = self.store_mib.max(all.saturating_sub(log) >> 20);
        }
    }
}

impl fmt::Display for Peaks {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "a node has at most {} MiB of memory and {} MiB of disk, {} without the log",
            self.memory_mib, self.disk_mib, self.store_mib
        )
    }
}

/// The bytes that the files below a folder take on disk. Files may vanish meanwhile.
fn allocated(folder: &Path) -> u64 {
    let entries = std::fs::read_dir(folder).into_iter().flatten().flatten();
    let size = |entry: std::fs::DirEntry| match entry.metadata() {
        Ok(about) if about.is_dir() => allocated(&entry.path()),
        about => about.map_or(0, |about| about.blocks() * 512),
    };
    entries.map(size).sum()
}

/// The snapshots that each process has installed, by its id.
#[derive(Default)]
pub(super) struct Installs(BTreeMap<u32, u64>);

impl Installs {
    /// The snapshots since the last call. Those of a process that has ended meanwhile are missing.
    pub(super) async fn since_last(&mut self, bed: &Bed) -> anyhow::Result<u64> {
        let (metrics, mut added) = (bed.metrics().await, 0);
        for (node, pid) in bed.cluster.pids() {
            let metrics = metrics
                .get(&node)
                .with_context(|| format!("node {node} gives no metrics, so its snapshots are unknown"))?;
            let now = scrape::snapshots(metrics);
            added += now.saturating_sub(self.0.insert(pid, now).unwrap_or(0));
        }
        Ok(added)
    }
}
