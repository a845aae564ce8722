//! A region that is lost for good, and is given up: all its nodes are removed.
//!
//! Its record and its shards stay in the cluster state, because ids of actors name the region, and its block of shard ids is never used
//! again. Nothing waits for these shards.
//! Invariant: a region is given up only after each copy of its actors has taken over, or was dropped.
//! Not here: finding actors without the region (`clinch-client`), asking its nodes whether they run (`clinch`).

use clinch_types::{NodeId, RegionId, ShardId, planted};

use crate::command::{Command, Rejected};
use crate::node::{NodeRecord, NodeState};
use crate::regions::RegionView;
use crate::shrink::Refused;
use crate::state::ClusterState;

/// What becomes of the namespaces that have actors in a region when it is given up.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
#[non_exhaustive]
pub struct Losses {
    /// Namespaces that lose all their actors. Their new actors may live in each region.
    pub emptied: Vec<String>,
    /// Namespaces that go back to the old data of a region that was lost earlier, each with that region.
    pub set_back: Vec<(String, RegionId)>,
    /// Namespaces whose actors may live in each region. They lose those in this one.
    pub spread: Vec<String>,
    /// Namespaces of other regions that lose their copy.
    pub uncopied: Vec<String>,
}

impl ClusterState {
    /// The nodes of a region that were not removed.
    pub fn nodes_in(&self, region: RegionId) -> impl Iterator<Item = &NodeRecord> {
        let nodes = self.nodes.values();
        nodes.filter(move |node| node.region == region && !node.state.is_gone())
    }

    /// Whether a node can never take part again: it was removed, or a quorum recovery has gone on without its region.
    pub fn is_barred(&self, node: NodeId) -> bool {
        self.nodes.get(&node).is_some_and(|record| record.state.is_gone()) || self.barred.contains(&node)
    }

    /// Whether a region had shards, and all its nodes were removed.
    pub fn is_given_up(&self, region: RegionId) -> bool {
        self.has_regions() && self.has_shards_in(region) && self.nodes_in(region).next().is_none()
    }

    /// Whether a shard was given up with its region.
    pub fn is_shard_given_up(&self, shard: ShardId) -> bool {
        self.is_given_up(self.region_of(shard))
    }

    /// The regions with shards that are not given up.
    pub fn living_regions(&self) -> impl Iterator<Item = RegionView<'_>> {
        self.each_region().filter(|region| !self.is_given_up(region.id))
    }

    /// The region that decides about new keys: the first one, or the oldest one that is left.
    pub fn directory(&self) -> RegionId {
        let oldest = self.living_regions().min_by_key(|region| region.block);
        oldest.map_or(self.region, |region| region.id)
    }

    /// The namespaces of which another region has a copy of what is in this one.
    pub fn copied_from(&self, region: RegionId) -> impl Iterator<Item = &String> {
        let copied = self.copies.to.keys();
        copied.filter(move |name| self.pinned_to(name).is_none_or(|home| home == region))
    }

    /// What is lost if a region is given up.
    ///
    /// # Errors
    /// When no other region has shards, or a copy could still take over.
    pub fn losses_without(&self, region: RegionId) -> Result<Losses, Refused> {
        let name = self.name_of(region);
        if self.living_regions().all(|other| other.id == region) {
            return Err(Refused::new(format!(
                "region {name} cannot be given up: no other region has shards. If most of its disks are lost, run `clinch shards recover`"
            )));
        }
        if let Some(namespace) = self.copied_from(region).next() {
            let to = self.name_of(self.successor(namespace, region));
            return Err(Refused::new(format!(
                "region {name} cannot be given up: region {to} has a copy of its namespace {namespace:?}. Run `clinch regions promote \
                 --from {name} --to {to} --namespace {namespace}` first, or drop the copy with `clinch namespaces set {namespace} --no-copy \
                 --data-is-not-needed`"
            )));
        }
        let mut losses = Losses::default();
        for namespace in self.namespaces.keys().cloned() {
            match self.pinned_to(&namespace) {
                None => losses.spread.push(namespace),
                Some(home) if home == region => match self.with_old_data(&namespace) {
                    Some(earlier) => losses.set_back.push((namespace, earlier)),
                    None => losses.emptied.push(namespace),
                },
                Some(_) if self.copies.to.get(&namespace) == Some(&region) => losses.uncopied.push(namespace),
                Some(_) => {}
            }
        }
        Ok(losses)
    }

    /// The region that was lost last with a namespace, and still has its old data.
    fn with_old_data(&self, namespace: &str) -> Option<RegionId> {
        self.copies
            .lost_with(namespace)
            .find(|region| !self.is_given_up(*region))
    }

    /// Whether `clinch nodes remove --dead` may take a node although its shards have no majority without it. It may if its whole region is
    /// down, and an operator has said that the region is lost by letting a copy take over. `None` if this is no such node.
    pub(crate) fn check_lost_with_region(&self, node: NodeId) -> Option<Result<(), Refused>> {
        let region = self.nodes.get(&node)?.region;
        let is_down = self.nodes_in(region).all(|node| node.state == NodeState::Down);
        if !is_down || !self.has_shards_in(region) || self.living_regions().count() < 2 {
            return None;
        }
        let was_replaced = |namespace: &String| self.copies.lost_with(namespace).any(|lost| lost == region);
        Some(self.losses_without(region).and_then(|losses| {
            if self.namespaces.keys().any(was_replaced) && losses.emptied.is_empty() && losses.set_back.is_empty() {
                return Ok(());
            }
            let name = self.name_of(region);
            Err(Refused::new(format!(
                "node {node} cannot be removed alone: no node of region {name} answers, and the region may have the only data of some \
                 actors. Start its nodes. If it is lost for good, `clinch regions remove {name}` says what is lost, and gives it up"
            )))
        }))
    }

    /// Checks a command that relies on a region being lost. The node that has passed it on may know an older state.
    ///
    /// # Errors
    /// When the region answers, or when its last node would be removed before a copy has taken over.
    pub fn check_loss(&self, command: &Command) -> Result<(), Refused> {
        match command {
            Command::TakeOver { .. } if planted!("promote-answering") || planted!("promote-swapped") => {
                Ok(())
            }
            Command::TakeOver { namespace, from } if self.copies.lost.get(namespace) != Some(from) => {
                // A node that dies during its drain is not recorded as down.
                let is_heard = |node: &&NodeRecord| matches!(node.state, NodeState::Up | NodeState::Joining);
                match self.nodes_in(*from).find(is_heard) {
                    Some(node) => Err(Refused::new(format!(
                        "region {} is not lost: the cluster has heard its node {} in the last seconds. Try again when `clinch status` \
                         shows all nodes of the region as down",
                        self.name_of(*from),
                        node.id
                    ))),
                    None => Ok(()),
                }
            }
            Command::SetNodeState { node, state, .. } if state.is_gone() && self.has_regions() => {
                let region = self.nodes.get(node).map(|node| node.region);
                let is_last = |region: &RegionId| self.nodes_in(*region).map(|node| node.id).eq([*node]);
                match region
                    .filter(|region| self.has_shards_in(*region))
                    .filter(is_last)
                {
                    Some(region) => self.losses_without(region).map(drop),
                    None => Ok(()),
                }
            }
            _ => Ok(()),
        }
    }

    /// The reason why nothing new can be in a region.
    pub(crate) fn given_up_text(&self, region: RegionId) -> Option<String> {
        self.is_given_up(region).then(|| {
            format!(
                "region {} was given up, and its number {region} is never used again: `clinch regions ls` shows the other regions",
                self.name_of(region)
            )
        })
    }

    /// Refuses a command that puts something into a region that was given up.
    pub(crate) fn check_not_given_up(&self, command: &Command) -> Result<(), Rejected> {
        let region = match command {
            Command::Join { record } if self.barred.contains(&record.id) => {
                let (node, state) = (record.id, NodeState::Replaced);
                return Err(Rejected::Gone { node, state });
            }
            Command::Join { record } if !self.nodes.contains_key(&record.id) => record.region,
            Command::BeginSplit { shard } if self.shards.contains_key(shard) => self.region_of(*shard),
            Command::AddRegion { region, .. }
            | Command::CreateNamespaceIn { region, .. }
            | Command::SetCopy {
                region: Some(region), ..
            } => *region,
            _ => return Ok(()),
        };
        let Some(reason) = self.given_up_text(region) else {
            return Ok(());
        };
        Err(match command {
            Command::BeginSplit { shard } => Rejected::CannotSplit {
                shard: *shard,
                reason,
            },
            Command::SetCopy { namespace, .. } => Rejected::CannotCopy {
                name: namespace.clone(),
                reason,
            },
            Command::CreateNamespaceIn { .. } => Rejected::UnknownRegion { region },
            _ => Rejected::CannotAddRegion {
                name: self.name_of(region),
                reason: format!("{reason}. Give new nodes another number in the setting `region`"),
            },
        })
    }

    /// Ends everything that waits for a region that is given up: its split, the copies in it, and its place as the home of namespaces.
    pub(crate) fn release_given_up(&mut self) {
        let regions = self.each_region().map(|region| region.id);
        let given_up: Vec<RegionId> = regions.filter(|region| self.is_given_up(*region)).collect();
        if given_up.is_empty() {
            return;
        }
        if let Some(split) = self.split.filter(|split| self.is_shard_given_up(split.from)) {
            self.split = None;
            self.shards.remove(&split.to);
            self.table_mut(split.from).0.shards -= 1;
        }
        crate::switches::cancel_if(self, |_, switch| {
            given_up
                .iter()
                .any(|region| switch.from == *region || switch.to == Some(*region))
        });
        let (has_two, homes) = (self.living_regions().count() == 2, &self.regions.homes);
        self.copies
            .to
            .retain(|name, to| !given_up.contains(to) && (has_two || homes.contains_key(name)));
        // A namespace with a copy waits until an operator has decided about the copy.
        let is_homeless =
            |(name, home): &(String, RegionId)| given_up.contains(home) && !self.copies.to.contains_key(name);
        let homeless: Vec<_> = self
            .regions
            .homes
            .clone()
            .into_iter()
            .filter(is_homeless)
            .collect();
        for (name, _) in homeless {
            // A region with old data would serve them as soon as the namespace may live there. So they are its only data.
            match self.with_old_data(&name) {
                Some(earlier) => {
                    self.copies.forget_lost(&name, earlier);
                    self.regions.homes.insert(name, earlier);
                }
                None => drop(self.regions.homes.remove(&name)),
            }
        }
    }

    /// Frees the name of a region that was given up. It is known by its number from then on.
    pub(crate) fn free_name(&mut self, name: &str) {
        let named = self.each_region().find(|region| region.name == Some(name));
        let Some(region) = named
            .map(|region| region.id)
            .filter(|region| self.is_given_up(*region))
        else {
            return;
        };
        match self.regions.others.get_mut(&region) {
            Some(record) => record.name = region.to_string(),
            None => self.regions.first = region.to_string(),
        }
    }
}
