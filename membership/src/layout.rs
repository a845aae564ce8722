//! The layout of a cluster: which formats its owners may write.
//!
//! Invariant: a cluster has a layout only while all of its nodes can read it. The layout never falls.
//! Not here: the mark in each data directory (`clinch-storage`).

use clinch_types::WallMs;

use crate::{ClusterState, Command, NodeRecord, Rejected, TokenKind, TokenRecord};

/// The newest layout. Layout 6 has patches of large states, and the pages of SQL databases. Layout 7 has the answers to calls with
/// idempotency keys. Each includes those before it.
pub const LAYOUT_NEWEST: u8 = 7;

/// A node that can read layout 6 has this name among its actor types. No actor type has a `/` in its name.
pub const KNOWS_LAYOUT_6: &str = "layout/6";

/// The same for layout 7.
pub const KNOWS_LAYOUT_7: &str = "layout/7";

/// The keys in the token table that mark a cluster with layout 6, and with layout 7.
pub(crate) const LAYOUT_6_NOTE: &str = "layout-6";
pub(crate) const LAYOUT_7_NOTE: &str = "layout-7";

impl Command {
    /// Gives the cluster layout 6. Refused while one of its nodes cannot read that.
    pub fn set_layout_6(created: WallMs) -> Self {
        Self::note_layout(LAYOUT_6_NOTE, created)
    }

    /// Gives the cluster layout 7. Refused while one of its nodes cannot read that.
    pub fn set_layout_7(created: WallMs) -> Self {
        Self::note_layout(LAYOUT_7_NOTE, created)
    }

    fn note_layout(note: &str, created: WallMs) -> Self {
        // No text has this hash, so the entry opens nothing.
        let token = TokenRecord {
            kind: TokenKind::Publishable,
            namespace: None,
            hash: [0; 32],
            created,
        };
        let id = note.to_owned();
        Self::PutToken { id, token }
    }
}

impl ClusterState {
    /// Whether owners may write the records of layout 6.
    pub fn has_layout_6(&self) -> bool {
        self.tokens.contains_key(LAYOUT_6_NOTE) || self.has_layout_7()
    }

    /// Whether owners may write the records of layout 7.
    pub fn has_layout_7(&self) -> bool {
        self.tokens.contains_key(LAYOUT_7_NOTE)
    }

    /// The number of the layout. 5 stands for all earlier ones, which only data directories tell apart.
    pub fn layout(&self) -> u8 {
        match (self.has_layout_6(), self.has_layout_7()) {
            (_, true) => 7,
            (true, false) => 6,
            (false, false) => 5,
        }
    }

    /// Refuses a state with a node that cannot read its layout, and one that needs layout 6 and lacks it.
    pub(crate) fn check_layout(&self) -> Result<(), Rejected> {
        if self.needs_format_5() && !self.has_layout_6() {
            return Err(Rejected::NeedsLayout6);
        }
        let layout = self.layout();
        let needed = match layout {
            7 => KNOWS_LAYOUT_7,
            6 => KNOWS_LAYOUT_6,
            _ => return Ok(()),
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
