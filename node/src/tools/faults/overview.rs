//! The part of `GET /cluster/overview` that a run needs, and where it shows the actors. Pure.

use clinch_types::NodeId;
use serde::{Deserialize, Serialize};

use super::site::NODES;

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct Overview {
    pub(super) bucket_ends_us: Vec<f64>,
    pub(super) nodes: Vec<Node>,
    pub(super) failures: Vec<Failure>,
    shards: Vec<Shard>,
    runners: Vec<Runner>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct Node {
    pub(super) id: u64,
    /// `None` if it has not answered.
    pub(super) incarnation: Option<u64>,
    pub(super) types: Vec<Counts>,
}

#[derive(Clone, Default, Deserialize)]
#[serde(default)]
pub(super) struct Counts {
    pub(super) name: String,
    pub(super) typescript: bool,
    pub(super) calls: u64,
    pub(super) errors: u64,
    pub(super) latency: Vec<(usize, u64)>,
}

/// The errors with one type, action and code.
#[derive(Clone, Default, Deserialize, Serialize)]
#[serde(default)]
pub(super) struct Failure {
    pub(super) name: String,
    pub(super) what: String,
    pub(super) group: String,
    pub(super) code: String,
    /// That of the last one.
    pub(super) message: String,
    pub(super) count: u64,
}

impl Failure {
    pub(super) fn kind(&self) -> String {
        format!("{} {}: {}.{}", self.name, self.what, self.group, self.code)
    }
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Shard {
    id: u64,
    owner: u64,
    epoch: u64,
    /// Only calls of Rust actors count.
    rate: f64,
    actors: u64,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Runner {
    key: String,
    node: u64,
    actors: u64,
}

impl Overview {
    fn shards_of(&self, node: NodeId) -> impl Iterator<Item = &Shard> {
        self.shards.iter().filter(move |shard| shard.owner == node.0)
    }

    fn runners_of(&self, node: NodeId) -> impl Iterator<Item = &Runner> {
        self.runners.iter().filter(move |runner| runner.node == node.0)
    }

    /// The actors that a node owns, and those that its runner has.
    pub(super) fn actors_of(&self, node: NodeId) -> [u64; 2] {
        [
            self.shards_of(node).map(|shard| shard.actors).sum(),
            self.runners_of(node).map(|runner| runner.actors).sum(),
        ]
    }

    /// Those of [`Self::actors_of`] that have another owner in a later overview, and those that have lost their runner.
    pub(super) fn displaced(&self, node: NodeId, later: &Self) -> [u64; 2] {
        let has_moved = |old: &&Shard| {
            later
                .shards
                .iter()
                .any(|new| new.id == old.id && new.epoch > old.epoch)
        };
        let is_gone = |old: &&Runner| {
            !later
                .runners_of(node)
                .any(|new| new.key == old.key && new.actors > 0)
        };
        [
            self.shards_of(node)
                .filter(has_moved)
                .map(|shard| shard.actors)
                .sum(),
            self.runners_of(node)
                .filter(is_gone)
                .map(|runner| runner.actors)
                .sum(),
        ]
    }

    /// The first node from the drawn one on that runs the user's code, or at least has actors.
    pub(super) fn victim(&self, drawn: usize, needs_runner: bool) -> NodeId {
        let nodes = || NODES.into_iter().cycle().skip(drawn).take(NODES.len());
        let runs_rust = |node| !needs_runner && self.shards_of(node).any(|shard| shard.rate > 0.0);
        nodes()
            .find(|node| runs_rust(*node) || self.actors_of(*node)[1] > 0)
            .or_else(|| nodes().find(|node| self.actors_of(*node)[0] > 0))
            .unwrap_or(NODES[drawn])
    }

    /// The id and the actors of the largest shard in use.
    pub(super) fn largest_shard(&self) -> (u64, u64) {
        let largest = self
            .shards
            .iter()
            .max_by_key(|shard| (shard.rate > 0.0, shard.actors));
        largest.map_or((0, 0), |shard| (shard.id, shard.actors))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    #[test]
    fn victim_has_the_actors_and_only_those_that_leave_it_count() {
        let overview = |owner, epoch, runners| -> Overview {
            let shards = json!([{ "id": 0, "owner": 1, "actors": 9 }, { "id": 1, "owner": owner, "epoch": epoch, "actors": 2, "rate": 5 }]);
            from_value(json!({ "shards": shards, "runners": runners })).unwrap()
        };
        let before = overview(2, 1, json!([{ "node": 3, "actors": 4 }]));
        assert_eq!([before.victim(0, false), before.victim(0, true)], NODES[1..]);
        assert_eq!(before.largest_shard(), (1, 2));
        assert_eq!(NODES.map(|node| before.displaced(node, &before)), [[0, 0]; 3]);
        assert_eq!(
            NODES.map(|node| before.displaced(node, &overview(1, 2, json!([])))),
            [[0, 0], [2, 0], [0, 4]]
        );
    }
}
