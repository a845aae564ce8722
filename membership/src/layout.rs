//! The layout of a cluster: which formats its owners may write.
//!
//! Invariant: a cluster has a layout only while all of its members can read it. The layout never falls.
//! Not here: raising it (`clinch-server`), the mark in each data directory (`clinch-storage`).

use std::collections::BTreeMap;

use clinch_types::{LAYOUT_NEWEST, LAYOUT_OLDEST, WallMs};

use crate::{ClusterState, NodeRecord, Rejected};

/// Stands for all layouts before 6, which only data directories tell apart.
const UNNUMBERED: u8 = 5;

/// The layouts that a cluster was given, each with the time. A layout includes those before it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Layouts(pub BTreeMap<u8, WallMs>);

impl Layouts {
    /// The layout that the cluster has.
    pub fn current(&self) -> u8 {
        self.0.last_key_value().map_or(UNNUMBERED, |(layout, _)| *layout)
    }

    /// Whether the cluster may serve.
    pub fn is_served(&self) -> bool {
        self.current() >= LAYOUT_OLDEST
    }

    /// Whether nodes may write what the last release would misread.
    pub fn is_newest(&self) -> bool {
        self.current() >= LAYOUT_NEWEST
    }

    /// The time before which every key of a TypeScript actor was read as escaped.
    pub fn literal_keys_since(&self) -> Option<WallMs> {
        self.0.range(8..).next().map(|(_, since)| *since)
    }
}

/// What the release of a node can read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Reads {
    /// Its newest layout.
    pub layout: u8,
    /// Since when each start of the node could read that layout. 0 if its release does not say it.
    pub since: WallMs,
}

impl Default for Reads {
    fn default() -> Self {
        Self {
            layout: UNNUMBERED,
            since: WallMs(0),
        }
    }
}

impl Reads {
    /// For a node that restarts. Only a change of the release begins the time again.
    pub(crate) fn after(self, before: Self) -> Self {
        match self.layout == before.layout {
            true => Self {
                since: self.since.min(before.since),
                ..self
            },
            false => self,
        }
    }
}

impl ClusterState {
    /// The nodes that take part, or may do so again.
    pub fn members(&self) -> impl Iterator<Item = &NodeRecord> + Clone {
        self.nodes.values().filter(|node| !self.is_barred(node.id))
    }

    /// Refuses a state with a member that cannot read its layout.
    pub(crate) fn check_layout(&self) -> Result<(), Rejected> {
        let layout = self.layouts.current();
        match self.members().find(|node| node.reads.layout < layout) {
            Some(node) => Err(Rejected::EarlierRelease {
                node: node.id,
                layout,
            }),
            None => Ok(()),
        }
    }
}
