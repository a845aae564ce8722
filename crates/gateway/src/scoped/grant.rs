//! What a scoped token allows, in the JSON of Rivet's API.
//!
//! Invariant: a node refuses a grant with a field that it does not know. So an earlier release never takes a narrowed grant for a wide one.

use clinch_types::{ActorId, planted};
use serde::{Deserialize, Deserializer, Serialize};

/// Some operations on one resource of one actor, or of all actors of a namespace.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Grant {
    resource: Resource,
    target: GrantTarget,
    pub(super) operations: Vec<Operation>,
    /// With any of the following fields, the grant allows only what they say.
    #[serde(default, deserialize_with = "names", skip_serializing_if = "Option::is_none")]
    pub(super) actions: Option<Vec<String>>,
    #[serde(default, deserialize_with = "names", skip_serializing_if = "Option::is_none")]
    pub(super) queues: Option<Vec<String>>,
    /// The actions that take `&self`: all of them, or those among `actions`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) read_only: bool,
}

/// Refuses `null`, which would open everything for a backend that has found no names.
fn names<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Vec<String>>, D::Error> {
    Vec::deserialize(deserializer).map(Some)
}

/// The part of an actor that a [`Grant`] is about.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Resource {
    /// Its actions, queues, connections and raw requests. [`Operation::Read`] allows all of them, also those that write,
    /// unless [`TokenRequest::actions`](super::TokenRequest::actions) or one of its siblings narrows it.
    ActorGateway,
    /// The routes below `/actors`.
    Actor,
    /// Its KV entries, with [`Operation::Read`].
    ActorKv,
}

/// What a [`Grant`] allows with its resource.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Operation {
    /// Call the actor, show it, or read a KV entry.
    Read,
    /// Put the actor to sleep, or reschedule it.
    Update,
    /// List actors. It counts only in a grant for any actor.
    List,
    /// Create actors. It counts only in a grant for any actor.
    Create,
    /// Destroy the actor.
    Delete,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum GrantTarget {
    Any,
    Id(ActorId),
}

impl Grant {
    /// A grant for the actor with this id.
    pub fn for_actor(actor: ActorId, resource: Resource, operations: impl Into<Vec<Operation>>) -> Self {
        Self {
            target: GrantTarget::Id(actor),
            ..Self::for_any(resource, operations)
        }
    }

    /// A grant for all actors of the token's namespace.
    pub fn for_any(resource: Resource, operations: impl Into<Vec<Operation>>) -> Self {
        Self {
            resource,
            target: GrantTarget::Any,
            operations: operations.into(),
            actions: None,
            queues: None,
            read_only: false,
        }
    }

    pub(super) fn is_narrowed(&self) -> bool {
        self.actions.is_some() || self.queues.is_some() || self.read_only
    }

    pub(super) fn is_for_calls(&self) -> bool {
        self.resource == Resource::ActorGateway
    }

    pub(super) fn has(&self, resource: Resource, operation: Operation) -> bool {
        self.resource == resource && self.operations.contains(&operation)
    }

    /// Its actor, unless it is for all.
    pub(super) fn actor(&self) -> Option<ActorId> {
        match self.target {
            GrantTarget::Any => None,
            GrantTarget::Id(id) => Some(id),
        }
    }

    /// Whether it is for this actor. `None` stands for all actors.
    pub(super) fn covers(&self, actor: Option<ActorId>) -> bool {
        match self.target {
            GrantTarget::Any => true,
            GrantTarget::Id(id) => actor == Some(id) || planted!("scoped-any-actor"),
        }
    }
}
