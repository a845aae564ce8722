//! Disk faults, and the checks that the nodes detect them.

use std::time::Duration;

use clinch::simulate::Simulation;
use clinch_storage::SimFaults;
use rand::Rng as _;

use super::{Nemesis, Rot, Undo};
use crate::sim::{Broken, Fault};

/// The file of the state store.
const STATE: &str = "state.map";

impl Nemesis {
    /// Makes a disk faulty for some time.
    pub(super) fn trouble_disk(&mut self, sim: &Simulation, fault: Fault, node: usize) {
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
            _ => {}
        }
    }

    /// Copies the current state stores, to restore one of them later.
    pub(super) fn copy_states(&mut self, sim: &Simulation) {
        if sim.now() < self.copy_at || !self.plan.faults.contains(&Fault::StateBack) {
            return;
        }
        self.copy_at = sim.now() + Duration::from_millis(self.rng.random_range(1000..8000));
        for node in 0..sim.len() {
            if let Some(bytes) = sim.disk(node).read(STATE) {
                self.copies.insert(node, bytes);
            }
        }
    }

    /// Kills a node, and flips one bit in its log or state store, or restores an older state store. Only one file is
    /// damaged at a time, because only a minority may be damaged.
    pub(super) fn rot(&mut self, sim: &mut Simulation, fault: Fault, node: usize) -> Option<String> {
        // While a cluster grows, a node may have the only replica of a shard.
        let is_state = matches!(fault, Fault::StateRot | Fault::StateBack);
        let may_be_only = is_state && self.plan.faults.contains(&Fault::Join) && !self.may_lose(sim, node);
        if self.rot.is_some() || self.wiped.is_some() || self.has_dead() || may_be_only {
            return None;
        }
        // Before the kill, because a node without a suitable file must continue.
        let (rot, changed) = self.damage(sim, fault, node)?;
        sim.kill(node);
        self.restart_within(sim, node, 1000);
        sim.disk(node).overwrite(&rot.name, changed);
        let what = format!("node {}, {}", node + 1, rot.name);
        self.rot = Some(rot);
        Some(what)
    }

    /// Chooses a file of a node. Returns its current and its damaged content, or `None` if there is no suitable file.
    fn damage(&mut self, sim: &Simulation, fault: Fault, node: usize) -> Option<(Rot, Vec<u8>)> {
        let disk = sim.disk(node);
        let names: Vec<String> = disk
            .names()
            .into_iter()
            .filter(|name| match fault {
                Fault::StateRot | Fault::StateBack => name == STATE,
                _ => name.starts_with("log/") && !name.starts_with("log/end"),
            })
            .collect();
        if names.is_empty() {
            return None;
        }
        let name = names[self.rng.random_range(0..names.len())].clone();
        let bytes = disk.read(&name)?;
        let changed = match fault {
            Fault::StateBack => self.copies.get(&node).filter(|copy| **copy != bytes)?.clone(),
            _ => {
                // Only in the written part of the file.
                let used = bytes.iter().rposition(|byte| *byte != 0)? + 1;
                let mut changed = bytes.clone();
                changed[self.rng.random_range(0..used)] ^= 1 << self.rng.random_range(0..8u8);
                changed
            }
        };
        Some((Rot { node, name, bytes }, changed))
    }

    /// Follows a restarted node whose file was damaged: its log still has all data, or it does not serve the lost shards until
    /// it has got their states from other nodes.
    pub(super) fn look_at_rot(&mut self, sim: &mut Simulation) {
        let Some(node) = self.rot.as_ref().map(|rot| rot.node) else {
            return;
        };
        if sim.node(node).is_none() {
            return;
        }
        let has_lost = sim.has_lost_state(node);
        if has_lost && !self.is_rebuilding {
            self.recorder.mark(format!(
                "node {} does not serve the shards that it has lost",
                node + 1
            ));
            self.fired.add("state-rot-detected", 1);
        }
        if !has_lost && knows_all_voters(sim, node) {
            let how = if self.is_rebuilding {
                "state-rebuilt"
            } else {
                "rot-repaired"
            };
            self.fired.add(how, 1);
            self.rot = None;
        }
        self.is_rebuilding = has_lost;
    }

    pub(super) fn judge_failure(&mut self, sim: &mut Simulation, node: usize, reason: &str) {
        // A node that has survived the damage of its log has written more since.
        let is_cause = |rot: &Rot| rot.name == STATE || reason.contains("is damaged");
        if let Some(rot) = self.rot.take_if(|rot| rot.node == node && is_cause(rot)) {
            // The node has detected the damage. Restore the original file, as an operator would do.
            self.fired.add("bit-rot-detected", 1);
            sim.disk(node).overwrite(&rot.name, rot.bytes);
            return;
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
        let faults = [Fault::StateRot, Fault::StateBack, Fault::BitRot, Fault::LyingSync];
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

/// Until a node knows the voters of a shard, it cannot say whether the shard needs a state that it has lost.
fn knows_all_voters(sim: &Simulation, node: usize) -> bool {
    let view = sim.status(node).unwrap_or_default();
    let shards = view["shards"].as_array();
    shards.is_some_and(|shards| shards.iter().all(|shard| !shard["voters"][0].is_null()))
}
