//! Connects the runners of TypeScript actors to the cluster state.
//!
//! Not here: the runners themselves (`clinch-runner`).

use clinch_actor::BoxFuture;
use clinch_actor::Registry;
use clinch_membership::{ClusterState, Command, Fact, NodeState};
use clinch_runner::ClusterView;
use clinch_types::{ActorError, Clock, NodeId, code, group};
use std::sync::Arc;

use crate::control::{CHANGE_MAX, Control};

/// Marks a registry with the example actors, and has their names. Hosted actors of the same names win over them.
pub struct ExampleActors(pub Vec<String>);

impl ExampleActors {
    pub fn of(registry: &Registry) -> Option<Arc<Self>> {
        registry.data_of(std::any::TypeId::of::<Self>())?.downcast().ok()
    }

    /// Leaves the program's own types and data.
    pub(crate) fn remove_from(registry: Registry) -> Registry {
        match Self::of(&registry) {
            Some(examples) => registry.without::<Self>(&examples.0),
            None => registry,
        }
    }
}

/// See the module.
pub(crate) struct RunnersInCluster {
    pub(crate) control: Control,
    pub(crate) clock: Arc<dyn Clock>,
}

impl ClusterView for RunnersInCluster {
    fn has_runners(&self) -> bool {
        self.control
            .watch()
            .borrow()
            .as_deref()
            .is_some_and(|state| state.runners_since.is_some())
    }

    fn until_stopped<'a>(&'a self, namespace: Option<&'a str>) -> BoxFuture<'a, Vec<String>> {
        let stopped = move |state: &ClusterState| {
            let imports = state.imports.iter().filter(|(name, import)| {
                crate::images::replace::is_stage(import.image) && namespace.is_none_or(|only| only == *name)
            });
            Some(Vec::from_iter(imports.map(|(name, _)| name.to_owned()))).filter(|names| !names.is_empty())
        };
        let mut states = self.control.watch();
        Box::pin(async move {
            loop {
                if let Some(names) = states.borrow_and_update().as_deref().and_then(stopped) {
                    return names;
                }
                if states.changed().await.is_err() {
                    return std::future::pending().await;
                }
            }
        })
    }

    fn admit_runners(&self) -> BoxFuture<'_, Result<(), ActorError>> {
        let unavailable = |why: String| {
            let message = format!("the cluster cannot admit its first runner: {why}");
            ActorError::new(group::GUARD, code::SERVICE_UNAVAILABLE, message)
        };
        Box::pin(async move {
            let admitted = self
                .control
                .propose(Command::Record(Fact::Runners(self.clock.wall())), CHANGE_MAX);
            admitted.await.map_err(|error| unavailable(error.to_string()))
        })
    }

    fn is_drained(&self, node: NodeId) -> bool {
        let is_drained = |state: Arc<ClusterState>| {
            state
                .nodes
                .get(&node)
                .is_some_and(|node| node.state == NodeState::Draining)
        };
        self.control.state().is_some_and(is_drained)
    }

    fn literal_keys_since(&self) -> Option<clinch_types::WallMs> {
        self.control.state()?.layouts.literal_keys_since()
    }

    fn has_newest_layout(&self) -> bool {
        self.control.state().is_none_or(|state| state.layouts.is_newest())
    }

    fn has_rust_type(&self, name: &str) -> bool {
        self.control
            .state()
            .is_some_and(|state| state.actor_type_exists(name))
    }
}
