//! What a backup keeps of the cluster state, and the time of the last backup.
//!
//! Not here: a cluster that gets such a state (`restore`).

use std::collections::BTreeSet;

use clinch_types::{RegionId, ShardId, WallMs};

use crate::layout::LAYOUT_7_NOTE;
use crate::state::{RUNNERS_NOTE, ShardPlacement};
use crate::{ClusterState, Command, TokenKind, TokenRecord};

/// The key in the token table that has the time of the last backup. A cluster that only takes backups keeps its format.
const BACKUP_NOTE: &str = "last-backup";

impl Command {
    /// Records that a backup has stored the cut of this time.
    pub fn note_backup(created: WallMs) -> Self {
        // No text has this hash, so the entry opens nothing.
        let token = TokenRecord {
            kind: TokenKind::Publishable,
            namespace: None,
            hash: [0; 32],
            created,
        };
        let id = BACKUP_NOTE.to_owned();
        Self::PutToken { id, token }
    }
}

impl ClusterState {
    /// The time of the cut that a backup has stored last.
    pub fn last_backup(&self) -> Option<WallMs> {
        self.tokens.get(BACKUP_NOTE).map(|note| note.created)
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
        if let Some(split) = self.split() {
            saved.table_mut(split.from).0.shards -= 1;
        }
        let shards = self.shards_to_back_up(without).into_iter();
        saved.shards = shards.map(|shard| (shard, nowhere.clone())).collect();
        saved.nodes.clear();
        saved
            .tokens
            .retain(|id, _| id == RUNNERS_NOTE || id == LAYOUT_7_NOTE);
        (saved.cluster, saved.version, saved.restore) = (self.origin(), 0, None);
        saved
    }
}
