//! Disk faults, and the checks that the nodes detect them.
//!
//! Not here: damage of files (`damage`).

use std::time::Duration;

use clinch::simulate::Simulation;
use clinch_storage::SimFaults;
use rand::RngExt as _;

use super::{Nemesis, Undo};
use crate::sim::{Broken, Fault};

/// Free bytes at which the default reserve is reached, nearly used up, and used up.
pub(super) const LOW_SPACE: [u64; 3] = [400 << 20, 100 << 20, 1 << 20];

impl Nemesis {
    /// Makes a disk faulty for some time.
    pub(super) fn trouble_disk(&mut self, sim: &mut Simulation, fault: Fault, node: usize) {
        match fault {
            Fault::SlowSync => {
                let most = if self.rng.random_bool(0.25) { 500 } else { 30 };
                self.disks[node].sync_latency = (Duration::from_millis(1), Duration::from_millis(most));
                self.set_disk(sim, node);
                self.later(sim, 200..5000, Undo::Disk(node, calm_sync));
            }
            Fault::FailingSync => {
                self.disks[node].sync_fails = 0.3;
                self.set_disk(sim, node);
                self.later(sim, 50..1000, Undo::Disk(node, |faults| faults.sync_fails = 0.0));
            }
            Fault::FullDisk => {
                let disk = sim.disk(node);
                let used: usize = disk
                    .names()
                    .iter()
                    .filter_map(|n| disk.read(n))
                    .map(|b| b.len())
                    .sum();
                self.disks[node].capacity = Some(used as u64 + self.rng.random_range(0..100_000));
                self.set_disk(sim, node);
                self.later(sim, 500..6000, Undo::Disk(node, |faults| faults.capacity = None));
            }
            Fault::HungDisk => {
                sim.disk(node).set_hung(true);
                let is_fatal = self.rng.random_bool(0.8);
                let ms = self
                    .rng
                    .random_range(if is_fatal { 1000..2000 } else { 4000..10_000 });
                if is_fatal {
                    self.later(sim, ms - 1..ms, Undo::Darken(node));
                }
                self.later(sim, ms..ms + 1, Undo::Unhang(node));
            }
            Fault::LowSpace => {
                let nodes = if self.rng.random_bool(0.3) {
                    0..sim.len()
                } else {
                    node..node + 1
                };
                for node in nodes {
                    sim.disk(node)
                        .set_free(Some(LOW_SPACE[self.rng.random_range(0..LOW_SPACE.len())]));
                    self.later(sim, 1000..5000, Undo::FreeSpace(node));
                }
            }
            Fault::SlowVotes => {
                for node in 0..sim.len() {
                    self.disks[node].sync_latency = (Duration::from_millis(210), Duration::from_millis(300));
                    self.set_disk(sim, node);
                    self.later(sim, 6000..8000, Undo::Disk(node, calm_sync));
                }
                // Unlike a restart, a pause lets the owner keep the timeouts of its groups.
                let owner = self.draw_owner(sim).map_or(node, |(_, owner)| owner);
                sim.pause(owner, Duration::from_secs(1));
            }
            _ => {}
        }
    }

    pub(super) fn judge_failure(&mut self, sim: &mut Simulation, node: usize, reason: &str) {
        if reason.contains("it then fetches them") {
            return self.fired.add("restart-for-entries", 1);
        }
        if self.plan.faults.contains(&Fault::FailingSync) && self.rng.random_bool(0.5) {
            // Cut its power later: only without its memory, the node depends on the data that the disk has silently
            // lost.
            self.later(sim, 100..4000, Undo::Darken(node));
        }
        let faults = [Fault::FailingSync, Fault::FullDisk, Fault::LyingSync];
        if !faults.iter().any(|fault| self.plan.faults.contains(fault)) {
            self.broken.push(Broken {
                law: "A13 a sound node goes on".into(),
                text: format!("node {} ended by itself: {reason}", node + 1),
            });
        }
    }

    /// Checks that no node with a healthy disk has lost its state.
    pub(in crate::sim) fn look_at_states(&mut self, sim: &Simulation) {
        let faults = [
            Fault::StateRot,
            Fault::StateBack,
            Fault::BitRot,
            Fault::LogCut,
            Fault::TwoDamaged,
            Fault::LyingSync,
        ];
        if faults.iter().any(|fault| self.plan.faults.contains(fault)) {
            return;
        }
        const LAW: &str = "A1 what is durable stays (G1)";
        if self.broken.iter().any(|broken| broken.law == LAW) {
            return;
        }
        let lost = (0..sim.len()).find(|node| sim.has_lost_state(*node));
        if let Some(node) = lost {
            self.broken.push(Broken {
                law: LAW.into(),
                text: format!(
                    "node {} has lost the state of a shard at {:.3} s, although its disk is healthy",
                    node + 1,
                    sim.now().as_secs_f64()
                ),
            });
        }
    }

    pub(super) fn set_disk(&self, sim: &Simulation, node: usize) {
        sim.disk(node).set_faults(self.disks[node].clone());
    }
}

fn calm_sync(faults: &mut SimFaults) {
    faults.sync_latency = (Duration::from_micros(100), Duration::from_millis(2));
}
