//! Injects one fault, undoes it, and counts what it has done.
//!
//! Invariant: each count is observed. A fault that has not reached the user's actors in its planned time lasts a while longer.

use std::path::PathBuf;
use std::rc::Rc;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use clinch_harness::faults::Drops;
use clinch_types::NodeId;
use http::Method;
use rustix::process::Signal;
use tokio::time::{Instant, sleep};

use super::calls::Calls;
use super::kinds::{Effect, Fault, SLOW_MS};
use super::overview::Overview;
use super::site::{NODES, Site, items, until};

/// How long a fault waits for its effect, and for the cluster to replace a node or a runner.
const EFFECT_MAX: Duration = Duration::from_secs(8);
const TAKEOVER_MAX: Duration = Duration::from_secs(20);
/// A load also reads, so one lost answer may show nothing.
const ANSWERS_MIN: u64 = 8;
/// The time in which all nodes learn that the disks are nearly full.
const LOW_NOTICED: Duration = Duration::from_millis(1500);

pub(super) struct Strike<'a> {
    pub(super) site: &'a Site,
    pub(super) calls: &'a Calls,
    pub(super) node: NodeId,
    pub(super) lasts: Duration,
    pub(super) before: Rc<Overview>,
}

/// Files in the folders of nodes, which are deleted with this value. They turn faults on, or count them (`disk.c`, `clock.cjs`).
struct Files(Vec<PathBuf>);

impl Files {
    fn bytes(&self) -> u64 {
        self.0
            .iter()
            .filter_map(|path| Some(path.metadata().ok()?.len()))
            .sum()
    }
}

impl Drop for Files {
    fn drop(&mut self) {
        self.0.iter().for_each(|path| drop(std::fs::remove_file(path)));
    }
}

/// The growth of a counter from now on.
fn growth(counter: impl Fn() -> u64) -> impl Fn() -> u64 {
    let before = counter();
    move || counter() - before
}

fn displaced([owned, hosted]: [u64; 2]) -> Effect {
    Effect::of("actors that lost their owner", owned).or("actors that lost their runner", hosted)
}

impl Strike<'_> {
    pub(super) async fn run(&self, fault: Fault) -> anyhow::Result<Effect> {
        let (site, cluster, node) = (self.site, &self.site.cluster, self.node);
        let runner = || site.runner(node).context("there is no runner");
        Ok(match fault {
            Fault::Kill | Fault::Restart => {
                if fault == Fault::Kill {
                    cluster.kill(node).await?;
                } else {
                    cluster.stop(node).await?;
                }
                let effect = self.takeover(fault).await;
                site.start_node(node)?;
                effect
            }
            Fault::LostAnswers => {
                let lost = growth(|| site.balancer.lost());
                site.balancer.lose_answers(true);
                self.hold(EFFECT_MAX, || lost() >= ANSWERS_MIN).await;
                site.balancer.lose_answers(false);
                Effect::of("answers lost", lost())
            }
            Fault::KillRunner => {
                runner()?.kill_group();
                self.takeover(fault).await
            }
            Fault::KillAll => {
                cluster.kill_all().await?;
                NODES.into_iter().try_for_each(|node| site.start_node(node))?;
                displaced([0, 1].map(|at| NODES.iter().map(|node| self.before.actors_of(*node)[at]).sum()))
            }
            Fault::Pause => {
                cluster.pause(node)?;
                let effect = self.takeover(fault).await;
                cluster.resume(node)?;
                effect
            }
            Fault::Partition | Fault::OneWay | Fault::PacketLoss => self.drop_packets(fault).await,
            Fault::SlowDisk => {
                let (syncs, _on) = (
                    self.files(&NODES, "slow.count", 0)?,
                    self.files(&NODES, "slow", SLOW_MS)?,
                );
                self.calls_meanwhile().await.and("syncs delayed", syncs.bytes())
            }
            Fault::FullDisk => self.fill_disks().await?,
            Fault::WrongClock => self.advance_clock().await?,
            Fault::LostDisk => {
                cluster.kill(node).await?;
                std::fs::remove_dir_all(cluster.data_dir(node))?;
                let effect = self.takeover(fault).await;
                self.order(&format!("/cluster/nodes/{node}/replace-disk")).await?;
                site.start_node(node)?;
                self.settled().await?;
                effect
            }
            Fault::Split => {
                let (shard, actors) = self.before.largest_shard();
                self.order(&format!("/cluster/shards/{shard}/split")).await?;
                self.settled().await?;
                Effect::of("actors in the shard", actors)
            }
            Fault::PauseRunner => {
                runner()?.signal_group(Signal::STOP);
                let effect = self.takeover(fault).await;
                runner()?.signal_group(Signal::CONT);
                effect
            }
        })
    }

    /// Waits for the planned time, and until the condition holds or the fault has lasted `most`.
    async fn hold(&self, most: Duration, is_done: impl Fn() -> bool) {
        let began = Instant::now();
        while began.elapsed() < self.lasts || !is_done() && began.elapsed() < most {
            self.calls.refresh().await;
        }
    }

    /// Waits until the actors of the victim run elsewhere.
    async fn takeover(&self, fault: Fault) -> Effect {
        let concerned = |[owned, hosted]: [u64; 2]| {
            [
                if Fault::OF_RUNNERS.contains(&fault) {
                    0
                } else {
                    owned
                },
                hosted,
            ]
        };
        let gone = || concerned(self.before.displaced(self.node, &self.calls.overview.borrow()));
        self.hold(TAKEOVER_MAX, || {
            gone() == concerned(self.before.actors_of(self.node))
        })
        .await;
        let (actors, began) = (gone(), Instant::now());
        // A runner leaves the list some time before its actors start on another one.
        let elsewhere = |overview: &Overview| {
            NODES
                .into_iter()
                .filter(|node| *node != self.node)
                .map(|node| overview.actors_of(node)[1])
                .sum::<u64>()
        };
        while actors[1] > 0
            && elsewhere(&self.calls.overview.borrow()) <= elsewhere(&self.before)
            && began.elapsed() < EFFECT_MAX
        {
            self.calls.refresh().await;
        }
        displaced(actors)
    }

    async fn calls_meanwhile(&self) -> Effect {
        let calls = growth(|| self.calls.succeeded() + self.calls.failed());
        self.hold(EFFECT_MAX, || calls() > 0).await;
        Effect::of("calls meanwhile", calls())
    }

    async fn drop_packets(&self, fault: Fault) -> Effect {
        let (relay, node) = (&self.site.relay, self.node);
        let dropped = growth(|| relay.dropped());
        let effect = if fault == Fault::PacketLoss {
            relay.set(Drops {
                loss: 20,
                ..Drops::default()
            });
            self.calls_meanwhile().await
        } else {
            let links = NODES.into_iter().flat_map(|other| [(other, node), (node, other)]);
            let cut = links
                .filter(|(_, to)| fault == Fault::Partition || *to == node)
                .collect();
            relay.set(Drops { cut, loss: 0 });
            self.takeover(fault).await
        };
        relay.set(Drops::default());
        effect.and("packets dropped", dropped())
    }

    async fn fill_disks(&self) -> anyhow::Result<Effect> {
        let failed = growth(|| self.calls.failed());
        let low = self.files(&NODES, "low", 0)?;
        sleep(LOW_NOTICED + self.lasts).await;
        drop(low);
        self.calls.refresh().await;
        let (writes, full) = (
            self.files(&[self.node], "full.count", 0)?,
            self.files(&[self.node], "full", 0)?,
        );
        let effect = self.takeover(Fault::FullDisk).await;
        drop(full);
        let _usually_has_ended = self.site.cluster.kill(self.node).await;
        self.site.start_node(self.node)?;
        Ok(effect
            .or("calls failed", failed())
            .and("writes failed", writes.bytes()))
    }

    /// A node gives its shards away when it notices, so only its first calls can read the wrong time.
    async fn advance_clock(&self) -> anyhow::Result<Effect> {
        let file = |name| self.files(&[self.node], name, 0);
        let (readings, dates, _on) = (file("ahead.count")?, file("dates.count")?, file("ahead")?);
        let calls = growth(|| self.calls.totals.borrow().rust_calls(self.node));
        self.hold(self.lasts * 2, || calls() + dates.bytes() > 0).await;
        // A program that is linked statically keeps the right time.
        let calls = if readings.bytes() > 0 { calls() } else { 0 };
        Ok(Effect::of("Rust calls with the wrong clock", calls)
            .or("wrong dates in TypeScript", dates.bytes()))
    }

    fn files(&self, nodes: &[NodeId], name: &str, bytes: usize) -> std::io::Result<Files> {
        let files = Files(
            nodes
                .iter()
                .map(|node| self.site.folder(*node).join(name))
                .collect(),
        );
        files
            .0
            .iter()
            .try_for_each(|path| std::fs::write(path, vec![0; bytes]))?;
        Ok(files)
    }

    fn other_node(&self) -> NodeId {
        NODES[usize::from(self.node == NODES[0])]
    }

    async fn order(&self, path: &str) -> anyhow::Result<()> {
        until(async || {
            self.site
                .ask(self.other_node(), Method::POST, path)
                .await
                .map(drop)
        })
        .await
    }

    /// Waits until no node joins and no shard splits.
    async fn settled(&self) -> anyhow::Result<()> {
        until(async || {
            let status = self.site.ask(self.other_node(), Method::GET, "/cluster").await?;
            ensure!(
                items(&status["nodes"]).iter().all(|node| node["state"] == "up"),
                "a node is not up"
            );
            ensure!(status["split"].is_null(), "the split has not ended");
            Ok(())
        })
        .await
    }
}
