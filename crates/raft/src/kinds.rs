//! The kinds of requests between nodes. [`clinch_types::kind`] has the kinds that clients send, too.

/// The lowest of these kinds. Clients may send none from this one on.
pub const FIRST: u8 = 32;

/// Whether a number lies among those that nodes use.
pub fn is_used(kind: u8) -> bool {
    (FIRST..=VIEW_FILES).contains(&kind) && ![44, 46, 76, 80, 83, 84, 87].contains(&kind)
}

/// Append entries to a log. Heartbeats are appends without entries.
pub const APPEND: u8 = 32;
/// Request a vote.
pub const VOTE: u8 = 33;
/// Ask whether the node would vote for the sender (pre-vote).
pub const PRE_VOTE: u8 = 34;
/// Transfer the leadership.
pub const TRANSFER: u8 = 35;
/// A stream that carries a snapshot.
pub const SNAPSHOT: u8 = 36;
/// Ask for the outcome of a snapshot.
pub const SNAPSHOT_DONE: u8 = 37;
/// Ask what the node knows about the sender, and about the groups of both.
pub const STANDINGS: u8 = 38;
/// Write a batch to a group, if the receiver leads it.
pub const WRITE: u8 = 39;
/// Join the cluster, or return to it after a restart.
pub const JOIN: u8 = 40;
/// A command for the control group.
pub const COMMAND: u8 = 41;
/// Ask for the node's incarnation. The answer also shows that the node is up.
pub const STATUS: u8 = 42;
/// Announce that the sender is about to stop.
pub const LEAVING: u8 = 43;
/// Ask which groups have no leader that reaches a majority, as far as the node knows.
pub const SILENT: u8 = 61;
/// As [`CAN_SPLIT`]. Only release 0.1.3 sends it.
pub const CAN_GROW: u8 = 45;
/// Ask for a snapshot of a group whose state the sender has lost.
pub const PULL: u8 = 47;
/// Ask for entries that a damaged log has lost.
pub const ENTRIES: u8 = 85;
/// Ask the sender of a snapshot where its terms began.
pub const TERMS: u8 = 86;
/// Ask a leader whether its log has the last entries of the sender.
pub const COMPARE: u8 = 87;
/// Ask whether the node answers, before a split or a move.
pub const CAN_SPLIT: u8 = 50;
/// Ask the leader of a group whether the sender is a member.
pub const MEMBER: u8 = 48;
/// Ask whether the node is still getting the data that it has lost with its disk.
pub const RETURNING: u8 = 53;
/// Ask how busy the shards are that the node owns.
pub const LOAD: u8 = 49;
/// Ask how much data the shards have that the node owns.
pub const SIZES: u8 = 54;
/// As [`CAN_REGIONS`]. Only release 0.1.3 sends it, as the next one.
pub const CAN_COPIES: u8 = 55;
/// As [`CAN_REGIONS`].
pub const CAN_COPY_BOTH_WAYS: u8 = 60;
/// Ask the owner of a shard for what it has of copied namespaces.
pub const COPY: u8 = 56;
/// Ask the owners of shards how old the copies are that they have.
pub const COPY_AGES: u8 = 57;
/// Ask the owner of a shard what a lost region has of a namespace, or what the copy had when it took over.
pub const LOST: u8 = 58;
/// Delete what a lost region has of a namespace, in the owner of a shard.
pub const DISCARD: u8 = 59;
/// Make the node mark its data directory for regions.
pub const CAN_REGIONS: u8 = 51;
/// Tell the node that the cluster of the sender counts it as a member.
pub const CLAIM: u8 = 70;
/// A request or an exchange for a backup or a restore.
pub const BACKUP: u8 = 72;
/// Ask about tokens, certificates and the removal of namespaces.
pub const ACCESS: u8 = 73;
/// Ask for the counters of the overview.
pub const OVERVIEW: u8 = 74;
/// Ask which release the node runs.
pub const RELEASE: u8 = 75;
/// Ask whether the node reads layout 9. Its data directory has that from its start.
pub const CAN_LAYOUT_9: u8 = 89;
/// A step of a namespace's change of regions, in the owner of a shard.
pub const SWITCH: u8 = 90;
/// Ask how many bytes of a shard the node has in its state store.
pub const STORED: u8 = 91;
/// Ask whether the node reads the layout in the first byte. If the second one is 1, it also marks its data directory with it. The last
/// release refuses this kind.
pub const CAN_LAYOUT: u8 = 92;
/// Let planned changes cut off the slow turns of one shard, or of all. The last release refuses this kind.
pub const INTERRUPT: u8 = 93;
/// Ask the node to keep, query or report its files of views. The last release refuses this kind.
pub const VIEW_FILES: u8 = 94;
/// Ask for the clock, the disk and the links of the node. The body is the cluster id, little-endian.
pub const HEALTH: u8 = 78;
/// Ask the node to verify its replica of a group.
pub const VERIFY: u8 = 79;
/// Ask for the addresses at which the node reaches others.
pub const ADDRESSES: u8 = 81;
/// Ask what the node has of each group, or make it the only member of one.
pub const RECOVER: u8 = 82;
