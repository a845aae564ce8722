//! Stops a node whose leader contradicts entries that are committed here. Only replicas that have forgotten their writes elect such a
//! leader, so this node may have the last copy. openraft would not notice: it takes each index below its committed one for a match.
//!
//! Invariant: the node also stays stopped, until an operator has decided. Otherwise a snapshot would replace its data.

use std::io;

use crate::raft::{LogId, Vote};
use crate::{GroupId, Storage, disk};

/// The text file with the reason.
const NAME: &str = "diverged";

impl Storage {
    /// Compares entries that a leader names with those that are committed here. Call it before Raft gets the leader's message.
    ///
    /// # Errors
    /// When they contradict each other. The storage is then poisoned, and [`Self::diverged`] has the reason.
    pub fn check_leader(
        &self,
        group: GroupId,
        leader: Vote,
        ids: impl IntoIterator<Item = LogId>,
    ) -> io::Result<()> {
        let (term, node) = (leader.leader_id.term, leader.leader_id.voted_for);
        let Some((theirs, own)) = self
            .core
            .log
            .contradiction(group, self.core.applied(group), term, ids)
        else {
            return Ok(());
        };
        let reason = format!(
            "node {node} leads group {group} with entry {theirs}, which contradicts the entries up to {own} that are committed here: \
             other nodes have lost acknowledged writes, and this data directory may have the only copy. Copy it first. To continue \
             with its data, stop all nodes and run `clinch shard recover` here. To continue with the data of the others, empty it and \
             run `clinch replace-disk`"
        );
        self.core.poison.check()?;
        if let Err(error) = self
            .core
            .blocking(|| disk::replace(&*self.core.disk, NAME, reason.as_bytes()))
        {
            tracing::error!(%error, "the data directory cannot be marked as diverged: do not start this node again");
        }
        Err(self.core.poison.set(reason))
    }

    /// Committed entries with which another replica can check a snapshot of this one: the first of each term, as far as this process has
    /// purged them.
    pub fn purged_terms(&self, group: GroupId) -> Vec<LogId> {
        self.core.log.purged_terms(group)
    }

    /// Why [`Self::check_leader`] has stopped the node of this directory, if it has. Blocks.
    ///
    /// # Errors
    /// When the disk fails.
    pub fn diverged(&self) -> io::Result<Option<String>> {
        disk::read_note(&*self.core.disk, NAME)
    }

    /// Deletes the note of [`Self::diverged`]. Blocks.
    ///
    /// # Errors
    /// When the disk fails.
    pub fn forget_diverged(&self) -> io::Result<()> {
        if self.diverged()?.is_some() {
            self.core.disk.remove(NAME)?;
        }
        self.core.disk.sync_dir("")
    }
}
