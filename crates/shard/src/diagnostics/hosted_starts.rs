//! The TypeScript actors of a shard that cannot start.
//!
//! Invariant: an actor is named only while its stored state agrees. The node's list may be from an earlier ownership, or from before a restore.

use std::any::TypeId;
use std::sync::Arc;

use clinch_actor::Registry;
use clinch_actor::trouble::FailedStarts;
use clinch_types::{ActorId, Crash};

use crate::Provisional;
use crate::images::hosted::State;

/// See the module.
pub(crate) struct HostedStarts<'a> {
    of_node: Option<Arc<FailedStarts>>,
    store: &'a Provisional,
}

impl<'a> HostedStarts<'a> {
    pub(crate) fn of(registry: &Registry, store: &'a Provisional) -> Self {
        let of_node = registry.data_of(TypeId::of::<FailedStarts>());
        Self {
            of_node: of_node.and_then(|data| data.downcast().ok()),
            store,
        }
    }

    pub(crate) fn crash(&self, id: ActorId) -> Option<Crash> {
        let crash = self.of_node.as_ref()?.of(id)?;
        State::stored(self.store, id).ok()??.has_failed().then_some(crash)
    }

    /// Those of all shards of the node, without the actors that have never run.
    pub(crate) fn all(&self) -> Vec<(ActorId, Crash)> {
        self.of_node
            .as_ref()
            .map(|all| all.of_existing())
            .unwrap_or_default()
    }
}
