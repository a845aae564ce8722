//! How long a call waits for replicas that cannot be reached, and what its error says about them.

use std::time::Duration;

use clinch_types::{CallError, NodeId, RegionId, ShardId, Target};
use tokio::time::Instant;

use super::Router;
use super::call::Patience;
use super::failure::{Failure, NOT_SENT};

/// How long a gateway retries a call whose shard has no reachable majority of replicas. An election takes one or two
/// seconds, and cannot succeed without a majority.
const CUT_OFF_MAX: Duration = Duration::from_secs(6);

/// The same if all replicas are in another region, and none of them answers: an election there would not help.
const UNHEARD_MAX: Duration = Duration::from_secs(1);

/// The same for a call of a program. Each of them waits for this time.
const UNHEARD_PATIENT_MAX: Duration = Duration::from_millis(1500);

/// Since when a call has had no replicas to go on with.
#[derive(Debug)]
pub(crate) struct Missing {
    patience: Patience,
    since: Option<Instant>,
}

impl Missing {
    pub(crate) fn new(patience: Patience) -> Self {
        Self {
            patience,
            since: None,
        }
    }

    /// Returns the reason once there has been one for this long.
    fn after(&mut self, max: Duration, reason: Option<String>) -> Option<String> {
        self.since = reason.as_ref().map(|_| self.since.unwrap_or_else(Instant::now));
        reason.filter(|_| self.since.is_some_and(|since| since.elapsed() >= max))
    }
}

impl Router {
    /// Names the missing replicas, once they have been missing for so long that the call is given up. `node` is the one that was asked
    /// last, unless it has answered.
    pub(crate) fn long_missing(
        &self,
        shard: ShardId,
        node: Option<NodeId>,
        since: &mut Missing,
    ) -> Option<String> {
        let known = &self.inner.known;
        match since.patience {
            Patience::Near if !self.is_shard_far(shard) => None,
            Patience::Short | Patience::Near => {
                // Calls that follow do not wait again.
                let unheard = self
                    .unheard(shard, node)
                    .filter(|_| known.unheard_for(shard) >= UNHEARD_MAX);
                unheard.or_else(|| since.after(CUT_OFF_MAX, self.missing(shard)))
            }
            Patience::InRegion if known.several_homes().is_some() => {
                since.after(UNHEARD_PATIENT_MAX, self.unheard(shard, node))
            }
            Patience::InRegion | Patience::Full => None,
        }
    }

    fn is_shard_far(&self, shard: ShardId) -> bool {
        let routes = self.inner.known.routes();
        let replica = routes.shards.get(&shard).and_then(|route| route.replicas.first());
        replica.is_some_and(|node| self.is_in_other_region(*node))
    }

    /// The region of a node, for an error.
    fn region_of(&self, node: NodeId) -> String {
        let homes = self.inner.known.several_homes();
        let name = homes.and_then(|homes| Some(homes.name_of(*homes.nodes.get(&node)?)));
        name.map_or_else(|| "another region".into(), |name| format!("region {name}"))
    }

    /// Whether a node of another region has no connection.
    pub(crate) fn is_cut_off(&self, node: NodeId) -> bool {
        let transport = &self.inner.transport;
        let is_here = self
            .inner
            .local
            .as_ref()
            .is_some_and(|local| local.node() == node);
        !is_here && transport.is_far(node) && !transport.is_up(node)
    }

    /// Whether no replica in another region is connected that may have the actor.
    pub(crate) fn is_region_cut_off(&self, region: RegionId, target: &Target) -> bool {
        let shard = self.inner.known.shard_in(target, Some(region));
        let routes = self.inner.known.routes();
        let route = shard.and_then(|shard| routes.shards.get(&shard));
        // A client outside of the cluster connects only when it calls, so it knows of a cut by its failures.
        let has_failed = |node: NodeId| {
            self.inner.local.is_none()
                && self.inner.known.is_suspect(node)
                && !self.inner.transport.is_up(node)
        };
        let is_silent = |node: &NodeId| self.is_cut_off(*node) || has_failed(*node);
        route.is_some_and(|route| route.replicas.iter().all(is_silent))
    }

    /// The failure of a call to such a node.
    pub(crate) fn not_connected(&self, node: NodeId) -> Failure {
        self.inner.known.suspect(node);
        Failure {
            error: CallError::Unavailable {
                shard: ShardId(0),
                reason: format!(
                    "node {node} is in {}, and there is no connection to it",
                    self.region_of(node)
                ),
            },
            reason: NOT_SENT,
        }
    }

    /// Names the region and the replicas of a shard, if the node that was asked last is in another region and does not answer.
    fn unheard(&self, shard: ShardId, node: Option<NodeId>) -> Option<String> {
        let is_unheard = |node: &NodeId| self.inner.known.is_suspect(*node) && self.is_in_other_region(*node);
        let Some(node) = node.filter(is_unheard) else {
            self.inner.known.heard(shard);
            return None;
        };
        let mut replicas = self.inner.known.routes().shards.get(&shard)?.replicas.clone();
        replicas.sort_unstable();
        let replicas: Vec<String> = replicas.iter().map(ToString::to_string).collect();
        Some(format!(
            "its replicas are in {}, which cannot be reached: no answer from node {}",
            self.region_of(node),
            replicas.join(", ")
        ))
    }

    /// Names the missing replicas, if the others are no majority. Only a router inside a node can tell, since a node
    /// keeps connections to all replicas.
    fn missing(&self, shard: ShardId) -> Option<String> {
        let local = self.inner.local.as_ref()?;
        let (here, routes) = (local.node(), self.inner.known.routes());
        let mut replicas = routes.shards.get(&shard)?.replicas.clone();
        replicas.sort_unstable();
        let all = replicas.len();
        let is_gone = |node: &NodeId| *node != here && !self.inner.transport.is_up(*node);
        let (gone, mut empty): (Vec<NodeId>, Vec<NodeId>) = replicas.into_iter().partition(is_gone);
        empty.retain(|node| local.lacks_data(*node));
        (all > 0 && (gone.len() + empty.len()) * 2 >= all).then(|| {
            let causes = [("no connection to", gone), ("data are missing on", empty)].into_iter();
            let causes = causes
                .filter(|(_, nodes)| !nodes.is_empty())
                .map(|(cause, nodes)| {
                    let nodes: Vec<String> = nodes.iter().map(ToString::to_string).collect();
                    format!("{cause} node {}", nodes.join(", "))
                });
            let causes = causes.collect::<Vec<_>>().join("; ");
            format!("node {here} cannot reach a majority of its {all} replicas: {causes}")
        })
    }
}
