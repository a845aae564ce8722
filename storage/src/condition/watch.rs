//! The thread that measures the free space, and tests the disk with a synced write.
//!
//! On a disk that is nearly full, half of the reserve is a file. The node deletes it when it reaches the reserve. If another program is
//! filling the disk quickly, the node waits until that one has stopped, because it would take this space too.

use std::ffi::CString;
use std::fs::{self, File};
use std::io;
use std::mem::MaybeUninit;
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use clinch_types::codec;
use tokio::time::Instant;

use super::space::{CHECKPOINT_COST, Sizes, Space, next_peak};
use crate::Storage;

const RESERVE_FILE: &str = "reserve";
const TEST_FILE: &str = "disk-test";
const TEST_EVERY: Duration = Duration::from_secs(2);
/// A disk is nearly full with less free space than so many reserves.
const NEARLY_FULL: u64 = 8;
/// Interval between two measurements: on a disk that is nearly full, and on any other.
const OFTEN: Duration = Duration::from_millis(20);
const SELDOM: Duration = Duration::from_millis(500);
/// A larger loss of free space between two measurements, beyond what checkpoints explain, may come from another program.
const OWN_LOSS_MAX: u64 = 256 << 10;
/// That program has stopped after this time without such a loss, or with less than this free.
const STOPPED_AFTER: Duration = Duration::from_millis(500);
const STOPPED_BELOW: u64 = 64 << 10;
/// The key of [`Watch::peak`] in the metadata of the node.
const PEAK: &str = "peak-bytes";

/// A file system, in bytes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Volume {
    /// What this process can still use. At most 1 MiB for each free inode.
    pub free: u64,
    /// 0 if the file system does not say.
    pub size: u64,
}

impl Volume {
    /// Measures the file system of a folder.
    ///
    /// # Errors
    /// When the folder does not exist.
    #[expect(
        unsafe_code,
        reason = "rustix bypasses the C library, where the fault tests replace this call"
    )]
    pub fn of(dir: &Path) -> io::Result<Self> {
        let (path, mut found) = (
            CString::new(dir.as_os_str().as_encoded_bytes())?,
            MaybeUninit::uninit(),
        );
        // SAFETY: `path` ends with a zero, and `found` is valid for writes.
        if unsafe { libc::statvfs(path.as_ptr(), found.as_mut_ptr()) } != 0 {
            return Err(io::Error::last_os_error());
        }
        // SAFETY: the call has succeeded, so it has filled in `found`.
        let found = unsafe { found.assume_init() };
        let bytes =
            |blocks| u64::try_from(u128::from(blocks) * u128::from(found.f_frsize)).unwrap_or(u64::MAX);
        // Some file systems have no fixed number of inodes.
        let by_inodes = (found.f_files > 0)
            .then(|| u64::try_from(u128::from(found.f_favail) << 20).ok())
            .flatten();
        Ok(Self {
            free: bytes(found.f_bavail).min(by_inodes.unwrap_or(u64::MAX)),
            size: bytes(found.f_blocks),
        })
    }

    /// Whether a data directory has neither free nor reserved space.
    pub fn has_no_space(dir: &Path) -> bool {
        Self::of(dir).is_ok_and(|volume| volume.size > 0 && volume.free == 0)
            && !dir.join(RESERVE_FILE).exists()
    }

    /// Frees the reserved space of a data directory, so that a node can start on a full disk.
    pub fn release_reserve(dir: &Path) {
        let _usually_missing = fs::remove_file(dir.join(RESERVE_FILE));
    }
}

struct Watch {
    dir: PathBuf,
    reserve: u64,
    /// The largest size of all records since the disk came near its reserve. 0 well above the reserve.
    peak: u64,
    tested: Instant,
    /// The least free space that this node's own writes can have left since the last measurement.
    expected_free: u64,
    /// When there was last less than that.
    taken: Option<Instant>,
}

impl Storage {
    /// Keeps [`Storage::condition`] up to date until the storage is closed. The reserve is at most a quarter of the file system.
    ///
    /// # Errors
    /// When the folder does not exist, or no thread can be started.
    pub fn watch_disk(&self, dir: &Path, reserve: u64) -> io::Result<()> {
        let peak = self
            .node_meta_get(PEAK)
            .and_then(|bytes| codec::decode(&bytes).ok());
        let mut watch = Watch {
            dir: dir.to_owned(),
            reserve,
            peak: peak.unwrap_or(0),
            tested: Instant::now(),
            expected_free: 0,
            taken: None,
        };
        let (mut pause, core) = (watch.check(self)?, Arc::downgrade(&self.core));
        let run = move || {
            loop {
                std::thread::sleep(pause);
                let Some(core) = core.upgrade() else { return };
                let storage = Self { core };
                *storage.condition().checking.lock() = Some(Instant::now());
                // A disk that returns errors fails the log, too.
                pause = watch.check(&storage).unwrap_or(SELDOM);
                *storage.condition().checking.lock() = None;
            }
        };
        std::thread::Builder::new()
            .name("clinch-disk".into())
            .spawn(run)
            .map(drop)
    }

    /// The same in a task, for a disk that has a [`crate::Disk::volume`]. It has no file for the reserve, and reuses no space.
    pub fn watch_simulated_disk(&self, reserve: u64) {
        let core = Arc::downgrade(&self.core);
        tokio::spawn(async move {
            while let Some(core) = core.upgrade()
                && let Some(volume) = core.disk.volume()
            {
                let sizes = Sizes {
                    free: volume.free,
                    reserve,
                    waiting: core.waiting.bytes(),
                    deleted: 0,
                };
                core.condition.set(Space::of(sizes), volume, reserve);
                *core.condition.checking.lock() = Some(Instant::now());
                crate::disk::until_working(&*core.disk).await;
                *core.condition.checking.lock() = None;
                drop(core);
                tokio::time::sleep(SELDOM).await;
            }
        });
    }
}

impl Watch {
    /// Returns the time until the next check.
    fn check(&mut self, storage: &Storage) -> io::Result<Duration> {
        let (core, Volume { free: outside, size }) = (storage.core(), Volume::of(&self.dir)?);
        let (reserve, file) = (self.reserve.min(size / 4), self.dir.join(RESERVE_FILE));
        let held = fs::metadata(&file).ok().map(|found| found.blocks() * 512);
        let free = outside + held.unwrap_or(0);
        let records: u64 = core
            .cells()
            .iter()
            .map(|cell| cell.digest.bytes())
            .fold(0, u64::saturating_add);
        let (waiting, deleted) = (core.waiting.bytes(), self.peak.saturating_sub(records));
        if free < self.expected_free {
            self.taken = Some(Instant::now());
        }
        self.expected_free = free.saturating_sub(OWN_LOSS_MAX + CHECKPOINT_COST * waiting);
        let would_be_taken =
            outside >= STOPPED_BELOW && self.taken.is_some_and(|at| at.elapsed() < STOPPED_AFTER);
        let space = Space::of(Sizes {
            // If the loss is this node's own after all, it stops before its writes fail.
            free: if would_be_taken && free < reserve {
                outside
            } else {
                free
            },
            reserve,
            waiting,
            deleted,
        });
        core.condition.set(space, Volume { free, size }, reserve);
        core.condition.records.store(records, Ordering::Relaxed);

        let is_nearly_full = free < NEARLY_FULL * reserve;
        if held.is_some()
            && !would_be_taken
            && (free < reserve || space >= Space::Low || free > 2 * NEARLY_FULL * reserve)
        {
            Volume::release_reserve(&self.dir);
        } else if held.is_none() && is_nearly_full && space < Space::Low && free > reserve + reserve / 2 {
            let _not_on_each_file_system = allocate(&file, reserve / 2);
        }
        let peak = next_peak(self.peak, records, free, reserve);
        if peak.abs_diff(self.peak) > reserve / 64 && space < Space::Critical {
            self.peak = peak;
            storage.node_meta_put(PEAK, &codec::encode(&peak).map_err(io::Error::other)?)?;
        }
        if self.tested.elapsed() >= TEST_EVERY {
            self.tested = Instant::now();
            let test = core.disk.open(TEST_FILE, true)?;
            test.write_at(0, b"\n")?;
            test.sync_data()?;
        }
        Ok(if is_nearly_full { OFTEN } else { SELDOM })
    }
}

fn allocate(path: &Path, bytes: u64) -> io::Result<()> {
    let file = File::options()
        .write(true)
        .create_new(true)
        .mode(0o600)
        .open(path)?;
    Ok(rustix::fs::fallocate(
        &file,
        rustix::fs::FallocateFlags::empty(),
        0,
        bytes,
    )?)
}
