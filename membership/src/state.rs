//! The cluster state, which the control group replicates.
//!
//! Invariant: [`ClusterState::check_invariants`] holds after [`ClusterState::new`] and after every accepted command.
//! Not here: the transitions (`apply`), the bytes (`format`).

use std::collections::{BTreeMap, BTreeSet};

use bincode::{Decode, Encode};
use clinch_types::{
    ClusterId, Epoch, NodeId, NodeRoute, RegionId, RouteMap, ShardId, ShardRoute, Switch, WallMs,
};

use crate::access::Access;
use crate::command::{Desired, Rejected};
use crate::copies::Copies;
use crate::limits;
use crate::node::NodeRecord;
use crate::placement::{self, PlacementInput, PlacementNode};
use crate::regions::Regions;
use crate::restore::Restore;
use crate::{BackupSetting, Import, InspectorSecret, Layouts, Split};

/// The namespace that exists from the start.
pub const DEFAULT_NAMESPACE: &str = "default";

/// The state that all nodes of a cluster agree on. Its bytes are those of [`ClusterState::encode`].
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ClusterState {
    /// The cluster's id.
    pub cluster: ClusterId,
    /// The cluster's name, for people.
    pub name: String,
    /// The first region with shards.
    pub region: RegionId,
    /// Grows by one with each change.
    pub version: u64,
    /// The settings of the first region.
    pub settings: Settings,
    /// All current and former nodes, since an id is never reused.
    pub nodes: BTreeMap<NodeId, NodeRecord>,
    /// Slot → shard in the first region; empty until the shards are placed.
    pub slots: Vec<ShardId>,
    /// The actual and desired placement of the shards of all regions. Empty until they are placed.
    pub shards: BTreeMap<ShardId, ShardPlacement>,
    /// The namespaces (tenants).
    pub namespaces: BTreeMap<String, NamespaceRecord>,
    /// The other regions with shards. Nodes of regions without shards serve as gateways.
    pub regions: Regions,
    /// Copies of namespaces in other regions.
    pub copies: Copies,
    /// Who may use the cluster.
    pub access: Access,
    /// How far a restore is. `None` in a cluster that was not restored from a backup.
    pub restore: Option<Restore>,
    /// Which formats the nodes may write.
    pub layouts: Layouts,
    /// The nodes that a quorum recovery keeps out for good, although they are not removed.
    pub barred: BTreeSet<NodeId>,
    /// The split under way.
    pub split: Option<Split>,
    /// The shards whose logs are known to begin with the copy of a split.
    pub split_offs: BTreeSet<ShardId>,
    /// Whether the user has chosen the number of shards. More nodes are then no reason for a split in the first region.
    pub keeps_shard_count: bool,
    /// When the cluster admitted its first runner of TypeScript actors.
    pub runners_since: Option<WallMs>,
    /// The secret from which inspector tokens are derived. `None` before the first request for one.
    pub inspector_secret: Option<InspectorSecret>,
    /// The secret that signs scoped tokens. `None` before the first one is issued, and after all were revoked.
    pub scoped_secret: Option<[u8; 32]>,
    /// The namespaces whose size is limited, with their limits in bytes.
    pub namespace_limits: BTreeMap<String, u64>,
    /// The namespaces that are being imported.
    pub imports: BTreeMap<String, Import>,
    /// Those that have had a copy, with the region that gets it back after the import.
    pub copies_after_import: BTreeMap<String, RegionId>,
    /// The last switch of each namespace.
    pub switches: BTreeMap<String, Switch>,
    /// The time of the cut that a backup has stored last.
    pub last_backup: Option<WallMs>,
    /// The automatic backups that an operator has set last: `Some(None)` if that was to turn them off.
    pub backup_setting: Option<Option<BackupSetting>>,
    /// Why the automatic backups fail.
    pub backup_failure: Option<String>,
}

/// Settings that are chosen when a cluster is created.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub struct Settings {
    /// Number of shards. Default: 16.
    pub shards: u32,
    /// Replicas of a shard; fewer while there are fewer nodes. Default: 3.
    pub replicas: u8,
    /// Nodes to wait for before the first placement. Default: 1.
    pub expect_nodes: u32,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            shards: 16,
            replicas: 3,
            expect_nodes: 1,
        }
    }
}

impl Settings {
    /// Checks each value against its range.
    ///
    /// # Errors
    /// [`Rejected::OutOfRange`].
    pub fn check(&self) -> Result<(), Rejected> {
        for (what, value, max) in [
            ("shards", u64::from(self.shards), u64::from(limits::SHARDS_MAX)),
            (
                "replicas",
                u64::from(self.replicas),
                u64::from(limits::REPLICAS_MAX),
            ),
            (
                "expect-nodes",
                u64::from(self.expect_nodes),
                limits::NODES_MAX as u64,
            ),
        ] {
            if value == 0 || value > max {
                return Err(Rejected::OutOfRange {
                    what,
                    value,
                    min: 1,
                    max,
                });
            }
        }
        Ok(())
    }
}

/// The desired and actual placement of one shard.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct ShardPlacement {
    /// The nodes that should hold its replicas, in order of id.
    pub desired: Vec<NodeId>,
    /// The last recorded voters of its group, in order of id. Empty until the group has formed.
    pub actual: Vec<NodeId>,
    /// The preferred leader, one of `desired`.
    pub leader: NodeId,
}

impl ShardPlacement {
    /// Whether a node has a replica, or should get one.
    pub fn holds(&self, node: NodeId) -> bool {
        self.desired.contains(&node) || self.actual.contains(&node)
    }

    /// Whether a node has a replica that votes. One that has just been added gets the data first.
    pub fn votes_on(&self, node: NodeId) -> bool {
        if self.actual.is_empty() {
            self.desired.contains(&node)
        } else {
            self.actual.contains(&node)
        }
    }
}

/// A tenant.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct NamespaceRecord {
    /// When the namespace was created.
    pub created: WallMs,
}

impl ClusterState {
    /// A cluster without nodes.
    ///
    /// # Errors
    /// When a setting is out of range, or the name is too long.
    pub fn new(
        cluster: ClusterId,
        name: impl Into<String>,
        region: RegionId,
        settings: Settings,
        now: WallMs,
    ) -> Result<Self, Rejected> {
        let name = name.into();
        settings.check()?;
        if name.len() > limits::CLUSTER_NAME_MAX {
            return Err(Rejected::TooLong {
                what: "cluster name",
                len: name.len(),
                max: limits::CLUSTER_NAME_MAX,
            });
        }
        Ok(Self {
            name,
            namespaces: BTreeMap::from([(DEFAULT_NAMESPACE.to_owned(), NamespaceRecord { created: now })]),
            ..Self::empty(cluster, region, settings)
        })
    }

    pub(crate) fn empty(cluster: ClusterId, region: RegionId, settings: Settings) -> Self {
        Self {
            cluster,
            region,
            settings,
            ..Self::default()
        }
    }

    /// Whether the shards have been placed.
    pub fn is_placed(&self) -> bool {
        !self.shards.is_empty()
    }

    /// Whether a node is meant for shards: it is in a region with shards, and has a capacity.
    pub fn is_for_shards(&self, node: &NodeRecord) -> bool {
        self.has_shards_in(node.region) && node.capacity > 0
    }

    /// The nodes that can get shards now: meant for shards, and up.
    pub fn placeable(&self) -> impl Iterator<Item = &NodeRecord> {
        let nodes = self.nodes.values();
        nodes.filter(|node| self.is_for_shards(node) && node.state.gains_replicas())
    }

    /// The current nodes that are not in this region.
    pub fn outside(&self, region: RegionId) -> impl Iterator<Item = &NodeRecord> {
        self.nodes
            .values()
            .filter(move |node| node.region != region && !node.state.is_gone())
    }

    /// Whether any current node can run actors of this type.
    pub fn actor_type_exists(&self, name: &str) -> bool {
        self.nodes
            .values()
            .any(|node| !node.state.is_gone() && node.actor_types.iter().any(|known| known == name))
    }

    /// The shards that are, or should be, on a node.
    pub fn shards_on(&self, node: NodeId) -> impl Iterator<Item = ShardId> {
        self.shards
            .iter()
            .filter(move |(_, at)| at.desired.contains(&node) || at.actual.contains(&node))
            .map(|(&shard, _)| shard)
    }

    /// The input of [`placement::place`] for the first region.
    pub fn placement_input(&self) -> PlacementInput {
        let nodes = self
            .nodes
            .values()
            .filter(|node| node.region == self.region && node.state.keeps_replicas())
            .map(|node| PlacementNode {
                id: node.id,
                zone: node.zone.clone(),
                weight: node.capacity,
                accepts: node.state.gains_replicas(),
                code_version: node.code_version,
            })
            .collect();
        PlacementInput {
            shards: self.settings.shards,
            replicas: self.settings.replicas,
            nodes,
            current: self
                .shards
                .iter()
                .map(|(&shard, at)| (shard, at.desired.clone()))
                .collect(),
            leaders: self
                .shards
                .iter()
                .map(|(&shard, at)| (shard, at.leader))
                .collect(),
        }
    }

    /// The shards whose placement should change, given the current nodes: the content of
    /// [`Command::SetDesired`](crate::Command::SetDesired). Empty if no change is needed, before the first placement, while
    /// a shard is being split, and while no node can hold a shard.
    pub fn rebalanced(&self) -> BTreeMap<ShardId, Desired> {
        self.plan_by_region(|region| region.rebalanced_to(region.settings.replicas))
    }

    /// As [`ClusterState::rebalanced`], with so many replicas of each shard.
    pub(crate) fn rebalanced_to(&self, replicas: u8) -> BTreeMap<ShardId, Desired> {
        if !self.is_placed() || self.split.is_some() {
            return BTreeMap::new();
        }
        let mut input = self.placement_input();
        input.replicas = replicas;
        let mut placed = placement::place(&input);
        crate::joins::prefer_new_nodes(input, &mut placed);
        self.shards
            .iter()
            .filter_map(|(&shard, at)| {
                let replicas = placed.replicas.get(&shard)?.clone();
                let leader = *placed.leaders.get(&shard)?;
                (replicas != at.desired || leader != at.leader)
                    .then_some((shard, Desired { replicas, leader }))
            })
            .collect()
    }

    /// The shards whose leader should change to another replica, given the current nodes. While nodes run different
    /// code versions, a replica with the newest one leads. The content of
    /// [`Command::SetDesired`](crate::Command::SetDesired); the replicas stay the same.
    pub fn leaders_due(&self) -> BTreeMap<ShardId, Desired> {
        self.plan_by_region(Self::leaders_due_alone)
    }

    fn leaders_due_alone(&self) -> BTreeMap<ShardId, Desired> {
        let mut input = self.placement_input();
        if self.split.is_some() {
            // The new shard is the last one. It follows the owner of the old shard.
            input.shards -= 1;
        }
        let leaders = placement::lead(&input);
        self.shards
            .iter()
            .filter_map(|(shard, at)| {
                let leader = *leaders.get(shard)?;
                let replicas = at.desired.clone();
                (leader != at.leader).then_some((*shard, Desired { replicas, leader }))
            })
            .collect()
    }

    /// The route map for routers and clients. `owners` contains the last known owners; a shard without one has no owner
    /// hint. Until a shard's group has formed, its replicas are the desired ones. A shard without slots is not in the map.
    pub fn route_map(&self, owners: &BTreeMap<ShardId, (NodeId, Epoch)>) -> RouteMap {
        let others = self.regions.others.values().flat_map(|region| &region.slots);
        let with_slots: BTreeSet<ShardId> = self.slots.iter().chain(others).copied().collect();
        let shards = self
            .shards
            .iter()
            .filter(|(shard, _)| with_slots.contains(shard))
            .map(|(&shard, at)| {
                let owner = owners.get(&shard);
                let mut replicas = if at.actual.is_empty() {
                    at.desired.clone()
                } else {
                    at.actual.clone()
                };
                // A router that does not know the owner asks the first one. In another region, a wrong one costs a round trip.
                replicas.sort_by_key(|node| *node != at.leader);
                let route = ShardRoute {
                    replicas,
                    owner: owner.map(|&(node, _)| node),
                    epoch: owner.map_or(Epoch::default(), |&(_, epoch)| epoch),
                };
                (shard, route)
            })
            .collect();
        let nodes = self
            .nodes
            .values()
            .filter(|node| !node.state.is_gone())
            .map(|node| {
                let route = NodeRoute {
                    address: node.address.clone(),
                    gateway: node.gateway.clone(),
                };
                (node.id, route)
            })
            .collect();
        RouteMap {
            cluster: self.cluster,
            version: self.version,
            slots: self.slots.clone(),
            shards,
            nodes,
        }
    }
}
