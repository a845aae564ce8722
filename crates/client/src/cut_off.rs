//! How long a gateway waits for replicas that it cannot reach, and what the error of the call says about them.
//!
//! Only a router inside a node can tell, since a node keeps connections to all replicas.

use std::time::Duration;

use clinch_types::{CallError, NodeId, RegionId, ShardId, Target};
use tokio::time::Instant;

use crate::failure::{Failure, NOT_SENT};
use crate::router::Router;

/// How long a gateway retries a call whose shard has no reachable majority of replicas. An election takes one or two
/// seconds, and cannot succeed without a majority.
const CUT_OFF_MAX: Duration = Duration::from_secs(6);

/// The same if all replicas are in another region, and none of them answers: an election there would not help.
const UNHEARD_MAX: Duration = Duration::from_secs(1);

/// Since when a call has had no replicas to go on with.
#[derive(Debug)]
pub(crate) struct Missing {
    /// Whether the call waits until its timeout all the same.
    is_patient: bool,
    /// No majority of the replicas is connected.
    cut_off: Option<Instant>,
}

impl Missing {
    pub(crate) fn new(is_patient: bool) -> Self {
        Self {
            is_patient,
            cut_off: None,
        }
    }
}

impl Router {
    /// Names the missing replicas, once they have been missing for so long that the call is given up. `node` is the one that was asked
    /// last.
    pub(crate) fn long_missing(
        &self,
        shard: ShardId,
        node: Option<NodeId>,
        since: &mut Missing,
    ) -> Option<String> {
        if since.is_patient {
            return None;
        }
        let unheard = self.long_unheard(shard, node);
        unheard.or_else(|| {
            let missing = self.missing(shard);
            since.cut_off = missing
                .as_ref()
                .map(|_| since.cut_off.unwrap_or_else(Instant::now));
            missing.filter(|_| since.cut_off.is_some_and(|since| since.elapsed() >= CUT_OFF_MAX))
        })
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
        route.is_some_and(|route| route.replicas.iter().all(|node| self.is_cut_off(*node)))
    }

    /// The failure of a call to such a node.
    pub(crate) fn not_connected(&self, node: NodeId) -> Failure {
        self.inner.known.suspect(node);
        Failure {
            error: CallError::Unavailable {
                shard: ShardId(0),
                reason: format!("node {node} is in another region, and there is no connection to it"),
            },
            reason: NOT_SENT,
        }
    }

    /// Names the replicas of a shard in another region, once none of them has answered for [`UNHEARD_MAX`].
    fn long_unheard(&self, shard: ShardId, node: Option<NodeId>) -> Option<String> {
        let here = self.inner.local.as_ref()?.node();
        let is_unheard =
            |node: &NodeId| self.inner.known.is_suspect(*node) && self.inner.transport.is_far(*node);
        let Some(_) = node.filter(is_unheard) else {
            self.inner.known.heard(shard);
            return None;
        };
        // Calls that follow do not wait again.
        if self.inner.known.unheard_for(shard) < UNHEARD_MAX {
            return None;
        }
        let routes = self.inner.known.routes();
        let replicas: Vec<String> = routes
            .shards
            .get(&shard)?
            .replicas
            .iter()
            .map(ToString::to_string)
            .collect();
        Some(format!(
            "node {here} cannot reach the region of its replicas: no answer from node {}",
            replicas.join(", ")
        ))
    }

    /// Names the missing replicas, if the others are no majority. Only a router inside a node can tell, since a node
    /// keeps connections to all replicas.
    fn missing(&self, shard: ShardId) -> Option<String> {
        let here = self.inner.local.as_ref()?.node();
        let routes = self.inner.known.routes();
        let replicas = &routes.shards.get(&shard)?.replicas;
        let is_gone = |node: &&NodeId| **node != here && !self.inner.transport.is_up(**node);
        let gone: Vec<String> = replicas.iter().filter(is_gone).map(ToString::to_string).collect();
        (gone.len() * 2 >= replicas.len() && !gone.is_empty()).then(|| {
            let (all, gone) = (replicas.len(), gone.join(", "));
            format!("node {here} cannot reach a majority of its {all} replicas: no connection to node {gone}")
        })
    }
}
