//! Changes the cluster of the demo under load, as an operator does: a shard is split, a node joins, another one is drained and
//! removed, and a third one loses its disk.

use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use clinch_types::NodeId;
use http::Method;
use tokio::time::Instant;

use crate::local::LocalCluster;
use crate::typed::Ask as _;
use clinch_server::internal::model::{ClusterStatus, SeenState};

/// Timeout of each step.
const STEP_MAX: Duration = Duration::from_secs(120);
/// Pause between two looks at the cluster.
const LOOK_EVERY: Duration = Duration::from_millis(100);

/// Makes all these changes once. Returns a sentence about them.
///
/// # Errors
/// When a step does not end in time.
pub(super) async fn change(cluster: &LocalCluster) -> anyhow::Result<String> {
    let running: Vec<NodeId> = cluster.pids().into_keys().collect();
    let [leaves, loses, .., asked] = running[..] else {
        bail!("three nodes have to run, not {}", running.len());
    };
    let joins = NodeId(asked.0 + 1);
    let operator = Operator { cluster, asked };

    let owners = cluster.owners().await?;
    let shard = owners.into_keys().next().context("the cluster has no shards")?;
    operator.order(&format!("shards/{shard}/split")).await?;
    operator
        .wait("the shard is split", |status| status.split.is_none())
        .await?;

    cluster.restart(joins)?;
    cluster.wait_node_ready(joins, STEP_MAX).await?;
    operator.order(&format!("nodes/{leaves}/drain")).await?;
    let is_drained = |status: &ClusterStatus| status.node(leaves).is_some_and(|node| node.replicas == 0);
    operator.wait("the node is drained", is_drained).await?;
    operator.order(&format!("nodes/{leaves}/remove")).await?;
    cluster.wait_removed(leaves).await?;

    cluster.kill(loses).await?;
    let disk = cluster.data_dir(loses);
    std::fs::remove_dir_all(&disk).with_context(|| format!("deleting {}", disk.display()))?;
    operator.order(&format!("nodes/{loses}/replace-disk")).await?;
    cluster.restart(loses)?;
    cluster.wait_node_ready(loses, STEP_MAX).await?;
    let is_up = |status: &ClusterStatus| status.node(loses).is_some_and(|node| node.state == SeenState::Up);
    operator.wait("the node has its data again", is_up).await?;
    Ok(format!(
        "shard {shard} was split, node {joins} joined, node {leaves} was drained and removed, and node {loses} got its data again after the \
         loss of its disk"
    ))
}

/// Changes the cluster through the gateway of one node.
struct Operator<'a> {
    cluster: &'a LocalCluster,
    asked: NodeId,
}

impl Operator<'_> {
    /// Repeats a command until the cluster takes it: a killed node counts as down after some seconds of silence, and a new one gets
    /// replicas when it has been there for a while.
    async fn order(&self, what: &str) -> anyhow::Result<()> {
        let (client, begun) = (self.cluster.http(self.asked)?, Instant::now());
        let path = format!("/cluster/{what}");
        while let Err(error) = client.request(Method::POST, &path, None).await {
            if begun.elapsed() >= STEP_MAX {
                return Err(anyhow::Error::new(error).context(format!("POST {path}")));
            }
            tokio::time::sleep(LOOK_EVERY).await;
        }
        Ok(())
    }

    async fn wait(&self, what: &str, is_met: impl Fn(&ClusterStatus) -> bool) -> anyhow::Result<()> {
        let (client, begun) = (self.cluster.http(self.asked)?, Instant::now());
        loop {
            let status = client.cluster().await.map(|status| status.value);
            if status.as_ref().is_ok_and(&is_met) {
                return Ok(());
            }
            ensure!(
                begun.elapsed() < STEP_MAX,
                "not within {STEP_MAX:?}: {what}; the cluster says {status:?}"
            );
            tokio::time::sleep(LOOK_EVERY).await;
        }
    }
}
