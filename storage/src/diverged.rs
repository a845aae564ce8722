//! Stops a node whose leader contradicts entries that are committed here. Only replicas that have forgotten their writes elect such a
//! leader, so this node may have the last copy. openraft would not notice: it takes each index below its committed one for a match.
//!
//! Invariant: the node also stays stopped, until an operator has decided. Otherwise a snapshot would replace its data.

use std::collections::BTreeSet;
use std::io;

use clinch_types::codec::{Decode, Encode};
use xxhash_rust::xxh3::xxh3_64;

use crate::raft::{EntryPayload, LogId, Vote, term_of};
use crate::{GroupId, Storage, disk};

/// The text file with the reason.
const NAME: &str = "diverged";
/// How many of the last entries, and of the last committed ones, are compared by their content.
const COMPARED: u64 = 3;

/// An entry, with a hash in place of its writes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub struct EntryDigest {
    term: u64,
    index: u64,
    hash: u64,
}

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
        Err(self.stop_as_diverged(&format!(
            "node {node} leads group {group} with entry {theirs}, which contradicts the entries up to {own} that are committed here"
        )))
    }

    /// The last entries of a group, for [`Self::first_other_entry`] at its leader.
    ///
    /// # Errors
    /// When the disk fails.
    pub fn last_digests(&self, group: GroupId) -> io::Result<Vec<EntryDigest>> {
        let committed = self.core.log.committed(group).max(self.core.applied(group));
        let ends = committed.into_iter().chain(self.standing(group).1);
        let indexes =
            BTreeSet::from_iter(ends.flat_map(|id| id.index.saturating_sub(COMPARED - 1)..=id.index));
        indexes
            .into_iter()
            .filter_map(|index| self.entry_digest(group, index).transpose())
            .collect()
    }

    /// The index of the first of these entries that has another content here, or that this node would have written as the leader of `term`.
    ///
    /// # Errors
    /// When the disk fails.
    pub fn first_other_entry(
        &self,
        group: GroupId,
        term: u64,
        entries: &[EntryDigest],
    ) -> io::Result<Option<u64>> {
        let (vote, last) = self.standing(group);
        // The next leader may have removed entries.
        let own_last = last.filter(|_| vote.is_some_and(|vote| vote.leader_id.term == term));
        for theirs in entries {
            let own = self.entry_digest(group, theirs.index)?;
            if own.is_some_and(|own| own.term == theirs.term && own.hash != theirs.hash)
                || theirs.term == term && own_last.is_some_and(|last| last.index < theirs.index)
            {
                return Ok(Some(theirs.index));
            }
        }
        Ok(None)
    }

    fn entry_digest(&self, group: GroupId, index: u64) -> io::Result<Option<EntryDigest>> {
        let entries = self
            .core
            .blocking(|| self.core.log.read(group, index, index.saturating_add(1), 0))?;
        Ok(entries.first().map(|entry| EntryDigest {
            term: term_of(&entry.log_id),
            index,
            hash: match &entry.payload {
                EntryPayload::Normal(batch) => xxh3_64(batch.as_bytes()),
                EntryPayload::Blank | EntryPayload::Membership(_) => 0,
            },
        }))
    }

    /// Poisons the storage, and keeps the reason for [`Self::diverged`].
    pub fn stop_as_diverged(&self, contradiction: &str) -> io::Error {
        let reason = format!(
            "{contradiction}: other nodes have lost acknowledged writes, and this data directory may have the only copy. Copy it first. To \
             continue with its data, stop all nodes and run `clinch shards recover` here. To continue with the data of the others, empty it \
             and run `clinch nodes replace-disk`"
        );
        if let Err(earlier) = self.core.poison.check() {
            return earlier;
        }
        if let Err(error) = self
            .core
            .blocking(|| disk::replace(&*self.core.disk, NAME, reason.as_bytes()))
        {
            tracing::error!(%error, "the data directory cannot be marked as diverged: do not start this node again");
        }
        self.core.poison.set(reason)
    }

    /// Committed entries with which another replica can check a snapshot of this one: the first of each term, as far as this process has
    /// purged them.
    pub fn purged_terms(&self, group: GroupId) -> Vec<LogId> {
        self.core.log.purged_terms(group)
    }

    /// Why [`Self::stop_as_diverged`] has stopped the node of this directory, if it has. Blocks.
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
