//! Opens a log that may be damaged, and keeps the record of what a repair could not save. See decision 106.
//!
//! Invariant: that record is durable before the log is replaced, and stays until the replicas have the entries again, or are in doubt.
//! Not here: the new log (`log::repair`), what such replicas may do (`clinch-raft`).

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use bincode::{Decode, Encode};
use clinch_types::codec;
use openraft::storage::RaftLogStorageExt as _;

use crate::disk::Disk;
use crate::error::Poison;
use crate::log::bounds::Bounds;
use crate::log::remains::Remains;
use crate::log::repair::{Certainty, Repair, is_within, knows_end};
use crate::log::{Log, Stored, segment};
use crate::node_meta::NodeMeta;
use crate::raft::{Entry, LogId};
use crate::wire::{LogIdWire, payload_len};
use crate::{GroupId, OpenError, Space, Storage, StorageOptions, metric_names, place};

/// Keys in the metadata of the node.
const HAS_PEERS: &str = "is-replicated";
/// Set with any loss. Without [`LACKING`], it is unknown what is lost.
const LOST_LOG: &str = "lost-log";
const LACKING: &str = "lacking-entries";
/// Earlier releases have set this and [`LOST_LOG`] while they replaced the files of a log that had lost nothing.
const REPLACING: &str = "replacing-log";
const YES: &[u8] = &[1];

/// What a repaired log lacks, if that is known.
#[derive(Debug, Default, PartialEq, Encode, Decode)]
struct Lacking {
    /// The former last entry of each group that ends earlier now.
    groups: BTreeMap<u32, LogIdWire>,
    /// Whether the other voters have to confirm that nothing else is missing.
    must_ask: bool,
    /// The folders with the damaged segments, the newest first, with a blank between them.
    aside: String,
}

impl Lacking {
    fn read(meta: &NodeMeta) -> Self {
        meta.get(LACKING)
            .and_then(|bytes| codec::decode(&bytes).ok())
            .unwrap_or_default()
    }

    fn is_empty(&self) -> bool {
        self.groups.is_empty() && !self.must_ask
    }

    fn write(&self, disk: &dyn Disk, meta: &mut NodeMeta, is_unknown: bool) -> io::Result<()> {
        let bytes = codec::encode(self).map_err(io::Error::other)?;
        meta.put_all(
            disk,
            &[
                (LACKING, &bytes),
                (LOST_LOG, &[(is_unknown || !self.is_empty()).into()]),
            ],
        )
    }
}

fn is_noted(meta: &NodeMeta, key: &str) -> bool {
    meta.get(key).as_deref() == Some(YES)
}

fn is_loss_unknown(meta: &NodeMeta) -> bool {
    is_noted(meta, LOST_LOG) && Lacking::read(meta).is_empty()
}

/// Opens the log, after a repair if it needs one. The log of a copied directory is left to the operator: its files may be of different moments.
pub(crate) fn open(
    options: &StorageOptions,
    disk: &Arc<dyn Disk>,
    meta: &mut NodeMeta,
    poison: &Poison,
    stored: Stored<'_>,
) -> Result<Log, OpenError> {
    let failed = || OpenError::io("repair the log");
    if meta.is_from_earlier_release {
        Repair::abandon(&**disk).map_err(failed())?;
    }
    Repair::finish(&**disk).map_err(failed())?;
    end_replacement(&**disk, meta, !meta.is_from_earlier_release).map_err(failed())?;
    let is_copy = place::is_copy(&**disk).map_err(OpenError::io("read the place"))?;
    let bounds = Bounds::read(&**disk).map_err(OpenError::io("read the bounds of the log"))?;
    let bounds = bounds.filter(|_| !meta.is_from_earlier_release);
    // The replicas of a copy ask their peers in any case.
    let is_relied_on = is_noted(meta, HAS_PEERS) && !is_loss_unknown(meta) && !is_copy;
    let files = disk.list(segment::DIR).map_err(OpenError::io("list the log"))?;
    let had_segments = || {
        is_relied_on
            || !is_noted(meta, HAS_PEERS)
                && (bounds.as_ref().is_some_and(Bounds::has_segment) || stored(GroupId::CONTROL).is_some())
    };
    let lacks_bounds = is_relied_on && bounds.is_none() && !meta.is_from_earlier_release;
    let opened = if files.iter().all(|name| segment::seq_of(name).is_none()) && had_segments() {
        Err(OpenError::damaged(
            segment::DIR,
            0,
            "all its segments are missing",
        ))
    } else if lacks_bounds && !knows_end(&**disk).map_err(failed())? {
        Err(OpenError::damaged(
            segment::DIR,
            0,
            "both records of its end are lost",
        ))
    } else {
        Log::open(
            options,
            disk,
            poison.clone(),
            stored,
            bounds.as_ref().filter(|_| is_relied_on),
        )
    };
    match opened {
        Err(damage @ OpenError::Damaged { .. }) if !is_copy || options.lose_log_with.is_some() => {
            let bounds = bounds.as_ref().filter(|_| !is_copy);
            if repair(options, &**disk, meta, bounds, stored, &damage).map_err(failed())? {
                Log::open(options, disk, poison.clone(), stored, None)
            } else {
                Err(damage.with_advice(remedy(meta)))
            }
        }
        opened => opened.map_err(|error| place::explain(&**disk, error).with_advice(remedy(meta))),
    }
}

fn remedy(meta: &NodeMeta) -> &'static str {
    if is_noted(meta, HAS_PEERS) {
        "Move the data directory away, and start the node with an empty one: it then says how it gets its data from the other nodes"
    } else {
        "No other node has this log. Restore a backup, or copy the data directory and run `clinch shards recover --config FILE \
         --lose-log`, which gives up the writes from the damage on"
    }
}

/// Returns `false`, and changes nothing, if something is lost that no peer can replace, and the operator has not accepted that.
fn repair(
    options: &StorageOptions,
    disk: &dyn Disk,
    meta: &mut NodeMeta,
    bounds: Option<&Bounds>,
    stored: Stored<'_>,
    damage: &OpenError,
) -> io::Result<bool> {
    let repair = Repair::prepare(disk, bounds, stored)?;
    let aside = &repair.aside;
    if repair.certainty == Certainty::Proven && repair.lacking.is_empty() {
        tracing::warn!(%damage, aside, "the log is damaged, but no vote or needed entry is lost: writing it anew. Check the disk");
    } else if !is_noted(meta, HAS_PEERS) {
        let Some((key, value)) = &options.lose_log_with else {
            return Repair::discard(disk).map(|()| false);
        };
        tracing::warn!(%damage, aside, "giving up the log entries that cannot be read, and the later ones of their shards");
        meta.put_all(disk, &[(key, value)])?;
    } else if repair.certainty == Certainty::Unknown || is_loss_unknown(meta) {
        tracing::error!(
            %damage, aside,
            "the log is damaged, and it is unknown what it has lost: this node keeps its data, but waits for a majority of intact nodes. \
             If there is none, run `clinch shards recover-quorum`, or `clinch shards recover` to go on with this node. Check the disk"
        );
        Lacking::default().write(disk, meta, true)?;
    } else {
        tracing::error!(%damage, aside, groups = repair.lacking.len(), "the log is damaged: fetching the missing entries from peers. Check the disk");
        let mut lacking = Lacking::read(meta);
        lacking.aside = match lacking.groups.is_empty() {
            true => aside.clone(),
            false => format!("{aside} {}", lacking.aside),
        };
        for (group, last) in &repair.lacking {
            let known = lacking.groups.entry(group.0).or_insert((*last).into());
            *known = LogId::from(*known).max(*last).into();
        }
        lacking.must_ask |= repair.certainty == Certainty::Likely;
        lacking.write(disk, meta, false)?;
    }
    metrics::counter!(metric_names::REPAIRS).increment(1);
    repair.commit(disk).map(|()| true)
}

/// Deletes the note of [`REPLACING`]. An earlier release that has taken it for a loss has not finished the repair.
fn end_replacement(disk: &dyn Disk, meta: &mut NodeMeta, is_finished: bool) -> io::Result<()> {
    if !is_noted(meta, REPLACING) {
        return Ok(());
    }
    let is_lost = !is_finished && is_noted(meta, LOST_LOG);
    meta.put_all(disk, &[(REPLACING, &[0]), (LOST_LOG, &[is_lost.into()])])
}

impl Storage {
    /// Notes whether the cluster has other nodes. Blocks if that has changed.
    ///
    /// # Errors
    /// When the disk fails.
    pub fn note_replicated(&self, has_peers: bool) -> io::Result<()> {
        if self.has_peers() == has_peers {
            return Ok(());
        }
        self.node_meta_put(HAS_PEERS, &[has_peers.into()])
    }

    /// Whether the cluster has other nodes, as last noted.
    pub fn has_peers(&self) -> bool {
        is_noted(&self.core.meta.lock(), HAS_PEERS)
    }

    /// Takes a last checkpoint on a node without peers, whose log would be the only copy of its latest writes. Blocks.
    ///
    /// # Errors
    /// When the state store fails.
    pub fn checkpoint_if_alone(&self) -> io::Result<()> {
        let core = &self.core;
        let is_healthy = core.poison.check().is_ok()
            && core.condition.space() == Space::Ample
            && core.condition.stalled().as_secs() == 0;
        if !is_healthy || self.has_peers() {
            return Ok(());
        }
        core.blocking(|| self.checkpoint_blocking())
    }

    /// Whether the log may have lost any vote and any entry.
    pub fn has_lost_log(&self) -> bool {
        is_loss_unknown(&self.core.meta.lock())
    }

    /// The groups that have lost entries but no vote, each with its former last entry.
    pub fn lacking_entries(&self) -> BTreeMap<GroupId, LogId> {
        let groups = Lacking::read(&self.core.meta.lock()).groups.into_iter();
        groups
            .map(|(group, last)| (GroupId(group), last.into()))
            .collect()
    }

    /// Whether the log may lack more than [`Self::lacking_entries`], as after a rollback of the disk.
    pub fn may_lack_more(&self) -> bool {
        Lacking::read(&self.core.meta.lock()).must_ask
    }

    /// Deletes all notes of losses, except [`Self::lacking_entries`] of the groups that `keep` chooses. Blocks.
    ///
    /// # Errors
    /// When the disk fails. The storage is then poisoned.
    pub fn forget_log_losses(&self, keep: impl Fn(GroupId) -> bool) -> io::Result<()> {
        self.core.poison.check()?;
        // Closes its files.
        self.core.remains.lock().clear();
        let mut meta = self.core.meta.lock();
        let mut lacking = Lacking {
            must_ask: false,
            ..Lacking::read(&meta)
        };
        lacking.groups.retain(|group, _| keep(GroupId(*group)));
        let written = lacking.write(&*self.core.disk, &mut meta, false);
        written.map_err(|error| {
            self.core
                .poison
                .set(format!("node.meta cannot be written: {error}"))
        })
    }

    /// Some entries that follow `after` and are not beyond `upto`: from the log, or from the damaged files that it has replaced. Blocks.
    ///
    /// # Errors
    /// When the disk fails.
    pub fn entries_between(
        &self,
        group: GroupId,
        after: Option<LogId>,
        upto: LogId,
    ) -> io::Result<Vec<Entry>> {
        let core = &self.core;
        let (mut entries, lacking) = (core.log.after(group, after)?, Lacking::read(&core.meta.lock()));
        for aside in lacking.aside.split(' ') {
            if !entries.is_empty() || !lacking.groups.contains_key(&group.0) {
                break;
            }
            entries = core.blocking(|| {
                let mut known = core.remains.lock();
                if !known.contains_key(aside) {
                    known.insert(aside.to_owned(), Remains::read(&*core.disk, aside, None)?);
                }
                let mut bytes = 0;
                let page = known[aside]
                    .after(group, after)
                    .map_while(Result::ok)
                    .enumerate()
                    .take_while(|(at, entry)| {
                        bytes += (size_of::<Entry>() + payload_len(&entry.payload)) as u64;
                        *at == 0 || bytes <= core.options.read_bytes_max
                    });
                io::Result::Ok(page.map(|(_, entry)| entry).collect())
            })?;
        }
        entries.retain(|entry| is_within(entry.log_id, Some(upto)));
        Ok(entries)
    }

    /// Appends entries that follow [`Self::last_entry`] to a group that is not open. Durable on return.
    ///
    /// # Errors
    /// When the disk fails.
    pub async fn restore_entries(&self, group: GroupId, entries: Vec<Entry>) -> io::Result<()> {
        if let Some(stored) = self
            .last_entry(group)
            .filter(|last| self.standing(group).1 < Some(*last))
        {
            self.core.log.purge(group, stored)?;
        }
        self.group(group)?
            .0
            .blocking_append(entries)
            .await
            .map_err(io::Error::other)
    }
}
