//! The log writer: takes the queued operations, writes them in one piece, syncs once, and answers in order.
//!
//! Invariant: no operation is answered before the sync that covers it. A segment is reused only after the operations
//! that made it free are durable. A batch contains everything that is queued when the driver begins it. After
//! the first error nothing more is written, and all queued operations are answered with the reason.
//! Not here: running the writer (`driver`), and the readers' view (`state`).

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io;
use std::sync::Arc;
use std::time::Duration;

use bincode::{Decode, Encode};
use clinch_types::{codec, fp, planted};

use super::Shared;
use super::bounds::BoundsFile;
use super::end::{End, EndFile};
use super::frame::{self, HEADER, Head, Kind};
use super::segment::{self, Segment};
use super::state::{Live, LogState, Op, Released};
use crate::disk::Disk;
use crate::raft::{LogId, Vote, term_of};
use crate::wire::{LogIdWire, encode_payload, encode_vote};
use crate::{GroupId, StorageOptions, metric_names};

/// A new segment is filled with zeros this far ahead, so that a sync seldom has to write a new file length.
const ZERO_STEP: u64 = 1 << 20;

/// Body of [`Kind::Segment`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub(crate) struct SegmentHead {
    /// The previous segment, and where its data ends.
    pub(crate) prev: Option<(u64, u64)>,
    /// The number of [`Kind::Group`] frames that follow. A group without such a frame has been removed.
    pub(crate) groups: u32,
}

/// Body of [`Kind::Group`]: the data of a group in older segments, except its entries.
#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
pub(crate) struct GroupHead {
    pub(crate) vote: Option<[u8; crate::wire::VOTE_LEN]>,
    pub(crate) committed: Option<LogIdWire>,
    pub(crate) purged: Option<LogIdWire>,
    /// First and last index of the entries.
    pub(crate) range: Option<(u64, u64)>,
}

/// The state of a group after the last encoded frame.
#[derive(Debug, Clone, Default)]
pub(crate) struct WriterGroup {
    pub(crate) vote: Option<Vote>,
    pub(crate) committed: Option<LogId>,
    pub(crate) purged: Option<LogId>,
    pub(crate) range: Option<(u64, u64)>,
    /// The position and the first removed index of each truncation that still matters, both ascending. If the frame of one is lost, the
    /// removed entries in an older segment must not be taken for those that have replaced them.
    pub(crate) truncations: Vec<(u64, u64)>,
}

impl WriterGroup {
    fn head(&self) -> GroupHead {
        GroupHead {
            vote: self.vote.as_ref().map(encode_vote),
            committed: self.committed.map(LogIdWire::from),
            purged: self.purged.map(LogIdWire::from),
            range: self.range,
        }
    }

    pub(crate) fn appended(&mut self, index: u64) {
        self.range = Some((self.range.map_or(index, |(first, _)| first), index));
    }

    pub(crate) fn note_truncation(&mut self, position: u64, first: u64) {
        if position > self.truncations.last().map_or(0, |(known, _)| *known) {
            self.truncations.retain(|(_, index)| *index < first);
            self.truncations.push((position, first));
        }
    }

    pub(crate) fn truncated(&mut self, position: u64, last: Option<u64>) {
        self.note_truncation(position, last.map_or(0, |last| last + 1));
        self.range = match (self.range, last) {
            (Some((first, old)), Some(last)) if last >= first => Some((first, last.min(old))),
            _ => None,
        };
    }

    pub(crate) fn purged(&mut self, upto: LogId) {
        self.purged = Some(upto);
        let below = self
            .truncations
            .partition_point(|(_, first)| *first <= upto.index);
        self.truncations.drain(..below.saturating_sub(1));
        self.range = self
            .range
            .filter(|(_, last)| *last > upto.index)
            .map(|(first, last)| (first.max(upto.index + 1), last));
    }

    /// The last index, purged or not.
    fn last(&self) -> Option<u64> {
        self.range
            .map(|(_, last)| last)
            .max(self.purged.map(|id| id.index))
    }
}

/// The segment being written.
#[derive(Debug)]
pub(crate) struct Current {
    pub(crate) segment: Arc<Segment>,
    /// The position of the next frame.
    pub(crate) pos: u64,
    /// Length of the file's part that contains zeros or data, in bytes.
    pub(crate) filled: u64,
    /// Whether anything was written since the last sync.
    pub(crate) dirty: bool,
    /// The last batch whose [`Kind::Synced`] mark was written.
    pub(crate) marked: Option<u64>,
}

impl Current {
    pub(super) fn end(&self) -> End {
        End {
            seq: self.segment.seq,
            pos: self.pos,
            len: self.filled,
        }
    }
}

/// The writer's state after recovery.
#[derive(Debug, Default)]
pub(crate) struct WriterState {
    pub(crate) current: Option<Current>,
    pub(super) end: Option<EndFile>,
    pub(crate) groups: BTreeMap<GroupId, WriterGroup>,
    pub(crate) next_seq: u64,
    /// Starts at 1, so that a frame of the first batch proves nothing about an earlier batch.
    pub(crate) next_batch: u64,
    /// Names of files that can be reused.
    pub(crate) free: VecDeque<String>,
}

/// The operations that [`LogWriter::begin`] wrote, and that [`LogWriter::finish`] must sync and answer.
pub(crate) struct Work {
    pub(super) ops: Vec<Op>,
    placed: Vec<Placed>,
    result: io::Result<()>,
    pub(super) began: tokio::time::Instant,
}

struct Placed {
    group: GroupId,
    index: u64,
    ticket: u64,
    segment: u64,
    offset: u64,
    bytes: u64,
}

/// The log writer; see the module.
pub(crate) struct LogWriter {
    shared: Arc<Shared>,
    disk: Arc<dyn Disk>,
    options: StorageOptions,
    state: WriterState,
    bounds: BoundsFile,
    buf: Vec<u8>,
    /// The position of the last frame in `buf`.
    last_frame: usize,
    /// `buf` contains only the head of a new segment.
    only_head: bool,
    /// Free segments that readers still hold.
    doomed: Vec<Arc<Segment>>,
}

impl LogWriter {
    pub(super) fn new(
        shared: Arc<Shared>,
        disk: Arc<dyn Disk>,
        options: StorageOptions,
        state: WriterState,
        bounds: BoundsFile,
    ) -> Self {
        Self {
            shared,
            disk,
            options,
            state,
            bounds,
            buf: Vec::new(),
            last_frame: 0,
            only_head: false,
            doomed: Vec::new(),
        }
    }

    pub(crate) fn shared(&self) -> &Arc<Shared> {
        &self.shared
    }

    pub(crate) fn disk(&self) -> &Arc<dyn Disk> {
        &self.disk
    }

    pub(crate) fn sync_latency(&self) -> Duration {
        self.disk.sync_latency()
    }

    /// Takes queued operations, up to the batch limit, and writes them. `None` when there is nothing to do.
    pub(crate) fn begin(&mut self) -> Option<Work> {
        let (ops, hints) = self.take();
        if ops.is_empty() && hints.is_empty() {
            return None;
        }
        fp!("log.before_write");
        let mut work = Work {
            ops,
            placed: Vec::new(),
            result: Ok(()),
            began: tokio::time::Instant::now(),
        };
        *self.shared.condition.syncing.lock() = Some(work.began);
        work.result = self
            .shared
            .poison
            .check()
            .and_then(|()| self.write(&work.ops, hints, &mut work.placed));
        fp!("log.after_write");
        Some(work)
    }

    /// Syncs the operations that [`Self::begin`] wrote, and answers them.
    pub(crate) fn finish(&mut self, mut work: Work) {
        fp!("log.before_sync");
        let synced = std::mem::replace(&mut work.result, Ok(())).and_then(|()| {
            if planted!("no-sync") {
                return Ok(true);
            }
            let synced = self.sync()?;
            self.note_end()?;
            Ok(synced)
        });
        *self.shared.condition.syncing.lock() = None;
        fp!("log.after_sync");
        match &synced {
            Err(error) => drop(
                self.shared
                    .poison
                    .set(format!("the log cannot be written: {error}")),
            ),
            Ok(_) => {
                let (took, (syncs, time)) = (work.began.elapsed(), *self.shared.syncs.lock());
                *self.shared.syncs.lock() = (syncs + 1, time + took);
                metrics::histogram!(metric_names::LOG_SYNC_SECONDS).record(took.as_secs_f64());
                self.settle(&mut work);
            }
        }
        let answer = || self.shared.poison.check();
        for op in work.ops {
            match op {
                Op::Entries { done, .. } => {
                    fp!("log.before_answer");
                    done.io_completed(answer());
                }
                Op::Vote { done, .. } | Op::Forget { done, .. } | Op::Barrier { done } => {
                    // The caller may have stopped waiting. The write is done in any case.
                    let _ = done.send(answer());
                }
                Op::Truncate { .. } | Op::Purge { .. } | Op::Leave { .. } => {}
            }
        }
        fp!("log.before_retire");
        self.retire_doomed();
        // A further batch would prove the same by its existence.
        if synced.is_ok_and(|synced| synced)
            && self.shared.state.lock().queue.is_empty()
            && let Err(error) = self.write_synced_mark()
        {
            self.shared
                .poison
                .set(format!("the log cannot be written: {error}"));
        }
    }

    fn take(&mut self) -> (Vec<Op>, BTreeMap<GroupId, LogId>) {
        let mut state = self.shared.state.lock();
        let mut ops = Vec::with_capacity(state.queue.len().min(1024));
        let mut bytes = 0;
        while bytes < self.options.batch_bytes
            && let Some(op) = state.queue.pop_front()
        {
            if let Op::Entries { entries, .. } = &op {
                bytes += entries
                    .iter()
                    .map(|e| HEADER + crate::wire::payload_len(&e.payload))
                    .sum::<usize>();
            }
            ops.push(op);
        }
        let mut hints = BTreeMap::new();
        // A hint alone is not worth a sync: it is written with the next batch, or with the last one.
        if !ops.is_empty() || state.stopping {
            for group in std::mem::take(&mut state.committed_dirty) {
                if let Some(committed) = state.groups.get(&group).and_then(|g| g.committed) {
                    hints.insert(group, committed);
                }
            }
        }
        (ops, hints)
    }

    fn write(
        &mut self,
        ops: &[Op],
        hints: BTreeMap<GroupId, LogId>,
        placed: &mut Vec<Placed>,
    ) -> io::Result<()> {
        for op in ops {
            self.encode(op, placed)?;
        }
        let mut later = BTreeSet::new();
        for (group, committed) in hints {
            // Entries up to the hint may still be queued. After a crash, a hint beyond the end of the log would be
            // invalid.
            let Some(known) = self
                .state
                .groups
                .get_mut(&group)
                .filter(|g| g.last() >= Some(committed.index))
            else {
                later.insert(group);
                continue;
            };
            known.committed = Some(committed);
            let head = Head {
                group,
                kind: Kind::Committed,
                term: term_of(&committed),
                index: committed.index,
            };
            self.frame(head, |_| Ok(()))?;
        }
        if !later.is_empty() {
            let mut state = self.shared.state.lock();
            // When stopping, no later entry can make the hint valid.
            if !state.stopping {
                state.committed_dirty.append(&mut later);
            }
        }
        self.flush_buf()
    }

    fn encode(&mut self, op: &Op, placed: &mut Vec<Placed>) -> io::Result<()> {
        match op {
            Op::Entries {
                group,
                ticket,
                entries,
                ..
            } => {
                for (entry, ticket) in entries.iter().zip(*ticket..) {
                    let (group, index) = (*group, entry.log_id.index);
                    let head = Head {
                        group,
                        kind: Kind::Entry,
                        term: term_of(&entry.log_id),
                        index,
                    };
                    let (segment, offset, bytes) = self.frame(head, |buf| {
                        encode_payload(&entry.payload, buf).map_err(io::Error::other)
                    })?;
                    placed.push(Placed {
                        group,
                        index,
                        ticket,
                        segment,
                        offset,
                        bytes,
                    });
                    self.group(group).appended(index);
                }
            }
            Op::Vote { .. } if planted!("vote-forgotten") => {}
            Op::Vote { group, vote, .. } => {
                fp!("log.vote");
                let head = Head {
                    group: *group,
                    kind: Kind::Vote,
                    term: vote.leader_id.term,
                    index: 0,
                };
                self.frame(head, |buf| {
                    buf.extend_from_slice(&encode_vote(vote));
                    Ok(())
                })?;
                self.group(*group).vote = Some(*vote);
            }
            Op::Truncate { group, last, .. } => {
                fp!("log.truncate");
                // The unused term field marks the case that no entry is kept.
                let (term, index) = last.map_or((0, 0), |last| (1, last));
                let (seq, offset, _) = self.frame(
                    Head {
                        group: *group,
                        kind: Kind::Truncate,
                        term,
                        index,
                    },
                    |_| Ok(()),
                )?;
                self.group(*group)
                    .truncated(segment::position(seq, offset), *last);
            }
            Op::Purge { group, upto, .. } => {
                fp!("log.purge");
                let head = Head {
                    group: *group,
                    kind: Kind::Purge,
                    term: term_of(upto),
                    index: upto.index,
                };
                self.frame(head, |_| Ok(()))?;
                self.group(*group).purged(*upto);
            }
            Op::Forget { group, .. } => {
                self.frame(
                    Head {
                        group: *group,
                        kind: Kind::Forget,
                        term: 0,
                        index: 0,
                    },
                    |_| Ok(()),
                )?;
                self.state.groups.remove(group);
            }
            Op::Leave { seq } if self.current_seq() == Some(*seq) => self.roll()?,
            Op::Leave { .. } | Op::Barrier { .. } => {}
        }
        Ok(())
    }

    fn current_seq(&self) -> Option<u64> {
        self.state.current.as_ref().map(|current| current.segment.seq)
    }

    fn group(&mut self, group: GroupId) -> &mut WriterGroup {
        self.state.groups.entry(group).or_default()
    }

    /// Adds a frame to the buffer. Starts a new segment if the current one is full. Returns the frame's segment, offset
    /// and length.
    fn frame(
        &mut self,
        head: Head,
        body: impl Fn(&mut Vec<u8>) -> io::Result<()>,
    ) -> io::Result<(u64, u64, u64)> {
        loop {
            let Some(current) = &self.state.current else {
                self.roll()?;
                continue;
            };
            let at = frame::open(&mut self.buf);
            body(&mut self.buf)?;
            // Room for the mark that the batch was synced is always reserved.
            let end = current.pos + (self.buf.len() + HEADER) as u64;
            if end > self.options.segment_bytes && !self.only_head {
                self.buf.truncate(at);
                self.roll()?;
                continue;
            }
            let seq = current.segment.seq;
            frame::close(&mut self.buf, at, frame::seed(seq), self.state.next_batch, head);
            self.bounds.bounds.note(head, &self.buf[at + HEADER..]);
            self.last_frame = at;
            self.only_head = false;
            return Ok((seq, current.pos + at as u64, (self.buf.len() - at) as u64));
        }
    }

    /// Finishes the current segment and starts the next one with its head.
    fn roll(&mut self) -> io::Result<()> {
        self.flush_buf()?;
        self.sync()?;
        let prev = self
            .state
            .current
            .take()
            .map(|current| (current.segment.seq, current.pos));
        let seq = self.state.next_seq;
        let name = segment::name(seq);
        fp!("log.roll");
        if let Some(free) = self.state.free.pop_front() {
            self.disk.rename(&free, &name)?;
            fp!("log.segment_renamed");
        }
        let file = self.disk.open(&name, true)?;
        // The new name must be durable before the first byte is written: under the old name these bytes would look like
        // damage.
        self.disk.sync_dir(segment::DIR)?;
        fp!("log.segment_named");
        self.state.next_seq = seq + 1;
        let filled = file.len()?;
        let segment = Arc::new(Segment { seq, file });
        let live = Live::new(Arc::clone(&segment), 0);
        self.shared.state.lock().segments.insert(seq, live);
        self.state.current = Some(Current {
            segment,
            pos: 0,
            filled,
            dirty: false,
            marked: None,
        });
        let groups = std::mem::take(&mut self.state.groups);
        let head = Head {
            group: GroupId::CONTROL,
            kind: Kind::Segment,
            term: 0,
            index: seq,
        };
        self.only_head = true;
        let mut frames = Vec::new();
        for (&group, state) in &groups {
            let plain = state.truncations.is_empty().then_some((0, 0));
            for (term, index) in state.truncations.iter().copied().chain(plain) {
                frames.push((
                    Head {
                        group,
                        kind: Kind::Group,
                        term,
                        index,
                    },
                    state.head(),
                ));
            }
        }
        let count = u32::try_from(frames.len()).map_err(io::Error::other)?;
        self.head_frame(head, &SegmentHead { prev, groups: count })?;
        for (head, body) in frames {
            self.head_frame(head, &body)?;
        }
        self.state.groups = groups;
        Ok(())
    }

    fn head_frame<T: Encode>(&mut self, head: Head, value: &T) -> io::Result<()> {
        let body = codec::encode(value).map_err(io::Error::other)?;
        // The head is written to the segment however small the segment is.
        self.only_head = true;
        self.frame(head, |buf| {
            buf.extend_from_slice(&body);
            Ok(())
        })?;
        self.only_head = true;
        Ok(())
    }

    /// Writes the buffer as one batch, without a sync.
    fn flush_buf(&mut self) -> io::Result<()> {
        if self.buf.is_empty() {
            return Ok(());
        }
        let current = self
            .state
            .current
            .as_ref()
            .expect("frames are made for a segment");
        frame::mark_last(&mut self.buf, self.last_frame, frame::seed(current.segment.seq));
        metrics::histogram!(metric_names::LOG_BATCH_BYTES).record(self.buf.len() as f64);
        self.write_buf()?;
        self.state.next_batch += 1;
        Ok(())
    }

    fn write_buf(&mut self) -> io::Result<()> {
        let current = self
            .state
            .current
            .as_mut()
            .expect("frames are made for a segment");
        let end = current.pos + self.buf.len() as u64;
        if end > current.filled {
            let filled = (current.filled + ZERO_STEP)
                .min(self.options.segment_bytes)
                .max(end);
            let zeros = usize::try_from(filled - end).map_err(io::Error::other)?;
            current.segment.file.write_zeros(end, zeros)?;
            current.filled = filled;
        }
        current.segment.file.write_at(current.pos, &self.buf)?;
        current.dirty = true;
        current.pos = end;
        self.buf.clear();
        self.only_head = false;
        Ok(())
    }

    /// Makes the current segment durable. Returns whether there was anything to do.
    fn sync(&mut self) -> io::Result<bool> {
        let Some(current) = self.state.current.as_mut().filter(|current| current.dirty) else {
            return Ok(false);
        };
        current.segment.file.sync_data()?;
        current.dirty = false;
        if let Some(live) = self.shared.state.lock().segments.get_mut(&current.segment.seq) {
            live.synced = current.pos;
        }
        Ok(true)
    }

    /// Records, after a sync, how far the log reaches.
    fn note_end(&mut self) -> io::Result<()> {
        let Some(end) = self.state.current.as_ref().map(Current::end) else {
            return Ok(());
        };
        match &mut self.state.end {
            Some(file) => file.advance(end)?,
            None => self.state.end = Some(EndFile::create(&*self.disk, end)?),
        }
        self.bounds.bounds.end = end;
        self.bounds.write()
    }

    /// Records that nothing more is written in this run.
    pub(crate) fn close(mut self) {
        self.bounds.bounds.is_closed = true;
        let _like_a_crash = self.shared.poison.check().and_then(|()| self.bounds.write());
    }

    /// Writes the proof, for recovery, that the last batch was synced. Without it, damage in that batch would look like
    /// a torn tail, and an acknowledged entry would be lost silently. The mark needs no separate sync.
    fn write_synced_mark(&mut self) -> io::Result<()> {
        let Some(current) = &mut self.state.current else {
            return Ok(());
        };
        let batch = self.state.next_batch - 1;
        // A sync that only covers the mark itself needs no second mark.
        if current.marked.replace(batch) == Some(batch) {
            return Ok(());
        }
        self.buf = frame::synced_mark(frame::seed(current.segment.seq), batch);
        self.write_buf()
    }

    /// Publishes the places of the entries to the readers, and releases what is no longer needed.
    fn settle(&mut self, work: &mut Work) {
        let current = self.current_seq();
        let mut state = self.shared.state.lock();
        let mut removed = Released::new();
        for p in work.placed.drain(..) {
            if !state.placed(p.group, p.index, p.ticket, p.segment, p.offset, p.bytes) {
                *removed.entry(p.segment).or_default() += 1;
            }
        }
        state.keep_until_removed(removed);
        for released in work.ops.iter_mut().filter_map(Op::released) {
            release(&mut state, released);
        }
        state.shrink_cache();
        let dead: Vec<u64> = state
            .segments
            .iter()
            .filter(|(seq, live)| live.entries == 0 && Some(**seq) != current)
            .map(|(seq, _)| *seq)
            .collect();
        for seq in dead {
            if let Some(live) = state.segments.remove(&seq) {
                self.doomed.push(live.segment);
            }
        }
    }

    /// Makes free segments without readers available for reuse.
    fn retire_doomed(&mut self) {
        // They are no longer in the shared map, so a reference count of one cannot grow again.
        let (ready, held): (Vec<_>, Vec<_>) = std::mem::take(&mut self.doomed)
            .into_iter()
            .partition(|segment| Arc::strong_count(segment) == 1);
        self.doomed = held;
        for segment in ready {
            let name = segment::name(segment.seq);
            let keep = self.state.free.len() < self.options.free_segments_max
                && segment
                    .file
                    .len()
                    .is_ok_and(|len| len <= self.options.segment_bytes);
            let free = segment::free_name(segment.seq);
            let result = if keep {
                self.disk.rename(&name, &free)
            } else {
                self.disk.remove(&name)
            };
            match result {
                Ok(()) if keep => self.state.free.push_back(free),
                Ok(()) => {}
                // Harmless: every frame in it is superseded, and the next start tries again.
                Err(error) => tracing::warn!(%name, %error, "cannot rename a free log segment for reuse"),
            }
        }
    }
}

fn release(state: &mut LogState, released: &mut Released) {
    for (seq, entries) in std::mem::take(released) {
        if let Some(live) = state.segments.get_mut(&seq) {
            live.entries -= entries;
        }
    }
}
