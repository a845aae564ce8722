//! The laws for the members of the Raft groups: which nodes have a replica, and that a member keeps its data.
//!
//! The cluster state says which members a group should have. The groups themselves are read from the disks of the nodes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use clinch::simulate::{Machine, Simulation};
use clinch_storage::{DiskStore, Driver, GroupId, SimDisk, Storage, StorageOptions};
use openraft::storage::RaftStateMachine as _;
use serde_json::Value;

use crate::sim::Broken;
use crate::sim::nemesis::Nemesis;

/// Timeout for all replicas to be where they should be, in simulated time. Replicas move only some time after the last change of
/// the nodes.
const REST_MAX: Duration = Duration::from_secs(90);
/// Interval between two looks.
const LOOK_EVERY: Duration = Duration::from_millis(500);
/// Number of looks after which a replica that is missing is searched on the disk.
const MISSED_MAX: u32 = 3;
/// Number of replicas of each shard.
const REPLICAS: usize = 3;

/// One group on the disk of a node. Without voters, its state is damaged, and another node has to send it.
#[derive(Default)]
struct Recorded {
    /// The voters. More than one set while the voters change.
    voters: Vec<BTreeSet<u64>>,
    learners: BTreeSet<u64>,
}

/// The cluster as the running node with the newest cluster state sees it.
pub(in crate::sim) fn newest_view(sim: &Simulation) -> Value {
    let views = (0..sim.len()).filter_map(|node| sim.status(node));
    views
        .max_by_key(|view| view["version"].as_u64())
        .unwrap_or_default()
}

/// The state of a node in a view.
pub(in crate::sim) fn state_of(view: &Value, node: usize) -> Option<&str> {
    let mut nodes = view["nodes"].as_array()?.iter();
    nodes.find(|record| record["id"] == node + 1)?["state"].as_str()
}

/// The node ids in a list of a view.
pub(in crate::sim) fn ids(list: &Value) -> BTreeSet<u64> {
    list.as_array()
        .into_iter()
        .flatten()
        .filter_map(Value::as_u64)
        .collect()
}

async fn read_groups(disk: SimDisk) -> anyhow::Result<BTreeMap<GroupId, Recorded>> {
    let disk = disk.mount();
    let state = Arc::new(DiskStore::open(disk.clone())?);
    let options = StorageOptions {
        segment_bytes: 64 << 10,
        driver: Driver::Task,
        ..StorageOptions::default()
    };
    let storage = Storage::open(options, disk, state)?;
    let mut groups = BTreeMap::new();
    for group in storage.groups() {
        if !storage.has_state(group) {
            // Another node has the replica now, or has to send what this one has lost.
            if storage.needs_rebuild().contains(&group) {
                groups.insert(group, Recorded::default());
            }
            continue;
        }
        let (_, mut machine, _) = storage.group(group)?;
        let (_, membership) = machine.applied_state().await?;
        let recorded = Recorded {
            voters: membership.membership().get_joint_config().clone(),
            learners: membership.membership().non_write_voter_ids().collect(),
        };
        groups.insert(group, recorded);
    }
    Ok(groups)
}

/// Watches the groups of one run.
#[derive(Default)]
pub(in crate::sim) struct Groups {
    /// The machine on which disks are read.
    reader: Option<Machine>,
    /// The replicas that have had data, by node and shard.
    seen: BTreeSet<(usize, u64)>,
    /// The replicas that are missing on a running node, and in how many looks.
    missed: BTreeMap<(usize, u64), u32>,
}

impl Groups {
    /// Reads the groups from a copy of the disk of a node.
    fn recorded(&mut self, sim: &mut Simulation, node: usize) -> anyhow::Result<BTreeMap<GroupId, Recorded>> {
        let machine = match self.reader {
            Some(machine) => machine,
            None => *self.reader.insert(sim.add_machine()?),
        };
        let disk = sim.disk(node).image();
        sim.wait(machine, read_groups(disk))?
    }

    /// A19: a node does not delete the data of a shard while the cluster state counts it among the voters. Nodes
    /// that have lost their disk or have damaged files are excused.
    pub(in crate::sim) fn look(
        &mut self,
        sim: &mut Simulation,
        nemesis: &Nemesis,
        broken: &mut Vec<Broken>,
    ) -> anyhow::Result<()> {
        let is_excused = |node| nemesis.wiped() == Some(node) || nemesis.damaged().contains(&(node + 1));
        self.seen.retain(|(node, _)| !is_excused(*node));
        for node in 0..sim.len() {
            let (Some(running), Some(view)) = (sim.node(node), sim.status(node)) else {
                self.missed.retain(|(other, _), _| *other != node);
                continue;
            };
            let open: BTreeSet<u64> = running
                .applied()
                .into_iter()
                .filter_map(|(group, index)| Some(u64::from(group.checked_sub(1).filter(|_| index > 0)?)))
                .collect();
            drop(running);
            for shard in view["shards"].as_array().into_iter().flatten() {
                let Some(id) = shard["id"].as_u64() else { continue };
                let place = (node, id);
                let votes = ids(&shard["voters"]).contains(&(node as u64 + 1));
                if open.contains(&id) && !is_excused(node) {
                    self.seen.insert(place);
                }
                if open.contains(&id) || !votes || !self.seen.contains(&place) {
                    self.missed.remove(&place);
                    continue;
                }
                let missed = self.missed.entry(place).or_default();
                *missed += 1;
                if *missed != MISSED_MAX {
                    continue;
                }
                // It may be installing a snapshot.
                let groups = self.recorded(sim, node)?;
                let group = u32::try_from(id + 1).map(GroupId)?;
                if !groups.contains_key(&group) {
                    broken.push(Broken {
                        law: "A19 a member keeps its data (G1)".into(),
                        text: format!(
                            "node {} has deleted shard {id} at {:.3} s, and is one of its voters: {shard}",
                            node + 1,
                            sim.now().as_secs_f64()
                        ),
                    });
                }
            }
        }
        Ok(())
    }

    /// A20: at rest, the members of each group are those that the cluster state names, and nodes have equal numbers of replicas.
    pub(in crate::sim) fn come_to_rest(
        &mut self,
        sim: &mut Simulation,
        nemesis: &mut Nemesis,
        broken: &mut Vec<Broken>,
    ) -> anyhow::Result<()> {
        let until = sim.now() + REST_MAX;
        loop {
            let view = newest_view(sim);
            let problem = match misplaced(&view) {
                Some(problem) => Some(problem),
                None => self.unfinished(sim, &view)?,
            };
            let Some(problem) = problem else { return Ok(()) };
            if sim.now() > until {
                broken.push(Broken {
                    law: "A20 at rest, replicas are where they should be".into(),
                    text: format!(
                        "{REST_MAX:?} after the last call, {problem}: {} {}",
                        view["nodes"], view["shards"]
                    ),
                });
                return Ok(());
            }
            let pause = sim.now() + LOOK_EVERY;
            while sim.now() < pause {
                nemesis.tend(sim);
                sim.step();
            }
        }
    }

    /// Which group has other members than the cluster state says, or is in the middle of a change.
    fn unfinished(&mut self, sim: &mut Simulation, view: &Value) -> anyhow::Result<Option<String>> {
        let gone = |node: &u64| {
            let nodes = view["nodes"].as_array().into_iter().flatten();
            nodes
                .filter(|record| record["id"] == *node)
                .any(|record| record["state"] == "left" || record["state"] == "replaced")
        };
        for node in 0..sim.len() {
            if sim.node(node).is_none() {
                continue;
            }
            for (group, recorded) in self.recorded(sim, node)? {
                let Recorded { voters, learners, .. } = recorded;
                let text = || {
                    format!(
                        "on node {}, group {group} has the voters {voters:?} and the learners {learners:?}",
                        node + 1
                    )
                };
                let Some(shard) = group.0.checked_sub(1) else {
                    if voters.len() != 1 || voters.iter().flatten().any(gone) {
                        return Ok(Some(text()));
                    }
                    continue;
                };
                let shards = view["shards"].as_array().into_iter().flatten();
                let placed = shards
                    .filter(|at| at["id"] == shard)
                    .map(|at| ids(&at["voters"]))
                    .next();
                let placed = placed.unwrap_or_default();
                // The node may have been a member before.
                if placed.contains(&(node as u64 + 1)) && (voters != [placed] || !learners.is_empty()) {
                    return Ok(Some(text()));
                }
            }
        }
        Ok(None)
    }
}

/// What is wrong with the places of the replicas in the cluster state.
fn misplaced(view: &Value) -> Option<String> {
    let (Some(nodes), Some(shards)) = (view["nodes"].as_array(), view["shards"].as_array()) else {
        return Some("no node is part of a cluster".into());
    };
    // Nodes of another region are gateways.
    let up = nodes
        .iter()
        .filter(|node| node["state"] == "up" && node["region"] == nodes[0]["region"]);
    let mut counts: BTreeMap<u64, usize> = up.filter_map(|node| Some((node["id"].as_u64()?, 0))).collect();
    for shard in shards {
        let (wanted, voters) = (ids(&shard["replicas"]), ids(&shard["voters"]));
        if wanted != voters || voters.len() != REPLICAS {
            return Some(format!(
                "shard {} has the voters {voters:?}, and should have {wanted:?}",
                shard["id"]
            ));
        }
        if counts.len() < REPLICAS {
            // The replicas of a node that is gone have no other place.
            continue;
        }
        for voter in voters {
            let Some(count) = counts.get_mut(&voter) else {
                return Some(format!("shard {} has a replica on node {voter}", shard["id"]));
            };
            *count += 1;
        }
    }
    let (least, most) = (counts.values().min()?, counts.values().max()?);
    (most - least > 1).then(|| format!("the numbers of replicas differ: {counts:?}"))
}
