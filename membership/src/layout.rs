//! The layout of a cluster: which formats its owners may write.
//!
//! Invariant: a cluster has a layout only while all of its nodes can read it. The layout never falls.
//! Not here: the mark in each data directory (`clinch-storage`).

use clinch_types::{Capability, WallMs};

use crate::{ClusterState, Command, NodeRecord, Rejected, TokenKind, TokenRecord};

/// The newest layout. Each includes those before it, and [`Capability`] lists what it adds.
pub const LAYOUT_NEWEST: u8 = 9;

/// A node has these names among its actor types: one for each layout from 6 on that it can read. No actor type has a `/` in its name.
pub const KNOWS_LAYOUTS: [&str; 4] = ["layout/6", "layout/7", "layout/8", "layout/9"];

/// The keys in the token table that mark a cluster with one of these layouts.
pub(crate) const LAYOUT_NOTES: [&str; 4] = ["layout-6", "layout-7", "layout-8", "layout-9"];

impl Command {
    /// Gives the cluster a layout from 6 to [`LAYOUT_NEWEST`]. Refused while one of its nodes cannot read that.
    pub fn set_layout(layout: u8, created: WallMs) -> Self {
        // No text has this hash, so the entry opens nothing.
        let token = TokenRecord {
            kind: TokenKind::Publishable,
            namespace: None,
            hash: [0; 32],
            created,
        };
        let id = format!("layout-{layout}");
        Self::PutToken { id, token }
    }
}

impl ClusterState {
    /// Whether the layout of the cluster has this capability.
    pub fn supports(&self, capability: Capability) -> bool {
        capability.is_in(self.layout())
    }

    /// When the cluster got this capability, if it has it.
    pub fn supported_since(&self, capability: Capability) -> Option<WallMs> {
        let mut notes = (6..)
            .zip(LAYOUT_NOTES)
            .filter(|(layout, _)| capability.is_in(*layout));
        notes.find_map(|(_, note)| Some(self.tokens.get(note)?.created))
    }

    /// The number of the layout. 5 stands for all earlier ones, which only data directories tell apart.
    pub fn layout(&self) -> u8 {
        let newest = LAYOUT_NOTES
            .iter()
            .rposition(|note| self.tokens.contains_key(*note));
        newest.map_or(5, |index| 6 + index as u8)
    }

    /// Refuses a state with a node that cannot read its layout, and one that needs layout 6 and lacks it.
    pub(crate) fn check_layout(&self) -> Result<(), Rejected> {
        if self.needs_format_5() && !self.supports(Capability::ManagedAccess) {
            return Err(Rejected::NeedsLayout6);
        }
        let layout = self.layout();
        let Some(needed) = layout
            .checked_sub(6)
            .map(|index| KNOWS_LAYOUTS[usize::from(index)])
        else {
            return Ok(());
        };
        let knows = |node: &NodeRecord| node.actor_types.iter().any(|name| name == needed);
        let mut present = self.nodes.values().filter(|node| !node.state.is_gone());
        match present.find(|node| !knows(node)) {
            Some(node) => Err(Rejected::EarlierRelease {
                node: node.id,
                layout,
            }),
            None => Ok(()),
        }
    }
}
