//! The faults of one seed. Each kind comes once, and the cluster recovers before the next.

use std::time::Duration;

use anyhow::{Context as _, ensure};
use clinch_actor::Registry;
use clinch_storage::SimFaults;
use clinch_types::{NodeId, ShardId};
use rand::rngs::StdRng;
use rand::seq::SliceRandom as _;
use rand::{RngExt as _, SeedableRng as _};

use crate::simulate::{LinkRule, Machine, PATIENCE, Simulation};

/// The timeout of calls. Many faults last longer.
pub(super) const CALL_MAX: Duration = Duration::from_secs(2);
const RETRY: Duration = Duration::from_millis(200);

enum Fault {
    Kill,
    PowerLoss,
    PowerLossOfAll,
    Pause,
    Partition,
    OneWay,
    BadNetwork,
    LostAnswers,
    SlowDisk,
    FailingDisk,
    LostDisk,
    WrongClock,
    Split,
    Deploy(Registry),
}

pub(super) struct Plan {
    left: Vec<Fault>,
    rng: StdRng,
    clients: Machine,
    pub(super) time_line: Vec<String>,
}

impl Plan {
    pub(super) fn new(seed: u64, clients: Machine, next: Option<Registry>) -> Self {
        use Fault::*;
        let mut left = vec![
            Kill,
            PowerLoss,
            PowerLossOfAll,
            Pause,
            Partition,
            OneWay,
            BadNetwork,
            LostAnswers,
            SlowDisk,
            FailingDisk,
            LostDisk,
            WrongClock,
            Split,
        ];
        left.extend(next.map(Deploy));
        let mut rng = StdRng::seed_from_u64(seed);
        left.shuffle(&mut rng);
        Self {
            left,
            rng,
            clients,
            time_line: Vec::new(),
        }
    }

    /// Injects the next fault, and undoes it. Returns whether there was one.
    pub(super) fn strike_next(&mut self, sim: &mut Simulation) -> anyhow::Result<bool> {
        sim.advance(Duration::from_millis(self.rng.random_range(200..1000)));
        let Some(fault) = self.left.pop() else {
            return Ok(false);
        };
        let (node, lasts) = (
            self.rng.random_range(0..sim.len()),
            Duration::from_millis(self.rng.random_range(200..3000)),
        );
        self.time_line.push(format!(
            "{:6.1} s  {}",
            sim.now().as_secs_f64(),
            fault.text(node + 1)
        ));
        self.inject(sim, fault, node, lasts)?;
        sim.advance(lasts);
        sim.heal();
        sim.world().set_links(LinkRule::default());
        for node in 0..sim.len() {
            sim.disk(node).set_faults(SimFaults::default());
            if !sim.is_on(node) && sim.failure(node).is_none() {
                sim.restart(node)?;
            }
        }
        sim.settle(PATIENCE).context("the cluster does not recover")?;
        Ok(true)
    }

    fn inject(
        &mut self,
        sim: &mut Simulation,
        fault: Fault,
        node: usize,
        lasts: Duration,
    ) -> anyhow::Result<()> {
        let (all, usual) = (0..sim.len(), SimFaults::default());
        let others = Vec::from_iter(all.clone().filter(|other| *other != node));
        let (machine, asked) = (sim.machine(others[0]), |sim: &Simulation| {
            sim.node(others[0]).context("a node has ended")
        });
        match fault {
            Fault::Kill => sim.kill(node),
            Fault::PowerLoss => sim.power_loss(node),
            Fault::PowerLossOfAll => all.for_each(|node| sim.power_loss(node)),
            Fault::Pause => sim.pause(node, lasts),
            Fault::Partition => sim.partition(&[node], &others),
            Fault::OneWay => others.iter().for_each(|other| sim.cut(*other, node)),
            Fault::BadNetwork => sim.world().set_links(LinkRule {
                delay_us: (100, 20_000),
                loss: 0.1,
                duplicate: 0.05,
                ..LinkRule::default()
            }),
            Fault::LostAnswers => {
                for node in all {
                    let node = sim.machine(node);
                    sim.world().cut(node, self.clients);
                }
                sim.advance(CALL_MAX);
            }
            Fault::SlowDisk => sim.disk(node).set_faults(SimFaults {
                sync_latency: (Duration::from_millis(20), Duration::from_millis(300)),
                ..usual
            }),
            Fault::FailingDisk => {
                sim.disk(node).set_faults(SimFaults {
                    sync_fails: 1.0,
                    ..usual
                });
                sim.advance(RETRY * 2);
                sim.power_loss(node);
            }
            Fault::LostDisk => {
                sim.wipe(node);
                until(sim, "the disk is replaced", |sim| {
                    let asked = asked(sim)?;
                    sim.wait(machine, async move {
                        asked.replace_disk(NodeId(node as u64 + 1)).await
                    })
                })?;
                sim.restart(node)?;
                until(sim, "the node has its data again", |sim| {
                    Ok(sim.status(node).is_some()
                        && sim
                            .status(others[0])
                            .is_some_and(|status| status["nodes"][node]["state"] == "up"))
                })?;
            }
            Fault::WrongClock => {
                let by_ms = self.rng.random_range(-60_000..60_000);
                sim.jump_clock(node, by_ms);
                sim.advance(lasts);
                sim.jump_clock(node, -by_ms);
            }
            // The next fault may meet the split.
            Fault::Split => until(sim, "the split begins", |sim| {
                let asked = asked(sim)?;
                sim.wait(machine, async move { asked.split(ShardId(node as u32)).await })
            })?,
            Fault::Deploy(next) => {
                next.check()?;
                sim.deploy(next);
                for node in all {
                    sim.kill(node);
                    sim.advance(lasts / 2);
                    sim.restart(node)?;
                    sim.settle(PATIENCE)?;
                    sim.advance(lasts / 2);
                }
            }
        }
        Ok(())
    }
}

fn until(
    sim: &mut Simulation,
    what: &str,
    is_done: impl Fn(&mut Simulation) -> anyhow::Result<bool>,
) -> anyhow::Result<()> {
    let deadline = sim.now() + PATIENCE;
    while !is_done(sim)? {
        ensure!(sim.now() < deadline, "not within {PATIENCE:?}: {what}");
        sim.advance(RETRY);
    }
    Ok(())
}

impl Fault {
    fn text(&self, node: usize) -> String {
        match self {
            Self::Kill => format!("kill -9 of node {node}"),
            Self::PowerLoss => format!("node {node} loses power"),
            Self::PowerLossOfAll => "all nodes lose power".to_owned(),
            Self::Pause => format!("node {node} is paused"),
            Self::Partition => format!("node {node} is cut off from the others"),
            Self::OneWay => format!("node {node} receives nothing from the others"),
            Self::BadNetwork => "packets are lost, repeated and reordered".to_owned(),
            Self::LostAnswers => "the clients get no answers".to_owned(),
            Self::SlowDisk => format!("the disk of node {node} is slow"),
            Self::FailingDisk => format!("the syncs of node {node} fail"),
            Self::LostDisk => format!("node {node} loses its disk"),
            Self::WrongClock => format!("the clock of node {node} is wrong"),
            Self::Split => format!("shard {} is split", node - 1),
            Self::Deploy(_) => "the new code is deployed, node by node".to_owned(),
        }
    }
}
