//! The faults of a run. Each is undone before the next one begins.

use std::fmt;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use clap::ValueEnum;
use clinch_harness::faults::Drops;
use clinch_types::NodeId;
use http::Method;
use rustix::process::Signal;
use tokio::time::sleep;

use super::site::{Code, NODES, STOP_MAX, Site, items, until};

/// Longer than it takes to replace a silent runner.
const RUNNER_PAUSE: Duration = Duration::from_secs(11);
/// The file `slow` has a byte for each millisecond of a sync.
const SLOW_MS: usize = 100;

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(super) enum Fault {
    Kill,
    LostAnswers,
    KillRunner,
    KillAll,
    Restart,
    Pause,
    Partition,
    OneWay,
    PacketLoss,
    SlowDisk,
    FullDisk,
    WrongClock,
    LostDisk,
    Split,
    PauseRunner,
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.to_possible_value().expect("no fault is hidden").get_name())
    }
}

impl Fault {
    /// They find most mistakes, so even a short run has them.
    pub(super) const FIRST: [Self; 3] = [Self::LostAnswers, Self::Kill, Self::KillRunner];
    pub(super) const OF_RUNNERS: [Self; 2] = [Self::KillRunner, Self::PauseRunner];
    pub(super) const OF_LIBRARY: [Self; 3] = [Self::SlowDisk, Self::FullDisk, Self::WrongClock];

    pub(super) fn text(self, node: NodeId) -> String {
        match self {
            Self::Kill => format!("kill -9 of node {node}"),
            Self::LostAnswers => "connections of the load break before their answers".to_owned(),
            Self::KillRunner => format!("kill -9 of the runner of node {node}"),
            Self::KillAll => "kill -9 of all nodes".to_owned(),
            Self::Restart => format!("node {node} stops and starts"),
            Self::Pause => format!("node {node} is paused"),
            Self::Partition => format!("node {node} is cut off from the others"),
            Self::OneWay => format!("node {node} receives nothing from the others"),
            Self::PacketLoss => "a fifth of the packets between nodes are lost".to_owned(),
            Self::SlowDisk => format!("each sync of node {node} takes {SLOW_MS} ms"),
            Self::FullDisk => format!("each write of node {node} fails"),
            Self::WrongClock => format!("the clock of node {node} is 30 days ahead"),
            Self::LostDisk => format!("node {node} loses its disk"),
            Self::Split => "a shard is split".to_owned(),
            Self::PauseRunner => format!("the runner of node {node} is paused"),
        }
    }

    /// Injects the fault, and undoes it. It has come `before` times in this run.
    pub(super) async fn strike(
        self,
        site: &Site,
        node: NodeId,
        lasts: Duration,
        before: usize,
    ) -> anyhow::Result<()> {
        let (cluster, others) = (
            &site.cluster,
            Vec::from_iter(NODES.into_iter().filter(|other| *other != node)),
        );
        let dropping = async |cut: Vec<_>, loss| {
            site.relay.set(Drops {
                cut: cut.into_iter().collect(),
                loss,
            });
            sleep(lasts).await;
            site.relay.set(Drops::default());
        };
        let with_file = async |name| {
            let path = site.folder(node).join(name);
            std::fs::write(&path, [0; SLOW_MS])?;
            sleep(lasts).await;
            std::fs::remove_file(path)
        };
        let runner = || site.runner(node).context("there is no runner");
        match self {
            Self::Kill | Self::Restart => {
                if self == Self::Kill {
                    cluster.kill(node).await?;
                } else {
                    cluster.stop(node).await?;
                }
                sleep(lasts).await;
                site.start_node(node)?;
            }
            Self::LostAnswers => {
                site.balancer.lose_answers(true);
                sleep(lasts).await;
                site.balancer.lose_answers(false);
            }
            Self::KillRunner => {
                runner()?.kill_group();
                sleep(lasts).await;
            }
            Self::KillAll => {
                cluster.kill_all().await?;
                NODES.into_iter().try_for_each(|node| site.start_node(node))?;
            }
            Self::Pause => {
                cluster.pause(node)?;
                sleep(lasts).await;
                cluster.resume(node)?;
            }
            Self::Partition => {
                dropping(
                    others
                        .iter()
                        .flat_map(|other| [(node, *other), (*other, node)])
                        .collect(),
                    0,
                )
                .await
            }
            Self::OneWay => dropping(others.iter().map(|other| (*other, node)).collect(), 0).await,
            Self::PacketLoss => dropping(Vec::new(), 20).await,
            Self::SlowDisk => with_file("slow").await?,
            Self::FullDisk => {
                with_file("full").await?;
                let _usually_has_ended = cluster.kill(node).await;
                site.start_node(node)?;
            }
            Self::WrongClock => with_file("ahead").await?,
            Self::LostDisk => {
                cluster.kill(node).await?;
                std::fs::remove_dir_all(cluster.data_dir(node))?;
                order(site, others[0], &format!("/cluster/nodes/{node}/replace-disk")).await?;
                site.start_node(node)?;
                settled(site, others[0]).await?;
            }
            // Each split adds a shard, so this is one of the largest.
            Self::Split => {
                order(site, node, &format!("/cluster/shards/{}/split", before / 2)).await?;
                settled(site, node).await?;
            }
            Self::PauseRunner => {
                runner()?.signal_group(Signal::STOP);
                sleep(RUNNER_PAUSE).await;
                runner()?.signal_group(Signal::CONT);
            }
        }
        Ok(())
    }
}

async fn order(site: &Site, node: NodeId, path: &str) -> anyhow::Result<()> {
    until(async || site.ask(node, Method::POST, path).await.map(drop)).await
}

/// Waits until no node joins and no shard splits.
async fn settled(site: &Site, node: NodeId) -> anyhow::Result<()> {
    until(async || {
        let status = site.ask(node, Method::GET, "/cluster").await?;
        ensure!(
            items(&status["nodes"]).iter().all(|node| node["state"] == "up"),
            "a node is not up"
        );
        ensure!(status["split"].is_null(), "the split has not ended");
        Ok(())
    })
    .await
}

/// Replaces the code on one machine after the other.
pub(super) async fn deploy(site: &Site, code: Code) -> anyhow::Result<()> {
    site.code.replace(code);
    for node in NODES {
        match site.runner(node) {
            Some(runner) => runner.stop_group(sleep(STOP_MAX)).await,
            None => {
                site.cluster.stop(node).await?;
                site.start_node(node)?;
            }
        }
        site.recover().await?;
        // Both versions serve meanwhile.
        sleep(Duration::from_secs(1)).await;
    }
    Ok(())
}
