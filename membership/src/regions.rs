//! The regions of a cluster. Each has its own shards, slots and settings.
//!
//! Invariant: the first region has block 0 of the shard ids, so its shards keep their ids when a second region is added. A block,
//! once given, stays with its region.
//! Rules for shards are written for one region. [`ClusterState::part`] shows them a cluster of several regions as several clusters.

use std::collections::BTreeMap;

use bincode::{Decode, Encode};
use clinch_types::{Homes, NodeId, RegionId, ShardId, WallMs};

use crate::command::{Desired, Rejected};
use crate::limits;
use crate::node::NodeRecord;
use crate::split::Split;
use crate::state::{ClusterState, Settings};

/// What a cluster knows about its regions besides the first one. Empty until a second region gets shards.
#[derive(Debug, Clone, PartialEq, Eq, Default, Encode, Decode)]
pub struct Regions {
    /// The name of the first region.
    pub first: String,
    /// The other regions with shards.
    pub others: BTreeMap<RegionId, RegionRecord>,
    /// The pinned namespaces: all actors of such a namespace live in this region.
    pub homes: BTreeMap<String, RegionId>,
}

/// A region with shards of its own.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct RegionRecord {
    /// Its name.
    pub name: String,
    /// The upper 16 bits of the ids of its shards. Never 0.
    pub block: u16,
    /// Its settings.
    pub settings: Settings,
    /// Slot → shard.
    pub slots: Vec<ShardId>,
}

/// A region as operators see it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RegionView<'a> {
    /// Its number.
    pub id: RegionId,
    /// Its name. The number serves as the name while the cluster has one region.
    pub name: Option<&'a str>,
    /// Its settings.
    pub settings: Settings,
    /// Its block of shard ids.
    pub block: u16,
}

impl ClusterState {
    /// Whether shards are in more than one region.
    pub fn has_regions(&self) -> bool {
        !self.regions.others.is_empty()
    }

    /// The regions with shards, the first one first.
    pub fn each_region(&self) -> impl Iterator<Item = RegionView<'_>> {
        let first = RegionView {
            id: self.region,
            name: Some(self.regions.first.as_str()).filter(|name| !name.is_empty()),
            settings: self.settings,
            block: 0,
        };
        let others = self.regions.others.iter().map(|(&id, record)| RegionView {
            id,
            name: Some(&record.name),
            settings: record.settings,
            block: record.block,
        });
        std::iter::once(first).chain(others)
    }

    /// The region with this name, or with this number.
    pub fn region_named(&self, name: &str) -> Option<RegionId> {
        let named = self.each_region().find(|region| region.name == Some(name));
        let numbered = || name.parse().ok().map(RegionId);
        named.map(|region| region.id).or_else(numbered)
    }

    /// The name of a region. Its number if it has none.
    pub fn name_of(&self, region: RegionId) -> String {
        let mut regions = self.each_region();
        let name = regions
            .find(|known| known.id == region)
            .and_then(|known| known.name);
        name.map_or_else(|| region.to_string(), str::to_owned)
    }

    /// The names of the regions in which actors can live.
    pub fn region_names(&self) -> Vec<String> {
        self.living_regions()
            .map(|region| self.name_of(region.id))
            .collect()
    }

    /// Whether shards may be on the nodes of a region.
    pub fn has_shards_in(&self, region: RegionId) -> bool {
        region == self.region || self.regions.others.contains_key(&region)
    }

    /// The region of a shard.
    pub fn region_of(&self, shard: ShardId) -> RegionId {
        let mut others = self.regions.others.iter();
        let found = others.find(|(_, record)| record.block == block_of(shard));
        found.map_or(self.region, |(region, _)| *region)
    }

    /// The settings and the slot table of the region of a shard.
    pub(crate) fn table(&self, shard: ShardId) -> (&Settings, &[ShardId]) {
        let found = self.regions.others.get(&self.region_of(shard));
        found.map_or((&self.settings, &self.slots), |record| {
            (&record.settings, &record.slots)
        })
    }

    /// As [`ClusterState::table`], for a change.
    pub(crate) fn table_mut(&mut self, shard: ShardId) -> (&mut Settings, &mut Vec<ShardId>) {
        let region = self.region_of(shard);
        match self.regions.others.get_mut(&region) {
            Some(record) => (&mut record.settings, &mut record.slots),
            None => (&mut self.settings, &mut self.slots),
        }
    }

    /// The cluster as if it had only this region. Its shards are numbered from 0.
    pub fn part(&self, region: RegionId) -> Self {
        let record = self.regions.others.get(&region);
        let block = record.map_or(0, |record| record.block);
        let inside = |shard: &ShardId| block_of(*shard) == block;
        let split = self.split.filter(|split| inside(&split.from)).map(|split| Split {
            from: local(split.from),
            to: local(split.to),
        });
        let (settings, slots) = record.map_or((self.settings, &self.slots), |record| {
            (record.settings, &record.slots)
        });
        let shards = self.shards.iter().filter(|(shard, _)| inside(shard));
        let nodes = self.nodes.iter().filter(|(_, node)| node.region == region);
        Self {
            version: self.version,
            nodes: nodes.map(|(id, node)| (*id, node.clone())).collect(),
            slots: slots.iter().copied().map(local).collect(),
            shards: shards.map(|(shard, at)| (local(*shard), at.clone())).collect(),
            split,
            ..Self::empty(self.cluster, region, settings)
        }
    }

    /// Makes a plan for the shards of each region alone.
    pub(crate) fn plan_by_region(
        &self,
        plan: impl Fn(&Self) -> BTreeMap<ShardId, Desired>,
    ) -> BTreeMap<ShardId, Desired> {
        if !self.has_regions() {
            return plan(self);
        }
        let regions = self.living_regions().map(|region| (region.block, region.id));
        let plans = regions.flat_map(|(block, region)| {
            let planned = plan(&self.part(region)).into_iter();
            planned.map(move |(shard, desired)| (in_block(block, shard), desired))
        });
        plans.collect()
    }

    /// Gives the nodes of a region shards of their own.
    pub(crate) fn add_region(
        &mut self,
        region: RegionId,
        name: String,
        first: String,
        shards: u32,
    ) -> Result<(), Rejected> {
        let refused = |reason: String| {
            let name = name.clone();
            Err(Rejected::CannotAddRegion { name, reason })
        };
        if let Some(known) = self.regions.others.get(&region)
            && known.name == name
        {
            return Ok(());
        }
        for name in [&name, &first] {
            if !is_region_name(name) {
                return Err(Rejected::Malformed {
                    what: "region name",
                    value: name.chars().take(limits::REGION_NAME_MAX).collect(),
                });
            }
        }
        self.free_name(&name);
        let first = if self.has_regions() {
            self.regions.first.clone()
        } else {
            first
        };
        if self.has_shards_in(region) {
            let known = self.name_of(region);
            return refused(format!(
                "region {region} has shards already, its name is {known:?}"
            ));
        }
        let is_taken = |known: RegionView<'_>| known.name == Some(name.as_str());
        if name == first || self.each_region().any(is_taken) {
            return refused("there is a region with this name, choose another one".to_owned());
        }
        if let Some(copied) = self.copied_both_ways() {
            return refused(format!(
                "the two regions have copies of what the other one has of namespace {copied:?}, and with a third region the copies would \
                 lack something: remove them first with `clinch namespaces set {copied} --no-copy`"
            ));
        }
        if !self.is_placed() {
            return refused(
                "the first region has no shards yet, wait until `clinch status` shows them".to_owned(),
            );
        }
        let count = self.regions.others.len() + 1;
        if count >= limits::REGIONS_MAX {
            return refused(format!("there are {count} regions, no more are allowed"));
        }
        let present = u32::try_from(self.shards.len()).unwrap_or(u32::MAX);
        if present.saturating_add(shards) > limits::SHARDS_MAX {
            return refused(format!(
                "it would get {shards} shards, the cluster has {present}, and all regions together have at most {}",
                limits::SHARDS_MAX
            ));
        }
        let settings = Settings {
            shards,
            expect_nodes: 1,
            ..self.settings
        };
        settings.check()?;
        let mut part = self.part(region);
        (part.settings, part.slots) = (settings, Vec::new());
        part.shards.clear();
        if part.placeable().next().is_none() {
            return refused(format!(
                "no node of region {region} is up that can have shards. Start nodes with the setting `region = {region}` first, and a \
                 `capacity` above 0"
            ));
        }
        part.place_initial()?;
        // A region that is given up keeps its record, so this block is free.
        let block = u16::try_from(count).unwrap_or(u16::MAX);
        let shards = part.shards.into_iter();
        self.shards
            .extend(shards.map(|(shard, at)| (in_block(block, shard), at)));
        let slots = part.slots.into_iter().map(|shard| in_block(block, shard));
        let record = RegionRecord {
            name,
            block,
            settings,
            slots: slots.collect(),
        };
        self.regions.others.insert(region, record);
        self.regions.first = first;
        Ok(())
    }

    /// Creates a namespace that is pinned to a region.
    pub(crate) fn create_namespace_in(
        &mut self,
        name: String,
        region: RegionId,
        created: WallMs,
    ) -> Result<(), Rejected> {
        if !self.has_shards_in(region) {
            return Err(Rejected::UnknownRegion { region });
        }
        self.check_not_removing(&name)?;
        if !self.has_regions() {
            return self.create_namespace(name, created);
        }
        if self.namespaces.contains_key(&name) {
            return match self.pinned_to(&name) {
                Some(home) if home == region => Ok(()),
                Some(home) => Err(Rejected::NamespaceElsewhere {
                    name,
                    home: self.name_of(home),
                }),
                None => Err(Rejected::NamespaceSpread { name }),
            };
        }
        self.create_namespace(name.clone(), created)?;
        self.regions.homes.insert(name, region);
        Ok(())
    }

    /// The region to which a namespace is pinned. `None` if its actors may live in each region.
    pub fn pinned_to(&self, namespace: &str) -> Option<RegionId> {
        self.regions.homes.get(namespace).copied()
    }

    /// Whether no node of the node's region answers, in a cluster with several. Then the region is cut off, and the node
    /// may still run.
    pub fn is_cut_off(&self, node: NodeId) -> bool {
        let region = self.nodes.get(&node).map(|node| node.region);
        let is_heard = |other: &NodeRecord| Some(other.region) == region && other.state.is_reachable();
        self.has_regions() && !self.nodes.values().any(is_heard)
    }

    /// The numbers of regions that have nodes and no shards: their nodes are gateways.
    pub fn regions_without_shards(&self) -> BTreeMap<RegionId, Vec<NodeId>> {
        let mut found: BTreeMap<RegionId, Vec<NodeId>> = BTreeMap::new();
        let is_gateway = |node: &&NodeRecord| !node.state.is_gone() && !self.has_shards_in(node.region);
        for node in self.nodes.values().filter(is_gateway) {
            found.entry(node.region).or_default().push(node.id);
        }
        found
    }

    /// Where actors live, for routers and clients.
    pub fn homes(&self) -> Homes {
        if !self.has_regions() {
            return Homes::default();
        }
        let others = self.regions.others.iter();
        let named = self.each_region();
        let nodes = self.nodes.values().filter(|node| !node.state.is_gone());
        Homes {
            first: self.region,
            slots: others.map(|(id, record)| (*id, record.slots.clone())).collect(),
            pinned: self.regions.homes.clone(),
            names: named
                .filter_map(|region| Some((region.name?.to_owned(), region.id)))
                .collect(),
            nodes: nodes.map(|node| (node.id, node.region)).collect(),
            copies: self.copies.known(crate::Switches(self)),
        }
    }

    /// Checks the regions, each as a cluster of its own.
    pub(crate) fn check_regions(&self) -> Result<(), String> {
        let blocks: Vec<u16> = self.each_region().map(|region| region.block).collect();
        if blocks
            .iter()
            .enumerate()
            .any(|(at, block)| blocks[..at].contains(block))
        {
            return Err(format!("two regions have the same block of shards: {blocks:?}"));
        }
        if let Some(shard) = self
            .shards
            .keys()
            .find(|shard| !blocks.contains(&block_of(**shard)))
        {
            return Err(format!("shard {shard} is in no region"));
        }
        for (name, region) in &self.regions.homes {
            if !self.namespaces.contains_key(name) || !self.has_shards_in(*region) {
                return Err(format!(
                    "namespace {name:?} or its region {region} does not exist"
                ));
            }
        }
        self.check_copies()?;
        self.each_region().try_for_each(|region| {
            let part = self.part(region.id);
            let checked = part.check_shards();
            checked.map_err(|problem| format!("region {}: {problem}", region.id))
        })
    }

    /// Refuses a replica in another region than its shard.
    pub(crate) fn check_region(&self, shard: ShardId, node: NodeId) -> Result<(), Rejected> {
        let region = self.region_of(shard);
        match self.nodes.get(&node) {
            Some(record) if self.has_regions() && record.region != region => {
                Err(Rejected::OtherRegion { node, shard, region })
            }
            _ => Ok(()),
        }
    }
}

/// The upper half of a shard id. All shards of a region have the same one.
fn block_of(shard: ShardId) -> u16 {
    (shard.0 >> 16) as u16
}

/// The id of a shard, from its number in its region.
pub(crate) fn in_block(block: u16, shard: ShardId) -> ShardId {
    ShardId(u32::from(block) << 16 | shard.0)
}

/// The first shard of the same region.
pub(crate) fn first_of(shard: ShardId) -> ShardId {
    in_block(block_of(shard), ShardId(0))
}

/// The number of a shard in its region.
pub(crate) fn local(shard: ShardId) -> ShardId {
    ShardId(shard.0 & 0xffff)
}

fn is_region_name(name: &str) -> bool {
    let is_plain = |b: u8| b.is_ascii_lowercase() || b.is_ascii_digit() || b == b'-';
    (1..=limits::REGION_NAME_MAX).contains(&name.len()) && name.bytes().all(is_plain)
}
