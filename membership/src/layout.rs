//! The layout of a cluster: which formats its owners may write.
//!
//! Invariant: a cluster has layout 6 only while all of its nodes can read it. The layout never falls.
//! Not here: the mark in each data directory (`clinch-storage`).

use clinch_types::WallMs;

use crate::{ClusterState, Command, NodeRecord, Rejected, TokenKind, TokenRecord};

/// The newest layout. It has patches of large states, and the pages of SQL databases.
pub const LAYOUT_NEWEST: u8 = 6;

/// A node that can read layout 6 has this name among its actor types. No actor type has a `/` in its name.
pub const KNOWS_LAYOUT_6: &str = "layout/6";

/// The key in the token table that marks a cluster with layout 6.
pub(crate) const LAYOUT_NOTE: &str = "layout-6";

impl Command {
    /// Gives the cluster layout 6. Refused while one of its nodes cannot read that.
    pub fn set_layout_6(created: WallMs) -> Self {
        // No text has this hash, so the entry opens nothing.
        let token = TokenRecord {
            kind: TokenKind::Publishable,
            namespace: None,
            hash: [0; 32],
            created,
        };
        let id = LAYOUT_NOTE.to_owned();
        Self::PutToken { id, token }
    }
}

impl ClusterState {
    /// Whether owners may write the records of layout 6.
    pub fn has_layout_6(&self) -> bool {
        self.tokens.contains_key(LAYOUT_NOTE)
    }

    /// Refuses a state with layout 6 and a node that cannot read it, and one that needs layout 6 and lacks it.
    pub(crate) fn check_layout(&self) -> Result<(), Rejected> {
        if self.needs_format_5() && !self.has_layout_6() {
            return Err(Rejected::NeedsLayout6);
        }
        let knows = |node: &NodeRecord| node.actor_types.iter().any(|name| name == KNOWS_LAYOUT_6);
        let mut present = self.nodes.values().filter(|node| !node.state.is_gone());
        match self.has_layout_6().then(|| present.find(|node| !knows(node))) {
            Some(Some(node)) => Err(Rejected::EarlierRelease { node: node.id }),
            Some(None) | None => Ok(()),
        }
    }
}
