//! What a router knows of the cluster: the routes, the owners of shards, and nodes that do not respond.
//!
//! Invariant: all of it are hints. A wrong one costs an attempt, and answers correct it.
//! Calls read one snapshot without a lock. A change replaces the snapshot.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use clinch_types::{Homes, NodeId, RegionId, RouteMap, ShardId, Slot, Target};
use tokio::time::Instant;

pub(crate) struct KnownOwners {
    now: ArcSwap<Snapshot>,
    suspect_for: Duration,
}

#[derive(Clone, Default)]
struct Snapshot {
    routes: Arc<RouteMap>,
    homes: Arc<Homes>,
    /// Owners known from answers. More recent than the hints of the route map.
    owners: BTreeMap<ShardId, NodeId>,
    /// Nodes that did not respond, with the time until which they are avoided.
    suspects: BTreeMap<NodeId, Instant>,
    /// Shards in other regions none of whose replicas answers, with the first call that has noticed it.
    unheard: BTreeMap<ShardId, Instant>,
}

impl Snapshot {
    fn is_suspect(&self, node: NodeId) -> bool {
        self.suspects
            .get(&node)
            .is_some_and(|until| Instant::now() < *until)
    }
}

impl KnownOwners {
    pub(crate) fn new(suspect_for: Duration) -> Self {
        Self {
            now: ArcSwap::default(),
            suspect_for,
        }
    }

    /// Replaces the snapshot. `change` runs again if another change came first.
    fn change(&self, change: impl Fn(&mut Snapshot)) {
        self.now.rcu(|old| {
            let mut new = Snapshot::clone(old);
            change(&mut new);
            new
        });
    }

    pub(crate) fn routes(&self) -> Arc<RouteMap> {
        self.now.load().routes.clone()
    }

    /// The routes, and where actors live.
    pub(crate) fn maps(&self) -> (Arc<RouteMap>, Arc<Homes>) {
        let now = self.now.load();
        (now.routes.clone(), now.homes.clone())
    }

    pub(crate) fn owner(&self, shard: ShardId) -> Option<NodeId> {
        self.now.load().owners.get(&shard).copied()
    }

    pub(crate) fn shard_of(&self, target: &Target) -> Option<ShardId> {
        self.shard_in(target, None)
    }

    /// The shard of a slot and its owner, if the cluster has one region and that owner is known to respond.
    pub(crate) fn only_way(&self, slot: Slot) -> Option<(ShardId, NodeId)> {
        let now = self.now.load();
        if now.homes.are_several() {
            return None;
        }
        let shard = now.routes.shard_of(slot)?;
        let owner = *now.owners.get(&shard)?;
        (!now.is_suspect(owner)).then_some((shard, owner))
    }

    /// The shard of an actor in a region. Without one, in the only region that can have it.
    pub(crate) fn shard_in(&self, target: &Target, region: Option<RegionId>) -> Option<ShardId> {
        let now = self.now.load();
        match region {
            Some(region) => now.homes.shard_in(&now.routes, region, target.slot()),
            None => now.homes.shard_of(&now.routes, target),
        }
    }

    /// Where actors live, in a cluster with several regions.
    pub(crate) fn several_homes(&self) -> Option<Arc<Homes>> {
        let now = self.now.load();
        now.homes.are_several().then(|| now.homes.clone())
    }

    /// Takes over a route map, unless a newer one is known.
    pub(crate) fn replace(&self, map: RouteMap, homes: Homes) {
        let (map, homes) = (Arc::new(map), Arc::new(homes));
        self.change(|new| {
            let shards = map.shards.iter();
            new.owners
                .extend(shards.filter_map(|(shard, route)| Some((*shard, route.owner?))));
            if map.version >= new.routes.version {
                (new.routes, new.homes) = (map.clone(), homes.clone());
            }
        });
    }

    pub(crate) fn suspect(&self, node: NodeId) {
        tracing::debug!(%node, "the node does not respond; avoiding it for a while");
        self.change(|new| {
            new.suspects.insert(node, Instant::now() + self.suspect_for);
        });
    }

    pub(crate) fn is_suspect(&self, node: NodeId) -> bool {
        self.now.load().is_suspect(node)
    }

    /// How long no replica of a shard in another region has answered.
    pub(crate) fn unheard_for(&self, shard: ShardId) -> Duration {
        if let Some(since) = self.now.load().unheard.get(&shard) {
            return since.elapsed();
        }
        self.change(|new| {
            new.unheard.entry(shard).or_insert_with(Instant::now);
        });
        Duration::ZERO
    }

    /// A replica of the shard has answered.
    pub(crate) fn heard(&self, shard: ShardId) {
        if self.now.load().unheard.contains_key(&shard) {
            self.change(|new| {
                new.unheard.remove(&shard);
            });
        }
    }

    /// The owner of the shard has answered.
    pub(crate) fn answered(&self, shard: ShardId, owner: NodeId) {
        self.learn(shard, Some(owner));
        self.heard(shard);
    }

    pub(crate) fn learn(&self, shard: ShardId, owner: Option<NodeId>) {
        if self.owner(shard) != owner {
            self.change(|new| match owner {
                Some(node) => drop(new.owners.insert(shard, node)),
                None => drop(new.owners.remove(&shard)),
            });
        }
    }

    /// The owner if it is known, otherwise the replicas in turn: first those with a connection (`is_up`), because a connection attempt
    /// to a node that is off may take longer than the call. Nodes that do not respond come last. `here` is the node of the router, if
    /// it runs inside one.
    pub(crate) fn pick(
        &self,
        shard: ShardId,
        tried: usize,
        here: Option<NodeId>,
        is_up: impl Fn(NodeId) -> bool,
    ) -> Option<NodeId> {
        let now = self.now.load();
        if let Some(&owner) = now.owners.get(&shard)
            && !now.is_suspect(owner)
        {
            return Some(owner);
        }
        let replicas = &now.routes.shards.get(&shard)?.replicas;
        // A gateway asks its own replica first, which knows the owner without a network round trip.
        let local = here.filter(|node| tried == 0 && replicas.contains(node));
        if local.is_some() {
            return local;
        }
        let mut living: Vec<NodeId> = replicas
            .iter()
            .copied()
            .filter(|node| !now.is_suspect(*node))
            .collect();
        living.sort_by_key(|node| !is_up(*node));
        let from = if living.is_empty() { replicas } else { &living };
        (!from.is_empty()).then(|| from[tried % from.len()])
    }

    /// Whether another replica may support a request that this node does not know. True if the node is not the owner:
    /// the owner may run a later release.
    pub(crate) fn may_be_newer_elsewhere(&self, shard: ShardId, node: Option<NodeId>, tried: usize) -> bool {
        let is_owner = self.owner(shard) == node;
        let routes = self.routes();
        let replicas = routes.shards.get(&shard).map_or(0, |route| route.replicas.len());
        !is_owner && tried < replicas
    }
}

#[cfg(test)]
mod tests {
    use clinch_types::ShardRoute;

    use super::*;

    #[test]
    fn a_replica_without_a_connection_is_asked_after_the_others() {
        let known = KnownOwners::new(Duration::from_secs(1));
        let shard = ShardId(1);
        let mut map = RouteMap::default();
        let replicas = vec![NodeId(1), NodeId(2), NodeId(3)];
        map.shards.insert(
            shard,
            ShardRoute {
                replicas,
                ..ShardRoute::default()
            },
        );
        known.replace(map, Homes::default());
        let order = |up: &[u64]| -> Vec<u64> {
            let picked = |tried| known.pick(shard, tried, None, |node| up.contains(&node.0));
            (0..3).filter_map(picked).map(|node| node.0).collect()
        };
        assert_eq!(order(&[]), [1, 2, 3]);
        assert_eq!(order(&[2, 3]), [2, 3, 1]);
        known.suspect(NodeId(2));
        assert_eq!(
            order(&[2, 3]),
            [3, 1, 3],
            "a node that does not respond comes last"
        );
    }
}
