//! Recovery of the log after a shutdown or a crash.
//!
//! Invariant: the result is everything that the writer had made durable, and possibly a prefix of its last, unfinished
//! batch. Otherwise recovery fails with [`OpenError::Damaged`]. An invalid frame counts as a torn tail only if nothing
//! proves that its batch was synced. The sync of batch n is proven by any valid frame of a later batch, and by the mark
//! of n. The file `end` proves what a log that was cut cannot.
//!
//! One kind of damage loses nothing: that of entries whose effects are in the state store. They are purged.
//!
//! Segments are freed out of order, so an old one may contain entries that were truncated, purged or overwritten later.
//! This is safe because every segment starts with all data of the older ones except entries: each group's range
//! excludes outdated entries.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use clinch_types::{codec, fp, planted};

use super::end::{End, EndFile};
use super::frame::{self, HEADER, Header, Kind};
use super::segment::{self, Segment};
use super::state::{GroupIndex, Live, Released, Slot};
use super::writer::{Current, GroupHead, SegmentHead, WriterGroup, WriterState};
use crate::disk::{self, Disk};
use crate::raft::{LogId, log_id, term_of};
use crate::wire::decode_vote;
use crate::{GroupId, OpenError, metric_names};

/// Upper bound of indexes and batch numbers, with room for further increments. No writer reaches it, so a greater
/// number is damage that the checksums did not detect.
const NUMBER_MAX: u64 = u64::MAX >> 1;

/// Returns the last entry of a group whose effects are in the state store.
pub(crate) type Stored<'a> = &'a dyn Fn(GroupId) -> Option<LogId>;

/// The content of the log.
pub(super) struct Recovered {
    pub(super) groups: BTreeMap<GroupId, GroupIndex>,
    pub(super) segments: BTreeMap<u64, Live>,
    pub(super) writer: WriterState,
    /// Purges of damaged entries. `groups` has them already, and the writer must get them first. Until then, their
    /// segments stay, so that a second recovery finds the same entries.
    pub(super) purges: Vec<(GroupId, LogId, Released)>,
}

/// The place of an entry and the length of its frame.
struct Found {
    term: u64,
    segment: u64,
    offset: u64,
    bytes: u64,
}

#[derive(Default)]
struct Replay {
    groups: BTreeMap<GroupId, (WriterGroup, BTreeMap<u64, Found>)>,
    /// Groups that the head of the replayed segment has not named yet.
    unnamed: BTreeSet<GroupId>,
}

/// One segment after reading.
struct Scan {
    bytes: Vec<u8>,
    frames: Vec<(usize, Header)>,
    /// The offsets of the entries among them whose bodies are damaged.
    damaged: BTreeSet<usize>,
    /// The end of the valid frames.
    end: usize,
    /// The newest batch that valid frames after that end prove to be synced.
    tail: Option<u64>,
    /// The offset after the last valid frame or header.
    tail_end: usize,
    /// The head of the segment, if it is complete.
    head: Option<SegmentHead>,
}

impl Scan {
    /// Whether all synced frames are there. A file that has become shorter has lost none if zeros follow its last one.
    fn reaches(&self, synced: End) -> bool {
        let is_whole =
            self.bytes.len() as u64 >= synced.len || self.bytes[self.end..].starts_with(&[0; HEADER]);
        self.end as u64 >= synced.pos && is_whole
    }

    /// The oldest batch that may be incomplete or missing.
    fn open_batch(&self) -> u64 {
        let ended = |h: &Header| h.last || h.kind == Kind::Synced;
        self.frames
            .last()
            .map_or(0, |(_, h)| h.batch + u64::from(ended(h)))
    }

    /// The start of the bytes that the last sync had to make durable: the last batch, and the mark before it.
    fn unproven_from(&self) -> usize {
        let oldest = self.frames.last().map_or(0, |(_, h)| h.batch.saturating_sub(1));
        let first = self.frames.iter().find(|(_, h)| h.batch >= oldest);
        first.map_or(self.end, |(at, _)| *at)
    }

    /// The number of the next batch. Existing frames get a final mark if they have none.
    fn next_batch(&self) -> u64 {
        self.frames.last().map_or(0, |(_, h)| h.batch + 1)
    }
}

/// Recovers the log and removes its torn tail. Keeps at most `free_max` segments for reuse. It must reach `least`, too.
pub(super) fn recover(
    disk: &dyn Disk,
    free_max: usize,
    stored: Stored<'_>,
    least: End,
) -> Result<Recovered, OpenError> {
    let listed = disk.list(segment::DIR).map_err(OpenError::io("list the log"))?;
    let mut free: VecDeque<String> = listed
        .iter()
        .filter(|n| n.starts_with("free-"))
        .map(|n| format!("{}/{n}", segment::DIR))
        .collect();
    let mut seqs: Vec<u64> = listed.iter().filter_map(|n| segment::seq_of(n)).collect();
    seqs.sort_unstable();
    let next_seq = seqs.last().map_or(1, |seq| seq + 1);
    // File names whose durability is uncertain after a crash must not vanish later.
    if !listed.is_empty() {
        disk.sync_dir(segment::DIR)
            .map_err(OpenError::io("sync the log's folder"))?;
    }
    let synced = End::read(disk, next_seq - 1)
        .map_err(OpenError::io("read the end of the log"))?
        .max(least);
    drop_torn_creation(disk, &mut seqs, synced)?;
    if seqs.last().copied().unwrap_or(0) < synced.seq {
        return Err(synced.not_reached(0));
    }
    let (mut found, newest) =
        read(disk, &seqs, synced, None).or_else(|damage| read_around(disk, &seqs, synced, stored, damage))?;
    let Recovered { segments, writer, .. } = &mut found;
    (writer.next_seq, writer.next_batch) = (next_seq, 1);
    if let Some((seq, scan)) = newest {
        let (current, end) = cut(Arc::clone(&segments[&seq].segment), &scan)?;
        writer.end = Some(EndFile::create(disk, end).map_err(OpenError::io("note the end of the log"))?);
        writer.current = Some(current);
        writer.next_batch = scan.next_batch();
    }
    free_dead(
        disk,
        &seqs,
        segments,
        &mut free,
        writer.current.as_ref().map(|c| c.segment.seq),
    );
    while free.len() > free_max {
        if let Some(name) = free.pop_back()
            && let Err(error) = disk.remove(&name)
        {
            tracing::warn!(%name, %error, "free log segment cannot be removed");
        }
    }
    writer.free = free;
    Ok(found)
}

/// The content of some segments, and the newest of them.
type Read = (Recovered, Option<(u64, Scan)>);

/// Reads segments, and changes nothing. With `stored`, entries may be damaged or missing if the state store has their effects.
fn read(disk: &dyn Disk, seqs: &[u64], synced: End, stored: Option<Stored<'_>>) -> Result<Read, OpenError> {
    let mut replay = Replay::default();
    let mut segments = BTreeMap::new();
    let mut prev: Option<(u64, Scan)> = None;
    for (at, &seq) in seqs.iter().enumerate() {
        let name = segment::name(seq);
        let file = disk
            .open(&name, false)
            .map_err(OpenError::io(format!("open {name}")))?;
        let bytes = disk::read_all(&*file).map_err(OpenError::io(format!("read {name}")))?;
        let mut found = scan(bytes, seq, 0);
        if let Some(proven) = found.tail.filter(|_| stored.is_some()) {
            found = scan(found.bytes, seq, proven);
        }
        check(&name, &found, prev.as_ref(), at + 1 == seqs.len())?;
        if seq == synced.seq && !found.reaches(synced) && !planted!("damage-ignored") {
            return Err(synced.not_reached(found.end as u64));
        }
        replay.segment(seq, &found)?;
        let mut live = Live::new(Arc::new(Segment { seq, file }), found.end as u64);
        live.dropped = found.damaged.iter().map(|at| *at as u64).collect();
        segments.insert(seq, live);
        // From here on only the end of the segment is needed.
        found.bytes = Vec::new();
        prev = Some((seq, found));
    }
    Ok((replay.finish(segments, stored)?, prev))
}

/// Reads a damaged log without the parts that the state store replaces. Fails with `damage` if a vote or another entry may be lost.
fn read_around(
    disk: &dyn Disk,
    seqs: &[u64],
    synced: End,
    stored: Stored<'_>,
    damage: OpenError,
) -> Result<Read, OpenError> {
    if !matches!(damage, OpenError::Damaged { .. }) {
        return Err(damage);
    }
    let mut first = 0;
    let found = loop {
        match read(disk, &seqs[first..], synced, Some(stored)) {
            // The head of the next segment has all but the entries.
            Err(OpenError::Damaged { file, .. }) => {
                match seqs.iter().position(|seq| segment::name(*seq) == file) {
                    Some(at) if at + 1 < seqs.len() => first = at + 1,
                    _ => return Err(damage),
                }
            }
            other => break other?,
        }
    };
    tracing::warn!(%damage, "the log is damaged, but the state store has all of that part: nothing is lost. Check the disk");
    // A dropped entry stays in its segment until that is freed. Passing over it again is no repair.
    let is_repair = first > 0 || !found.0.purges.is_empty();
    metrics::counter!(metric_names::REPAIRS).increment(is_repair.into());
    Ok(found)
}

/// Removes the newest segment if the crash happened before its head was durable: nothing in it was acknowledged.
fn drop_torn_creation(disk: &dyn Disk, seqs: &mut Vec<u64>, synced: End) -> Result<(), OpenError> {
    let Some(&seq) = seqs.last() else { return Ok(()) };
    let name = segment::name(seq);
    let file = disk
        .open(&name, false)
        .map_err(OpenError::io(format!("open {name}")))?;
    let scan = scan(
        disk::read_all(&*file).map_err(OpenError::io(format!("read {name}")))?,
        seq,
        0,
    );
    if scan.head.is_some() {
        return Ok(());
    }
    let first_batch = scan.frames.first().map(|(_, h)| h.batch);
    if let Some(proven) = scan.tail
        && first_batch.is_none_or(|first| proven >= first)
        && (first_batch.is_some() || scan.tail_spans_batches(seq))
    {
        return Err(OpenError::damaged(
            name,
            scan.end as u64,
            "the head of the segment is damaged",
        ));
    }
    if seq <= synced.seq {
        return Err(synced.not_reached(0));
    }
    // It is not kept for reuse: if its number were used again, its frames could be taken for new ones.
    tracing::info!(%name, "removing an incomplete new log segment");
    disk.remove(&name)
        .map_err(OpenError::io(format!("remove {name}")))?;
    disk.sync_dir(segment::DIR)
        .map_err(OpenError::io("sync the log's folder"))?;
    seqs.pop();
    Ok(())
}

impl Scan {
    /// Whether the valid frames after an invalid first one belong to more than one batch, or contain a mark. Either
    /// proves that the first batch was synced.
    fn tail_spans_batches(&self, seq: u64) -> bool {
        let seed = frame::seed(seq);
        let mut first = None;
        let mut at = self.end;
        while at + HEADER <= self.bytes.len() {
            match frame::parse(&self.bytes[at..], seed) {
                Some((h, _)) if h.kind == Kind::Synced || first.is_some_and(|batch| batch != h.batch) => {
                    return true;
                }
                Some((h, _)) => {
                    first = Some(h.batch);
                    at += h.len;
                }
                None => at += 1,
            }
        }
        false
    }
}

/// Passes over entries with a damaged body in the batches up to `tolerated`.
fn scan(bytes: Vec<u8>, seq: u64, tolerated: u64) -> Scan {
    let seed = frame::seed(seq);
    let mut frames: Vec<(usize, Header)> = Vec::new();
    let (mut at, mut damaged) = (0, BTreeSet::new());
    while let Some(header) = frame::parse_header(&bytes[at..], seed) {
        if frame::parse(&bytes[at..], seed).is_none() {
            if header.kind != Kind::Entry || !(1..=tolerated).contains(&header.batch) {
                break;
            }
            damaged.insert(at);
        }
        let follows = match frames.last() {
            None => header.kind == Kind::Segment,
            // This also holds after a batch that recovery has truncated: the mark ends it.
            Some((_, prev)) if header.kind == Kind::Synced => {
                prev.kind != Kind::Synced && header.batch == prev.batch
            }
            Some((_, prev)) if prev.last || prev.kind == Kind::Synced => header.batch == prev.batch + 1,
            Some((_, prev)) => header.batch == prev.batch,
        };
        if !follows || header.batch > NUMBER_MAX || (header.kind == Kind::Segment && at > 0) {
            break;
        }
        frames.push((at, header));
        at += header.len;
    }
    let mut scan = Scan {
        bytes,
        frames,
        damaged,
        end: at,
        tail: None,
        tail_end: at,
        head: None,
    };
    while at + HEADER <= scan.bytes.len() {
        match frame::parse_header(&scan.bytes[at..], seed) {
            Some(header) if frame::parse(&scan.bytes[at..], seed).is_some() => {
                at += header.len;
                let proven = header
                    .batch
                    .saturating_sub(u64::from(header.kind != Kind::Synced));
                (scan.tail, scan.tail_end) = (scan.tail.max(Some(proven)), at);
            }
            Some(_) => (scan.tail_end, at) = (at + HEADER, at + 1),
            None => at += 1,
        }
    }
    scan.head = read_head(&scan);
    scan
}

fn read_head(scan: &Scan) -> Option<SegmentHead> {
    let (at, header) = scan.frames.first()?;
    let head: SegmentHead = codec::decode(&scan.bytes[at + HEADER..at + header.len]).ok()?;
    let groups = scan.frames[1..]
        .iter()
        .take_while(|(_, h)| h.kind == Kind::Group)
        .count();
    (groups == head.groups as usize).then_some(head)
}

/// Refuses a segment that lost synced data, or whose predecessor did.
fn check(name: &str, scan: &Scan, prev: Option<&(u64, Scan)>, newest: bool) -> Result<(), OpenError> {
    if planted!("damage-ignored") && scan.head.is_some() {
        return Ok(());
    }
    let Some(head) = scan.head else {
        return Err(OpenError::damaged(
            name,
            scan.end as u64,
            "the head of the segment is damaged",
        ));
    };
    if let Some((prev_seq, prev)) = prev {
        let prev_name = segment::name(*prev_seq);
        match head.prev {
            Some((seq, end)) if seq == *prev_seq && end != prev.end as u64 => {
                let reason = format!("its data reach to byte {end}");
                return Err(OpenError::damaged(prev_name, prev.end as u64, reason));
            }
            Some((seq, _)) if seq == *prev_seq && scan.frames[0].1.batch != prev.next_batch() => {
                return Err(OpenError::damaged(
                    name,
                    0,
                    "its first batch does not follow the segment before",
                ));
            }
            _ => {}
        }
    }
    if let Some(proven) = scan.tail
        && proven >= scan.open_batch()
    {
        return Err(OpenError::damaged(
            name,
            scan.end as u64,
            "a bad frame with valid ones after it",
        ));
    }
    if !newest
        && scan
            .frames
            .last()
            .is_some_and(|(_, h)| !h.last && h.kind != Kind::Synced)
    {
        return Err(OpenError::damaged(
            name,
            scan.end as u64,
            "its last batch is cut short",
        ));
    }
    Ok(())
}

/// Makes the recovered data durable, and erases what follows it. Also returns their end.
fn cut(segment: Arc<Segment>, scan: &Scan) -> Result<(Current, End), OpenError> {
    fp!("log.before_cut");
    let name = segment::name(segment.seq);
    let failed = |source| OpenError::Io {
        action: format!("cut {name}"),
        source,
    };
    let filled = segment.file.len().map_err(failed)?;
    let end = scan.end as u64;
    let mut head = [0; HEADER];
    let there = segment.file.read_at(end, &mut head).map_err(failed)?;
    // Valid frames of the torn batch must not become part of the log again after shorter new frames, and a repair must not
    // believe its headers. Remains of other data can never become valid, so erasing one header is enough there.
    let other_data = if frame::is_end(&head[..there]) { 0 } else { HEADER };
    let erase_to = scan.tail_end.max(scan.end + other_data) as u64;
    if erase_to > end {
        tracing::info!(%name, end, "cutting the torn tail of the log");
        let len =
            usize::try_from(erase_to.min(filled) - end).map_err(|e| failed(std::io::Error::other(e)))?;
        segment.file.write_at(end, &vec![0; len]).map_err(failed)?;
    }
    // After a crash of the process the bytes may only be in the page cache, but Raft will rely on them. If the crash
    // was caused by a failed sync, the kernel may even treat them as written. Only writing them again makes them
    // durable.
    let unproven = if planted!("sync-not-repeated") {
        scan.end
    } else {
        scan.unproven_from()
    };
    let mut again = vec![0; scan.end - unproven];
    disk::read_exact_at(&*segment.file, unproven as u64, &mut again).map_err(failed)?;
    segment.file.write_at(unproven as u64, &again).map_err(failed)?;
    segment.file.set_len(filled).map_err(failed)?;
    segment.file.sync_data().map_err(failed)?;
    let marked = scan.frames.last().map(|(_, h)| h.batch);
    let mut current = Current {
        segment,
        pos: end,
        filled,
        dirty: false,
        marked,
    };
    let synced = current.end();
    if scan.frames.last().is_some_and(|(_, h)| h.kind != Kind::Synced) {
        // The data is synced now. If the batch was truncated, this mark is its end.
        let mark = frame::synced_mark(frame::seed(current.segment.seq), scan.next_batch() - 1);
        current.segment.file.write_at(end, &mark).map_err(failed)?;
        current.pos += mark.len() as u64;
        current.filled = current.filled.max(current.pos);
        current.dirty = true;
        if scan.open_batch() != scan.next_batch() {
            // A batch without an end must get one before the next batch starts. Otherwise the next batch would prove
            // that data is missing here.
            current.segment.file.sync_data().map_err(failed)?;
            current.dirty = false;
        }
    }
    Ok((current, synced))
}

fn free_dead(
    disk: &dyn Disk,
    seqs: &[u64],
    segments: &mut BTreeMap<u64, Live>,
    free: &mut VecDeque<String>,
    current: Option<u64>,
) {
    segments.retain(|seq, live| live.entries > 0 || Some(*seq) == current);
    for &seq in seqs.iter().filter(|seq| !segments.contains_key(seq)) {
        let (name, free_name) = (segment::name(seq), segment::free_name(seq));
        match disk.rename(&name, &free_name) {
            Ok(()) => free.push_back(free_name),
            Err(error) => tracing::warn!(%name, %error, "cannot rename a free log segment for reuse"),
        }
    }
}

impl Replay {
    fn segment(&mut self, seq: u64, scan: &Scan) -> Result<(), OpenError> {
        for (at, header) in &scan.frames {
            let body = &scan.bytes[at + HEADER..at + header.len];
            self.frame(seq, *at as u64, header, body)
                .map_err(|reason| OpenError::damaged(segment::name(seq), *at as u64, reason))?;
            if scan.damaged.contains(at)
                && let Some((_, entries)) = self.groups.get_mut(&header.group)
            {
                entries.remove(&header.index);
            }
        }
        Ok(())
    }

    fn frame(&mut self, seq: u64, offset: u64, header: &Header, body: &[u8]) -> Result<(), String> {
        if !matches!(header.kind, Kind::Segment | Kind::Group) {
            for gone in std::mem::take(&mut self.unnamed) {
                self.groups.remove(&gone);
            }
        }
        if header.index > NUMBER_MAX {
            return Err(format!(
                "index {}, at most {NUMBER_MAX} is possible",
                header.index
            ));
        }
        let id = log_id(header.term, header.index);
        match header.kind {
            Kind::Segment => {
                self.unnamed = self.groups.keys().copied().collect();
                return Ok(());
            }
            Kind::Synced => return Ok(()),
            Kind::Forget => {
                self.groups.remove(&header.group);
                return Ok(());
            }
            Kind::Group | Kind::Entry | Kind::Vote | Kind::Committed | Kind::Truncate | Kind::Purge => {}
        }
        let (group, entries) = self.groups.entry(header.group).or_default();
        match header.kind {
            Kind::Group => {
                self.unnamed.remove(&header.group);
                let head: GroupHead = codec::decode(body).map_err(|e| e.to_string())?;
                group.vote = head
                    .vote
                    .map(|v| decode_vote(&v))
                    .transpose()
                    .map_err(|e| e.to_string())?;
                group.committed = head.committed.map(Into::into);
                group.purged = head.purged.map(Into::into);
                group.range = head.range;
                group.note_truncation(header.term, header.index);
                check_range(group)?;
                keep_range(group, entries);
            }
            Kind::Entry => {
                let expected = group
                    .range
                    .map(|(_, last)| last)
                    .max(group.purged.map(|p| p.index))
                    .map(|i| i + 1);
                if expected.is_some_and(|expected| expected != header.index) {
                    return Err(format!(
                        "entry {} of group {} out of order",
                        header.index, header.group
                    ));
                }
                let bytes = header.len as u64;
                entries.insert(
                    header.index,
                    Found {
                        term: header.term,
                        segment: seq,
                        offset,
                        bytes,
                    },
                );
                group.appended(header.index);
            }
            Kind::Vote => group.vote = Some(decode_vote(body).map_err(|e| e.to_string())?),
            Kind::Committed => group.committed = Some(id),
            Kind::Truncate => {
                group.truncated(
                    segment::position(seq, offset),
                    (header.term == 1).then_some(header.index),
                );
                keep_range(group, entries);
            }
            Kind::Purge => {
                group.purged(id);
                keep_range(group, entries);
            }
            Kind::Segment | Kind::Synced | Kind::Forget => unreachable!("handled above"),
        }
        Ok(())
    }

    /// Checks that no entry is missing, and builds the log's initial state.
    fn finish(
        mut self,
        mut segments: BTreeMap<u64, Live>,
        stored: Option<Stored<'_>>,
    ) -> Result<Recovered, OpenError> {
        for gone in std::mem::take(&mut self.unnamed) {
            self.groups.remove(&gone);
        }
        let (mut indexes, mut writer, mut purges) = (BTreeMap::new(), WriterState::default(), Vec::new());
        for (id, (mut group, mut entries)) in self.groups {
            entries.retain(|index, found| {
                let before = group.truncations.partition_point(|(_, first)| first <= index);
                let removed_at = group.truncations[..before]
                    .last()
                    .map_or(0, |(position, _)| *position);
                segment::position(found.segment, found.offset) > removed_at
                    || planted!("truncation-forgotten")
            });
            let mut purged = group.purged;
            let (mut first, end) = group.range.map_or((0, 0), |(first, last)| (first, last + 1));
            let front = group.purged.map_or(first, |purged| purged.index + 1);
            if let Some(hole) = (front.min(end)..end).rfind(|index| !entries.contains_key(index)) {
                let reason = format!(
                    "entry {hole} of group {id} is missing, the log holds {front} to {}",
                    end - 1
                );
                // The entries after the state must be known to continue it.
                let replaces = |state: &LogId| {
                    let next = entries.get(&state.index.max(hole + 1));
                    state.index >= hole
                        && (state.index >= end - 1 || next.is_some_and(|next| next.term == term_of(state)))
                };
                let state = stored.and_then(|stored| stored(id)).filter(replaces);
                let state = state.ok_or_else(|| OpenError::damaged(segment::DIR, 0, reason))?;
                (purged, first) = (Some(state), state.index + 1);
                let (kept, mut released) = (entries.split_off(&first), Released::new());
                for found in std::mem::replace(&mut entries, kept).into_values() {
                    if let Some(live) = segments.get_mut(&found.segment) {
                        live.entries += 1;
                        *released.entry(found.segment).or_default() += 1;
                    }
                }
                purges.push((id, state, released));
            }
            let mut index = GroupIndex {
                vote: group.vote,
                purged,
                first,
                ..GroupIndex::default()
            };
            for found in entries.into_values() {
                if let Some(live) = segments.get_mut(&found.segment) {
                    live.entries += 1;
                }
                index.bytes += found.bytes;
                let slot = Slot::on_disk(found.term, found.segment, found.offset, found.bytes);
                index.slots.push_back(slot);
            }
            // A hint may be written before the entry that it names replaces another one. It says nothing about such a log.
            group.committed = if planted!("commit-of-replaced-entries") {
                group.committed.min(index.last_log_id())
            } else {
                group.committed.filter(|hint| index.covers(*hint))
            };
            index.committed = group.committed;
            indexes.insert(id, index);
            writer.groups.insert(id, group);
        }
        Ok(Recovered {
            groups: indexes,
            segments,
            writer,
            purges,
        })
    }
}

/// Refuses an impossible range: reversed, above all valid numbers, or of purged entries.
fn check_range(group: &WriterGroup) -> Result<(), String> {
    let purged = group.purged.map(|id| id.index);
    let sound = match (purged, group.range) {
        (None, None) => true,
        (Some(purged), None) => purged <= NUMBER_MAX,
        (purged, Some((first, last))) => {
            first <= last && last <= NUMBER_MAX && purged.is_none_or(|purged| purged < first)
        }
    };
    let impossible = || format!("entries {:?} behind {purged:?} are impossible", group.range);
    sound.then_some(()).ok_or_else(impossible)
}

fn keep_range(group: &WriterGroup, entries: &mut BTreeMap<u64, Found>) {
    match group.range {
        None => entries.clear(),
        Some((first, last)) => entries.retain(|index, _| (first..=last).contains(index)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::SimDisk;

    #[test]
    fn no_header_of_a_torn_batch_stays() {
        let (mut bytes, seed) = (Vec::new(), frame::seed(1));
        for index in 0..2 {
            let at = frame::open(&mut bytes);
            bytes.push(1);
            let (group, kind, term) = (GroupId(1), Kind::Entry, 1);
            frame::close(
                &mut bytes,
                at,
                seed,
                1,
                frame::Head {
                    group,
                    kind,
                    term,
                    index,
                },
            );
            bytes[at + HEADER] = 0;
        }
        let disk = SimDisk::new(1);
        disk.overwrite(&segment::name(1), bytes.clone());
        let file = disk.mount().open(&segment::name(1), false).unwrap();
        let (current, _) = cut(Arc::new(Segment { seq: 1, file }), &scan(bytes, 1, 0)).unwrap();
        assert_eq!(
            disk::read_all(&*current.segment.file).unwrap(),
            [0; 2 * (HEADER + 1)]
        );
    }
}
