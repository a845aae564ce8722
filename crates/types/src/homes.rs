//! Where actors live, in a cluster with shards in several regions.
//!
//! Invariant: one region at a time may create a key. A [`Grant`] says which. It goes from region to region, and its generation grows
//! each time.
//! Not here: the decision of a region about a key (`clinch-shard`), following it (`clinch-client`).

use std::collections::{BTreeMap, BTreeSet};

use bincode::de::{BorrowDecoder, Decoder};
use bincode::enc::Encoder;
use bincode::error::{DecodeError, EncodeError};
use bincode::{BorrowDecode, Decode, Encode};

use crate::{ActorId, NodeId, RegionId, RouteMap, ShardId, Slot, Switch, Target};

/// Where actors live in a cluster with shards in several regions. Empty while there is one.
///
/// A region in an id never changes, and the regions of a namespace only when a copy takes over or it is unpinned. So this map is nearly
/// never wrong, but it may lack a new region or namespace.
#[derive(Debug, Clone, PartialEq, Eq, Default, Encode, Decode)]
pub struct Homes {
    /// The first region. It knows the region of each key, except in pinned namespaces.
    pub first: RegionId,
    /// Slot → shard in each region but the first one, whose slots are in the [`RouteMap`].
    pub slots: BTreeMap<RegionId, Vec<ShardId>>,
    /// The pinned namespaces: all actors of such a namespace live in this region.
    pub pinned: BTreeMap<String, RegionId>,
    /// The regions by name.
    pub names: BTreeMap<String, RegionId>,
    /// The region of each node.
    pub nodes: BTreeMap<NodeId, RegionId>,
    /// The copies of namespaces, on a node of the cluster.
    pub copies: CopiesSlot,
}

/// What a node knows about copies of namespaces in other regions. It is no part of the encoding of [`Homes`], and has a request of
/// its own.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct CopiesSlot {
    /// The copied namespaces, each with the region of its copy. If the actors of a namespace may live in both regions of a cluster, each
    /// region has a copy of what is in the other one.
    pub to: BTreeMap<String, RegionId>,
    /// The namespaces that a copy has taken over, each with the regions that were lost. Their ids may name such a region.
    pub left: BTreeMap<String, BTreeSet<RegionId>>,
    /// Whether this node has heard nothing from the cluster since its start. Another region may then have taken over a copied namespace.
    pub may_be_old: bool,
    /// The last switch of each namespace that has had one.
    pub switches: BTreeMap<String, Switch>,
}

impl Encode for CopiesSlot {
    fn encode<E: Encoder>(&self, _: &mut E) -> Result<(), EncodeError> {
        Ok(())
    }
}

impl<C> Decode<C> for CopiesSlot {
    fn decode<D: Decoder<Context = C>>(_: &mut D) -> Result<Self, DecodeError> {
        Ok(Self::default())
    }
}

impl<'de, C> BorrowDecode<'de, C> for CopiesSlot {
    fn borrow_decode<D: BorrowDecoder<'de, Context = C>>(_: &mut D) -> Result<Self, DecodeError> {
        Ok(Self::default())
    }
}

impl Homes {
    /// Whether the cluster has shards in several regions.
    pub fn are_several(&self) -> bool {
        !self.slots.is_empty()
    }

    /// Whether a region has shards, in a cluster with several regions.
    pub fn has_shards_in(&self, region: RegionId) -> bool {
        self.are_several() && (region == self.first || self.slots.contains_key(&region))
    }

    /// Whether a region had shards, and all its nodes were removed. Its actors are lost, unless a copy has taken over.
    pub fn is_given_up(&self, region: RegionId) -> bool {
        self.has_shards_in(region) && !self.nodes.is_empty() && self.nodes.values().all(|at| *at != region)
    }

    /// The regions with shards that are not given up, the first one first.
    pub fn living(&self) -> impl Iterator<Item = RegionId> {
        let all = std::iter::once(self.first).chain(self.slots.keys().copied());
        all.filter(|region| !self.is_given_up(*region))
    }

    /// The region that decides about new keys: the first one, or the oldest one that is left.
    pub fn directory(&self) -> RegionId {
        // The ids of the shards of a later region are higher.
        let first_shard = |region: &RegionId| self.slots.get(region).and_then(|slots| slots.first());
        self.living().min_by_key(first_shard).unwrap_or(self.first)
    }

    /// The region to ask for an actor: its own one, or the one that knows where its key is. `None` for the first one.
    pub fn region_of(&self, target: &Target) -> Option<RegionId> {
        match target {
            Target::Id(id) => Some(id.region()).filter(|region| self.slots.contains_key(region)),
            Target::Key { namespace, .. } => self.pinned.get(namespace).copied(),
        }
    }

    /// The shard of an actor in the region of [`Homes::region_of`]; `None` until the cluster is formed.
    pub fn shard_of(&self, routes: &RouteMap, target: &Target) -> Option<ShardId> {
        match self.region_of(target) {
            Some(region) => self.shard_in(routes, region, target.slot()),
            None => routes.shard_of(target.slot()),
        }
    }

    /// As [`Homes::shard_of`], for an id.
    pub fn shard_of_id(&self, routes: &RouteMap, id: ActorId) -> Option<ShardId> {
        self.shard_in(routes, id.region(), id.slot())
    }

    /// The shard of a slot in a region; `None` until the cluster is formed.
    pub fn shard_in(&self, routes: &RouteMap, region: RegionId, slot: Slot) -> Option<ShardId> {
        let slots = self.slots.get(&region).unwrap_or(&routes.slots);
        slots.get(usize::from(slot.0)).copied()
    }

    /// The regions in which a namespace may have actors, the first one first.
    pub fn regions_of(&self, namespace: &str) -> Vec<RegionId> {
        match self.pinned.get(namespace) {
            Some(region) => vec![*region],
            None => self.living().collect(),
        }
    }

    /// Whether region `to` keeps a copy of what region `from` has of a namespace.
    pub fn has_copy(&self, namespace: &str, from: RegionId, to: RegionId) -> bool {
        let Some(copy) = self.copies.to.get(namespace) else {
            return false;
        };
        match self.pinned.get(namespace) {
            Some(home) => (*home, *copy) == (from, to),
            None => {
                from != to
                    && [from, to]
                        .iter()
                        .all(|at| self.has_shards_in(*at) && !self.is_given_up(*at))
            }
        }
    }

    /// The region of whose actors in a namespace region `to` has copies.
    pub fn copied_from(&self, namespace: &str, to: RegionId) -> Option<RegionId> {
        self.copies.to.get(namespace)?;
        let mut regions = self.regions_of(namespace).into_iter();
        regions.find(|from| self.has_copy(namespace, *from, to))
    }

    /// Whether a region has copies of any namespace.
    pub fn keeps_copies(&self, region: RegionId) -> bool {
        let mut copied = self.copies.to.keys();
        copied.any(|namespace| self.copied_from(namespace, region).is_some())
    }

    /// The slots of a shard.
    pub fn slots_of_shard(&self, routes: &RouteMap, shard: ShardId) -> impl Iterator<Item = Slot> {
        let slots = self
            .slots
            .get(&self.region_of_shard(shard))
            .unwrap_or(&routes.slots);
        let owned = slots.iter().zip(0..).filter(move |(at, _)| **at == shard);
        owned.map(|(_, slot)| Slot(slot)).collect::<Vec<_>>().into_iter()
    }

    /// The region of a shard.
    pub fn region_of_shard(&self, shard: ShardId) -> RegionId {
        let is_there = |slots: &Vec<ShardId>| slots.first().is_some_and(|first| first.is_in_region_of(shard));
        let found = self.slots.iter().find(|(_, slots)| is_there(slots));
        found.map_or(self.first, |(region, _)| *region)
    }

    /// The name of a region, or its number if it has none.
    pub fn name_of(&self, region: RegionId) -> String {
        let found = self.names.iter().find(|(_, id)| **id == region);
        found.map_or_else(|| region.to_string(), |(name, _)| name.clone())
    }
}

/// What a shard must know about the regions to find out where a key belongs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub enum RegionHint {
    /// All actors of the namespace live in the region that is asked.
    Pinned,
    /// Each key has a region of its own.
    Spread {
        /// The region that knows the region of each key.
        directory: RegionId,
        /// The region of the caller. A new actor lives there unless it asks for another one.
        caller: Option<RegionId>,
        /// The generation of the grant that has led the call here.
        grant: Option<u64>,
    },
}

/// The right of a region to create a key, and with it the place of its actor.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub struct Grant {
    /// The region.
    pub region: RegionId,
    /// Grows with each change of the region. 0 means that the region only knows who has the key.
    pub generation: u64,
}

impl Grant {
    /// The generation for a pinned namespace.
    pub const PINNED: u64 = u64::MAX;
}
