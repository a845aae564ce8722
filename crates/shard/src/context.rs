//! What a shard needs from its node.
//!
//! Invariant: one `Context` serves all ownerships of a shard on this node.
//! Not here: what lives for one ownership only (`shard`).

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use clinch_actor::trouble::Troubles;
use clinch_actor::{Caller, Registry};
use clinch_seams::{NodeRng, Tasks};
use clinch_storage::{GroupReader, LogReader};
use clinch_types::{Clock, ClusterId, Homes, NodeId, RegionId, ShardId, WallMs};
use tokio::sync::mpsc;

use crate::{Asked, CrashNotes, EventHub, Finished, ProposerConfig, RemovedNamespaces, ShardThread};

/// Returns what this node knows of the regions.
pub type KnownRegions = Box<dyn Fn() -> Arc<Homes> + Send + Sync>;

/// What a shard needs from its node. All ownerships of the shard on this node share it.
pub struct Context {
    /// The id of the shard.
    pub id: ShardId,
    /// The cluster whose grants count: this one, or the one whose backup it has restored.
    pub cluster: ClusterId,
    /// This cluster, also after a restore.
    pub own_cluster: ClusterId,
    /// This node.
    pub node: NodeId,
    /// The region of new actors.
    pub region: RegionId,
    /// Limits of the batches.
    pub proposer: Arc<ProposerConfig>,
    /// Whether callers see the causes of internal errors.
    pub expose_errors: bool,
    /// Reads the committed and applied state.
    pub reader: GroupReader,
    /// Reads the entries that have led to it.
    pub log: LogReader,
    /// The registered actor types.
    pub registry: Registry,
    /// Carries calls to other actors.
    pub caller: Arc<dyn Caller>,
    /// The clock.
    pub clock: Arc<dyn Clock>,
    /// The source of random numbers.
    pub rng: Arc<NodeRng>,
    /// Publishes events to listeners in this process.
    pub events: Arc<EventHub>,
    /// Spawns tasks.
    pub tasks: Tasks,
    /// Receives the ends of turns that ran in their own tasks. Pass them to [`Shard::turn_ended`](crate::Shard::turn_ended).
    pub ended: mpsc::Sender<Finished>,
    /// Receives requests of running turns. Pass them to [`Shard::asked`](crate::Shard::asked).
    pub asked: mpsc::Sender<Asked>,
    /// Tells the watchdog which turn runs on the shard's thread.
    pub thread: ShardThread,
    /// Gets the failures and the stuck turns.
    pub troubles: Troubles,
    /// Notes turns that end this process.
    pub crash_notes: CrashNotes,
    /// Returns what this node knows of the regions.
    pub regions: KnownRegions,
    /// Returns the removed namespaces, if this node has a newer cluster state than the given version.
    pub removed_namespaces: Box<dyn Fn(u64) -> Option<RemovedNamespaces> + Send + Sync>,
    /// Returns whether the cluster has the newest data layout. A new owner may learn it later than the one before.
    pub has_newest_layout: Box<dyn Fn() -> bool + Send + Sync>,
    /// Returns since when the cluster runs what is due: 0 unless it was restored. `None` while it is quiet after a restore.
    pub resumed: Box<dyn Fn() -> Option<WallMs> + Send + Sync>,
    /// Decides whether the shard may store more.
    pub room: Arc<dyn crate::space::Room>,
    /// Decides whether more actors may be awake.
    pub memory: Arc<dyn crate::memory::Memory>,
    /// Returns the replicas of the shard.
    pub replicas: Box<dyn Fn() -> Replicas + Send + Sync>,
    /// The number of the next turn. Begins at 1.
    pub turns: AtomicU64,
    /// How often this node has taken the shard over.
    pub take_overs: AtomicU64,
}

/// Tells the ownerships of a shard on this node apart. Epochs do not: a node can give its shard up, and take it over again in the same
/// term, while messages of the earlier ownership are under way.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Ownership(pub(crate) u64);

impl Context {
    /// Begins an ownership.
    pub(crate) fn next_ownership(&self) -> Ownership {
        Ownership(self.take_overs.fetch_add(1, Ordering::Relaxed) + 1)
    }

    /// The number of the next turn. No number is used twice, not even by a later ownership, because a turn of an earlier one
    /// may still end.
    pub(crate) fn next_turn(&self) -> u64 {
        self.turns.fetch_add(1, Ordering::Relaxed)
    }

    /// Whether all actors of a namespace live in this region.
    pub(crate) fn is_only_home(&self, namespace: &str) -> bool {
        (self.regions)().pinned.get(namespace) == Some(&self.region)
    }
}

impl fmt::Debug for Context {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Context")
            .field("id", &self.id)
            .field("node", &self.node)
            .finish_non_exhaustive()
    }
}

/// The replicas of a shard: which are connected, and how many there are.
#[derive(Debug, Clone)]
pub struct Replicas {
    /// Nodes with a connection to this one, and the age of the connection. This node is included.
    pub up: Vec<(NodeId, Duration)>,
    /// Number of replicas, connected or not.
    pub all: usize,
}
