//! What a backup keeps of the cluster state, the setting for automatic backups, and the time of the last backup.
//!
//! Not here: a cluster that gets such a state (`restore`).

use std::collections::BTreeSet;

use bincode::{Decode, Encode};
use clinch_types::{Capability, RegionId, ShardId, WallMs, codec};

use crate::layout::LAYOUT_NOTES;
use crate::state::{RUNNERS_NOTE, ShardPlacement};
use crate::{ClusterState, Command, Rejected, TokenKind, TokenRecord};

/// The key in the token table that has the time of the last backup. A cluster that only takes backups keeps its format.
const BACKUP_NOTE: &str = "last-backup";
/// The notes with an `Option<BackupSetting>`, and with the text of a failure.
const SETTING: &str = "backup/setting";
const FAILURE: &str = "backup/failure";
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
    /// What an operator has set last: `Some(None)` if that was to turn the backups off.
    pub fn backup_setting(&self) -> Option<Option<BackupSetting>> {
        codec::decode(self.notes.get(SETTING)?).ok()
    }

    /// Why the automatic backups fail.
    pub fn backup_failure(&self) -> Option<&str> {
        str::from_utf8(self.notes.get(FAILURE)?).ok()
    }

    pub(crate) fn set_backup(&mut self, setting: Option<&BackupSetting>) -> Result<(), Rejected> {
        if !self.supports(Capability::AutomaticBackups) {
            return Err(Rejected::NeedsLayout7);
        }
        let len = setting.map_or(0, |setting| setting.target.len());
        let bytes = codec::encode(&setting).ok().filter(|_| len <= TEXT_MAX);
        let bytes = bytes.ok_or(Rejected::TooLong {
            what: "the target",
            len,
            max: TEXT_MAX,
        })?;
        self.notes.insert(SETTING.to_owned(), bytes);
        self.notes.remove(FAILURE);
        Ok(())
    }

    pub(crate) fn note_backup_failure(
        &mut self,
        target: &str,
        failure: Option<String>,
    ) -> Result<(), Rejected> {
        if !self.supports(Capability::AutomaticBackups) {
            return Err(Rejected::NeedsLayout7);
        }
        let is_current = self
            .backup_setting()
            .is_none_or(|set| set.is_some_and(|set| set.target == target));
        match failure {
            None => drop(self.notes.remove(FAILURE)),
            Some(text) if is_current => drop(self.notes.insert(
                FAILURE.to_owned(),
                String::from_iter(text.chars().take(TEXT_MAX)).into(),
            )),
            Some(_) => {}
        }
        Ok(())
    }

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
        // No backup has copies, so nothing could be promoted in place of a region that is left out.
        for namespace in without.iter().flat_map(|region| self.copied_from(*region)) {
            saved.copies.to.remove(namespace);
        }
        saved.nodes.clear();
        crate::switches::cancel_if(&mut saved, |_, _| true);
        saved.forget_split_offs();
        // A restored cluster needs a target of its own.
        saved.notes.retain(|name, _| name != SETTING && name != FAILURE);
        // A reader of the backup could sign tokens with it.
        saved.remove_scoped_secret();
        saved
            .tokens
            .retain(|id, _| id == RUNNERS_NOTE || LAYOUT_NOTES[1..].contains(&id.as_str()));
        (saved.cluster, saved.version, saved.restore) = (self.origin(), 0, None);
        saved
    }
}
