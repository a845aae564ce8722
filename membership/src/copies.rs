//! Copies of namespaces in a second region, and the region that takes a namespace over when its own is lost.
//!
//! Invariant: a copy is in another region with shards. If the actors of a copied namespace may live in each region, the cluster has two
//! regions with shards, and each has a copy of what is in the other one.
//! Not here: the data of a copy (`clinch-shard`), and how they get there (`clinch`).

use std::collections::{BTreeMap, BTreeSet};

use bincode::{Decode, Encode};
use clinch_types::{CopiesSlot, RegionId};

use crate::command::Rejected;
use crate::state::ClusterState;
use crate::switches::{self, Switches};

/// The copies of a cluster. Empty until the first one is asked for.
#[derive(Debug, Clone, PartialEq, Eq, Default, Encode, Decode)]
pub struct Copies {
    /// The copied namespaces, each with the region of its copy.
    pub to: BTreeMap<String, RegionId>,
    /// The namespaces that a copy has taken over, each with the region that was lost. Its nodes still have the old data. Regions that were
    /// lost earlier, or have deleted their old data, have the keys of `Copies::earlier`.
    pub lost: BTreeMap<String, RegionId>,
}

/// The end of the key of a region that has no old data any more.
const EMPTY: &str = " empty";

impl Copies {
    pub(crate) fn is_empty(&self) -> bool {
        self.to.is_empty() && self.lost.is_empty()
    }

    /// The key of a region that was not the last one to be lost with a namespace. No name of a namespace has a blank.
    fn earlier(namespace: &str, region: RegionId) -> String {
        format!("{namespace} {region}")
    }

    /// The regions that were lost while they had this namespace, and still have old data of it.
    pub fn lost_with<'a>(&'a self, namespace: &'a str) -> impl Iterator<Item = RegionId> + 'a {
        let with_data = self.lost.iter().filter(|(key, _)| !key.ends_with(EMPTY));
        let of_it = with_data.filter(move |(key, _)| namespace_in(key) == namespace);
        of_it.map(|(_, region)| *region)
    }

    fn add_lost(&mut self, namespace: String, from: RegionId) {
        let earlier = Self::earlier(&namespace, from);
        self.lost.remove(&(earlier.clone() + EMPTY));
        self.lost.remove(&earlier);
        if let Some(before) = self.lost.insert(namespace.clone(), from)
            && before != from
        {
            self.lost.insert(Self::earlier(&namespace, before), before);
        }
    }

    /// Notes that a region has deleted its old data of a namespace.
    pub(crate) fn forget_lost(&mut self, namespace: &str, from: RegionId) {
        let earlier = Self::earlier(namespace, from);
        let is_last = self.lost.get(namespace) == Some(&from);
        if is_last {
            self.lost.remove(namespace);
        }
        if self.lost.remove(&earlier).is_some() || is_last {
            self.lost.insert(earlier + EMPTY, from);
        }
    }

    /// Forgets the regions that a removed namespace has left.
    pub(crate) fn forget_namespace(&mut self, namespace: &str) {
        self.lost.retain(|key, _| namespace_in(key) != namespace);
    }

    /// What nodes need to know of the copies.
    pub(crate) fn known(&self, switches: Switches<'_>) -> CopiesSlot {
        let mut left: BTreeMap<String, BTreeSet<RegionId>> = BTreeMap::new();
        for (key, region) in &self.lost {
            left.entry(namespace_in(key).to_owned())
                .or_default()
                .insert(*region);
        }
        CopiesSlot {
            to: self.to.clone(),
            left,
            may_be_old: false,
            switches: switches
                .all()
                .map(|(name, switch)| (name.to_owned(), switch))
                .collect(),
        }
    }
}

/// The namespace in a key of [`Copies::lost`].
fn namespace_in(key: &str) -> &str {
    key.split_once(' ').map_or(key, |(namespace, _)| namespace)
}

impl ClusterState {
    /// Sets or removes the copy of a namespace.
    pub(crate) fn set_copy(&mut self, namespace: String, region: Option<RegionId>) -> Result<(), Rejected> {
        let Some(region) = region else {
            self.copies_after_import.remove(&namespace);
            if self.copies.to.remove(&namespace).is_none() {
                self.check_namespace(&namespace)?;
            }
            return Ok(());
        };
        if !self.has_shards_in(region) {
            return Err(Rejected::UnknownRegion { region });
        }
        self.check_not_removing(&namespace)?;
        let home = self.home_for_copies(&namespace)?;
        let refused = |reason: String| Rejected::CannotCopy {
            name: namespace.clone(),
            reason,
        };
        if self.imports.get(&namespace).copied().is_some() {
            return Err(refused("it is being imported: try again afterwards".to_owned()));
        }
        if let Some(reason) = home.and_then(|home| self.given_up_text(home)) {
            return Err(refused(reason));
        }
        if home == Some(region) {
            let name = self.name_of(region);
            return Err(refused(format!("it lives in region {name}, choose another one")));
        }
        if self.copies.lost_with(&namespace).any(|lost| lost == region) {
            let name = self.name_of(region);
            return Err(refused(format!(
                "region {name} still has data from before it was lost: `clinch regions discard --from {name} --namespace {namespace}` \
                 deletes them"
            )));
        }
        self.copies.to.insert(namespace, region);
        Ok(())
    }

    /// Makes the copy of a namespace its home. `from` is the region that is lost.
    pub(crate) fn take_over(&mut self, namespace: String, from: RegionId) -> Result<(), Rejected> {
        if self.copies.lost.get(&namespace) == Some(&from) {
            return Ok(());
        }
        let home = self.home_for_copies(&namespace)?;
        let refused = |reason: String| Rejected::CannotCopy {
            name: namespace.clone(),
            reason,
        };
        if let Some(home) = home.filter(|home| *home != from) {
            return Err(refused(format!("it lives in region {}", self.name_of(home))));
        }
        if !self.has_shards_in(from) {
            return Err(Rejected::UnknownRegion { region: from });
        }
        if !self.copies.to.contains_key(&namespace) {
            return Err(refused("it has no copy".to_owned()));
        }
        if let Some(reason) = self.given_up_text(from).filter(|_| home.is_none()) {
            return Err(refused(reason));
        }
        switches::cancel_if(self, |name, _| name == namespace);
        let to = self.successor(&namespace, from);
        self.copies.to.remove(&namespace);
        self.regions.homes.insert(namespace.clone(), to);
        self.copies.add_lost(namespace, from);
        Ok(())
    }

    /// The region with the copy of what a region has of a copied namespace.
    pub fn successor(&self, namespace: &str, from: RegionId) -> RegionId {
        let copy = self
            .pinned_to(namespace)
            .and(self.copies.to.get(namespace).copied());
        let other = || {
            self.living_regions()
                .map(|region| region.id)
                .find(|region| *region != from)
        };
        copy.or_else(other).unwrap_or(from)
    }

    fn check_namespace(&self, name: &str) -> Result<(), Rejected> {
        if self.namespaces.contains_key(name) {
            return Ok(());
        }
        Err(Rejected::UnknownNamespace {
            name: name.chars().take(64).collect(),
        })
    }

    /// The region of a namespace that can have a copy. `None` if its actors may live in both regions.
    fn home_for_copies(&self, namespace: &str) -> Result<Option<RegionId>, Rejected> {
        self.check_namespace(namespace)?;
        let (home, regions) = (self.pinned_to(namespace), self.living_regions().count());
        if home.is_some() || regions == 2 {
            return Ok(home);
        }
        let reason = if regions < 2 {
            "only one region has shards: `clinch regions add` gives another one shards of its own".to_owned()
        } else {
            format!(
                "its actors may live in each region, and {regions} regions have shards. With two, each gets a copy of what is in the other \
                 one. Otherwise, only a namespace that was created with `--region` can have a copy"
            )
        };
        let name = namespace.to_owned();
        Err(Rejected::CannotCopy { name, reason })
    }

    /// A copied namespace whose actors may live in both regions, if there is one. Its copy may wait for the end of an import.
    pub fn copied_both_ways(&self) -> Option<&String> {
        let mut copied = self.copies.to.keys().chain(self.copies_after_import.keys());
        copied.find(|name| self.pinned_to(name).is_none())
    }

    pub(crate) fn check_copies(&self) -> Result<(), String> {
        for (name, region) in &self.copies.to {
            let home = self.pinned_to(name);
            let is_whole = home.is_some() || self.living_regions().count() == 2;
            if !is_whole || home == Some(*region) || !self.has_shards_in(*region) {
                return Err(format!(
                    "namespace {name:?} cannot have a copy in region {region}"
                ));
            }
        }
        Ok(())
    }
}
