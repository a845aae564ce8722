//! How a router learns the routes: from its node, or by asking the nodes of the cluster.
//!
//! Not here: what it does with them (`router`), where it keeps them (`owners`).

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use clinch_transport::{Class, PeerId, TransportError};
use clinch_types::{CallError, Homes, NodeId, RegionId, RouteMap, ShardId, Target, codec, kind};
use tokio::time::Instant;

use super::Router;
use super::failure::{Failure, NOT_SENT};

/// Shortest time between two requests for newer routes.
const RENEW_AGAIN: Duration = Duration::from_millis(500);

/// How old the routes of a client may get while it makes calls: a cluster gets nodes and regions.
const RENEW_EVERY: Duration = Duration::from_secs(30);

/// Longest time that a call waits for newer routes after its answer.
const LEARN_MAX: Duration = Duration::from_secs(1);

impl Router {
    /// Replaces the route map by a newer one. Older maps of the same cluster are ignored.
    pub fn set_routes(&self, map: RouteMap) {
        self.set_maps(map, Homes::default());
    }

    /// As [`Router::set_routes`], for a cluster with shards in several regions.
    pub fn set_maps(&self, map: RouteMap, homes: Homes) {
        for (&id, node) in &map.nodes {
            self.inner
                .transport
                .set_route(PeerId::Node(id), node.address.clone());
        }
        self.inner.known.replace(map, homes);
    }

    /// Records the owner of a shard that another node has named.
    pub fn learn_owner(&self, shard: ShardId, owner: NodeId) {
        self.inner.known.learn(shard, Some(owner));
    }

    /// The current routes, and where actors live.
    pub fn maps(&self) -> (Arc<RouteMap>, Arc<Homes>) {
        self.inner.known.maps()
    }

    /// The shard of an actor in a region. Without a region, the shard that has the actor, or knows where its key belongs. `None`
    /// while the routes have no such shard.
    pub fn shard_in(&self, target: &Target, region: Option<RegionId>) -> Option<ShardId> {
        self.inner.known.shard_in(target, region)
    }

    /// The shard of an actor, or the one that knows where its key belongs.
    pub(crate) async fn shard_of(&self, target: &Target, deadline: Instant) -> Result<ShardId, CallError> {
        match self.inner.known.shard_of(target) {
            Some(shard) => Ok(shard),
            // Boxed because it is rare: otherwise the future of every call would reserve space for it.
            None => Box::pin(self.wait_for_shard(target, deadline)).await,
        }
    }

    /// Asks for newer routes, unless the node of this router provides them.
    pub(crate) async fn learn_homes(&self, deadline: Instant) {
        if self.inner.local.is_none()
            && self.is_renewal_due()
            && let Err(problem) = self.refresh(deadline.min(Instant::now() + LEARN_MAX)).await
        {
            tracing::debug!(problem, "no newer routes");
        }
    }

    async fn wait_for_shard(&self, target: &Target, deadline: Instant) -> Result<ShardId, CallError> {
        let mut pause = self.inner.config.pause_min;
        loop {
            if let Some(shard) = self.inner.known.shard_of(target) {
                return Ok(shard);
            }
            let error = self.refresh(deadline).await.err();
            if let Some(shard) = self.inner.known.shard_of(target) {
                return Ok(shard);
            }
            if Instant::now() + pause >= deadline {
                let reason = error.unwrap_or_else(|| "the cluster is not formed yet".into());
                return Err(CallError::Unavailable {
                    shard: ShardId(0),
                    reason,
                });
            }
            tokio::time::sleep(pause).await;
            pause = (pause * 2).min(self.inner.config.pause_max);
        }
    }

    /// Requests the routes from any known node. The router inside a node gets its routes from the node and never needs
    /// this.
    ///
    /// # Errors
    /// The reason why no node answered.
    pub async fn refresh(&self, deadline: Instant) -> Result<(), String> {
        let _one_at_a_time = self.inner.refreshing.lock().await;
        let left = || {
            deadline
                .saturating_duration_since(Instant::now())
                .min(Duration::from_secs(1))
        };
        let mut problem = String::from("no node of the cluster is known");
        let mut known: Vec<NodeId> = self.routes().nodes.keys().copied().collect();
        // A caller may wait for these routes: nodes that did not answer lately come last.
        known.sort_by_cached_key(|node| self.inner.known.is_suspect(*node));
        for node in known {
            match self.renew_from(&Peer::Node(node), left).await {
                Ok(()) => return Ok(()),
                Err(error) => problem = error,
            }
        }
        // The first address of a name may be that of a node that has not joined yet.
        let seeds =
            tokio::time::timeout_at(deadline, self.inner.transport.each_address(&self.inner.seeds)).await;
        for seed in seeds.as_deref().unwrap_or(&self.inner.seeds) {
            match self.renew_from(&Peer::Seed(seed), left).await {
                Ok(()) => return Ok(()),
                Err(error) => problem = error,
            }
        }
        Err(problem)
    }

    async fn renew_from(&self, peer: &Peer<'_>, left: impl Fn() -> Duration) -> Result<(), String> {
        let asked = self.ask_for_routes(peer, left).await;
        asked.map_err(|error| format!("{peer}: {error}"))?;
        *self.inner.renewed.write() = Some(Instant::now());
        Ok(())
    }

    /// Requests the routes again after a failure that newer ones may explain: nodes have joined, moved or left. One caller does it
    /// for all. The router inside a node gets newer routes from the node.
    pub(crate) async fn renew_routes(&self, node: Option<NodeId>, failure: &Failure, deadline: Instant) {
        let is_old = match &failure.error {
            CallError::Moved { map_version, .. } => *map_version > self.routes().version,
            CallError::Unavailable { .. } => node.is_none() || failure.reason == NOT_SENT,
            _ => false,
        };
        if is_old
            && self.inner.local.is_none()
            && self.is_renewal_due()
            && let Err(problem) = self.refresh(deadline).await
        {
            tracing::debug!(problem, "no newer routes");
        }
    }

    /// Fetches newer routes in the background once they are old. The router inside a node gets them from the node.
    pub(crate) fn keep_fresh(&self, now: Instant) {
        let is_fresh = || self.inner.renewed.read().is_some_and(|at| now < at + RENEW_EVERY);
        if self.inner.local.is_none() && !is_fresh() && self.is_due_after(RENEW_EVERY) {
            let router = self.clone();
            tokio::spawn(async move { router.refresh(Instant::now() + RENEW_EVERY / 6).await });
        }
    }

    fn is_renewal_due(&self) -> bool {
        self.is_due_after(RENEW_AGAIN)
    }

    fn is_due_after(&self, time: Duration) -> bool {
        let mut renewed = self.inner.renewed.write();
        let is_due = renewed.is_none_or(|at| at.elapsed() >= time);
        if is_due {
            *renewed = Some(Instant::now());
        }
        is_due
    }

    async fn ask_for_routes(&self, peer: &Peer<'_>, left: impl Fn() -> Duration) -> Result<(), String> {
        let body = self.ask(peer, kind::REGIONS, left()).await;
        let body = body.map_err(|error| error.to_string())?;
        let (map, mut homes): (_, Homes) = codec::decode(&body).map_err(|e| e.to_string())?;
        if homes.are_several()
            && let Ok(body) = self.ask(peer, kind::COPIES, left()).await
        {
            homes.copies.to = codec::decode(&body).map_err(|e| e.to_string())?;
        }
        self.set_maps(map, homes);
        Ok(())
    }

    async fn ask(&self, peer: &Peer<'_>, kind: u8, left: Duration) -> Result<Bytes, TransportError> {
        let (transport, class) = (&self.inner.transport, Class::Control);
        match peer {
            Peer::Node(node) => transport.call(*node, class, kind, Bytes::new(), left).await,
            Peer::Seed(seed) => {
                let (peer, body) = transport.call_addr(seed, class, kind, Bytes::new(), left).await?;
                if let PeerId::Node(node) = peer {
                    self.inner.first_node.get_or_init(|| node);
                }
                Ok(body)
            }
        }
    }
}

/// A node to ask for the routes.
enum Peer<'a> {
    Node(NodeId),
    Seed(&'a String),
}

impl fmt::Display for Peer<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Node(node) => write!(f, "node {node}"),
            Self::Seed(seed) => f.write_str(seed),
        }
    }
}
