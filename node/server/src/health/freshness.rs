//! Whether this node may have missed the promotion of a copy while it was down.
//!
//! A copy is promoted only while all nodes of its home are stopped. So a node has missed none if the cluster has recorded its start, or if
//! a running node of its region has missed none and has no newer cluster state. That lets a partitioned region restart its nodes in turn.
//! Invariant: after all nodes of a region were stopped at once, only the control group can confirm the first of them.

use clinch_membership::ClusterState;
use clinch_types::{Incarnation, NodeId, planted};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;

/// What a node knows of its cluster state, in a cluster with copies.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Standing {
    /// It has this version, and lacks no promotion.
    Confirmed(u64),
    /// The node serves no namespace that has a copy.
    Unconfirmed,
}

/// See the module.
#[derive(Default)]
pub(crate) struct Freshness {
    own: Mutex<Option<Standing>>,
    /// The lowest confirmed version that a node of this region has reported since this one started.
    of_peers: watch::Sender<Option<u64>>,
}

impl Freshness {
    /// Takes the latest state of this node. Returns whether it is confirmed.
    pub(crate) fn follow(&self, state: &ClusterState, me: NodeId, start: Incarnation) -> bool {
        let by_peer = self
            .of_peers
            .borrow()
            .is_some_and(|version| version <= state.version);
        let recorded = state.nodes.get(&me).map(|me| me.incarnation);
        let is_confirmed = recorded.is_some_and(|recorded| recorded == start || recorded < start && by_peer);
        let standing = match is_confirmed || planted!("region-all-confirm") {
            true => Standing::Confirmed(state.version),
            false => Standing::Unconfirmed,
        };
        *self.own.lock() = (!state.copies.to.is_empty()).then_some(standing);
        is_confirmed
    }

    /// Fires when [`Self::follow`] may have another result.
    pub(crate) fn changes(&self) -> watch::Receiver<Option<u64>> {
        self.of_peers.subscribe()
    }

    pub(super) fn own(&self) -> Option<Standing> {
        *self.own.lock()
    }

    /// Takes the answer of a node of this region.
    pub(super) fn learn(&self, standing: Option<Standing>) {
        if let Some(Standing::Confirmed(version)) = standing
            && self.of_peers.borrow().is_none_or(|lowest| version < lowest)
            && !planted!("region-none-confirms")
        {
            self.of_peers.send_replace(Some(version));
        }
    }
}
