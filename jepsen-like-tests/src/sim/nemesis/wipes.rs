//! Nodes that lose their whole disk, and come back with an empty one under their id.
//!
//! An operator gives the old disk up, as with `clinch nodes replace-disk`. The cluster may refuse that.
//! Invariant: a disk is lost only while each of its shards has two other voters that are up. Only a majority of the disks has every
//! acknowledged write, so no cluster survives the loss of two at the same time.

use std::time::Duration;

use clinch::simulate::Simulation;
use rand::RngExt as _;
use serde_json::Value;

use super::Nemesis;
use super::members::request;
use crate::sim::laws::groups::{ids, newest_view, state_of};

/// Interval between two requests to give up a disk.
const ASK_EVERY: Duration = Duration::from_millis(500);
/// Time after a removal in which no disk is lost: the groups may still count the removed node as a voter.
const AFTER_REMOVAL: Duration = Duration::from_secs(15);
/// Number of voters without which a disk may have the only copy of an acknowledged write.
const VOTERS_MIN: usize = 3;

/// A node that has lost its disk, and has not got its data from the others yet.
pub(super) struct Wipe {
    node: usize,
    ask_at: Duration,
}

impl Nemesis {
    /// Kills a node and empties its disk.
    pub(super) fn wipe(&mut self, sim: &mut Simulation, node: usize) -> Option<String> {
        if !self.may_lose(sim, node) {
            return None;
        }
        sim.wipe(node);
        self.restart_within(sim, node, 8000);
        self.wiped = Some(Wipe {
            node,
            ask_at: sim.now(),
        });
        Some(format!("node {} has an empty disk", node + 1))
    }

    /// Whether the cluster survives the loss of all data of a node now.
    pub(super) fn may_lose(&self, sim: &Simulation, node: usize) -> bool {
        // The node itself may not know yet that it was removed.
        let others = (0..sim.len()).filter(|other| *other != node);
        let views = others.filter_map(|other| sim.status(other));
        // A removed node, and one that has just started, may have a state in which a shard has more voters than it has now.
        let knows_removals = |view: &Value| {
            let is_gone = |node: &usize| matches!(state_of(view, *node), Some("left" | "replaced"));
            self.removed.iter().all(is_gone)
        };
        let view = views
            .filter(knows_removals)
            .max_by_key(|view| view["version"].as_u64());
        let is_calm = self.removed_at.is_none_or(|at| sim.now() > at + AFTER_REMOVAL);
        let is_alone = self.wiped.is_none() && self.removal.is_none() && self.damaged.is_empty();
        is_alone && is_calm && view.is_some_and(|view| others_have_all(&view, node))
    }

    /// The node that has lost its disk, until it has its data again.
    pub(in crate::sim) fn wiped(&self) -> Option<usize> {
        self.wiped.as_ref().map(|wiped| wiped.node)
    }

    /// Repeats the request to give up the lost disk until the node is back.
    pub(super) fn go_on_replacing(&mut self, sim: &mut Simulation) {
        let now = sim.now();
        let Some(wiped) = self.wiped.as_mut().filter(|wiped| wiped.ask_at <= now) else {
            return;
        };
        wiped.ask_at = now + ASK_EVERY;
        let node = wiped.node;
        let is_back = sim.node(node).is_some();
        match state_of(&newest_view(sim), node) {
            Some("down") if !is_back => {
                self.ask_any(sim, format!("/cluster/nodes/{}/replace-disk", node + 1))
            }
            Some("up") if is_back => {
                self.wiped = None;
                self.fired.add("disk-replaced", 1);
                self.recorder
                    .mark(format!("node {} has its data again", node + 1));
            }
            _ => {}
        }
    }

    /// Sends the request of an operator to the gateway of a node.
    pub(super) fn ask(&mut self, sim: &mut Simulation, through: usize, path: String) {
        self.commands.push(path.clone());
        request(sim, through, path);
    }

    /// Sends the request of an operator to any running gateway.
    pub(super) fn ask_any(&mut self, sim: &mut Simulation, path: String) {
        let running = self.running(sim);
        if !running.is_empty() {
            let through = running[self.rng.random_range(0..running.len())];
            self.ask(sim, through, path);
        }
    }
}

/// Whether the other voters of each shard on a node are up, so that they have all that was acknowledged.
fn others_have_all(view: &Value, node: usize) -> bool {
    let is_up = |id: &u64| state_of(view, *id as usize - 1) == Some("up");
    let shards = view["shards"].as_array().into_iter().flatten();
    // The first voters of a new shard are its replicas.
    let mut voters = shards.map(|shard| match ids(&shard["voters"]) {
        voters if voters.is_empty() => ids(&shard["replicas"]),
        voters => voters,
    });
    is_up(&(node as u64 + 1)) && voters.all(|voters| voters.len() >= VOTERS_MIN && voters.iter().all(is_up))
}
