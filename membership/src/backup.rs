//! What a backup keeps of the cluster state, and the setting for automatic backups.
//!
//! Not here: a cluster that gets such a state (`restore`).

use std::collections::BTreeSet;

use bincode::{Decode, Encode};
use clinch_types::{RegionId, ShardId};

use crate::state::ShardPlacement;
use crate::{ClusterState, Rejected};

/// Bytes of a target, and characters of a failure.
const TEXT_MAX: usize = 1024;

/// The backups that a cluster takes itself. The format is on disk.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct BackupSetting {
    /// A folder, or `s3://bucket/prefix`.
    pub target: String,
    /// Seconds between two cuts; `None` for the default.
    pub every_s: Option<u64>,
    /// The age in seconds at which cuts are deleted.
    pub keep_s: u64,
}

impl ClusterState {
    pub(crate) fn set_backup(&mut self, setting: Option<BackupSetting>) -> Result<(), Rejected> {
        let len = setting.as_ref().map_or(0, |setting| setting.target.len());
        if len > TEXT_MAX {
            return Err(Rejected::TooLong {
                what: "the target",
                len,
                max: TEXT_MAX,
            });
        }
        (self.backup_setting, self.backup_failure) = (Some(setting), None);
        Ok(())
    }

    pub(crate) fn note_backup_failure(&mut self, target: &str, failure: Option<String>) {
        let is_current = (self.backup_setting.as_ref())
            .is_none_or(|set| set.as_ref().is_some_and(|set| set.target == target));
        if is_current || failure.is_none() {
            self.backup_failure = failure.map(|text| text.chars().take(TEXT_MAX).collect());
        }
    }

    /// The shards whose records a backup has: those with slots, outside of these regions and of those that are given up.
    pub fn shards_to_back_up(&self, without: &BTreeSet<RegionId>) -> Vec<ShardId> {
        let shards = self.shards.keys().copied();
        let is_wanted =
            |shard: &ShardId| !without.contains(&self.region_of(*shard)) && !self.is_shard_given_up(*shard);
        shards
            .filter(|shard| self.has_slots(*shard))
            .filter(is_wanted)
            .collect()
    }

    /// What a backup keeps: slots, regions, namespaces, copies and access. It has no nodes, no secret, no split under way, and no places.
    /// Its shards are those whose records the backup has, and its id is the one in their grants. So it is no valid state of a cluster.
    pub fn for_backup(&self, without: &BTreeSet<RegionId>) -> Self {
        let nowhere = ShardPlacement {
            desired: Vec::new(),
            actual: Vec::new(),
            leader: Default::default(),
        };
        let mut saved = self.clone();
        if let Some(split) = self.split {
            saved.table_mut(split.from).0.shards -= 1;
        }
        let shards = self.shards_to_back_up(without).into_iter();
        saved.shards = shards.map(|shard| (shard, nowhere.clone())).collect();
        // No backup has copies, so nothing could be promoted in place of a region that is left out.
        for namespace in without.iter().flat_map(|region| self.copied_from(*region)) {
            saved.copies.to.remove(namespace);
        }
        saved.nodes.clear();
        crate::switches::cancel_if(&mut saved, |_, _| true);
        saved.barred.clear();
        saved.split = None;
        saved.split_offs.clear();
        // A restored cluster needs a target of its own.
        (saved.last_backup, saved.backup_setting, saved.backup_failure) = (None, None, None);
        // A reader of the backup could sign tokens with them.
        (saved.inspector_secret, saved.scoped_secret) = (None, None);
        (saved.cluster, saved.version, saved.restore) = (self.origin(), 0, None);
        saved
    }
}
