//! The Raft log of all groups of a node: one sequence of segments, one writer, and one sync for all waiting callers.
//!
//! Invariant: an acknowledged entry is on disk. At the next start it is found again, or its loss is reported. Not here:
//! the content of entries (`machine`), snapshots, the disk itself.

pub(crate) mod bounds;
mod driver;
mod end;
mod frame;
#[cfg(feature = "fuzzing")]
pub(crate) mod fuzzing;
mod recovery;
pub(crate) mod remains;
pub(crate) mod repair;
mod retention;
mod scrub;
pub(crate) mod segment;
mod state;
mod sync_delay;
mod writer;

use std::fmt::{self, Debug};
use std::io;
use std::ops::{Bound, RangeBounds, RangeInclusive};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use clinch_types::{fp, limit};
use futures_util::stream;
use openraft::OptionalSend;
use openraft::storage::{RaftLogReader, RaftLogStorage};
use parking_lot::{Condvar, Mutex};
use tokio::sync::{Notify, oneshot};

use self::bounds::{Bounds, BoundsFile, GroupBounds};
use self::driver::DriverHandle;
pub(crate) use self::recovery::Stored;
pub(crate) use self::retention::Retention;
use self::state::{Found, LogState};
use self::writer::LogWriter;
use crate::blocking::blocking;
use crate::disk::Disk;
use crate::error::Poison;
use crate::raft::{self, Entry, IoFlushed, LogId, TypeConfig, Vote};
use crate::{DiskCondition, Driver, GroupId, OpenError, StorageOptions};

/// State shared by the readers, the groups and the writer.
pub(crate) struct Shared {
    pub(crate) state: Mutex<LogState>,
    /// Wakes the writer thread.
    pub(crate) work: Condvar,
    /// Wakes the writer task.
    pub(crate) notify: Notify,
    pub(crate) poison: Poison,
    pub(crate) condition: Arc<DiskCondition>,
    /// Whether the place of the directory is marked. Until then the writer leaves the signs of a copy as they are.
    pub(crate) is_placed: AtomicBool,
    /// The number of syncs, and the time that they and their writes have taken.
    pub(crate) syncs: Mutex<(u64, Duration)>,
}

impl Shared {
    pub(crate) fn wake(&self) {
        self.work.notify_one();
        self.notify.notify_one();
    }
}

impl Debug for Shared {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("log::Shared")
    }
}

/// The log of a node.
#[derive(Debug)]
pub(crate) struct Log {
    shared: Arc<Shared>,
    read_bytes_max: u64,
    segment_bytes: u64,
    driver: Driver,
    // Dropped with the last handle. This stops the writer.
    _driver: DriverHandle,
}

impl Log {
    pub(crate) fn syncs(&self) -> (u64, Duration) {
        *self.shared.syncs.lock()
    }

    pub(crate) fn condition(&self) -> Arc<DiskCondition> {
        Arc::clone(&self.shared.condition)
    }

    /// Recovers the log and starts its writer.
    pub(crate) fn open(
        options: &StorageOptions,
        disk: &Arc<dyn Disk>,
        poison: Poison,
        stored: Stored<'_>,
        least: Option<&Bounds>,
    ) -> Result<Self, OpenError> {
        let least = least.map(|bounds| bounds.end).unwrap_or_default();
        let recovered = recovery::recover(&**disk, options.free_segments_max, stored, least)?;
        let groups = recovered.groups.iter().map(|(group, index)| {
            let (purged, last) = (index.purged.map(Into::into), index.last_log_id().map(Into::into));
            (
                group.0,
                GroupBounds {
                    vote: index.vote.as_ref().map(crate::wire::encode_vote),
                    purged,
                    last,
                },
            )
        });
        let end = recovered
            .writer
            .end
            .as_ref()
            .map(|file| file.synced)
            .unwrap_or_default();
        let bounds = Bounds {
            end,
            boot: disk.boot(),
            is_closed: false,
            groups: groups.collect(),
        };
        let bounds =
            BoundsFile::create(&**disk, bounds).map_err(OpenError::io("note the bounds of the log"))?;
        let StorageOptions {
            cache_bytes,
            batch_bytes,
            ..
        } = *options;
        let cache_max = limit!("storage.cache_bytes", cache_bytes) as u64;
        let mut state = LogState::new(recovered.groups, recovered.segments, cache_max);
        for (group, upto, released) in recovered.purges {
            state.queue.push_back(state::Op::Purge {
                group,
                upto,
                released,
            });
        }
        let shared = Arc::new(Shared {
            state: Mutex::new(state),
            work: Condvar::new(),
            notify: Notify::new(),
            poison,
            is_placed: AtomicBool::new(false),
            syncs: Mutex::default(),
            condition: Arc::default(),
        });
        let writer = LogWriter::new(
            Arc::clone(&shared),
            Arc::clone(disk),
            StorageOptions {
                batch_bytes: limit!("storage.batch_bytes", batch_bytes),
                ..options.clone()
            },
            recovered.writer,
            bounds,
        );
        let driver = driver::start(writer, options.driver)?;
        Ok(Self {
            shared,
            read_bytes_max: options.read_bytes_max,
            segment_bytes: options.segment_bytes,
            driver: options.driver,
            _driver: driver,
        })
    }

    /// Lets the writer renew the mark of the directory's place from now on.
    pub(crate) fn renew_place(&self) {
        self.shared.is_placed.store(true, Ordering::Release);
    }

    /// The groups in the log.
    pub(crate) fn groups(&self) -> Vec<GroupId> {
        self.shared.state.lock().groups.keys().copied().collect()
    }

    pub(crate) fn purged(&self, group: GroupId) -> Option<LogId> {
        self.shared.state.lock().groups.get(&group).and_then(|g| g.purged)
    }

    /// The vote and the last entry of a group, including those not yet on disk.
    pub(crate) fn standing(&self, group: GroupId) -> (Option<Vote>, Option<LogId>) {
        let state = self.shared.state.lock();
        let index = state.groups.get(&group);
        (
            index.and_then(|g| g.vote),
            index.and_then(state::GroupIndex::last_log_id),
        )
    }

    /// Whether the log has this entry, and has not synced it yet.
    pub(crate) fn is_queued(&self, group: GroupId, id: LogId) -> bool {
        self.shared.state.lock().groups.get(&group).is_some_and(|index| {
            index.term_at(id.index) == Some(raft::term_of(&id))
                && index.slots[(id.index - index.first) as usize].place == state::Place::Queued
        })
    }

    pub(crate) fn purged_terms(&self, group: GroupId) -> Vec<LogId> {
        let state = self.shared.state.lock();
        state
            .groups
            .get(&group)
            .map_or_else(Vec::new, |index| index.purged_terms.clone().into())
    }

    /// Total size of a group's entries, in bytes.
    pub(crate) fn bytes(&self, group: GroupId) -> u64 {
        self.shared.state.lock().groups.get(&group).map_or(0, |g| g.bytes)
    }

    /// Total size of all segments in use on disk, in bytes.
    pub(crate) fn disk_bytes(&self) -> u64 {
        self.shared.state.lock().segments.len() as u64 * self.segment_bytes
    }

    /// The last entry of a group that is not retained, at most `upto`.
    pub(crate) fn last_purged(&self, group: GroupId, upto: u64, retention: Retention) -> Option<u64> {
        retention.last_purged(&self.shared.state.lock(), group, upto)
    }

    /// The last entry of a group that is known to be committed.
    pub(crate) fn committed(&self, group: GroupId) -> Option<LogId> {
        self.shared.state.lock().groups.get(&group)?.committed
    }

    /// The first of a leader's entries that contradicts the committed ones, and the last of those. A deposed leader may well have such entries.
    pub(crate) fn contradiction(
        &self,
        group: GroupId,
        applied: Option<LogId>,
        term: u64,
        ids: impl IntoIterator<Item = LogId>,
    ) -> Option<(LogId, LogId)> {
        let state = self.shared.state.lock();
        let index = state.groups.get(&group)?;
        let committed = index.committed.max(applied)?;
        if term < index.vote?.leader_id.term.max(raft::term_of(&committed)) {
            return None;
        }
        Some((
            ids.into_iter().find(|id| index.contradicts(committed, *id))?,
            committed,
        ))
    }

    /// Removes the entries that can never be committed, because this one is. Afterwards the log either has this entry, or ends before
    /// it by index and by term. In that case openraft purges the rest when the group opens.
    pub(crate) fn drop_contradiction(&self, group: GroupId, committed: LogId) -> io::Result<()> {
        self.push(|state| {
            let index = state.groups.get(&group);
            if let Some(first) = index.and_then(|index| index.first_contradiction(committed)) {
                state.truncate(group, first.checked_sub(1));
            }
            Ok(())
        })
    }

    /// Removes the entries of a group up to this one.
    pub(crate) fn purge(&self, group: GroupId, upto: LogId) -> io::Result<()> {
        self.push(|state| {
            state.purge(group, upto);
            Ok(())
        })
    }

    /// Removes all data of a group.
    pub(crate) async fn forget(&self, group: GroupId) -> io::Result<()> {
        self.wait(|state, done| state.forget(group, done)).await
    }

    /// Returns when all operations queued before are durable.
    pub(crate) async fn barrier(&self) -> io::Result<()> {
        self.wait(|state, done| state.queue.push_back(state::Op::Barrier { done }))
            .await
    }

    async fn wait(
        &self,
        push: impl FnOnce(&mut LogState, oneshot::Sender<io::Result<()>>),
    ) -> io::Result<()> {
        let (done, answer) = oneshot::channel();
        self.push(|state| {
            push(state, done);
            Ok(())
        })?;
        synced(answer).await
    }

    fn push(&self, change: impl FnOnce(&mut LogState) -> io::Result<()>) -> io::Result<()> {
        self.shared.poison.check()?;
        {
            let mut state = self.shared.state.lock();
            change(&mut state)?;
        }
        self.shared.wake();
        Ok(())
    }

    /// The next entries of a group. Empty at the end of its log.
    pub(crate) fn next(&self, group: GroupId, start: u64) -> io::Result<Vec<Entry>> {
        self.read(group, start, u64::MAX, self.read_bytes_max)
    }

    /// The next entries after this one. Empty if the log does not have it.
    pub(crate) fn after(&self, group: GroupId, last: Option<LogId>) -> io::Result<Vec<Entry>> {
        let state = self.shared.state.lock();
        let has_last = |index: &state::GroupIndex| {
            index.purged == last || last.is_some_and(|id| index.term_at(id.index) == Some(raft::term_of(&id)))
        };
        if !state.groups.get(&group).is_some_and(has_last) {
            return Ok(Vec::new());
        }
        let found = state.read(
            group,
            last.map_or(0, |id| id.index + 1),
            u64::MAX,
            self.read_bytes_max,
        );
        drop(state);
        self.load(group, found)
    }

    pub(crate) fn read(
        &self,
        group: GroupId,
        start: u64,
        end: u64,
        bytes_max: u64,
    ) -> io::Result<Vec<Entry>> {
        self.shared.poison.check()?;
        let found = self.shared.state.lock().read(group, start, end, bytes_max);
        self.load(group, found)
    }

    fn load(&self, group: GroupId, found: Vec<Found>) -> io::Result<Vec<Entry>> {
        found
            .into_iter()
            .map(|found| match found {
                Found::Memory(entry) => Ok(entry),
                // The segment cannot be reused while `found` holds it, so any error is a real one.
                Found::Disk {
                    segment,
                    offset,
                    term,
                    index,
                } => blocking(self.driver, || segment.read(offset, group, term, index))
                    .map_err(|error| self.shared.poison.set(format!("the log cannot be read: {error}"))),
            })
            .collect()
    }
}

/// Returns when the operation with this answer is durable.
async fn synced(answer: oneshot::Receiver<io::Result<()>>) -> io::Result<()> {
    answer
        .await
        .unwrap_or_else(|_| Err(io::Error::other("the log writer has stopped")))
}

/// The log of one group, for openraft. Clones read the same log.
#[derive(Debug, Clone)]
pub struct GroupLog {
    log: Arc<Log>,
    group: GroupId,
}

impl GroupLog {
    pub(crate) fn new(log: Arc<Log>, group: GroupId) -> Self {
        Self { log, group }
    }

    /// The group.
    pub fn group(&self) -> GroupId {
        self.group
    }
}

fn bounds(range: &impl RangeBounds<u64>) -> (u64, u64) {
    let start = match range.start_bound() {
        Bound::Included(&start) => start,
        Bound::Excluded(&start) => start.saturating_add(1),
        Bound::Unbounded => 0,
    };
    let end = match range.end_bound() {
        Bound::Included(&end) => end.saturating_add(1),
        Bound::Excluded(&end) => end,
        Bound::Unbounded => u64::MAX,
    };
    (start, end)
}

impl RaftLogReader<TypeConfig> for GroupLog {
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> io::Result<Vec<Entry>> {
        let (start, end) = bounds(&range);
        self.log.read(self.group, start, end, u64::MAX)
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> io::Result<Vec<Entry>> {
        self.log.read(self.group, start, end, self.log.read_bytes_max)
    }

    /// Reads in batches, so that applying many entries does not hold all of them in memory.
    async fn entries_stream<RB>(
        &mut self,
        range: RB,
    ) -> impl stream::Stream<Item = io::Result<Entry>> + OptionalSend
    where
        RB: RangeBounds<u64> + Clone + Debug + OptionalSend,
    {
        let (start, end) = bounds(&range);
        let (log, group) = (Arc::clone(&self.log), self.group);
        let pieces = stream::unfold(Some(start), move |next| {
            let log = Arc::clone(&log);
            async move {
                let piece = log.read(group, next?, end, log.read_bytes_max);
                let next = match &piece {
                    Ok(entries) => Some(entries.last()?.log_id.index + 1),
                    Err(_) => None,
                };
                Some((piece, next))
            }
        });
        use futures_util::StreamExt as _;
        Box::pin(pieces.flat_map(|piece| {
            stream::iter(match piece {
                Ok(entries) => entries.into_iter().map(Ok).collect(),
                Err(error) => vec![Err(error)],
            })
        }))
    }

    async fn read_vote(&mut self) -> io::Result<Option<Vote>> {
        self.log.shared.poison.check()?;
        Ok(self
            .log
            .shared
            .state
            .lock()
            .groups
            .get(&self.group)
            .and_then(|g| g.vote))
    }

    async fn get_key_log_ids(&mut self, range: RangeInclusive<LogId>) -> io::Result<Vec<LogId>> {
        self.log.shared.poison.check()?;
        let state = self.log.shared.state.lock();
        let index = state.groups.get(&self.group);
        Ok(index.map_or_else(Vec::new, |g| {
            g.key_log_ids(range.start().index, range.end().index)
        }))
    }
}

impl RaftLogStorage<TypeConfig> for GroupLog {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> io::Result<raft::LogState> {
        self.log.shared.poison.check()?;
        Ok(self.log.shared.state.lock().raft_state(self.group))
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    /// Returns when the vote is durable. Does not wait for the mark that the candidate with this vote was elected: it protects nothing,
    /// and is written before all entries of the new leader. So a change of the leader takes two syncs less.
    async fn save_vote(&mut self, vote: &Vote) -> io::Result<()> {
        fp!("log.before_vote");
        let group = self.group;
        let (done, answer) = oneshot::channel();
        let mut is_durable = false;
        self.log.push(|state| {
            let known = state.groups.entry(group).or_default().vote.replace(*vote);
            is_durable = known.is_some_and(|known| known.leader_id == vote.leader_id);
            state.queue.push_back(state::Op::Vote {
                group,
                vote: *vote,
                done,
            });
            Ok(())
        })?;
        if is_durable {
            return Ok(());
        }
        synced(answer).await
    }

    /// The committed index is only a hint after a restart, so it needs no sync: it is written with the next batch of
    /// the log.
    async fn save_committed(&mut self, committed: Option<LogId>) -> io::Result<()> {
        self.log.shared.poison.check()?;
        let mut state = self.log.shared.state.lock();
        state.groups.entry(self.group).or_default().committed = committed;
        state.committed_dirty.insert(self.group);
        Ok(())
    }

    async fn read_committed(&mut self) -> io::Result<Option<LogId>> {
        self.log.shared.poison.check()?;
        Ok(self.log.committed(self.group))
    }

    async fn append<I>(&mut self, entries: I, callback: IoFlushed) -> io::Result<()>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let entries: Vec<Entry> = entries.into_iter().collect();
        self.log.push(|state| state.append(self.group, entries, callback))
    }

    /// Durable with the next sync: later entries are queued after it.
    async fn truncate_after(&mut self, last_log_id: Option<LogId>) -> io::Result<()> {
        fp!("log.before_truncate");
        self.log.push(|state| {
            state.truncate(self.group, last_log_id.map(|id| id.index));
            Ok(())
        })
    }

    /// Durable with the next sync. A purge that a crash has undone is simply repeated.
    async fn purge(&mut self, log_id: LogId) -> io::Result<()> {
        self.log.purge(self.group, log_id)
    }
}
