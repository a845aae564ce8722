//! Reads every intact frame of a damaged log.
//!
//! Invariant: an entry counts as the successor of another only if both have one term, or if no frame between them is missing. A missing
//! one may have replaced entries.
//! Not here: the new log that is made of them (`repair`).

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use clinch_types::codec;

use super::bounds::Bounds;
use super::frame::{self, HEADER, Head, Header, Kind};
use super::segment::{self, Segment};
use super::writer::{GroupHead, SegmentHead};
use crate::GroupId;
use crate::disk::{self, Disk};
use crate::raft::{Entry, LogId, Vote, log_id, term_of};
use crate::wire::decode_vote;

struct Found {
    term: u64,
    /// The entry before it, if that is known.
    after: Option<LogId>,
    /// The number of gaps before its frame.
    gaps: u64,
    segment: Arc<Segment>,
    offset: u64,
}

/// The last of each kind that was found of a group, and its entries.
#[derive(Default)]
pub(super) struct GroupRemains {
    pub(super) vote: Option<Vote>,
    pub(super) committed: Option<LogId>,
    pub(super) purged: Option<LogId>,
    entries: BTreeMap<u64, Found>,
}

/// See the module.
#[derive(Default)]
pub(crate) struct Remains {
    pub(super) groups: BTreeMap<GroupId, GroupRemains>,
    /// The given bounds, continued to the last frame. `None` if a frame after them is missing.
    pub(super) continued: Option<Bounds>,
    /// The segment and the offset at which the last frame ends.
    pub(super) end: (u64, u64),
    /// The number and the length of the newest file.
    pub(super) newest: (u64, u64),
    gaps: u64,
}

impl Remains {
    /// Reads the segments in a folder.
    pub(crate) fn read(disk: &dyn Disk, dir: &str, bounds: Option<&Bounds>) -> io::Result<Self> {
        let mut remains = Self::default();
        let bounds_at = |place| {
            bounds
                .filter(|bounds| (bounds.end.seq, bounds.end.pos) == place)
                .cloned()
        };
        for name in disk.list(dir)? {
            let Some(seq) = segment::seq_of(&name) else {
                continue;
            };
            let file = disk.open(&format!("{dir}/{name}"), false)?;
            let (bytes, seed, mut at) = (disk::read_all(&*file)?, frame::seed(seq), 0);
            let segment = Arc::new(Segment { seq, file });
            remains.newest = (seq, bytes.len() as u64);
            while at + HEADER <= bytes.len() {
                let Some((header, body)) = frame::parse(&bytes[at..], seed) else {
                    // The body of a damaged entry is a client's data, which may look like frames.
                    at += frame::parse_header(&bytes[at..], seed).map_or(1, |header| header.len);
                    continue;
                };
                let follows = match header.kind {
                    Kind::Segment => codec::decode(body).ok().and_then(|head: SegmentHead| head.prev),
                    _ => Some((seq, at as u64)),
                };
                if follows != Some(remains.end) {
                    remains.gaps += 1;
                    remains.continued = follows.and_then(bounds_at);
                }
                remains.frame(&header, body, &segment, at as u64);
                at += header.len;
                remains.end = (seq, at as u64);
                remains.continued = remains.continued.or_else(|| bounds_at(remains.end));
            }
        }
        Ok(remains)
    }

    fn frame(&mut self, header: &Header, body: &[u8], segment: &Arc<Segment>, offset: u64) {
        let Header {
            group,
            kind,
            term,
            index,
            ..
        } = *header;
        if let Some(bounds) = &mut self.continued {
            bounds.note(
                Head {
                    group,
                    kind,
                    term,
                    index,
                },
                body,
            );
        }
        let found = match kind {
            Kind::Segment | Kind::Synced => return,
            Kind::Forget => return drop(self.groups.remove(&group)),
            _ => self.groups.entry(group).or_default(),
        };
        match kind {
            Kind::Group => {
                let head: GroupHead = codec::decode(body).unwrap_or_default();
                found.vote = head.vote.and_then(|vote| decode_vote(&vote).ok());
                found.committed = head.committed.map(Into::into);
                found.purged = head.purged.map(Into::into);
                found
                    .entries
                    .split_off(&head.range.map_or(0, |(_, last)| last.saturating_add(1)));
            }
            Kind::Entry => {
                found.entries.split_off(&index);
                let last = found
                    .entries
                    .last_key_value()
                    .filter(|(_, last)| last.gaps == self.gaps);
                let after = last.map(|(index, last)| log_id(last.term, *index));
                let after = found
                    .purged
                    .filter(|id| Some(id.index) == index.checked_sub(1))
                    .or(after);
                found.entries.insert(
                    index,
                    Found {
                        term,
                        after,
                        gaps: self.gaps,
                        segment: Arc::clone(segment),
                        offset,
                    },
                );
            }
            Kind::Truncate => {
                drop(
                    found
                        .entries
                        .split_off(&if term == 1 { index.saturating_add(1) } else { 0 }),
                )
            }
            Kind::Vote => found.vote = decode_vote(body).ok(),
            Kind::Committed => found.committed = Some(log_id(term, index)),
            Kind::Purge => found.purged = Some(log_id(term, index)),
            Kind::Segment | Kind::Synced | Kind::Forget => {}
        }
    }

    /// The entries that are known to follow this one.
    pub(crate) fn after(
        &self,
        group: GroupId,
        mut last: Option<LogId>,
    ) -> impl Iterator<Item = io::Result<Entry>> {
        std::iter::from_fn(move || {
            let index = last.map_or(Some(0), |last| last.index.checked_add(1))?;
            let found = self.groups.get(&group)?.entries.get(&index)?;
            if last.is_some_and(|last| term_of(&last) != found.term && found.after != Some(last)) {
                return None;
            }
            last = Some(log_id(found.term, index));
            Some(found.segment.read(found.offset, group, found.term, index))
        })
    }
}
