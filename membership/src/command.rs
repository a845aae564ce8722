//! Commands that change the cluster state, and the reasons for refusing them.

use std::collections::BTreeMap;

use bincode::{Decode, Encode};
use clinch_types::{Incarnation, NodeId, RegionId, ShardId, WallMs};

use crate::access::AccessCommand;
use crate::node::{NodeRecord, NodeState};
use crate::restore::RestoreCommand;
use crate::shrink::Refused;

/// A change of the cluster state; see [`ClusterState::apply`](crate::ClusterState::apply).
///
/// Every command may be repeated. If its effect is already there, it changes nothing.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum Command {
    /// A node starts, for the first time or again.
    Join {
        /// The node's description of itself. Its state must be `Joining` or `Up`. A draining node stays draining, and a
        /// repeated join of the same incarnation does not change the state.
        record: NodeRecord,
    },
    /// Changes the state of a node.
    SetNodeState {
        /// The node.
        node: NodeId,
        /// The expected incarnation. It prevents a decision about an earlier start from affecting the next one.
        incarnation: Option<Incarnation>,
        /// The new state.
        state: NodeState,
    },
    /// Places all shards for the first time, once `expect_nodes` nodes are up.
    PlaceInitial,
    /// Sets the desired placement of shards; see [`ClusterState::rebalanced`](crate::ClusterState::rebalanced).
    SetDesired {
        /// The version of the state that the plan is based on. The command is refused if the state has changed since.
        base: u64,
        /// The shards to change.
        shards: BTreeMap<ShardId, Desired>,
    },
    /// Records the actual placement of a shard: the voters of its group.
    SetActual {
        /// The shard.
        shard: ShardId,
        /// The voters in the group's last committed membership.
        voters: Vec<NodeId>,
    },
    /// Sets the preferred leader of a shard.
    SetLeader {
        /// The shard.
        shard: ShardId,
        /// One of its desired replicas.
        leader: NodeId,
    },
    /// Creates a namespace.
    CreateNamespace {
        /// Its name.
        name: String,
        /// When the creation was requested.
        created: WallMs,
    },
    /// Records a fact.
    Record(Fact),
    /// Deletes a secret, and so revokes the tokens that were derived from it.
    Revoke(Secret),
    /// Changes a setting.
    SetSetting {
        /// The setting and its new value.
        setting: Setting,
    },
    /// Sets the secret from which inspector tokens are derived, unless there is one.
    MakeInspectorSecret {
        /// Random bytes.
        secret: [u8; 32],
        /// When it was requested.
        created: WallMs,
    },
    /// Begins to split a shard; see [`Split`](crate::Split).
    BeginSplit {
        /// The shard.
        shard: ShardId,
    },
    /// Ends a split: the new shard has the data, and gets its slots.
    FinishSplit {
        /// The new shard.
        shard: ShardId,
    },
    /// Gives up the data directory of a node that is down. The node may then come back with an empty one.
    ReplaceDisk {
        /// The node.
        node: NodeId,
    },
    /// Gives the nodes of a region shards of their own.
    AddRegion {
        /// The number in the settings of its nodes.
        region: RegionId,
        /// Its name.
        name: String,
        /// The name of the first region. It counts when the second region is added.
        first: String,
        /// Its number of shards.
        shards: u32,
    },
    /// Creates a namespace that is pinned to a region: all its actors live there.
    CreateNamespaceIn {
        /// Its name.
        name: String,
        /// The region.
        region: RegionId,
        /// When the creation was requested.
        created: WallMs,
    },
    /// Copies a namespace to another region, or ends that.
    SetCopy {
        /// The namespace.
        namespace: String,
        /// The region of the copy. `None` for no copy.
        region: Option<RegionId>,
    },
    /// Makes the copy of a namespace its home.
    TakeOver {
        /// The namespace.
        namespace: String,
        /// The region that is lost.
        from: RegionId,
    },
    /// The region that was lost has deleted what it had of the namespace.
    ForgetLost(String, RegionId),
    /// Changes tokens, revoked clients or removed namespaces.
    Access(AccessCommand),
    /// A step of a restore.
    Restore(RestoreCommand),
    /// A step of a planned switch, or of unpinning.
    Switch(crate::SwitchCommand),
}

/// What [`Command::Record`] records.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fact {
    /// The cluster has this layout from this time on. Refused while a member cannot read it.
    Layout(u8, WallMs),
    /// The cluster has admitted a runner at this time.
    Runners(WallMs),
    /// A backup has stored the cut of this time.
    Backup(WallMs),
    /// This node of a lost region stays out for good. Unlike a removal, that leaves the copies of the region to be promoted.
    Barred(NodeId),
}

/// What [`Command::Revoke`] deletes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Secret {
    /// That of the inspector tokens. The next request for such a token makes a new one.
    Inspector,
}

/// The desired placement of one shard.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Desired {
    /// Its replicas, distinct, in any order.
    pub replicas: Vec<NodeId>,
    /// The preferred leader, one of them.
    pub leader: NodeId,
}

/// A setting and its new value.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub enum Setting {
    /// Number of shards. After they are placed, it grows only by splits.
    Shards(u32),
    /// Replicas per shard. Takes effect with the next rebalance.
    Replicas(u8),
    /// Nodes to wait for before the first placement. It has no effect afterwards.
    ExpectNodes(u32),
}

/// Why a command was refused. The state is unchanged.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Rejected {
    /// The node's data directory is not the one it joined with.
    #[error(
        "the cluster knows node {node} with another data directory than this one. If its disk was replaced, the cluster does not need \
         this one any more"
    )]
    WrongStorage {
        /// The node.
        node: NodeId,
    },
    /// The disk of the node cannot be given up now.
    #[error("{0}")]
    CannotReplaceDisk(Refused),
    /// The data directory is a copy: it belongs to another node.
    #[error(
        "the data directory of node {node} is the one of node {owner}: it may not be copied to a second node"
    )]
    StorageTaken {
        /// The joining node.
        node: NodeId,
        /// The node that the directory belongs to.
        owner: NodeId,
    },
    /// The request comes from an earlier start of the node.
    #[error("node {node} is at incarnation {current}, got {given}")]
    OldIncarnation {
        /// The node.
        node: NodeId,
        /// The current incarnation.
        current: Incarnation,
        /// The incarnation in the request.
        given: Incarnation,
    },
    /// The node cannot read the layout that the cluster has, or is to get.
    #[error(
        "node {node} runs an earlier release, which cannot read layout {layout}: start it with the release of the other nodes"
    )]
    EarlierRelease {
        /// The node.
        node: NodeId,
        /// The layout.
        layout: u8,
    },
    /// The command does not fit the stage of a restore, or the cluster does not fit the backup.
    #[error("{0}")]
    Restore(String),
    /// A restore needs a node in each region of its backup.
    #[error(
        "the backup has shards of region {name}, and no node with `region = {region}` is up that can have shards: start at least one"
    )]
    NoNodeIn {
        /// The number of the region.
        region: RegionId,
        /// Its name.
        name: String,
    },
    /// The node has left or was replaced.
    #[error("node {node} is {state}: its id is never used again, join under a new one")]
    Gone {
        /// The node.
        node: NodeId,
        /// `Left` or `Replaced`.
        state: NodeState,
    },
    /// A node cannot change its region.
    #[error("node {node} joined in region {current}, not {given}")]
    WrongRegion {
        /// The node.
        node: NodeId,
        /// The region it joined in.
        current: RegionId,
        /// The region in the request.
        given: RegionId,
    },
    /// The node does not exist.
    #[error("no node {node}")]
    UnknownNode {
        /// The node.
        node: NodeId,
    },
    /// The shard does not exist.
    #[error("no shard {shard}")]
    UnknownShard {
        /// The shard.
        shard: ShardId,
    },
    /// The namespace does not exist.
    #[error("there is no namespace {name:?}: `clinch namespaces ls` lists them")]
    UnknownNamespace {
        /// The namespace.
        name: String,
    },
    /// The records of the namespace are being deleted.
    #[error("namespace {name:?} is being removed: `clinch namespaces rm {name}` waits for the end")]
    BeingRemoved {
        /// The namespace.
        name: String,
    },
    /// The namespace cannot be removed now.
    #[error("namespace {name:?} cannot be removed: {reason}")]
    CannotRemove {
        /// The namespace.
        name: String,
        /// Why not, and what to do.
        reason: String,
    },
    /// The change of a node's state is not allowed.
    #[error("node {node} is {from} and cannot become {to}")]
    BadTransition {
        /// The node.
        node: NodeId,
        /// Its current state.
        from: NodeState,
        /// The requested state.
        to: NodeState,
    },
    /// The node has a replica, or should get one.
    #[error("node {node} cannot leave: shard {shard} is on it, drain it first")]
    StillInUse {
        /// The node.
        node: NodeId,
        /// The first shard found on it.
        shard: ShardId,
    },
    /// Too few nodes are up for the first placement.
    #[error("{up} nodes are up, the first placement waits for {expected}")]
    TooFewNodes {
        /// Nodes that can hold shards now.
        up: usize,
        /// Nodes to wait for.
        expected: u32,
    },
    /// The shards are placed. The change was possible only before.
    #[error("the shards are placed already: {what} cannot change")]
    AlreadyPlaced {
        /// The value that can no longer change.
        what: &'static str,
    },
    /// The command is based on an older state.
    #[error("the command is based on version {base}, but the state is at version {current}: plan again")]
    Stale {
        /// The version it is based on.
        base: u64,
        /// The current version.
        current: u64,
    },
    /// The list of replicas is empty, too long, or contains a node twice.
    #[error("shard {shard} needs distinct nodes, at least one and at most {max}, got {nodes:?}")]
    BadReplicas {
        /// The shard.
        shard: ShardId,
        /// The given nodes.
        nodes: Vec<NodeId>,
        /// Maximum number of nodes.
        max: usize,
    },
    /// The preferred leader has no replica of the shard.
    #[error("node {leader} cannot lead shard {shard}: its desired replicas are {replicas:?}")]
    BadLeader {
        /// The shard.
        shard: ShardId,
        /// The requested leader.
        leader: NodeId,
        /// The shard's desired replicas.
        replicas: Vec<NodeId>,
    },
    /// The shard cannot be split now.
    #[error("shard {shard} cannot be split: {reason}")]
    CannotSplit {
        /// The shard.
        shard: ShardId,
        /// Why not.
        reason: String,
    },
    /// The region cannot get shards now.
    #[error("region {name:?} cannot be added: {reason}")]
    CannotAddRegion {
        /// Its name.
        name: String,
        /// Why not, and what to do.
        reason: String,
    },
    /// The region has no shards.
    #[error("region {region} has no shards: `clinch regions ls` shows the regions that have some")]
    UnknownRegion {
        /// The region.
        region: RegionId,
    },
    /// The namespace exists, and its actors may live in each region.
    #[error(
        "namespace {name:?} exists, and its actors may live in each region: choose another name for one region"
    )]
    NamespaceSpread {
        /// The namespace.
        name: String,
    },
    /// The namespace is pinned to another region.
    #[error("namespace {name:?} is in region {home}: a namespace stays in its region")]
    NamespaceElsewhere {
        /// The namespace.
        name: String,
        /// The name of its region.
        home: String,
    },
    /// The namespace cannot be copied, or its copy cannot take over.
    #[error("namespace {name:?} cannot get a copy, or its copy cannot take over: {reason}")]
    CannotCopy {
        /// The namespace.
        name: String,
        /// Why not, and what to do.
        reason: String,
    },
    /// The node is in another region than the shard.
    #[error("node {node} cannot get shard {shard}: the shard is in region {region}, the node is not")]
    OtherRegion {
        /// The node.
        node: NodeId,
        /// The shard.
        shard: ShardId,
        /// The region of the shard.
        region: RegionId,
    },
    /// The node's state does not allow new replicas.
    #[error("node {node} cannot get shard {shard}: it is {state}")]
    CannotGain {
        /// The node.
        node: NodeId,
        /// The shard.
        shard: ShardId,
        /// Its state.
        state: NodeState,
    },
    /// A value exceeds its maximum length.
    #[error("{what} has {len} bytes, at most {max} are allowed")]
    TooLong {
        /// The value's name.
        what: &'static str,
        /// Its length, in bytes.
        len: usize,
        /// The limit.
        max: usize,
    },
    /// A value is outside its range.
    #[error("{what} is {value}, allowed is {min} to {max}")]
    OutOfRange {
        /// The value's name.
        what: &'static str,
        /// Its value.
        value: u64,
        /// The minimum.
        min: u64,
        /// The maximum.
        max: u64,
    },
    /// The maximum number of items exists already.
    #[error("there are {max} {what} already, no more are allowed")]
    Full {
        /// The kind of item.
        what: &'static str,
        /// The limit.
        max: usize,
    },
    /// A value has an invalid format.
    #[error("{what} {value:?} is not valid")]
    Malformed {
        /// The value's name.
        what: &'static str,
        /// The value, shortened.
        value: String,
    },
    /// The gateway has allowed a request by tokens that are not those of the cluster any more.
    #[error(
        "the admin tokens of the cluster have changed since this node has checked the request: send it again"
    )]
    TokensHaveChanged,
    /// The namespace cannot be imported.
    #[error("namespace {name:?} cannot be imported: {reason}")]
    CannotImport {
        /// The namespace.
        name: String,
        /// Why not.
        reason: String,
    },
    /// A switch cannot begin, or is in the way. The text has the remedy.
    #[error("{0}")]
    Switch(String),
}
