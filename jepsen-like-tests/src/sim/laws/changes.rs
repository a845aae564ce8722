//! The laws for changes of the cluster that faults have interrupted: after the end of all faults, each of them comes to its end.
//!
//! Not here: the changes themselves (`nemesis`), where replicas are at rest (`groups`).

use std::collections::BTreeMap;

use clinch::simulate::Simulation;

use super::groups::newest_view;
use crate::sim::Broken;
use crate::sim::nemesis::{Nemesis, splits_end};
use crate::sim::run::RECOVERY_MAX;

/// Changes of the cluster that were begun come to their end.
pub(in crate::sim) fn changes_end(
    sim: &mut Simulation,
    grows: bool,
    nemesis: &mut Nemesis,
    broken: &mut Vec<Broken>,
) {
    if grows {
        replicas_are_added(sim, broken);
    }
    splits_end(sim, broken);
    removals_end(sim, nemesis, broken);
    wipes_end(sim, nemesis, broken);
    drains_end(sim, broken);
}

/// A15: shards of a cluster that began with one node get three replicas.
fn replicas_are_added(sim: &mut Simulation, broken: &mut Vec<Broken>) {
    let healed = sim.now();
    let lacking = |sim: &Simulation| {
        let mut replicas: BTreeMap<u32, usize> = BTreeMap::new();
        for running in (0..sim.len()).filter_map(|node| sim.node(node)) {
            for (group, index) in running.applied() {
                // A replica without data has applied nothing.
                *replicas.entry(group).or_default() += usize::from(index > 0);
            }
        }
        replicas.into_iter().find(|(_, replicas)| *replicas < 3)
    };
    while let Some((group, replicas)) = lacking(sim) {
        if sim.now() > healed + RECOVERY_MAX {
            broken.push(Broken {
                law: "A15 lacking replicas are added".into(),
                text: format!(
                    "{RECOVERY_MAX:?} after the end of all faults, group {group} has {replicas} replicas with data: {}",
                    sim.status(0).unwrap_or_default()
                ),
            });
            return;
        }
        sim.step();
    }
}

/// A16: a node whose removal was requested gets empty and ends.
fn removals_end(sim: &mut Simulation, nemesis: &mut Nemesis, broken: &mut Vec<Broken>) {
    let healed = sim.now();
    while nemesis.is_removing() {
        if sim.now() > healed + RECOVERY_MAX {
            let view = newest_view(sim);
            broken.push(Broken {
                law: "A16 a drained node can be removed".into(),
                text: format!(
                    "{RECOVERY_MAX:?} after the end of all faults: {} {}",
                    view["nodes"], view["shards"]
                ),
            });
            return;
        }
        nemesis.tend(sim);
        sim.step();
    }
}

/// A16: a node that is being drained has no replicas left after a while.
fn drains_end(sim: &mut Simulation, broken: &mut Vec<Broken>) {
    let healed = sim.now();
    let left = |sim: &Simulation| {
        let status = (0..sim.len()).find_map(|node| sim.status(node))?;
        let nodes = status["nodes"].as_array()?;
        let is_left = |node: &&serde_json::Value| node["state"] == "draining" && node["replicas"] != 0;
        let is_stuck = nodes.iter().any(|node| is_left(&node));
        is_stuck.then(|| format!("{} {}", status["nodes"], status["shards"]))
    };
    while let Some(node) = left(sim) {
        if sim.now() > healed + RECOVERY_MAX {
            broken.push(Broken {
                law: "A16 a drained node gets empty".into(),
                text: format!("{RECOVERY_MAX:?} after the end of all faults: {node}"),
            });
            return;
        }
        sim.step();
    }
}

/// A22: a node that has lost its disk gets its data from the others.
fn wipes_end(sim: &mut Simulation, nemesis: &mut Nemesis, broken: &mut Vec<Broken>) {
    let healed = sim.now();
    while let Some(node) = nemesis.wiped() {
        if sim.now() > healed + RECOVERY_MAX {
            let view = newest_view(sim);
            broken.push(Broken {
                law: "A22 a lost disk is replaced".into(),
                text: format!(
                    "{RECOVERY_MAX:?} after the end of all faults, node {} does not have its data: {} {}",
                    node + 1,
                    view["nodes"],
                    view["shards"]
                ),
            });
            return;
        }
        nemesis.tend(sim);
        sim.step();
    }
}
