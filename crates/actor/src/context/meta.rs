//! The identity of an actor, as its own code sees it.

use std::sync::Arc;

use clinch_types::{ActorId, Key, RegionId, ShardId, WallMs};

/// The fixed properties of an actor.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ActorMeta {
    /// The actor id.
    pub id: ActorId,
    /// The namespace (tenant).
    pub namespace: Arc<str>,
    /// The actor type's name.
    pub name: Arc<str>,
    /// The key, unique per namespace and name.
    pub key: Key,
    /// The home region.
    pub region: RegionId,
    /// The actor's shard.
    pub shard: ShardId,
    /// When it was created.
    pub created: WallMs,
    /// What the epochs of this actor are ahead of those of its shard, because it has come from another region.
    pub ahead: u64,
}
