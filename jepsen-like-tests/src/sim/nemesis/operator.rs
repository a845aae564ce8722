//! An operator who repeats old commands or mixes up their arguments, and who changes the cluster once more when all faults are over.
//!
//! Not here: the commands that the other faults need (`members`, `splits`, `wipes`).

use std::time::Duration;

use clinch::simulate::Simulation;
use rand::RngExt as _;
use rand::seq::IndexedRandom as _;
use serde_json::Value;

use super::Nemesis;
use crate::sim::Broken;
use crate::sim::laws::groups::newest_view;

/// Interval between two looks at the cluster.
const LOOK_EVERY: Duration = Duration::from_millis(500);
/// Timeout for a change at rest, in simulated time. Replicas move only some time after the last change of the nodes.
const CHANGE_MAX: Duration = Duration::from_secs(90);
/// Commands that are never repeated: each tells the cluster that a machine or a disk is gone, which is true only at the time.
const CLAIMS: [&str; 2] = ["/remove-dead", "/replace-disk"];

/// The ids of the items in a list of a view that meet a condition.
pub(super) fn ids_of(list: &Value, is_meant: impl Fn(&Value) -> bool) -> Vec<u64> {
    let items = list.as_array().into_iter().flatten();
    let meant = items.filter(|item| is_meant(item));
    meant.filter_map(|item| item["id"].as_u64()).collect()
}

impl Nemesis {
    /// Gives an earlier command again: late, twice at once, or with the id of a shard for that of a node and the other way round.
    pub(super) fn repeat(&mut self, sim: &mut Simulation) -> Option<String> {
        let path = self.commands.choose(&mut self.rng)?.clone();
        if CLAIMS.iter().any(|claim| path.ends_with(claim)) {
            return None;
        }
        let id = path.split('/').nth(3)?;
        let (path, times, what) = match self.rng.random_range(0..3) {
            0 if path.ends_with("/split") => (format!("/cluster/nodes/{id}/keep"), 1, "command-swapped"),
            0 => (format!("/cluster/shards/{id}/split"), 1, "command-swapped"),
            1 => (path, 2, "command-twice"),
            _ => (path, 1, "command-late"),
        };
        for _ in 0..times {
            self.ask_any(sim, path.clone());
        }
        self.fired.add(what, 1);
        Some(format!("{what}: {path}"))
    }

    /// Lets time pass until there is no problem. Returns the problem that is left after `limit`.
    pub(in crate::sim) fn wait(
        &mut self,
        sim: &mut Simulation,
        limit: Duration,
        problem: impl Fn(&Simulation) -> Option<String>,
    ) -> Option<String> {
        self.ask_until(sim, limit, None, problem)
    }

    /// As [`Nemesis::wait`]. Gives a command before each pause, because the cluster may refuse it for some time.
    fn ask_until(
        &mut self,
        sim: &mut Simulation,
        limit: Duration,
        command: Option<&str>,
        problem: impl Fn(&Simulation) -> Option<String>,
    ) -> Option<String> {
        let until = sim.now() + limit;
        loop {
            let problem = problem(sim)?;
            if sim.now() >= until {
                return Some(problem);
            }
            if let Some(command) = command {
                self.ask_any(sim, command.to_owned());
            }
            let pause = sim.now() + LOOK_EVERY;
            while sim.now() < pause {
                self.tend(sim);
                sim.step();
            }
        }
    }

    /// A29: at rest, a further split succeeds, and so does a further drain if enough nodes stay.
    pub(in crate::sim) fn changes_again(&mut self, sim: &mut Simulation, broken: &mut Vec<Broken>) {
        let problem = self.split_again(sim).or_else(|| self.drain_again(sim));
        broken.extend(problem.map(|problem| {
            let view = newest_view(sim);
            Broken {
                law: "A29 the cluster can still change".into(),
                text: format!(
                    "after {CHANGE_MAX:?}, {problem}: {} {}",
                    view["nodes"], view["shards"]
                ),
            }
        }));
    }

    fn split_again(&mut self, sim: &mut Simulation) -> Option<String> {
        let shards = |sim: &Simulation| ids_of(&newest_view(sim)["shards"], |_| true);
        let before = shards(sim);
        let shard = *before.choose(&mut self.rng)?;
        let path = format!("/cluster/shards/{shard}/split");
        let refused =
            |sim: &Simulation| (shards(sim) == before).then(|| format!("shard {shard} cannot be split"));
        let goes_on = |sim: &Simulation| {
            let split = &newest_view(sim)["split"];
            (!split.is_null()).then(|| format!("the split {split} has not ended"))
        };
        self.ask_until(sim, CHANGE_MAX, Some(&path), refused)
            .or_else(|| self.wait(sim, CHANGE_MAX, goes_on))
    }

    fn drain_again(&mut self, sim: &mut Simulation) -> Option<String> {
        let nodes = &newest_view(sim)["nodes"];
        let up = ids_of(nodes, |node| {
            node["state"] == "up" && node["region"] == nodes[0]["region"]
        });
        if up.len() <= super::members::STAY_MIN || self.is_removing() {
            return None;
        }
        let node = *up.choose(&mut self.rng)?;
        let has_replicas = |sim: &Simulation| {
            let is_empty = |record: &Value| record["state"] == "draining" && record["replicas"] == 0;
            let empty = ids_of(&newest_view(sim)["nodes"], is_empty);
            (!empty.contains(&node)).then(|| format!("node {node} is not drained"))
        };
        self.fired.add("drain-at-rest", 1);
        self.ask_until(
            sim,
            CHANGE_MAX,
            Some(&format!("/cluster/nodes/{node}/drain")),
            has_replicas,
        )
    }
}
