//! Information about actors: which exist, where, and in which state.

use bincode::{Decode, Encode};

use crate::{ActorId, Key, RegionId, WallMs};

/// The stored properties of one actor.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct ActorInfo {
    /// The actor id.
    pub id: ActorId,
    /// The namespace.
    pub namespace: String,
    /// The actor type's name.
    pub name: String,
    /// The key.
    pub key: Key,
    /// The home region.
    pub region: RegionId,
    /// When the actor was created.
    pub created: WallMs,
    /// Whether the actor is in memory at its owner.
    pub awake: bool,
}

/// The status of an actor, as its owner sees it now. A destroyed actor has none: it gives `actor.not_found`, like one
/// that never existed. There is no pending status either, since the first call creates an actor at once.
///
/// The owner keeps the status in memory. After a change of owner a crashed actor is reported as sleeping until the next
/// attempt to wake it.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
#[non_exhaustive]
pub enum ActorStatus {
    /// In memory. Its creation or wake hooks are running, and calls wait for them.
    Starting,
    /// In memory and serving calls.
    Running,
    /// In memory and stopping: `on_sleep` or `on_destroy` runs, or background work ends.
    Stopping,
    /// On disk only. The next call, message or schedule wakes it.
    Sleeping,
    /// On disk only, after a failed attempt to wake it. The next call tries again at once.
    Crashed(Crash),
    /// In memory and serving calls. Its `run` hook failed and waits for its restart.
    BackingOff(Crash),
}

impl ActorStatus {
    /// The status as one word.
    pub fn name(&self) -> &'static str {
        match self {
            Self::Starting => "starting",
            Self::Running => "running",
            Self::Stopping => "stopping",
            Self::Sleeping => "sleeping",
            Self::Crashed(_) => "crashed",
            Self::BackingOff(_) => "backing-off",
        }
    }

    /// The failure behind the status, if there is one.
    pub fn crash(&self) -> Option<&Crash> {
        match self {
            Self::Crashed(crash) | Self::BackingOff(crash) => Some(crash),
            Self::Starting | Self::Running | Self::Stopping | Self::Sleeping => None,
        }
    }
}

/// The repeated failure of an actor, and the next attempt.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Crash {
    /// Group of the last error.
    pub group: String,
    /// Code of the last error. Its message and cause are in the owner's log.
    pub code: String,
    /// Number of consecutive failures, at least 1.
    pub failures: u32,
    /// When the first of these failures occurred.
    pub since: WallMs,
    /// When the next automatic attempt takes place. `None` if only a call starts one.
    pub next_try: Option<WallMs>,
}

/// An actor and its status.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct ActorView {
    /// The actor.
    pub info: ActorInfo,
    /// Its status.
    pub status: ActorStatus,
}

/// A usage pattern of an actor or an actor type that will cause problems under higher load.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct ActorWarning {
    /// The warning's code: `hot-actor`, `slow-turns`, `large-state` or `short-lived`.
    pub code: String,
    /// The message: the measured values and the remedy.
    pub message: String,
}

/// The owner's information about one actor, collected without waking it. The output of
/// [`CallOp::Look`](crate::CallOp::Look).
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct ActorLook {
    /// The actor.
    pub view: ActorView,
    /// Warnings about how the actor is used.
    pub warnings: Vec<ActorWarning>,
}

/// Requests the actors of one shard from its owner, ordered by id.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct ListRequest {
    /// The shard.
    pub shard: crate::ShardId,
    /// Only actors in this namespace.
    pub namespace: String,
    /// Only actors of this type.
    pub name: Option<String>,
    /// Only these ids; empty means all.
    pub ids: Vec<ActorId>,
    /// Only ids greater than this one: the last id of the previous page.
    pub after: Option<ActorId>,
    /// Maximum number of actors, 1 to [`crate::limits::LIST_MAX`].
    pub limit: u32,
}

/// One page of actors of one shard.
#[derive(Debug, Clone, PartialEq, Eq, Default, Encode, Decode)]
pub struct ViewReply {
    /// The actors, ordered by id.
    pub actors: Vec<ActorView>,
    /// The `after` of the next page; `None` at the end. An empty page may have a next one, since a page also ends after
    /// a maximum number of examined actors.
    pub next: Option<ActorId>,
    /// Warnings about how the actor type is used, if the request named one.
    pub warnings: Vec<ActorWarning>,
}
