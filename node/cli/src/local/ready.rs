//! Waits until nodes are ready. After the timeout, the error has the reason of each node that is not.

use std::collections::BTreeMap;
use std::io::{Read as _, Seek as _, SeekFrom};
use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use clinch_types::NodeId;
use tokio::time::Instant;

use super::LocalCluster;
use crate::ask::{Answer, Reach, get};
use crate::typed::Ask as _;
use clinch_server::internal::model::{ClusterStatus, Probe, SeenState};

/// Pause between two requests to nodes that are not ready.
const PAUSE: Duration = Duration::from_millis(20);
/// Timeout of one request.
const ASK_MAX: Duration = Duration::from_secs(2);
/// The part of a log, from its end, that is searched for the last lines.
const TAIL_BYTES: u64 = 4 << 10;
const TAIL_LINES: usize = 8;

pub(super) async fn wait(cluster: &LocalCluster, nodes: &[NodeId], timeout: Duration) -> anyhow::Result<()> {
    let deadline = Instant::now() + timeout;
    let mut missing: BTreeMap<NodeId, String> =
        nodes.iter().map(|n| (*n, "not checked yet".into())).collect();
    loop {
        for node in missing.keys().copied().collect::<Vec<_>>() {
            ensure_running(cluster, node)?;
            match ask(cluster.node(node)?.gateway).await {
                Ok(()) => drop(missing.remove(&node)),
                Err(reason) => drop(missing.insert(node, reason)),
            }
        }
        if missing.is_empty() {
            return Ok(());
        }
        if Instant::now() >= deadline {
            let list: Vec<String> = missing
                .iter()
                .map(|(node, reason)| format!("node {node}: {reason}"))
                .collect();
            let logs = cluster.dir().display();
            anyhow::bail!(
                "not ready after {timeout:?}: {} (logs are in {logs}/node-*/node.log)",
                list.join("; ")
            );
        }
        tokio::time::sleep(PAUSE).await;
    }
}

impl LocalCluster {
    /// Waits until the first node knows that all nodes are up. Returns its answer to `GET /cluster`.
    pub(crate) async fn wait_joined(&self, timeout: Duration) -> anyhow::Result<ClusterStatus> {
        let (deadline, nodes) = (Instant::now() + timeout, self.nodes());
        loop {
            nodes.iter().try_for_each(|node| ensure_running(self, *node))?;
            let status = self.http(NodeId(1))?.cluster().await;
            let up = |status: &ClusterStatus| {
                status
                    .nodes
                    .iter()
                    .filter(|node| node.state == SeenState::Up)
                    .count()
            };
            match status {
                Ok(status) if up(&status) >= nodes.len() => return Ok(status.value),
                _ if Instant::now() < deadline => tokio::time::sleep(PAUSE).await,
                Ok(status) => anyhow::bail!(
                    "only {} of {} nodes have joined after {timeout:?}",
                    up(&status),
                    nodes.len()
                ),
                Err(error) => return Err(error.into()),
            }
        }
    }
}

fn ensure_running(cluster: &LocalCluster, node: NodeId) -> anyhow::Result<()> {
    let log = cluster.log(node);
    let runs = cluster.pids().contains_key(&node);
    anyhow::ensure!(
        runs,
        "node {node} has ended; the last lines of {}:\n{}",
        log.display(),
        tail(&log)
    );
    Ok(())
}

/// Asks one gateway whether it can serve all shards. The error is the reason that the gateway gives.
async fn ask(gateway: SocketAddr) -> Result<(), String> {
    let reach = Reach {
        trust: clinch_client::Trust::default(),
        timeout: ASK_MAX,
    };
    let answer = get(&format!("http://{gateway}"), "/ready?shards=all", None, &reach).await;
    judge(&answer.map_err(|reason| format!("its gateway {gateway} does not answer: {reason}"))?)
}

fn judge(answer: &Answer) -> Result<(), String> {
    match (answer.status, answer.read::<Probe>().reason) {
        (200, _) => Ok(()),
        (_, Some(reason)) => Err(reason),
        (status, None) => Err(format!("unexpected response of its gateway: {status}")),
    }
}

/// The last lines of a log.
pub fn tail(path: &Path) -> String {
    let read = || {
        let mut file = std::fs::File::open(path)?;
        let len = file.metadata()?.len();
        file.seek(SeekFrom::Start(len.saturating_sub(TAIL_BYTES)))?;
        let mut bytes = Vec::new();
        file.take(TAIL_BYTES).read_to_end(&mut bytes)?;
        Ok::<_, std::io::Error>(String::from_utf8_lossy(&bytes).into_owned())
    };
    match read() {
        Ok(text) => {
            let lines: Vec<&str> = text.lines().collect();
            let shown = lines[lines.len().saturating_sub(TAIL_LINES)..]
                .iter()
                .map(|line| format!("  {line}"));
            shown.collect::<Vec<_>>().join("\n")
        }
        Err(error) => format!("  (the log cannot be read: {error})"),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_node_that_is_not_ready_says_why() {
        let judged = |status, body| {
            judge(&Answer {
                status,
                body,
                ahead_ms: None,
            })
        };
        assert_eq!(judged(200, json!({})), Ok(()));
        assert_eq!(
            judged(503, json!({ "reason": "no quorum" })),
            Err("no quorum".into())
        );
        assert_eq!(
            judged(404, json!(null)),
            Err("unexpected response of its gateway: 404".into())
        );
    }
}
