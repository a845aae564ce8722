//! Damages the files of nodes that are off. The nodes must repair them without an operator.
//!
//! Invariant: each entry and each state keeps a good copy, and no further damage follows before the repair has ended.

use std::ops::Range;
use std::time::Duration;

use clinch::simulate::Simulation;
use clinch_storage::SimDisk;
use rand::RngExt as _;
use rand::seq::IndexedRandom as _;

use super::Nemesis;
use crate::sim::Fault;

/// The file of the state store.
const STATE: &str = "state.map";
/// The files that say what the log had.
const ENDS: [&str; 2] = ["log/end", "log.bounds"];
/// Bytes of the header of a frame.
const HEADER: usize = 44;
/// Bytes before each write in the state store.
const WRITE_HEADER: usize = 8;
/// Interval between two attempts, in ms.
const TRY_EVERY: u128 = 50;

impl Nemesis {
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

    /// Does the next damage that was drawn, if the cluster survives it now.
    pub(super) fn damage_if_due(&mut self, sim: &mut Simulation) {
        let is_calm = self.damaged.is_empty() && self.wiped.is_none() && !self.has_dead();
        let Some((fault, node)) = self
            .due
            .pop_front_if(|_| is_calm && sim.now().as_millis().is_multiple_of(TRY_EVERY))
        else {
            return;
        };
        let Some(what) = self.damage(sim, fault, node) else {
            return self.due.push_back((fault, node));
        };
        self.fired.count(fault);
        sim.world().note(fault.name(), &[node as u8]);
        self.recorder.mark(format!("{fault}: node {}, {what}", node + 1));
    }

    fn may_damage(&self, sim: &Simulation, node: usize) -> bool {
        // While nodes join and leave, one may have the only replica of a shard.
        let is_stable = !self.plan.has_any(&[Fault::Join, Fault::Remove, Fault::Death]);
        is_whole(sim, node) && (is_stable || self.may_lose(sim, node))
    }

    fn damage(&mut self, sim: &mut Simulation, fault: Fault, node: usize) -> Option<String> {
        if !self.may_damage(sim, node) {
            return None;
        }
        if fault == Fault::TwoDamaged {
            return self.damage_two(sim, node);
        }
        let (disk, has_power) = (
            sim.disk(node).clone(),
            fault != Fault::LogCut || self.rng.random(),
        );
        self.stop(sim, node, has_power);
        Some(match (fault, self.copies.get(&node)) {
            (Fault::StateBack, Some(older)) => {
                disk.overwrite(STATE, older.clone());
                STATE.into()
            }
            (Fault::StateRot, _) if sim.seed().is_multiple_of(2) => self.drop_write(&disk),
            (Fault::StateBack | Fault::StateRot, _) => self.flip(&disk, STATE, None),
            _ => {
                let mut names = segments(&disk);
                match self.rng.random_range(0..6) {
                    0 => names = ["node.meta", ENDS[0], ENDS[1]].map(str::to_owned).into(),
                    1 | 2 => {}
                    _ => names = Vec::from_iter(names.pop()),
                }
                let name = names.choose(&mut self.rng)?;
                if fault == Fault::BitRot {
                    self.flip(&disk, name, None)
                } else {
                    self.cut_file(&disk, name, has_power)
                }
            }
        })
    }

    /// Any damage if the other nodes have all that these two have. Otherwise different frames of their logs.
    fn damage_two(&mut self, sim: &mut Simulation, first: usize) -> Option<String> {
        let second = (first + self.rng.random_range(1..sim.len())) % sim.len();
        if !self.may_damage(sim, second) {
            return None;
        }
        let both = [first, second];
        let mut others = (0..sim.len()).filter(|node| !both.contains(node) && !self.spares.contains(node));
        let has_all = |other, node| {
            sim.node(other)
                .zip(sim.node(node))
                .is_some_and(|(other, node)| other.has_all_of(&node))
        };
        let are_spare =
            others.all(|other| has_all(other, first) && has_all(other, second) && is_whole(sim, other));
        // Under load, such moments are rare.
        if !are_spare && self.rng.random_bool(0.8) {
            return None;
        }
        let mut what = Vec::new();
        for (parity, node) in (0..).zip(both) {
            let disk = sim.disk(node).clone();
            self.stop(sim, node, true);
            let newest = segments(&disk).pop()?;
            what.push(if !are_spare {
                let frames = frames(&disk.read(&newest)?, parity);
                let frame = frames[frames.len().saturating_sub(30)..]
                    .choose(&mut self.rng)
                    .cloned();
                self.flip(&disk, &newest, frame.or(Some(0..HEADER)))
            } else if self.rng.random() {
                self.cut_file(&disk, &newest, true)
            } else {
                self.flip(&disk, STATE, None)
            });
        }
        self.fired.add("two-damaged-anywhere", are_spare.into());
        Some(format!("{}; node {}, {}", what[0], second + 1, what[1]))
    }

    fn stop(&mut self, sim: &mut Simulation, node: usize, has_power: bool) {
        if has_power {
            sim.kill_after_note(node)
        } else {
            sim.power_loss(node)
        }
        // The system writes its cache back meanwhile.
        for name in ENDS {
            if let Some(bytes) = sim.disk(node).read(name) {
                sim.disk(node).overwrite(name, bytes);
            }
        }
        self.restart_within(sim, node, 1000);
        self.damaged.insert(node, false);
    }

    /// Flips a bit in this part of a file, or anywhere in its written part.
    fn flip(&mut self, disk: &SimDisk, name: &str, part: Option<Range<usize>>) -> String {
        let mut bytes = disk.read(name).unwrap_or_default();
        let at = self.rng.random_range(part.unwrap_or(0..written(&bytes)));
        if let Some(byte) = bytes.get_mut(at) {
            *byte ^= 1 << self.rng.random_range(0..8u8);
        }
        disk.overwrite(name, bytes);
        format!("a bit at byte {at} of {name}")
    }

    /// Removes one write from the middle of the state store, as sled does when it skips a damaged part. Only the digest shows that.
    fn drop_write(&mut self, disk: &SimDisk) -> String {
        let mut bytes = disk.read(STATE).unwrap_or_default();
        let write_at = |at: usize| {
            let len = u32::from_le_bytes(*bytes.get(at..)?.first_chunk()?) as usize;
            Some(at..at + WRITE_HEADER + len).filter(|write| len > 0 && write.end <= bytes.len())
        };
        let writes = Vec::from_iter(std::iter::successors(write_at(0), |write| write_at(write.end)));
        // A later write to its key would hide an earlier one.
        let latest = &writes[writes.len().saturating_sub(300).max(1).min(writes.len())..];
        let write = latest.choose(&mut self.rng).cloned().unwrap_or_default();
        let what = format!("the write at byte {} of {STATE} is gone", write.start);
        bytes.drain(write);
        disk.overwrite(STATE, bytes);
        what
    }

    fn cut_file(&mut self, disk: &SimDisk, name: &str, has_power: bool) -> String {
        let mut bytes = disk.read(name).unwrap_or_default();
        let at = self.rng.random_range(0..written(&bytes));
        // After a power loss, zeros in the last writes look like an interrupted write. G1 names this exception.
        match self.rng.random_range(0..3 + u8::from(has_power)) {
            0 if disk.mount().remove(name).is_ok() => return format!("{name} is deleted"),
            0 | 1 => bytes.clear(),
            2 => bytes.truncate(at),
            _ => bytes.iter_mut().skip(at).take(4096).for_each(|byte| *byte = 0),
        }
        let what = format!("{name} has {} bytes, and none or zeros at {at}", bytes.len());
        disk.overwrite(name, bytes);
        what
    }

    /// Follows the damaged nodes until they have all their data again.
    pub(super) fn look_at_repairs(&mut self, sim: &Simulation) {
        if !sim.now().as_millis().is_multiple_of(5) {
            return;
        }
        self.damaged.retain(|node, is_rebuilding| {
            *is_rebuilding |= sim.has_lost_state(*node);
            let is_repaired = is_whole(sim, *node);
            if is_repaired {
                self.fired.add(
                    if *is_rebuilding {
                        "state-rebuilt"
                    } else {
                        "rot-repaired"
                    },
                    1,
                );
                self.recorder.mark(format!("node {} is repaired", node + 1));
            }
            !is_repaired && !self.removed.contains(node)
        });
    }

    /// The ids of the nodes whose repair has not ended.
    pub(in crate::sim) fn damaged(&self) -> Vec<usize> {
        self.damaged.keys().map(|node| node + 1).collect()
    }
}

/// Whether a node runs, and has all data of each shard that counts on it.
fn is_whole(sim: &Simulation, node: usize) -> bool {
    sim.node(node).is_some_and(|running| running.is_whole())
}

/// The segments of a log, oldest first.
fn segments(disk: &SimDisk) -> Vec<String> {
    disk.names()
        .into_iter()
        .filter(|name| name.starts_with("log/0"))
        .collect()
}

/// The length of a file without the zeros at its end, and at least 1.
fn written(bytes: &[u8]) -> usize {
    bytes.iter().rposition(|byte| *byte != 0).unwrap_or(0) + 1
}

/// The frames of a segment whose index is even (0) or odd (1).
fn frames(bytes: &[u8], parity: u8) -> Vec<Range<usize>> {
    let frame_at = |at: usize| {
        let len = u32::from_le_bytes(*bytes.get(at..)?.first_chunk()?) as usize;
        (HEADER..=bytes.len() - at).contains(&len).then_some(at..at + len)
    };
    let all = std::iter::successors(frame_at(0), |frame| frame_at(frame.end));
    all.filter(|frame| bytes[frame.start + HEADER - 8] % 2 == parity)
        .collect()
}
