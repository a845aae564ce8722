//! The notes of a cluster with layout 7: small facts by name. A new kind of fact needs no new format of the cluster state.

use clinch_types::{Capability, ShardId};

use crate::apply::shortened;
use crate::{ClusterState, Rejected};

/// Precedes the name of a namespace. The value is its limit in bytes, big-endian.
const LIMIT: &str = "limit/";
/// Most namespaces with a limit. Nodes tell each other the size of each.
const LIMITS_MAX: usize = 1024;
/// Has the 32 bytes of the secret that signs scoped tokens.
const SCOPED_SECRET: &str = "scoped-secret";
/// Marks a cluster that was created with `cluster.shards`. It has no value.
const CHOSEN_SHARDS: &str = "chosen-shards";
/// Layout 8: precedes the id of a shard that a split has made. It has no value.
const SPLIT_OFF: &str = "split-off/";

impl ClusterState {
    /// Notes in the first state of a cluster that the user has chosen its number of shards. More nodes are then no reason for a split in
    /// the first region.
    pub fn keep_shard_count(&mut self) {
        self.notes.insert(CHOSEN_SHARDS.to_owned(), Vec::new());
    }

    pub(crate) fn keeps_shard_count(&self) -> bool {
        self.notes.contains_key(CHOSEN_SHARDS)
    }

    pub(crate) fn note_split_off(&mut self, shard: ShardId) {
        if self.supports(Capability::SplitNotes) {
            self.notes.insert(format!("{SPLIT_OFF}{}", shard.0), Vec::new());
        }
    }

    /// Whether the log of a shard is known to begin with the copy of a split.
    pub fn is_split_off(&self, shard: ShardId) -> bool {
        self.notes.contains_key(&format!("{SPLIT_OFF}{}", shard.0))
    }

    /// For a cluster whose groups begin again.
    pub(crate) fn forget_split_offs(&mut self) {
        self.notes.retain(|name, _| !name.starts_with(SPLIT_OFF));
    }

    /// The secret that signs scoped tokens. `None` before the first one is issued, and after all were revoked.
    pub fn scoped_secret(&self) -> Option<&[u8; 32]> {
        self.notes.get(SCOPED_SECRET)?.first_chunk()
    }

    pub(crate) fn make_scoped_secret(&mut self, secret: [u8; 32]) -> Result<(), Rejected> {
        if !self.supports(Capability::ScopedTokens) {
            return Err(Rejected::NeedsLayout7);
        }
        self.notes
            .entry(SCOPED_SECRET.to_owned())
            .or_insert_with(|| secret.into());
        Ok(())
    }

    pub(crate) fn remove_scoped_secret(&mut self) {
        self.notes.remove(SCOPED_SECRET);
    }

    /// The namespaces whose size is limited, with their limits in bytes.
    pub fn namespace_limits(&self) -> impl Iterator<Item = (&str, u64)> {
        self.notes.iter().filter_map(|(name, value)| {
            Some((
                name.strip_prefix(LIMIT)?,
                u64::from_be_bytes(*value.first_chunk()?),
            ))
        })
    }

    pub(crate) fn limit_namespace(&mut self, name: &str, bytes: u64) -> Result<(), Rejected> {
        if !self.serves_namespace(name) {
            return Err(Rejected::UnknownNamespace {
                name: shortened(name),
            });
        }
        if !self.supports(Capability::NamespaceLimits) {
            return Err(Rejected::NeedsLayout7);
        }
        self.notes
            .insert(format!("{LIMIT}{name}"), bytes.to_be_bytes().into());
        if self.namespace_limits().count() > LIMITS_MAX {
            return Err(Rejected::Full {
                what: "namespaces with a limit",
                max: LIMITS_MAX,
            });
        }
        Ok(())
    }

    pub(crate) fn remove_namespace_limit(&mut self, name: &str) {
        self.notes.remove(&format!("{LIMIT}{name}"));
    }
}
