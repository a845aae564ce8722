//! The log as Raft sees it: the entries of each group, and the queue of operations that are not on disk yet.
//!
//! Invariant: the queue has the same order as the changes made here, since both happen under one lock. So the disk sees
//! the same history as the readers. Entries without a place on disk are always in memory.
//! Not here: bytes and files (`writer`, `frame`).

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io;
use std::sync::Arc;

use tokio::sync::oneshot;

use super::frame::HEADER;
use super::segment::Segment;
use crate::GroupId;
use crate::raft::{Entry, EntryPayload, IoFlushed, LogId, LogState as RaftLogState, Vote, log_id, term_of};
use crate::wire::payload_len;

/// Maximum body of one frame. Segments use 32-bit offsets and are read as a whole.
const ENTRY_MAX: usize = 256 << 20;
/// Approximate memory of an entry in the cache, in addition to its bytes.
const CACHED_COST: u64 = 128;
/// Maximum length of [`GroupIndex::purged_terms`].
const TERMS_MAX: usize = 256;

/// An operation that the writer must write to disk.
pub(crate) enum Op {
    Entries {
        group: GroupId,
        ticket: u64,
        entries: Vec<Entry>,
        done: IoFlushed,
    },
    Vote {
        group: GroupId,
        vote: Vote,
        done: oneshot::Sender<io::Result<()>>,
    },
    /// `last` is the last remaining index; `None` when no entry is left.
    Truncate {
        group: GroupId,
        last: Option<u64>,
        released: Released,
    },
    Purge {
        group: GroupId,
        upto: LogId,
        released: Released,
    },
    Forget {
        group: GroupId,
        released: Released,
        done: oneshot::Sender<io::Result<()>>,
    },
    /// Starts a new segment if this is the current one.
    Leave { seq: u64 },
    /// Writes nothing. It is answered when all operations queued before it are durable.
    Barrier { done: oneshot::Sender<io::Result<()>> },
}

impl Op {
    /// What it releases, if it removes entries.
    pub(crate) fn released(&mut self) -> Option<&mut Released> {
        match self {
            Self::Truncate { released, .. }
            | Self::Purge { released, .. }
            | Self::Forget { released, .. } => Some(released),
            Self::Entries { .. } | Self::Vote { .. } | Self::Leave { .. } | Self::Barrier { .. } => None,
        }
    }
}

/// Numbers of entries per segment that are no longer needed once the operation that removes them is durable.
pub(crate) type Released = BTreeMap<u64, u64>;

/// The location of an entry on disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Place {
    Queued,
    At { segment: u64, offset: u32 },
}

/// One entry of a group. It is small, because it stays in memory as long as the entry is on disk.
#[derive(Debug)]
pub(crate) struct Slot {
    pub(crate) term: u64,
    /// Size of the frame in bytes; approximate while it is queued.
    pub(crate) bytes: u32,
    pub(crate) place: Place,
}

impl Slot {
    pub(crate) fn on_disk(term: u64, segment: u64, offset: u64, bytes: u64) -> Self {
        let narrow = |number| u32::try_from(number).expect("a segment is smaller than 4 GiB");
        Self {
            term,
            bytes: narrow(bytes),
            place: Place::At {
                segment,
                offset: narrow(offset),
            },
        }
    }
}

/// The content of an entry in memory.
#[derive(Debug)]
pub(crate) struct Body {
    /// Distinguishes this append from an earlier one of the same index.
    ticket: u64,
    payload: EntryPayload,
}

/// The log of one group.
#[derive(Debug, Default)]
pub(crate) struct GroupIndex {
    pub(crate) vote: Option<Vote>,
    pub(crate) committed: Option<LogId>,
    pub(crate) purged: Option<LogId>,
    /// Index of `slots[0]`.
    pub(crate) first: u64,
    pub(crate) slots: VecDeque<Slot>,
    /// The bodies of the last slots.
    pub(crate) bodies: VecDeque<Body>,
    pub(crate) bytes: u64,
    /// The first of each term among the entries that this process has purged.
    pub(crate) purged_terms: VecDeque<LogId>,
}

impl GroupIndex {
    pub(crate) fn last_log_id(&self) -> Option<LogId> {
        match self.slots.back() {
            Some(slot) => Some(log_id(slot.term, self.first + self.slots.len() as u64 - 1)),
            None => self.purged,
        }
    }

    fn end(&self) -> u64 {
        self.first + self.slots.len() as u64
    }

    /// The index that the next entry must have; `None` if any index is valid.
    fn next_index(&self) -> Option<u64> {
        self.last_log_id().map(|id| id.index + 1)
    }

    /// The term of the entry with this index, if the log has it.
    pub(crate) fn term_at(&self, index: u64) -> Option<u64> {
        let at = usize::try_from(index.checked_sub(self.first)?).ok()?;
        self.slots.get(at).map(|slot| slot.term)
    }

    /// Whether the log has this entry, or has purged it.
    pub(crate) fn covers(&self, id: LogId) -> bool {
        self.term_at(id.index) == Some(term_of(&id))
            || self
                .purged
                .is_some_and(|purged| id <= purged && id.index <= purged.index)
    }

    /// The index of the first entry that cannot be in one log with this one: an earlier entry of a later term, or another entry with
    /// its index.
    pub(crate) fn first_contradiction(&self, id: LogId) -> Option<u64> {
        let term = term_of(&id);
        (self.first..=id.index)
            .zip(&self.slots)
            .find(|(index, slot)| slot.term > term || *index == id.index && slot.term != term)
            .map(|(index, _)| index)
    }

    /// Whether no log can have both this entry and the committed one.
    pub(crate) fn contradicts(&self, committed: LogId, id: LogId) -> bool {
        if id.index >= committed.index {
            return id < committed || id.index == committed.index && id != committed;
        }
        // Right after a snapshot, the log may still have entries that it replaces.
        id > committed
            || self.covers(committed) && self.term_at(id.index).is_some_and(|term| term != term_of(&id))
    }

    /// The body of the entry with this index, if it is in memory.
    fn body(&self, index: u64) -> Option<&Body> {
        let at = index.checked_sub(self.end() - self.bodies.len() as u64)?;
        self.bodies.get(usize::try_from(at).ok()?)
    }

    /// The log id of the last entry of each term in a range. (openraft's documentation says "first", its code expects
    /// "last".)
    pub(crate) fn key_log_ids(&self, first: u64, last: u64) -> Vec<LogId> {
        let mut out: Vec<LogId> = Vec::new();
        for index in first.max(self.first)..last.saturating_add(1).min(self.end()) {
            let id = log_id(self.slots[(index - self.first) as usize].term, index);
            match out.last_mut() {
                Some(prev) if term_of(prev) == term_of(&id) => *prev = id,
                _ => out.push(id),
            }
        }
        out
    }
}

/// A segment in use.
#[derive(Debug, Clone)]
pub(crate) struct Live {
    pub(crate) segment: Arc<Segment>,
    /// The number of entries in it that are still needed.
    pub(crate) entries: u64,
    /// The end of its synced frames.
    pub(crate) synced: u64,
    /// Whether the scrub has reported it.
    pub(crate) is_damaged: bool,
    /// The offsets of damaged entries that recovery has dropped.
    pub(crate) dropped: Vec<u64>,
}

impl Live {
    pub(crate) fn new(segment: Arc<Segment>, synced: u64) -> Self {
        Self {
            segment,
            entries: 0,
            synced,
            is_damaged: false,
            dropped: Vec::new(),
        }
    }
}

/// One entry returned by [`LogState::read`].
pub(crate) enum Found {
    Memory(Entry),
    Disk {
        segment: Arc<Segment>,
        offset: u64,
        term: u64,
        index: u64,
    },
}

/// All groups, the queue, and the segments in use.
pub(crate) struct LogState {
    pub(crate) groups: BTreeMap<GroupId, GroupIndex>,
    pub(crate) queue: VecDeque<Op>,
    pub(crate) segments: BTreeMap<u64, Live>,
    /// Groups whose commit hint is newer than the one the writer has.
    pub(crate) committed_dirty: BTreeSet<GroupId>,
    pub(crate) stopping: bool,
    /// Group, ticket and cost of the latest appends, oldest first. Entries that were removed from the log still count.
    cache: VecDeque<(GroupId, u64, u64)>,
    cached_bytes: u64,
    cache_max: u64,
    next_ticket: u64,
}

impl LogState {
    pub(crate) fn new(
        groups: BTreeMap<GroupId, GroupIndex>,
        segments: BTreeMap<u64, Live>,
        cache_max: u64,
    ) -> Self {
        Self {
            groups,
            queue: VecDeque::new(),
            segments,
            committed_dirty: BTreeSet::new(),
            stopping: false,
            cache: VecDeque::new(),
            cached_bytes: 0,
            cache_max,
            next_ticket: 0,
        }
    }

    /// Makes entries readable and queues them. After an error nothing has changed.
    pub(crate) fn append(&mut self, group: GroupId, entries: Vec<Entry>, done: IoFlushed) -> io::Result<()> {
        let index = self.groups.entry(group).or_default();
        let Some(head) = entries.first() else {
            self.queue.push_back(Op::Entries {
                group,
                ticket: self.next_ticket,
                entries,
                done,
            });
            return Ok(());
        };
        let start = head.log_id.index;
        let next = index.next_index().unwrap_or(start);
        if let Some((expected, entry)) = (next..)
            .zip(&entries)
            .find(|(expected, e)| e.log_id.index != *expected)
        {
            let text = format!(
                "group {group}: entry {} does not follow index {expected}",
                entry.log_id.index
            );
            return Err(io::Error::new(io::ErrorKind::InvalidInput, text));
        }
        if let Some(len) = entries
            .iter()
            .map(|e| payload_len(&e.payload))
            .find(|len| *len > ENTRY_MAX)
        {
            let text = format!("group {group}: an entry has {len} bytes, at most {ENTRY_MAX} are allowed");
            return Err(io::Error::new(io::ErrorKind::InvalidInput, text));
        }
        if index.slots.is_empty() {
            index.first = start;
        }
        let ticket = self.next_ticket;
        self.next_ticket += entries.len() as u64;
        for (entry, ticket) in entries.iter().zip(ticket..) {
            let bytes = (HEADER + payload_len(&entry.payload)) as u32;
            let cost = u64::from(bytes) + CACHED_COST;
            index.bytes += u64::from(bytes);
            self.cached_bytes += cost;
            self.cache.push_back((group, ticket, cost));
            index.slots.push_back(Slot {
                term: term_of(&entry.log_id),
                bytes,
                place: Place::Queued,
            });
            let payload = entry.payload.clone();
            index.bodies.push_back(Body { ticket, payload });
        }
        self.queue.push_back(Op::Entries {
            group,
            ticket,
            entries,
            done,
        });
        Ok(())
    }

    pub(crate) fn truncate(&mut self, group: GroupId, last: Option<u64>) {
        let index = self.groups.entry(group).or_default();
        let mut released = Released::new();
        while !index.slots.is_empty() && last.is_none_or(|last| index.end() > last + 1) {
            let slot = index.slots.pop_back().expect("checked to be there");
            index.bodies.pop_back();
            drop_slot(&slot, &mut index.bytes, &mut released);
        }
        let last = index.slots.len().checked_sub(1).map(|at| index.first + at as u64);
        self.queue.push_back(Op::Truncate {
            group,
            last,
            released,
        });
    }

    pub(crate) fn purge(&mut self, group: GroupId, upto: LogId) {
        let index = self.groups.entry(group).or_default();
        if index.purged.is_some_and(|purged| purged >= upto) {
            return;
        }
        let mut released = Released::new();
        // A snapshot also replaces entries that were never committed.
        let are_committed = index.covers(upto);
        while !index.slots.is_empty() && index.first <= upto.index {
            let slot = index.slots.pop_front().expect("checked to be there");
            if are_committed
                && index
                    .purged_terms
                    .back()
                    .is_none_or(|last| term_of(last) != slot.term)
            {
                if index.purged_terms.len() == TERMS_MAX {
                    index.purged_terms.pop_front();
                }
                index.purged_terms.push_back(log_id(slot.term, index.first));
            }
            index.first += 1;
            if index.bodies.len() > index.slots.len() {
                index.bodies.pop_front();
            }
            drop_slot(&slot, &mut index.bytes, &mut released);
        }
        index.purged = Some(upto);
        self.queue.push_back(Op::Purge {
            group,
            upto,
            released,
        });
    }

    pub(crate) fn forget(&mut self, group: GroupId, done: oneshot::Sender<io::Result<()>>) {
        let mut released = Released::new();
        if let Some(mut index) = self.groups.remove(&group) {
            for slot in index.slots.drain(..) {
                drop_slot(&slot, &mut index.bytes, &mut released);
            }
        }
        self.committed_dirty.remove(&group);
        self.queue.push_back(Op::Forget {
            group,
            released,
            done,
        });
    }

    /// The entries of a range, in order and without gaps. Stops once `bytes_max` is exceeded.
    pub(crate) fn read(&self, group: GroupId, start: u64, end: u64, bytes_max: u64) -> Vec<Found> {
        let Some(index) = self.groups.get(&group) else {
            return Vec::new();
        };
        let mut out = Vec::new();
        let mut bytes = 0u64;
        for at in start.max(index.first)..end.min(index.end()) {
            let slot = &index.slots[(at - index.first) as usize];
            bytes += u64::from(slot.bytes);
            if bytes > bytes_max && !out.is_empty() {
                break;
            }
            out.push(match (index.body(at), slot.place) {
                (Some(body), _) => Found::Memory(Entry {
                    log_id: log_id(slot.term, at),
                    payload: body.payload.clone(),
                }),
                (None, Place::At { segment, offset }) => Found::Disk {
                    segment: Arc::clone(
                        &self
                            .segments
                            .get(&segment)
                            .expect("a segment with entries is kept")
                            .segment,
                    ),
                    offset: offset.into(),
                    term: slot.term,
                    index: at,
                },
                (None, Place::Queued) => unreachable!("queued entries are in memory"),
            });
        }
        out
    }

    /// Records where an entry is on disk. Returns `false` if it was removed from the log meanwhile.
    pub(crate) fn placed(
        &mut self,
        group: GroupId,
        index: u64,
        ticket: u64,
        segment: u64,
        offset: u64,
        bytes: u64,
    ) -> bool {
        let Some(log) = self.groups.get_mut(&group) else {
            return false;
        };
        if log.body(index).is_none_or(|body| body.ticket != ticket) {
            return false;
        }
        let slot = &mut log.slots[(index - log.first) as usize];
        log.bytes = log.bytes - u64::from(slot.bytes) + bytes;
        *slot = Slot::on_disk(slot.term, segment, offset, bytes);
        if let Some(live) = self.segments.get_mut(&segment) {
            live.entries += 1;
        }
        true
    }

    /// Counts entries that were removed before they had a place as needed, until all queued removals are durable. Recovery would
    /// otherwise miss them after a crash.
    pub(crate) fn keep_until_removed(&mut self, removed: Released) {
        if removed.is_empty() {
            return;
        }
        let Some(released) = self.queue.iter_mut().rev().find_map(Op::released) else {
            return;
        };
        for (segment, entries) in removed {
            if let Some(live) = self.segments.get_mut(&segment) {
                live.entries += entries;
                *released.entry(segment).or_default() += entries;
            }
        }
    }

    /// Removes entries from memory, oldest first, until the budget is met or an entry is not on disk yet.
    pub(crate) fn shrink_cache(&mut self) {
        while self.cached_bytes > self.cache_max {
            let Some(&(group, ticket, cost)) = self.cache.front() else {
                return;
            };
            if let Some(log) = self.groups.get_mut(&group)
                && log.bodies.front().is_some_and(|body| body.ticket == ticket)
            {
                if log.slots[log.slots.len() - log.bodies.len()].place == Place::Queued {
                    return;
                }
                log.bodies.pop_front();
            }
            self.cached_bytes -= cost;
            self.cache.pop_front();
        }
    }

    /// Whether the writer may end: it was asked to stop, and nothing is left to write.
    pub(crate) fn finished(&self) -> bool {
        self.stopping && self.queue.is_empty() && self.committed_dirty.is_empty()
    }

    pub(crate) fn raft_state(&self, group: GroupId) -> RaftLogState {
        let index = self.groups.get(&group);
        RaftLogState {
            last_purged_log_id: index.and_then(|g| g.purged),
            last_log_id: index.and_then(GroupIndex::last_log_id),
        }
    }
}

fn drop_slot(slot: &Slot, bytes: &mut u64, released: &mut Released) {
    *bytes -= u64::from(slot.bytes);
    if let Place::At { segment, .. } = slot.place {
        *released.entry(segment).or_default() += 1;
    }
}
