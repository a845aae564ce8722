//! Reads every intact frame of a damaged log.
//!
//! Invariant: an entry counts as the successor of another only if both have one term, or if no frame between them is missing. A missing
//! one may have replaced entries. A damaged frame is not missing if its header shows that it has replaced none.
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
    /// `None` if the frame is damaged, and only its header is known.
    place: Option<(Arc<Segment>, u64)>,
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
    /// As `end`, but including damaged frames that are no gap.
    known_end: (u64, u64),
}

impl GroupRemains {
    fn add(&mut self, header: &Header, gaps: u64, place: Option<(Arc<Segment>, u64)>) {
        let Header { term, index, .. } = *header;
        self.entries.split_off(&index);
        let last = self
            .entries
            .last_key_value()
            .filter(|(_, last)| last.gaps == gaps);
        let after = last.map(|(index, last)| log_id(last.term, *index));
        let after = self
            .purged
            .filter(|id| Some(id.index) == index.checked_sub(1))
            .or(after);
        self.entries.insert(
            index,
            Found {
                term,
                after,
                gaps,
                place,
            },
        );
    }
}

/// Where the frame before this one ends.
fn follows(header: &Header, body: &[u8], own: (u64, u64)) -> Option<(u64, u64)> {
    match header.kind {
        Kind::Segment => codec::decode(body).ok().and_then(|head: SegmentHead| head.prev),
        _ => Some(own),
    }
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
            let (mut bytes, seed, mut at) = (disk::read_all(&*file)?, frame::seed(seq), 0);
            let segment = Arc::new(Segment { seq, file });
            remains.newest = (seq, bytes.len() as u64);
            while at + HEADER <= bytes.len() {
                let Some((header, body)) = frame::parse(&bytes[at..], seed) else {
                    at += remains.damaged(&mut bytes[at..], (seq, at as u64));
                    continue;
                };
                let follows = follows(&header, body, (seq, at as u64));
                remains.gaps += u64::from(follows != Some(remains.known_end));
                if follows != Some(remains.end) {
                    remains.continued = follows.and_then(bounds_at);
                }
                remains.frame(&header, body, &segment, at as u64);
                at += header.len;
                remains.end = (seq, at as u64);
                remains.known_end = remains.end;
                remains.continued = remains.continued.or_else(|| bounds_at(remains.end));
            }
        }
        Ok(remains)
    }

    /// Notes what the header of an invalid frame shows. Returns the bytes to skip: its body is a client's data, which may look like frames.
    fn damaged(&mut self, bytes: &mut [u8], (seq, at): (u64, u64)) -> usize {
        let (seed, is_expected) = (frame::seed(seq), at == 0 || (seq, at) == self.known_end);
        let (header, body) = if let Some(header) = frame::parse_header(bytes, seed) {
            (header, &[][..])
        } else if is_expected && let Some(header) = frame::correct_header(bytes, seed) {
            (header, &bytes[HEADER..header.len])
        } else {
            return 1;
        };
        if follows(&header, body, (seq, at)) != Some(self.known_end) {
            return header.len;
        }
        match (header.kind, self.groups.get_mut(&header.group)) {
            (Kind::Entry, Some(group)) if group.entries.range(header.index..).next().is_none() => {
                group.add(&header, self.gaps, None);
            }
            (Kind::Entry | Kind::Truncate | Kind::Purge | Kind::Forget, _) => return header.len,
            (Kind::Segment | Kind::Group | Kind::Vote | Kind::Committed | Kind::Synced, _) => {}
        }
        self.known_end = (seq, at + header.len as u64);
        header.len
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
            Kind::Entry => found.add(header, self.gaps, Some((Arc::clone(segment), offset))),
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
            let (segment, offset) = found.place.as_ref()?;
            last = Some(log_id(found.term, index));
            Some(segment.read(*offset, group, found.term, index))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::SimDisk;

    const GROUP: GroupId = GroupId(1);
    const FRAME: usize = HEADER + 1;

    /// Whether entry 2, of term 3, is known to follow `last`. The frame before it has these bits flipped.
    fn is_continued((kind, term, index): (Kind, u64, u64), bits: &[usize], last: LogId) -> bool {
        let first = u64::from(kind != Kind::Entry);
        let mut bytes = Vec::new();
        for (kind, term, index) in [(Kind::Entry, 1, first), (kind, term, index), (Kind::Entry, 3, 2)] {
            let at = frame::open(&mut bytes);
            bytes.push(0);
            frame::close(
                &mut bytes,
                at,
                frame::seed(1),
                1,
                Head {
                    group: GROUP,
                    kind,
                    term,
                    index,
                },
            );
        }
        for bit in bits {
            bytes[FRAME + bit / 8] ^= 1 << (bit % 8);
        }
        let disk = SimDisk::new(1);
        disk.overwrite(&segment::name(1), bytes);
        let remains = Remains::read(&*disk.mount(), segment::DIR, None).unwrap();
        remains.after(GROUP, Some(last)).next().is_some()
    }

    #[test]
    fn a_flipped_bit_hides_a_change_of_term_only_if_its_frame_may_have_replaced_entries() {
        let (hint, entry) = ((Kind::Committed, 1, 0), (Kind::Entry, 2, 1));
        for bit in 0..FRAME * 8 {
            assert!(is_continued(hint, &[bit], log_id(1, 1)), "{bit}");
            assert!(is_continued(entry, &[bit], log_id(2, 1)), "{bit}");
            assert!(!is_continued(entry, &[bit], log_id(1, 1)), "another entry 1");
            assert!(
                !is_continued(entry, &[bit], log_id(1, 0)),
                "the damaged entry itself"
            );
            assert!(
                !is_continued((Kind::Truncate, 1, 0), &[bit], log_id(1, 1)),
                "{bit}"
            );
        }
        assert!(
            !is_continued(hint, &[200, 300], log_id(1, 1)),
            "the header is lost"
        );
    }
}
