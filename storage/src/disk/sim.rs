//! A disk in memory that can lose power.
//!
//! Invariant: synced data survives a crash. Every other write survives completely, partly or not at all, independently
//! of the others. Of the changes of file names a prefix survives. The seed determines everything random. Without faults
//! it is a plain disk in memory.

use std::collections::BTreeMap;
use std::fmt;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};

use super::changes::{Change, NameChange};
use super::{Disk, DiskFile};
use crate::place::FileIdentity;

/// The unit that a device writes atomically.
const SECTOR: usize = 512;

/// Faults other than power loss.
#[derive(Debug, Clone, PartialEq)]
pub struct SimFaults {
    /// Probability that a sync fails. The next sync may then succeed without having written the data.
    pub sync_fails: f64,
    /// Probability that a sync succeeds without doing anything.
    pub sync_lies: f64,
    /// Minimum and maximum duration of a sync.
    pub sync_latency: (Duration, Duration),
    /// Capacity over all files, in bytes. A write beyond it fails after a part of it.
    pub capacity: Option<u64>,
    /// The power fails at this operation, counted from now (writes, syncs and changes of file names).
    pub power_fails_after: Option<u64>,
}

impl Default for SimFaults {
    fn default() -> Self {
        Self {
            sync_fails: 0.0,
            sync_lies: 0.0,
            sync_latency: (Duration::ZERO, Duration::ZERO),
            capacity: None,
            power_fails_after: None,
        }
    }
}

/// Counters of faults and syncs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct SimCounts {
    /// Syncs that succeeded.
    pub syncs: u64,
    /// Syncs that failed.
    pub syncs_failed: u64,
    /// Syncs that succeeded without doing anything.
    pub syncs_lied: u64,
    /// Writes that a power loss removed completely.
    pub writes_lost: u64,
    /// Writes that a power loss removed partly.
    pub writes_torn: u64,
    /// Changes of file names that were lost.
    pub names_lost: u64,
    /// Writes refused because the disk was full.
    pub writes_refused: u64,
}

/// The disk, as the simulator sees it; see the module. Clones are the same disk.
#[derive(Clone)]
pub struct SimDisk {
    inner: Arc<Mutex<Inner>>,
}

impl fmt::Debug for SimDisk {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SimDisk")
    }
}

/// The disk, as one process sees it. It fails after the next crash, so that remaining tasks of an earlier process
/// cannot change what a later one wrote.
#[derive(Debug)]
struct Mounted {
    disk: SimDisk,
    life: u64,
}

#[derive(Debug)]
struct Inner {
    /// Distinguishes the disk from a copy of it.
    device: u64,
    rng: SmallRng,
    faults: SimFaults,
    /// File names as programs see them, and as they are after a crash.
    names: BTreeMap<String, u64>,
    durable_names: BTreeMap<String, u64>,
    /// Changes of file names since the last sync of a directory, oldest first.
    pending_names: Vec<NameChange>,
    files: BTreeMap<u64, Contents>,
    next_file: u64,
    operations: u64,
    counts: SimCounts,
    /// Grows with every crash. Earlier mounts then fail.
    life: u64,
    off: bool,
    /// The number of power losses.
    boots: u64,
    is_hung: bool,
    free: Option<u64>,
}

#[derive(Debug, Clone, Default)]
struct Contents {
    now: Vec<u8>,
    durable: Vec<u8>,
    pending: Vec<Change>,
}

impl SimDisk {
    /// An empty disk without faults.
    pub fn new(seed: u64) -> Self {
        let inner = Inner {
            device: seed,
            rng: SmallRng::seed_from_u64(seed),
            faults: SimFaults::default(),
            names: BTreeMap::new(),
            durable_names: BTreeMap::new(),
            pending_names: Vec::new(),
            files: BTreeMap::new(),
            next_file: 0,
            operations: 0,
            counts: SimCounts::default(),
            life: 0,
            off: false,
            boots: 0,
            is_hung: false,
            free: None,
        };
        Self {
            inner: Arc::new(Mutex::new(inner)),
        }
    }

    /// Mounts the disk for a process that starts now.
    pub fn mount(&self) -> Arc<dyn Disk> {
        Arc::new(Mounted {
            disk: self.clone(),
            life: self.inner.lock().life,
        })
    }

    /// Sets the faults from now on.
    pub fn set_faults(&self, faults: SimFaults) {
        let mut inner = self.inner.lock();
        inner.operations = 0;
        inner.faults = faults;
    }

    /// While the disk hangs, the syncs of the log and the test writes wait. All other calls cannot wait in simulated time, and go on.
    pub fn set_hung(&self, is_hung: bool) {
        self.inner.lock().is_hung = is_hung;
    }

    /// Sets the free bytes that the disk reports. `None` is plenty. Only [`SimFaults::capacity`] makes writes fail.
    pub fn set_free(&self, free: Option<u64>) {
        self.inner.lock().free = free;
    }

    /// Simulates a power loss and a restart. Synced bytes survive; others survive completely, partly or not at all.
    /// Earlier mounts and open files only return errors.
    pub fn crash(&self) {
        let mut inner = self.inner.lock();
        let Inner {
            rng,
            files,
            pending_names,
            durable_names,
            counts,
            ..
        } = &mut *inner;
        let kept = rng.random_range(0..=pending_names.len());
        counts.names_lost += (pending_names.len() - kept) as u64;
        for change in pending_names.drain(..).take(kept) {
            change.apply(durable_names);
        }
        for contents in files.values_mut() {
            for change in std::mem::take(&mut contents.pending) {
                match change {
                    Change::Write(at, mut data) => {
                        // The write survives completely, is torn at some byte, misses sectors, or is lost. Each write
                        // is independent, since devices reorder writes.
                        match rng.random_range(0..4u8) {
                            0 => Change::Write(at, data).apply(&mut contents.durable),
                            1 => {
                                counts.writes_torn += 1;
                                data.truncate(rng.random_range(0..=data.len()));
                                Change::Write(at, data).apply(&mut contents.durable);
                            }
                            2 => {
                                counts.writes_torn += 1;
                                for (sector, part) in data.chunks(SECTOR).enumerate() {
                                    if rng.random() {
                                        let change = Change::Write(at + sector * SECTOR, part.to_vec());
                                        change.apply(&mut contents.durable);
                                    }
                                }
                            }
                            _ => counts.writes_lost += 1,
                        }
                    }
                    Change::SetLen(len) => {
                        if rng.random() {
                            Change::SetLen(len).apply(&mut contents.durable);
                        }
                    }
                }
            }
            contents.now.clone_from(&contents.durable);
        }
        inner.names = inner.durable_names.clone();
        inner.boots += 1;
        inner.restart();
    }

    /// Simulates `kill -9`: the process is gone, but the operating system keeps everything it wrote.
    pub fn kill(&self) {
        self.inner.lock().restart();
    }

    /// Whether the power has failed by [`SimFaults::power_fails_after`]. [`Self::crash`] must then be called.
    pub fn is_off(&self) -> bool {
        self.inner.lock().off
    }

    /// Successful syncs so far.
    pub fn syncs(&self) -> u64 {
        self.inner.lock().counts.syncs
    }

    /// The counters so far.
    pub fn counts(&self) -> SimCounts {
        self.inner.lock().counts
    }

    /// All bytes of a file, as programs see them.
    pub fn read(&self, name: &str) -> Option<Vec<u8>> {
        let inner = self.inner.lock();
        inner.names.get(name).map(|file| inner.files[file].now.clone())
    }

    /// Replaces a file's content durably, without the mounted programs: simulates bit rot, truncation and copies.
    pub fn overwrite(&self, name: &str, bytes: Vec<u8>) {
        let mut inner = self.inner.lock();
        let file = match inner.names.get(name) {
            Some(file) => *file,
            None => {
                let file = inner.create(name);
                inner.settle_names();
                file
            }
        };
        inner.files.insert(
            file,
            Contents {
                now: bytes.clone(),
                durable: bytes,
                pending: Vec::new(),
            },
        );
    }

    /// A second disk with the same contents and no faults.
    pub fn fork(&self, seed: u64) -> Self {
        let inner = self.inner.lock();
        let copy = Self::new(seed);
        {
            let mut to = copy.inner.lock();
            to.names = inner.names.clone();
            to.durable_names = inner.durable_names.clone();
            to.pending_names = inner.pending_names.clone();
            to.files = inner.files.clone();
            to.next_file = inner.next_file;
            to.boots = inner.boots;
        }
        copy
    }

    /// The current content of the disk, like a snapshot below the file system: files cannot detect the difference.
    pub fn image(&self) -> Self {
        let image = self.fork(0);
        image.inner.lock().device = self.inner.lock().device;
        image
    }

    /// Restores the content of another disk: its [`Self::image`], or a copy of its files ([`Self::fork`]). Earlier
    /// mounts and open files only return errors.
    pub fn put_back(&self, from: &Self) {
        let (mut inner, from) = (self.inner.lock(), from.inner.lock());
        inner.restart();
        inner.device = from.device;
        inner.names.clone_from(&from.names);
        inner.durable_names.clone_from(&from.names);
        inner.pending_names.clear();
        inner.next_file = from.next_file;
        let whole = |contents: &Contents| Contents {
            now: contents.now.clone(),
            durable: contents.now.clone(),
            pending: Vec::new(),
        };
        inner.files = from
            .files
            .iter()
            .map(|(file, contents)| (*file, whole(contents)))
            .collect();
    }

    /// All file names on the disk, with their directories.
    pub fn names(&self) -> Vec<String> {
        self.inner.lock().names.keys().cloned().collect()
    }
}

impl Inner {
    fn restart(&mut self) {
        self.life += 1;
        self.off = false;
        self.faults.power_fails_after = None;
    }

    /// Counts an operation that changes the disk. Returns an error if there is no power.
    fn operation(&mut self) -> io::Result<()> {
        self.powered(self.life)?;
        if self
            .faults
            .power_fails_after
            .is_some_and(|after| self.operations >= after)
        {
            self.off = true;
        }
        self.operations += 1;
        self.powered(self.life)
    }

    fn powered(&self, life: u64) -> io::Result<()> {
        if self.off || life != self.life {
            Err(io::Error::other("simulated power loss"))
        } else {
            Ok(())
        }
    }

    fn create(&mut self, name: &str) -> u64 {
        let file = self.next_file;
        self.next_file += 1;
        self.files.insert(file, Contents::default());
        self.change_names(NameChange::Create(name.to_string(), file));
        file
    }

    fn change_names(&mut self, change: NameChange) {
        change.apply(&mut self.names);
        self.pending_names.push(change);
    }

    fn settle_names(&mut self) {
        for change in std::mem::take(&mut self.pending_names) {
            change.apply(&mut self.durable_names);
        }
    }

    fn used(&self) -> u64 {
        self.names
            .values()
            .map(|file| self.files[file].now.len() as u64)
            .sum()
    }
}

fn not_found(name: &str) -> io::Error {
    io::Error::new(io::ErrorKind::NotFound, format!("{name} is not there"))
}

impl Mounted {
    fn inner(&self) -> io::Result<MutexGuard<'_, Inner>> {
        let inner = self.disk.inner.lock();
        inner.powered(self.life)?;
        Ok(inner)
    }
}

impl Disk for Mounted {
    fn list(&self, dir: &str) -> io::Result<Vec<String>> {
        let inner = self.inner()?;
        let prefix = if dir.is_empty() {
            String::new()
        } else {
            format!("{dir}/")
        };
        let names = inner.names.keys().filter_map(|name| name.strip_prefix(&prefix));
        Ok(names
            .filter(|name| !name.contains('/'))
            .map(str::to_string)
            .collect())
    }

    fn open(&self, name: &str, create: bool) -> io::Result<Arc<dyn DiskFile>> {
        let mut inner = self.inner()?;
        let file = match inner.names.get(name) {
            Some(file) => *file,
            None if create => {
                inner.operation()?;
                inner.create(name)
            }
            None => return Err(not_found(name)),
        };
        Ok(Arc::new(SimFile {
            disk: self.disk.clone(),
            file,
            life: self.life,
        }))
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        let mut inner = self.inner()?;
        inner.operation()?;
        if !inner.names.contains_key(from) {
            return Err(not_found(from));
        }
        inner.change_names(NameChange::Rename(from.to_string(), to.to_string()));
        Ok(())
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        let mut inner = self.inner()?;
        inner.operation()?;
        if !inner.names.contains_key(name) {
            return Err(not_found(name));
        }
        inner.change_names(NameChange::Remove(name.to_string()));
        Ok(())
    }

    fn sync_dir(&self, _dir: &str) -> io::Result<()> {
        let mut inner = self.inner()?;
        inner.operation()?;
        // All directories share one journal, as in real file systems.
        inner.settle_names();
        Ok(())
    }

    fn is_hung(&self) -> bool {
        self.disk.inner.lock().is_hung
    }

    fn volume(&self) -> Option<crate::Volume> {
        let size = 1 << 40;
        Some(crate::Volume {
            free: self.disk.inner.lock().free.unwrap_or(size),
            size,
        })
    }

    fn boot(&self) -> Option<u128> {
        Some(self.disk.inner.lock().boots.into())
    }

    fn sync_latency(&self) -> Duration {
        let mut inner = self.disk.inner.lock();
        let (low, high) = inner.faults.sync_latency;
        if low >= high {
            low
        } else {
            inner.rng.random_range(low..=high)
        }
    }
}

#[derive(Debug)]
struct SimFile {
    disk: SimDisk,
    file: u64,
    life: u64,
}

impl SimFile {
    fn with<T>(&self, run: impl FnOnce(&mut Inner) -> io::Result<T>) -> io::Result<T> {
        let mut inner = self.disk.inner.lock();
        inner.powered(self.life)?;
        run(&mut inner)
    }

    fn change(&self, inner: &mut Inner, change: Change) {
        let contents = inner.files.entry(self.file).or_default();
        change.apply(&mut contents.now);
        contents.pending.push(change);
    }
}

impl DiskFile for SimFile {
    fn len(&self) -> io::Result<u64> {
        self.with(|inner| Ok(inner.files[&self.file].now.len() as u64))
    }

    fn read_at(&self, offset: u64, buf: &mut [u8]) -> io::Result<usize> {
        self.with(|inner| {
            let bytes = &inner.files[&self.file].now;
            let at = usize::try_from(offset).unwrap_or(usize::MAX).min(bytes.len());
            let len = buf.len().min(bytes.len() - at);
            buf[..len].copy_from_slice(&bytes[at..at + len]);
            Ok(len)
        })
    }

    fn write_at(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        let at = usize::try_from(offset).map_err(io::Error::other)?;
        self.with(|inner| {
            if let Err(error) = inner.operation() {
                // The write during the power failure may have reached the device partly.
                let part = inner.rng.random_range(0..=bytes.len());
                self.change(inner, Change::Write(at, bytes[..part].to_vec()));
                return Err(error);
            }
            let grows = (at + bytes.len()).saturating_sub(inner.files[&self.file].now.len()) as u64;
            if let Some(capacity) = inner.faults.capacity
                && inner.used() + grows > capacity
            {
                let part = bytes.len() / 2;
                self.change(inner, Change::Write(at, bytes[..part].to_vec()));
                inner.counts.writes_refused += 1;
                return Err(io::Error::new(io::ErrorKind::StorageFull, "simulated full disk"));
            }
            self.change(inner, Change::Write(at, bytes.to_vec()));
            Ok(())
        })
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        let len = usize::try_from(len).map_err(io::Error::other)?;
        self.with(|inner| {
            inner.operation()?;
            self.change(inner, Change::SetLen(len));
            Ok(())
        })
    }

    fn sync_data(&self) -> io::Result<()> {
        self.with(|inner| {
            inner.operation()?;
            let SimFaults {
                sync_fails,
                sync_lies,
                ..
            } = inner.faults;
            if sync_fails > 0.0 && inner.rng.random_bool(sync_fails) {
                // Behaves like the kernel: the dirty pages count as clean, and the next sync succeeds without them.
                inner.counts.syncs_failed += 1;
                inner.files.entry(self.file).or_default().pending.clear();
                return Err(io::Error::other("simulated failing sync"));
            }
            inner.counts.syncs += 1;
            if sync_lies > 0.0 && inner.rng.random_bool(sync_lies) {
                inner.counts.syncs_lied += 1;
                return Ok(());
            }
            let contents = inner.files.entry(self.file).or_default();
            for change in std::mem::take(&mut contents.pending) {
                change.apply(&mut contents.durable);
            }
            Ok(())
        })
    }

    fn identity(&self) -> io::Result<Option<FileIdentity>> {
        self.with(|inner| {
            Ok(Some(FileIdentity {
                number: self.file,
                made: Some(inner.device.wrapping_add(self.file)),
            }))
        })
    }
}
