//! All durable data of a node: one log and one state store for all groups.
//!
//! Invariant: the log deletes an entry only after its effects are durable in the store. After the first failure of log
//! or store every operation fails with the reason. Not here: when to checkpoint, purge or take snapshots (`node`).

use std::collections::BTreeMap;
use std::fmt;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use clinch_types::{fp, limit, planted, step_aside};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::blocking::blocking;
use crate::condition::{DiskCondition, Space};
use crate::digest::verification::{Later, Verification};
use crate::digest::{Digest, GroupDigest, startup};
use crate::disk::{Disk, HeldDisk};
use crate::error::Poison;
use crate::layout::{self, RegionsMark};
use crate::log::remains::Remains;
use crate::log::{Log, Retention};
use crate::machine::applied::Applied;
use crate::machine::cell::{Cell, Phase};
use crate::machine::waiting::Waiting;
use crate::machine::{Backlog, checkpoint, keys};
use crate::node_meta::NodeMeta;
use crate::raft::{EntryPayload, LogId, Vote};
use crate::store::{Engine, StateStore, delete_some};
use crate::{
    Batch, GroupId, GroupLog, GroupMachine, GroupReader, OpenError, StorageOptions, place, snapshot,
};

/// The storage of a node. Clones share it. It closes when the last clone and all handles created from it are dropped.
#[derive(Debug, Clone)]
pub struct Storage {
    pub(crate) core: Arc<Core>,
}

pub(crate) struct Core {
    pub(crate) options: StorageOptions,
    // Dropped before the disk, whose lock must be held until the writer has ended.
    pub(crate) log: Arc<Log>,
    pub(crate) store: Arc<dyn StateStore>,
    pub(crate) disk: Arc<dyn Disk>,
    pub(crate) poison: Poison,
    pub(crate) waiting: Arc<Waiting>,
    /// Closed when everything that uses the disk has ended.
    released: watch::Sender<()>,
    cells: Mutex<BTreeMap<GroupId, Arc<Cell>>>,
    pub(crate) meta: Mutex<NodeMeta>,
    /// The damaged segments that a repair has set aside, once they are read.
    pub(crate) remains: Mutex<BTreeMap<String, Remains>>,
    pub(crate) regions_mark: RegionsMark,
    pub(crate) condition: Arc<DiskCondition>,
    pub(crate) verification: Verification,
    numbers: AtomicU64,
}

impl fmt::Debug for Core {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Core")
            .field("disk", &self.disk)
            .finish_non_exhaustive()
    }
}

impl Core {
    /// Runs work that waits for the disk without blocking other tasks of this thread.
    pub(crate) fn blocking<T>(&self, work: impl FnOnce() -> T) -> T {
        blocking(self.options.driver, work)
    }

    /// Runs a part of a long task as [`Core::blocking`], and then waits for as long as it took. So calls have at least half of the
    /// time for themselves, whatever the speed of the disk.
    pub(crate) async fn in_background<T>(&self, part: impl FnOnce() -> T) -> T {
        let begun = Instant::now();
        let done = self.blocking(part);
        tokio::time::sleep(begun.elapsed()).await;
        // A short sleep may be over at once.
        step_aside().await;
        done
    }

    /// Keeps the entries of a group after this one for the next seconds, unless the log is filling up.
    pub(crate) fn keep_for_reader(&self, group: GroupId, after: u64) {
        /// How long a copy, a backup or a feed may take until it reads again.
        const COPY_WAIT_MS: usize = 10_000;
        let Some(cell) = self.cells.lock().get(&group).cloned() else {
            return;
        };
        let (now, mut state) = (Instant::now(), cell.state.write());
        let is_over = |until: Instant| until <= now && !planted!("reader-pins-log");
        while state.copying.pop_front_if(|(_, until)| is_over(*until)).is_some() {}
        // The feeds of an idle shard all ask for the same.
        state.copying.pop_back_if(|(kept, _)| *kept == after);
        let until = now + Duration::from_millis(limit!("storage.copy_wait_ms", COPY_WAIT_MS) as u64);
        state.copying.push_back((after, until));
    }

    /// A number that is unique in this process.
    pub(crate) fn next_number(&self) -> u64 {
        self.numbers.fetch_add(1, Ordering::Relaxed)
    }

    pub(crate) fn cell(&self, group: GroupId) -> io::Result<Arc<Cell>> {
        // A group that gets its cell after the start has no records.
        self.cell_with(group, Some(Digest::default()))
    }

    fn cell_with(&self, group: GroupId, digest: Option<Digest>) -> io::Result<Arc<Cell>> {
        let mut cells = self.cells.lock();
        if let Some(cell) = cells.get(&group) {
            return Ok(Arc::clone(cell));
        }
        let (stored, stored_digest) = match self.store.get(&keys::applied(group))? {
            Some(bytes) => Applied::decode_with(&bytes).map_err(io::Error::other)?,
            None => Default::default(),
        };
        // Purged entries cannot be replayed, so a store below the purged index has lost data.
        let lost = self
            .log
            .purged(group)
            .is_some_and(|purged| stored.index() < Some(purged.index) && !planted!("old-state-accepted"));
        match stored.index() {
            Some(stored) if lost => {
                metrics::counter!(crate::metric_names::REPAIRS).increment(1);
                tracing::warn!(%group, stored, "the state of a group is older than its log: another node must send the state")
            }
            // A replica that comes back to this node looks the same.
            None if lost => {
                tracing::info!(%group, "this node has no state of a group: another node must send it")
            }
            Some(_) | None => {}
        }
        let mut cell = Cell::new(
            group,
            self.options.driver,
            Arc::clone(&self.store),
            self.poison.clone(),
            Arc::clone(&self.waiting),
            (stored, GroupDigest::new(digest, stored_digest.is_some())),
            lost,
        );
        cell.verification = self.verification.clone();
        let cell = Arc::new(cell);
        cells.insert(group, Arc::clone(&cell));
        Ok(cell)
    }

    /// A replica may apply and store an entry that the others have committed before its own log is synced. After a crash, the log may
    /// then still have the entries that were replaced. If the log calls them committed, the state is wrong instead, and they stay.
    fn drop_replaced_entries(&self, cell: &Cell) -> io::Result<()> {
        let committed = self.log.committed(cell.group);
        let applied = cell.state.read().applied.log_id;
        applied
            .filter(|_| !planted!("replaced-entries-kept"))
            .filter(|applied| committed.is_none_or(|known| known < *applied && known.index < applied.index))
            .map_or(Ok(()), |applied| self.log.drop_contradiction(cell.group, applied))
    }

    /// The last entry that is applied to a group.
    pub(crate) fn applied(&self, group: GroupId) -> Option<LogId> {
        let cell = self.cells.lock().get(&group).cloned()?;
        cell.state.read().applied.log_id
    }

    pub(crate) fn cells(&self) -> Vec<Arc<Cell>> {
        self.cells.lock().values().cloned().collect()
    }
}

impl Storage {
    /// Opens the storage on a disk: recovers the log, finishes interrupted installs of snapshots, and finds the groups.
    /// It reads the whole log, and the whole store unless that is left for [`Verification`]. With [`crate::Driver::Task`] it must be called inside a runtime.
    ///
    /// # Errors
    /// See [`OpenError`].
    pub fn open(
        options: StorageOptions,
        disk: Arc<dyn Disk>,
        store: Arc<dyn StateStore>,
    ) -> Result<Self, OpenError> {
        options.validate()?;
        let poison = Poison::new();
        let (disk, released) = HeldDisk::hold(disk);
        layout::migrate(&*disk).map_err(OpenError::io("raise the layout"))?;
        let regions_mark = RegionsMark::read(&*disk).map_err(OpenError::io("read the layout"))?;
        let mut meta = NodeMeta::open(&*disk)?;
        // Asked only if the log is damaged. A store that is damaged, too, replaces no entries.
        let sound = Mutex::new(BTreeMap::new());
        let stored = |group| {
            let verify = || !options.verify || startup::read_group(&*store, group).is_ok();
            sound.lock().entry(group).or_insert_with(verify).then_some(())?;
            Applied::decode_with(&store.get(&keys::applied(group)).ok()??)
                .ok()?
                .0
                .log_id
        };
        let log = Arc::new(crate::lost_log::open(
            &options, &disk, &mut meta, &poison, &stored,
        )?);
        let condition = log.condition();
        let core = Arc::new(Core {
            waiting: Arc::new(Waiting::new(options.waiting_bytes_max)),
            options,
            log,
            store,
            disk,
            poison,
            cells: Mutex::default(),
            meta: Mutex::new(meta),
            remains: Mutex::default(),
            regions_mark,
            condition,
            verification: Verification::new(false),
            numbers: AtomicU64::new(0),
            released,
        });
        let storage = Self { core };
        let core = &storage.core;
        let is_log_sound = sound.lock().is_empty() && !storage.has_lost_log();
        let later =
            Later::decide(core, is_log_sound).map_err(OpenError::io("read how the last run ended"))?;
        let verified = match &later {
            Some((_, control)) => Some(Ok([(GroupId::CONTROL, *control)].into())),
            None => core.options.verify.then(|| startup::verify(core)),
        };
        let mut digests = verified
            .transpose()
            .map_err(OpenError::io("verify the state store"))?;
        for group in snapshot::recover(core)? {
            if let Some(digests) = &mut digests {
                let installed = startup::read_group(&*core.store, group)
                    .map_err(OpenError::io("verify an installed snapshot"))?;
                digests.insert(group, installed.digest);
            }
        }
        let mut groups = core.log.groups().into_iter().collect();
        startup::add_stored_groups(&*core.store, &mut groups)
            .map_err(OpenError::io("read the state store"))?;
        for group in groups {
            core.cell_with(
                group,
                digests
                    .as_mut()
                    .map(|digests| digests.remove(&group).unwrap_or_default()),
            )
            .and_then(|cell| core.drop_replaced_entries(&cell))
            .map_err(OpenError::io(format!("read the state of group {group}")))?;
        }
        match later {
            Some((later, _)) => later
                .spawn(Arc::clone(core))
                .map_err(OpenError::io("start to verify the state store"))?,
            None => core.verification.end(Ok(())),
        }
        Ok(storage)
    }

    pub(crate) fn core(&self) -> &Arc<Core> {
        &self.core
    }

    /// Log, state machine and reader of a group. A new group is empty. A Raft instance gets them from [`Self::open_group`].
    ///
    /// # Errors
    /// When the state store fails.
    pub fn group(&self, group: GroupId) -> io::Result<(GroupLog, GroupMachine, GroupReader)> {
        self.core.poison.check()?;
        let cell = self.core.cell(group)?;
        let log = GroupLog::new(Arc::clone(&self.core.log), group);
        let machine = GroupMachine::new(Arc::clone(&self.core), Arc::clone(&cell));
        Ok((log, machine, GroupReader::new(cell)))
    }

    /// As [`Self::group`], for a new Raft instance, which takes all that it finds for durable and for its own. An instance that was shut
    /// down may still have entries in the queue of the log, and its machine goes on applying and installing. This waits for both.
    ///
    /// # Errors
    /// When the log or the state store fails.
    pub async fn open_group(&self, group: GroupId) -> io::Result<(GroupLog, GroupMachine, GroupReader)> {
        let cell = self.core.cell(group)?;
        let mut instance = Arc::clone(&cell.instance).lock_owned().await;
        if self.core.applied(group) > self.standing(group).1 {
            fp!("group.state_ahead_of_log");
        }
        if std::mem::replace(&mut *instance, true) {
            fp!("group.reopened");
            // The last instance may have ended between the install of a snapshot and its purge.
            self.core.drop_replaced_entries(&cell)?;
            if !planted!("reopen-without-sync") {
                self.sync_log().await?;
            }
        }
        let (log, mut machine, reader) = self.group(group)?;
        machine.instance = Some(instance);
        Ok((log, machine, reader))
    }

    /// A hash of a group's state, with the last applied entry. Equal on all replicas that have applied the same
    /// entries. `None` while the state cannot be read.
    #[cfg(any(test, feature = "test-util"))]
    pub fn digest(&self, group: GroupId) -> Option<(crate::raft::LogId, u64)> {
        let cell = self.core.cells.lock().get(&group).cloned()?;
        let reader = GroupReader::new(cell);
        let applied = reader.applied()?;
        let pairs = reader
            .scan(
                std::ops::Bound::Unbounded,
                std::ops::Bound::Unbounded,
                usize::MAX,
                false,
            )
            .ok()?;
        let digest = pairs.iter().fold(0u64, |digest, (key, value)| {
            let hash = xxhash_rust::xxh3::xxh3_64_with_seed;
            hash(value, hash(key, digest))
        });
        Some((applied, digest))
    }

    /// Whether the last entry of another replica is durable here, and a checkpoint has all that the other one has purged.
    #[cfg(any(test, feature = "test-util"))]
    pub fn has_all_of(&self, other: &Self, group: GroupId) -> bool {
        let (last, purged) = (other.last_entry(group), other.core.log.purged(group));
        self.last_entry(group) == last
            && last.is_none_or(|last| self.is_durable(group, last))
            && self
                .core
                .cell(group)
                .is_ok_and(|cell| cell.state.read().flushed.log_id >= purged)
    }

    /// The groups with any data here, in ascending order.
    pub fn groups(&self) -> Vec<GroupId> {
        let mut groups: Vec<GroupId> = self.core.log.groups();
        groups.extend(
            self.core
                .cells()
                .iter()
                .filter(|c| c.state.read().applied != Applied::default())
                .map(|c| c.group),
        );
        groups.sort_unstable();
        groups.dedup();
        groups
    }

    /// Whether the state of a group is here, in the state store or in the log. It is not after [`Self::retire_group`].
    pub fn has_state(&self, group: GroupId) -> bool {
        let cell = self.core.cells.lock().get(&group).cloned();
        cell.is_some_and(|cell| {
            let state = cell.state.read();
            state.phase != Phase::Lost && (state.applied.log_id.is_some() || self.log_bytes(group) > 0)
        })
    }

    /// The entry that a snapshot must contain to restore a group whose state was lost; `None` if the state is here.
    pub fn lost_upto(&self, group: GroupId) -> Option<LogId> {
        // An error of the store also fails the next operation on the group.
        let cell = self.core.cell(group).ok()?;
        let is_lost = cell.state.read().phase == Phase::Lost;
        is_lost.then(|| self.core.log.purged(group))?
    }

    /// The groups whose state was lost: the state store was set aside, or is older than the entries that the log has
    /// purged. They serve nothing, and Raft does not start for them, until a peer's snapshot is installed with
    /// [`GroupMachine`]'s `install_snapshot` or the group is removed.
    pub fn needs_rebuild(&self) -> Vec<GroupId> {
        self.core
            .cells()
            .iter()
            .filter(|c| c.state.read().phase == Phase::Lost)
            .map(|c| c.group)
            .collect()
    }

    /// Deletes all data of a group: state, log and vote. Only for a replica that is no longer a member. A replica
    /// without its vote must rejoin under another node id.
    ///
    /// # Errors
    /// When the disk or the state store fails.
    pub async fn remove_group(&self, group: GroupId) -> io::Result<()> {
        self.delete_state(group).await?;
        // The state is deleted first. After a crash in between the group is recognized as having lost its state.
        self.core.log.forget(group).await?;
        self.core.cells.lock().remove(&group);
        Ok(())
    }

    /// Deletes the state of a group and the entries that it contains. Only for a replica that is closed and no longer a member. Its
    /// vote stays, and so do the few entries that it has acknowledged and not applied: it must never vote for a candidate without
    /// them. So it may become a member again under the same id. It then counts as having lost its state ([`Self::lost_upto`]).
    ///
    /// Those entries would keep their whole segment on the disk. So the id of an entry that is `committed` replaces all up to it, as the id
    /// of a snapshot does.
    ///
    /// # Errors
    /// When the disk or the state store fails.
    pub async fn retire_group(&self, group: GroupId, committed: Option<LogId>) -> io::Result<()> {
        if let Some(applied) = self.delete_state(group).await? {
            self.core.log.purge(group, applied)?;
        }
        if let Some(committed) = committed.filter(|_| self.log_bytes(group) > 0) {
            self.core.log.drop_contradiction(group, committed)?;
            self.core.log.purge(group, committed)?;
        }
        // Also without a purge: with a new cell, `open_group` relies on a synced log.
        self.core.log.barrier().await?;
        self.core.cells.lock().remove(&group);
        Ok(())
    }

    /// Deletes the state of a group. Returns the last entry that it contained.
    async fn delete_state(&self, group: GroupId) -> io::Result<Option<LogId>> {
        self.core.verification.passed().await?;
        let cell = self.core.cell(group)?;
        let applied = loop {
            let idle = cell.idle.notified();
            {
                let mut state = cell.state.write();
                self.core.poison.check()?;
                if matches!(state.phase, Phase::Idle | Phase::Lost) {
                    state.phase = Phase::Lost;
                    state.replaced += 1;
                    cell.waiting.moved(state.overlay.cost(), 0);
                    state.overlay.clear();
                    state.flushed = Applied::default();
                    break std::mem::take(&mut state.applied).log_id;
                }
            }
            idle.await;
        };
        while !cell.guard(self.core.in_background(|| delete_some(&*cell.store, group)).await)? {}
        cell.guard(self.core.blocking(|| cell.store.flush()))?;
        Ok(applied)
    }

    /// Writes the applied state to the state store and makes it durable. Blocks: call it about every second from a
    /// separate thread (in simulation, from a task). Skips groups whose state is being replaced.
    ///
    /// # Errors
    /// When the state store fails. The storage is then poisoned.
    pub fn checkpoint_blocking(&self) -> io::Result<()> {
        let mut written = Vec::new();
        for cell in self.core.cells() {
            written.extend(checkpoint::write(
                &cell,
                self.core.options.checkpoint_keys,
                &self.core.condition,
            )?);
        }
        if written.is_empty() {
            return Ok(());
        }
        fp!("checkpoint.before_flush");
        if planted!("checkpoint-not-flushed") {
            written.into_iter().for_each(checkpoint::Written::finish);
            return Ok(());
        }
        self.core
            .store
            .flush()
            .map_err(|error| self.core.poison.set(format!("state store: {error}")))?;
        written.into_iter().for_each(checkpoint::Written::finish);
        Ok(())
    }

    /// Whether a checkpoint should be taken early; see [`Backlog::presses`].
    pub fn checkpoint_presses(&self) -> bool {
        self.backlog().presses()
    }

    /// Bytes that the state store takes on the disk.
    ///
    /// # Errors
    /// When the file system fails.
    pub fn state_bytes(&self) -> io::Result<u64> {
        self.core.blocking(|| self.core.store.bytes())
    }

    /// Works for about this time on giving the disk space of deleted data back. Blocks: call it between checkpoints.
    ///
    /// # Errors
    /// When the state store fails. The storage is then poisoned.
    pub fn shrink_blocking(&self, time: Duration) -> io::Result<()> {
        self.core.poison.check()?;
        if !self.core.verification.has_passed() {
            return Ok(());
        }
        let shrunk = self.core.store.shrink(time);
        shrunk.map_err(|error| self.core.poison.set(format!("state store: {error}")))
    }

    /// The database under the state store, if it has one.
    pub fn engine(&self) -> Option<Engine> {
        self.core.store.engine()
    }

    /// The number of keys waiting for a checkpoint, over all groups.
    pub fn dirty_keys(&self) -> usize {
        self.backlog().keys as usize
    }

    /// Whether half of [`StorageOptions::waiting_bytes_max`] waits for a checkpoint.
    pub fn is_backlog_large(&self) -> bool {
        self.core.waiting.is_half_full()
    }

    /// Whether this replica knows that its group has committed this entry.
    pub fn has_committed(&self, group: GroupId, id: LogId) -> bool {
        self.core.log.committed(group) >= Some(id)
    }

    /// What waits for a checkpoint, over all groups.
    pub fn backlog(&self) -> Backlog {
        let mut backlog = Backlog::default();
        for cell in self.core.cells() {
            let overlay = &cell.state.read().overlay;
            backlog.keys += overlay.keys() as u64;
            backlog.bytes += overlay.bytes();
            backlog.written += overlay.written();
        }
        backlog
    }

    /// Returns when the disk is released: this storage, all its groups and the writer of its log are gone. Get the future while the
    /// storage is there, and wait for it afterwards.
    pub fn closed(&self) -> impl Future<Output = ()> + Send + use<> {
        let released = self.core.released.clone();
        async move { released.closed().await }
    }

    /// Returns when everything written to the log before is durable.
    ///
    /// # Errors
    /// When the log cannot be written.
    pub async fn sync_log(&self) -> io::Result<()> {
        self.core.log.barrier().await
    }

    /// Reports the failure that poisoned the storage: its reason, once there is one.
    pub fn poisoned(&self) -> watch::Receiver<Option<Arc<str>>> {
        self.core.poison.subscribe()
    }

    /// Reads a metadata value of the node.
    pub fn node_meta_get(&self, key: &str) -> Option<Vec<u8>> {
        self.core.meta.lock().get(key)
    }

    /// Stores a metadata value of the node; durable on return. Blocks.
    ///
    /// # Errors
    /// When the disk fails. The storage is then poisoned.
    pub fn node_meta_put(&self, key: &str, value: &[u8]) -> io::Result<()> {
        self.core.poison.check()?;
        let result = self.core.meta.lock().put_all(&*self.core.disk, &[(key, value)]);
        result.map_err(|error| {
            self.core
                .poison
                .set(format!("node.meta cannot be written: {error}"))
        })
    }

    /// Whether the directory was copied, or restored from a copy, since the last call of [`Self::mark_place`]. Blocks.
    ///
    /// # Errors
    /// When the disk fails.
    pub fn is_copy(&self) -> io::Result<bool> {
        place::is_copy(&*self.core.disk)
    }

    /// Records the directory's location, so that a copy can be detected; durable on return. Blocks.
    ///
    /// # Errors
    /// When the disk fails.
    pub fn mark_place(&self) -> io::Result<()> {
        place::mark(&*self.core.disk)?;
        // A simulated disk is restored only as a whole.
        if self.core.options.driver == crate::Driver::Thread {
            place::Renewal::new(Arc::clone(&self.core.disk)).begin();
            self.core.log.renew_place();
        }
        Ok(())
    }

    /// The vote and the last entry of a group. They are durable after a subsequent call of [`Self::sync_log`] has
    /// returned.
    pub fn standing(&self, group: GroupId) -> (Option<Vote>, Option<LogId>) {
        self.core.log.standing(group)
    }

    /// The writes of the next entries after `after`, up to `upto`, each with its index. The caller knows that these are committed. At least
    /// one entry if there is any; about as many bytes as one read of the log has. `None` if the log begins later. The entries after
    /// `after` are kept for the next seconds, so that a reader that falls behind in a burst of writes can catch up.
    ///
    /// # Errors
    /// When the log cannot be read.
    pub fn writes_after(
        &self,
        group: GroupId,
        after: u64,
        upto: u64,
    ) -> io::Result<Option<Vec<(u64, Batch)>>> {
        let entries = self.core.blocking(|| self.core.log.next(group, after + 1))?;
        // Looked at after the read: the entries may have been purged meanwhile.
        if self
            .core
            .log
            .purged(group)
            .is_some_and(|purged| purged.index > after)
        {
            return Ok(None);
        }
        self.core.keep_for_reader(group, after);
        let entries = entries.into_iter().take_while(|entry| entry.log_id.index <= upto);
        let writes = entries.map(|entry| match entry.payload {
            EntryPayload::Normal(batch) => (entry.log_id.index, batch),
            EntryPayload::Blank | EntryPayload::Membership(_) => (entry.log_id.index, Batch::empty()),
        });
        Ok(Some(writes.collect()))
    }

    /// Runs [`StateStore::check_files`], unless the disk is nearly full or the store is not verified yet. Blocks.
    ///
    /// # Errors
    /// When the files are damaged. The storage is then poisoned.
    pub fn check_files(&self) -> io::Result<()> {
        if self.core.condition.space() > Space::Ample || !self.core.verification.has_passed() {
            return Ok(());
        }
        let checked = self.core.blocking(|| self.core.store.check_files());
        checked.map_err(|error| self.core.poison.set(error.to_string()))
    }

    /// Size of a group's log, in bytes. When it is large, a checkpoint and a purge are due.
    pub fn log_bytes(&self, group: GroupId) -> u64 {
        self.core.log.bytes(group)
    }

    /// Size of the log's segments on disk, in bytes.
    pub fn log_disk_bytes(&self) -> u64 {
        self.core.log.disk_bytes()
    }

    /// Whether the log is near its limit: above three quarters of `log_bytes_max`.
    pub fn log_presses(&self) -> bool {
        self.log_bytes_all() > self.log_bytes_max() / 4 * 3
    }

    /// Whether the log exceeds `log_bytes_max`.
    pub fn log_is_full(&self) -> bool {
        self.log_bytes_all() > self.log_bytes_max()
    }

    /// Whether a group must wait for a purge before it takes further entries. One without committed entries never waits: only further
    /// entries can commit the others, which may be what fills the log.
    pub fn awaits_purge(&self, group: GroupId) -> bool {
        self.log_is_full() && self.core.log.committed(group) > self.core.log.purged(group)
    }

    /// Whether an entry that the group has would survive a power loss, in the log or in the state store.
    pub fn is_durable(&self, group: GroupId, id: LogId) -> bool {
        !self.core.log.is_queued(group, id)
            || self
                .core
                .cell(group)
                .is_ok_and(|cell| cell.state.read().flushed.log_id >= Some(id))
    }

    fn log_bytes_max(&self) -> u64 {
        let most = usize::try_from(self.core.options.log_bytes_max).unwrap_or(usize::MAX);
        limit!("storage.log_bytes", most) as u64
    }

    /// Size of the log on disk, in bytes, including free segments.
    fn log_bytes_all(&self) -> u64 {
        let StorageOptions {
            segment_bytes,
            free_segments_max,
            ..
        } = self.core.options;
        self.core.log.disk_bytes() + free_segments_max as u64 * segment_bytes
    }

    /// The index up to which a group's log may be purged: everything durable in the state store. While there is
    /// room, its newest entries are kept for followers that are slow or away, and so are the entries that a snapshot being sent needs
    /// afterwards, or a copy that reads the log. A snapshot whose log was purged must be sent again. `None` when nothing may be purged.
    pub fn purge_target(&self, group: GroupId) -> Option<u64> {
        let cell = self.core.cells.lock().get(&group).cloned()?;
        self.core.verification.has_passed().then_some(())?;
        let (is_full, presses, now) = (self.log_is_full(), self.log_presses(), Instant::now());
        let limit = {
            let state = cell.state.read();
            let flushed = if planted!("purge-early") {
                state.applied.index()?
            } else {
                state.flushed.index()?
            };
            let sending = state.sending.keys().next().filter(|_| !is_full);
            let is_kept = |until: Instant| (until > now && !presses) || planted!("reader-pins-log");
            let copying = state.copying.iter().filter(|(_, until)| is_kept(*until));
            let needed = copying.map(|(after, _)| after).chain(sending);
            needed.fold(flushed, |lowest, index| lowest.min(*index))
        };
        let (options, space) = (&self.core.options, self.core.condition.space());
        let half = self.log_bytes_max() / 2 / options.segment_bytes;
        let retention = Retention {
            least: if presses || space >= Space::Low {
                0
            } else {
                options.retain_bytes
            },
            most: if is_full || space > Space::Ample {
                0
            } else {
                options.retain_factor * cell.digest.bytes()
            },
            segments: (half as usize).saturating_sub(options.free_segments_max),
        };
        self.core.log.last_purged(group, limit, retention)
    }
}
