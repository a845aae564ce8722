//! Nodes that are drained, removed, or off for so long that other nodes get their replicas.
//!
//! All requests go through the gateway of a node, as those of `clinch nodes drain` and `clinch nodes remove`. The product may refuse
//! them.
//! Invariant: at least [`STAY_MIN`] nodes are never removed.

use std::time::Duration;

use clinch::simulate::Simulation;
use clinch_test_support::HttpRequest;
use rand::RngExt as _;
use serde_json::Value;

use super::Nemesis;
use crate::sim::laws::groups::{newest_view, state_of};
use crate::sim::{Broken, Fault};

/// Number of nodes that are never removed: as many as a shard has replicas.
pub(super) const STAY_MIN: usize = 3;
/// Interval between two requests to remove a node.
const ASK_EVERY: Duration = Duration::from_millis(500);
/// Time after which a dead node is started again if its removal is still refused.
const DEAD_MAX: Duration = Duration::from_secs(15);

/// A node that is being removed.
pub(super) struct Removal {
    node: usize,
    /// Whether the node is off, and is removed without a drain.
    is_dead: bool,
    /// When the node is started again if it is dead, and its removal is still refused. `None` if it is dead for good.
    back_at: Option<Duration>,
    ask_at: Duration,
}

impl Nemesis {
    /// Begins to drain a node, or ends the drain. Needs a fourth node, which can take its replicas.
    pub(super) fn drain(&mut self, sim: &Simulation, node: usize) -> Option<String> {
        if Self::count_near(sim) < 4 || sim.is_far(node) || self.removal.is_some() || self.wiped.is_some() {
            return None;
        }
        let (drained, what) = match self.drained.take() {
            Some(drained) => (drained, "keeps its replicas after all"),
            None => {
                self.drained = Some(node);
                (node, "is drained")
            }
        };
        sim.drain(node, drained, self.drained.is_some());
        self.fired.add("drain", 1);
        Some(format!("node {} {what}", drained + 1))
    }

    /// Begins to remove a node, or cuts its power for longer than the cluster waits for it.
    pub(super) fn remove(&mut self, sim: &mut Simulation, node: usize) -> Option<String> {
        if !self.may_remove(sim, node) {
            return None;
        }
        let (node, is_dead, what) = match self.rng.random_range(0..3) {
            0 => (
                self.drained.take().unwrap_or(node),
                false,
                "is drained, and then removed",
            ),
            1 => {
                sim.power_loss(node);
                (node, true, "is dead, and is removed")
            }
            _ => {
                sim.power_loss(node);
                let at = sim.now() + Duration::from_millis(self.rng.random_range(16_000..25_000));
                self.down.insert(node, at);
                self.fired.add("long-outage", 1);
                return Some(format!("node {} is off for long", node + 1));
            }
        };
        self.removal = Some(Removal {
            node,
            is_dead,
            back_at: Some(sim.now() + DEAD_MAX),
            ask_at: sim.now(),
        });
        Some(format!("node {} {what}", node + 1))
    }

    fn may_remove(&self, sim: &Simulation, node: usize) -> bool {
        // A removal that was given up may still take effect.
        let is_small = Self::count_near(sim) <= self.asked.len() + STAY_MIN;
        self.removal.is_none()
            && self.wiped.is_none()
            && self.damaged.is_empty()
            && !is_small
            && !sim.is_far(node)
    }

    /// Decides whether a node whose power was cut at a place never comes back. Then it is removed.
    pub(super) fn dies_for_good(&mut self, sim: &Simulation, node: usize) -> bool {
        if !self.plan.faults.contains(&Fault::Death)
            || !self.may_remove(sim, node)
            || !self.may_lose(sim, node)
        {
            return false;
        }
        self.fired.count(Fault::Death);
        self.recorder.mark(format!("node {} is dead for good", node + 1));
        self.removal = Some(Removal {
            node,
            is_dead: true,
            back_at: None,
            ask_at: sim.now(),
        });
        true
    }

    /// Whether a node is dead for good, and is not removed yet.
    pub(super) fn has_dead(&self) -> bool {
        self.removal
            .as_ref()
            .is_some_and(|removal| removal.back_at.is_none())
    }

    /// Whether a node is being removed.
    pub(in crate::sim) fn is_removing(&self) -> bool {
        self.removal.is_some()
    }

    /// Whether a node was removed from the cluster.
    pub(in crate::sim) fn is_removed(&self, node: usize) -> bool {
        self.removed.contains(&node)
    }

    /// Repeats the request to remove a node until the cluster state has its removal.
    pub(super) fn go_on_removing(&mut self, sim: &mut Simulation) {
        let now = sim.now();
        let Some(removal) = self.removal.as_mut().filter(|removal| removal.ask_at <= now) else {
            return;
        };
        removal.ask_at = now + ASK_EVERY;
        let Removal {
            node,
            is_dead,
            back_at,
            ..
        } = *removal;
        let view = newest_view(sim);
        let change = match state_of(&view, node) {
            Some("left" | "replaced") => return self.note_removal(sim, node),
            _ if is_dead && back_at.is_some_and(|at| now > at) => {
                self.removal = None;
                self.restart_within(sim, node, 1000);
                return;
            }
            Some("down") if is_dead => "remove-dead",
            Some("up") if !is_dead => "drain",
            Some("draining") if !is_dead => "remove",
            _ => return,
        };
        if let Some(other) = drained_in_vain(&view, node) {
            self.drained.take_if(|drained| *drained == other);
            return self.ask_any(sim, format!("/cluster/nodes/{}/keep", other + 1));
        }
        self.asked.insert(node);
        self.ask_any(sim, format!("/cluster/nodes/{}/{change}", node + 1));
    }

    fn note_removal(&mut self, sim: &Simulation, node: usize) {
        let removal = self.removal.take_if(|removal| removal.node == node);
        if !self.removed.insert(node) {
            return;
        }
        self.removed_at = Some(sim.now());
        self.recorder.mark(format!("node {} was removed", node + 1));
        let is_dead = removal.is_some_and(|removal| removal.is_dead);
        self.fired.add(
            if is_dead {
                "removed-dead"
            } else {
                "removed-drained"
            },
            1,
        );
        if is_dead && self.rng.random_bool(0.5) {
            // It is not dead after all. The cluster must refuse it.
            self.restart_within(sim, node, 6000);
        }
    }

    /// Handles a node that ended by itself because it was removed. Returns whether that is the reason.
    pub(super) fn bury_removed(&mut self, sim: &mut Simulation, node: usize, reason: &str) -> bool {
        if !self.removed.contains(&node) {
            // A request that has been given up may still have taken effect. The node learns it from its own copy of the cluster
            // state, or from the others when it returns.
            let reasons = ["was removed from the cluster", "its id is never used again"];
            if !reasons.iter().any(|known| reason.contains(known)) {
                return false;
            }
            if !self.asked.contains(&node) {
                self.broken.push(Broken {
                    law: "A18 only a node that is to leave is removed".into(),
                    text: format!("node {} ended: {reason}", node + 1),
                });
            }
            self.note_removal(sim, node);
        }
        self.recorder
            .mark(format!("removed node {} ended: {reason}", node + 1));
        sim.kill(node);
        true
    }

    /// Starts a dead node again whose removal has not succeeded before the end of all faults.
    pub(super) fn give_up_removal(&mut self) {
        if let Some(removal) = self
            .removal
            .take_if(|removal| removal.is_dead && removal.back_at.is_some())
        {
            self.down.insert(removal.node, Duration::ZERO);
        }
    }
}

/// Another node whose drain an operator has to end before this node can leave, because too few would stay. An earlier request to end
/// it may have been lost.
fn drained_in_vain(view: &Value, node: usize) -> Option<usize> {
    let nodes = view["nodes"].as_array()?;
    let others = nodes
        .iter()
        .filter(|record| record["id"] != node + 1 && record["region"] == nodes[0]["region"]);
    let in_state = |state: &'static str| others.clone().filter(move |record| record["state"] == state);
    let stay = ["up", "down", "joining"].map(|state| in_state(state).count());
    let drained = in_state("draining").next()?["id"].as_u64()?;
    (stay.iter().sum::<usize>() < STAY_MIN).then_some(usize::try_from(drained).ok()? - 1)
}

/// Sends the request of an operator to a gateway. Its effect shows in the cluster state.
pub(super) fn request(sim: &mut Simulation, through: usize, path: String) {
    let Some(gateway) = sim.node(through) else {
        return;
    };
    let machine = sim.machine(through);
    sim.world().spawn(machine, async move {
        if let Ok(answer) = HttpRequest::post(&path, "").send(gateway.dial()).await {
            tracing::info!(path, %answer, "a gateway has answered the request of an operator");
        }
    });
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_drain_ends_only_if_too_few_nodes_would_stay() {
        let view = |states: &[&str]| {
            let nodes = states.iter().zip(1..);
            let nodes = nodes.map(|(state, id)| json!({ "id": id, "state": state, "region": 0 }));
            json!({ "nodes": nodes.collect::<Vec<_>>() })
        };
        let states = ["replaced", "draining", "up", "up", "up"];
        assert_eq!(drained_in_vain(&view(&states), 4), Some(1));
        let states = ["up", "draining", "up", "down", "up"];
        assert_eq!(drained_in_vain(&view(&states), 4), None);
        assert_eq!(drained_in_vain(&view(&["up", "up", "up"]), 0), None);
    }
}
