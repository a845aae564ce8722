//! Replaces a damaged log by one segment with the votes, and with the entries that continue the state store.
//!
//! Invariant: nothing is deleted, and the state store is not changed. The old segments move to `log.damaged-N` only when the new one is
//! durable, and a start finishes an interrupted move.
//! Not here: whether the node may go on with what was lost (`lost_log`).

use std::collections::BTreeMap;
use std::io;

use clinch_types::{codec, fp, planted};

use super::bounds::Bounds;
use super::end::End;
use super::frame::{self, Head, Kind};
use super::recovery::Stored;
use super::remains::Remains;
use super::segment::{self, DIR};
use super::writer::{GroupHead, SegmentHead};
use crate::GroupId;
use crate::disk::{Disk, DiskFile};
use crate::raft::{LogId, NO_NODE, Vote, log_id, term_of};
use crate::wire::{encode_payload, encode_vote};

/// The new segment while it is written.
const DRAFT: &str = "log/repair.tmp";
/// Its name when it is complete, before its number and the folder for the old ones.
const READY: &str = "repaired-";
/// A segment is read as a whole. Entries beyond this size are left in the old files.
const BYTES_MAX: u64 = 1 << 30;

/// How well the votes and the last entries of a damaged log are known.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Certainty {
    /// The log was closed, or is intact after its bounds.
    Proven,
    /// The system has not restarted since the bounds were written. They are the latest, unless the file system has lost its cache.
    Likely,
    Unknown,
}

/// A new log that has not replaced the damaged one yet.
pub(crate) struct Repair {
    pub(crate) certainty: Certainty,
    /// The former last entry of each group that ends earlier now.
    pub(crate) lacking: BTreeMap<GroupId, LogId>,
    /// The folder for the old segments.
    pub(crate) aside: String,
    seq: u64,
}

impl Repair {
    pub(crate) fn prepare(disk: &dyn Disk, bounds: Option<&Bounds>, stored: Stored<'_>) -> io::Result<Self> {
        let mut remains = Remains::read(disk, DIR, bounds)?;
        let (newest, len) = remains.newest;
        let synced = End::read(disk, newest)?;
        // Without `log/end`, a cut after a power loss would not show.
        let has_end = synced.len > 0
            && remains.end.0 == newest
            && remains.end >= (synced.seq, synced.pos)
            && (newest, len) >= (synced.seq, synced.len);
        let seq = 1 + newest
            .max(synced.seq)
            .max(bounds.map_or(0, |bounds| bounds.end.seq));
        let continued = remains.continued.take().filter(|_| has_end);
        // Only the mark of the last sync follows the bounds of a closed log. Otherwise they are of an earlier run.
        let reached = remains.end.max((synced.seq, synced.pos));
        let bounds = bounds.filter(|Bounds { is_closed, end, .. }| {
            !is_closed || reached <= (end.seq, end.pos + frame::HEADER as u64)
        });
        let (certainty, bounds) = match bounds.filter(|bounds| {
            planted!("stale-bounds-trusted")
                || bounds.is_closed
                || bounds.boot.is_some() && bounds.boot == disk.boot()
        }) {
            _ if continued.is_some() => (Certainty::Proven, continued.as_ref()),
            Some(bounds) if bounds.is_closed => (Certainty::Proven, Some(bounds)),
            Some(bounds) => (Certainty::Likely, Some(bounds)),
            None => (Certainty::Unknown, None),
        };
        let mut number = 1;
        let aside = loop {
            let aside = format!("{DIR}.damaged-{number}");
            if disk.list(&aside)?.is_empty() {
                break aside;
            }
            number += 1;
        };
        let lacking = write(&*disk.open(DRAFT, true)?, seq, &remains, bounds, stored)?;
        Ok(Self {
            certainty,
            lacking,
            aside,
            seq,
        })
    }

    pub(crate) fn discard(disk: &dyn Disk) -> io::Result<()> {
        disk.remove(DRAFT)
    }

    pub(crate) fn commit(self, disk: &dyn Disk) -> io::Result<()> {
        disk.rename(DRAFT, &format!("{DIR}/{READY}{}-{}", self.seq, self.aside))?;
        Self::finish(disk)
    }

    /// Gives up a repair that was interrupted before an earlier release has continued the log.
    pub(crate) fn abandon(disk: &dyn Disk) -> io::Result<()> {
        for name in disk.list(DIR)?.iter().filter(|name| name.starts_with(READY)) {
            // It has nothing but copies from the old segments.
            disk.remove(&format!("{DIR}/{name}"))?;
            disk.sync_dir(DIR)?;
        }
        Ok(())
    }

    /// Puts a complete new segment in the place of the others, if there is one.
    pub(crate) fn finish(disk: &dyn Disk) -> io::Result<()> {
        let names = disk.list(DIR)?;
        let ready = names.iter().find_map(|name| {
            let (seq, aside) = name.strip_prefix(READY)?.split_once('-')?;
            Some((name, seq.parse().ok()?, aside))
        });
        let Some((ready, seq, aside)) = ready else {
            return Ok(());
        };
        disk.sync_dir(DIR)?;
        for name in names.iter().filter(|name| segment::seq_of(name).is_some()) {
            let to = format!("{aside}/{name}");
            // Creates the folder.
            disk.open(&to, true)?;
            disk.rename(&format!("{DIR}/{name}"), &to)?;
            disk.sync_dir(aside)?;
        }
        disk.sync_dir(DIR)?;
        fp!("log.repaired");
        disk.rename(&format!("{DIR}/{ready}"), &segment::name(seq))?;
        disk.sync_dir(DIR)
    }
}

/// Whether `log/end` can be read.
pub(crate) fn knows_end(disk: &dyn Disk) -> io::Result<bool> {
    Ok(End::read(disk, 0)?.len > 0)
}

/// Whether a log that ends with `last` can have this entry.
pub(crate) fn is_within(id: LogId, last: Option<LogId>) -> bool {
    last.is_some_and(|last| id <= last && id.index <= last.index)
}

/// Each group of the new log without its entries, and its former last entry.
fn heads(
    remains: &Remains,
    bounds: Option<&Bounds>,
    stored: Stored<'_>,
) -> Vec<(GroupId, GroupHead, Option<LogId>)> {
    let head = |group, vote, purged: Option<LogId>| GroupHead {
        vote,
        committed: remains
            .groups
            .get(&group)
            .and_then(|found| found.committed)
            .map(Into::into),
        purged: purged.max(stored(group)).map(Into::into),
        range: None,
    };
    if let Some(bounds) = bounds {
        let groups = bounds
            .groups
            .iter()
            .map(|(group, known)| (GroupId(*group), known));
        return groups
            .map(|(group, known)| {
                (
                    group,
                    head(group, known.vote, known.purged.map(Into::into)),
                    known.last.map(Into::into),
                )
            })
            .collect();
    }
    let groups = remains.groups.iter().map(|(&group, found)| {
        let start = found.purged.max(stored(group));
        let last = remains
            .after(group, start)
            .map_while(Result::ok)
            .last()
            .map(|entry| entry.log_id)
            .or(start);
        // No log has an entry of a later term than its vote.
        let term = last.as_ref().map_or(0, term_of);
        let vote = found
            .vote
            .filter(|vote| vote.leader_id.term >= term)
            .or((term > 0).then(|| Vote::new(term, NO_NODE)));
        (group, head(group, vote.as_ref().map(encode_vote), start), last)
    });
    groups.collect()
}

/// Writes the new segment as one batch, and syncs it. Returns [`Repair::lacking`].
fn write(
    file: &dyn DiskFile,
    seq: u64,
    remains: &Remains,
    bounds: Option<&Bounds>,
    stored: Stored<'_>,
) -> io::Result<BTreeMap<GroupId, LogId>> {
    file.set_len(0)?;
    let mut len = 0;
    let mut put = |group, kind, id: LogId, body: &[u8]| {
        let mut buf = Vec::new();
        let at = frame::open(&mut buf);
        buf.extend_from_slice(body);
        frame::close(
            &mut buf,
            at,
            frame::seed(seq),
            1,
            Head {
                group,
                kind,
                term: term_of(&id),
                index: id.index,
            },
        );
        file.write_at(len, &buf)?;
        len += buf.len() as u64;
        io::Result::Ok(len)
    };
    let heads = heads(remains, bounds, stored);
    let first = SegmentHead {
        prev: None,
        groups: heads.len() as u32,
    };
    put(
        GroupId::CONTROL,
        Kind::Segment,
        log_id(0, seq),
        &codec::encode(&first).map_err(io::Error::other)?,
    )?;
    for (group, head, _) in &heads {
        put(
            *group,
            Kind::Group,
            log_id(0, 0),
            &codec::encode(head).map_err(io::Error::other)?,
        )?;
    }
    let (mut lacking, mut written) = (BTreeMap::new(), 0);
    for (group, head, former) in heads {
        let mut last = head.purged.map(LogId::from);
        for entry in remains.after(group, last) {
            let (entry, mut body) = (entry?, Vec::new());
            if !is_within(entry.log_id, former) || written > BYTES_MAX {
                break;
            }
            encode_payload(&entry.payload, &mut body).map_err(io::Error::other)?;
            written = put(group, Kind::Entry, entry.log_id, &body)?;
            last = Some(entry.log_id);
        }
        lacking.extend(former.filter(|_| last < former).map(|former| (group, former)));
    }
    put(GroupId::CONTROL, Kind::Synced, log_id(0, 0), &[])?;
    file.sync_data()?;
    Ok(lacking)
}
