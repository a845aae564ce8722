//! Limits of the cluster state. Together they keep its encoding below one frame ([`clinch_types::limits::FRAME_MAX`]).
//! A test builds the largest possible state and checks it.

/// Maximum length of a cluster name, in bytes.
pub const CLUSTER_NAME_MAX: usize = 64;
/// Maximum nodes in the cluster at the same time.
pub const NODES_MAX: usize = 1_000;
/// Maximum current and former nodes of a cluster. Ids are kept permanently, since they must never be reused.
pub const NODES_EVER_MAX: usize = 10_000;
/// Maximum length of a QUIC address (`host:port`), in bytes: a DNS name and a port.
pub const ADDRESS_MAX: usize = 262;
/// Maximum length of a gateway's base URL, in bytes.
pub const GATEWAY_MAX: usize = 512;
/// Maximum length of a zone name, in bytes.
pub const ZONE_MAX: usize = 64;
/// Maximum total length of a node's actor type names, in bytes, plus 8 bytes for each name.
pub const ACTOR_TYPES_BYTES_MAX: usize = 8 << 10;
/// Maximum weight of a node. A node with weight 0 holds no shards.
pub const CAPACITY_MAX: u32 = 1_000;
/// Maximum number of regions with shards.
pub const REGIONS_MAX: usize = 16;
/// Maximum length of a region's name, in bytes.
pub const REGION_NAME_MAX: usize = 32;
/// Maximum number of shards in all regions together: one slot each.
pub const SHARDS_MAX: u32 = clinch_types::Slot::COUNT as u32;
/// Maximum replicas of a shard. More than seven voters increase latency without a benefit.
pub const REPLICAS_MAX: u8 = 7;
/// Maximum number of namespaces.
pub const NAMESPACES_MAX: usize = 4_000;
/// Maximum number of namespaces with a limit. Nodes tell each other the size of each.
pub const LIMITED_NAMESPACES_MAX: usize = 1_024;
/// Maximum number of tokens.
pub const TOKENS_MAX: usize = 4_000;
/// Maximum length of a token id, in bytes.
pub const TOKEN_ID_MAX: usize = 64;
/// Maximum length of the note of a token, in bytes.
pub const TOKEN_NOTE_MAX: usize = 200;
/// Maximum length of the name in a client certificate, in bytes.
pub const CLIENT_NAME_MAX: usize = 64;
/// Maximum number of revoked client names.
pub const REVOKED_CLIENTS_MAX: usize = 1_000;
/// Number of removed namespaces whose names are refused. Beyond it, the oldest one is forgotten.
pub const REMOVED_NAMESPACES_MAX: usize = 4_000;
